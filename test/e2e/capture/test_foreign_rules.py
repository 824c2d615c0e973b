"""Rules and addresses that other programs give a host: they work with capture, or weft names them."""

import json
import os
import re
import signal

import pytest
from conftest import APP
from fixtures.capture import problem, seen_from, self_test
from fixtures.documents import STRICT_TIER
from host_setups import must, nft
from manager import Manager
from mesh import NAMESERVER, PYTHON, Mesh, binary, wait_until

# The rule of netavark and of CNI portmap.
MASQUERADE = "iptables-nft -t nat -A POSTROUTING -m mark --mark 0x2000/0x2000 -j MASQUERADE"
# Like systemd-resolved, it ignores queries that do not come from loopback.
STUB = """
import socket
s = socket.socket(type=socket.SOCK_DGRAM)
s.bind(("127.0.0.53", 53))
while True:
    query, peer = s.recvfrom(512)
    if peer[0].startswith("127."):
        s.sendto(query[:2] + b"\\x81\\x83" + query[4:], peer)
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("shop").service("shop", 8080, protocol="http", label_tier="safe").app("shop", 8080, APP).join()
        mesh.apply(STRICT_TIER)
        yield mesh


def with_stub(h, **settings):
    (h.dir / "resolv.conf").write_text("nameserver 127.0.0.53\n")
    h.start("stub", PYTHON, "-c", STUB)
    wait_until("the stub listens", lambda: must(h, "ss -Hlun sport = :53"))
    return h.settings(resolv_conf=h.dir / "resolv.conf", **settings)


def stub_answers(h):
    query = r"b'id\1\0\0\1\0\0\0\0\0\0\1a\4test\0\0\1\0\1'"
    ask = f"import socket; s = socket.socket(type=2); s.sendto({query}, ('127.0.0.53', 53)); print(s.recv(512)[3] & 15)"
    return h.run(PYTHON, "-c", ask).stdout == "3\n"


@pytest.mark.parametrize("capture", ["nftables", "iptables"])
def test_a_host_of_0_3_0_keeps_its_marks_and_its_names_beside_podman(m, capture):
    h = with_stub(m.host(f"old-{capture}"), capture=capture).join(start=False)
    (h.state / "agent/guard.json").write_text('{"strict":[]}')
    must(h, MASQUERADE)
    h.start_agent()
    assert "0x1000/0x3000" in must(h, "ip rule") and stub_answers(h)
    said = wait_until("the agent notices", lambda: problem(h, "mark-conflict"))
    assert "chain POSTROUTING in table ip nat" in said
    h.agent.stop()
    h.settings(capture=capture, mark_mask=re.search(r"mark_mask = (\w+)", said)[1]).start_agent()
    self_test(h)
    assert not self_test(h)["problems"]


def test_the_remedy_has_free_bits_and_a_rule_that_names_bypass_is_noted(m):
    h = m.host("split")
    nft(h, "chain a { type route hook output priority 0; udp dport 9 ct mark set 0xf41 meta mark set 0x6d6f6c65; }")
    must(h, f"iptables-nft -A OUTPUT -d {m['shop'].ip4} -m owner --uid-owner 65534 -j REJECT")
    h.settings(firewall_checks="off").join()
    said = wait_until("the agent notices", lambda: problem(h, "mark-conflict"))
    assert "set mark_mask = 0x12000000" in said
    wait_until("it is noted", lambda: "OUTPUT in table ip filter decides by the address" in json.dumps(h.status()))


@pytest.mark.parametrize("kind", ["nft", "legacy"])
def test_a_call_by_name_obeys_an_ipset_and_is_refused_if_its_verdict_is_unknown(m, kind):
    def wait_status(status):
        wait_until(f"the call gets {status}", lambda: h.http("http://shop:8080/").status == status)

    h, shop = m.host(f"sets-{kind}"), m["shop"]
    must(h, f"ipset create closed hash:net && iptables-{kind} -w -A OUTPUT -m set --match-set closed dst -j REJECT")
    must(h, f"ipset add closed {shop.ip4} && ip6tables-{kind} -w -A OUTPUT -d {shop.ip6} -p tcp -j REJECT")
    h.join()
    wait_status(403)
    must(h, "ipset flush closed")
    wait_status(200)
    assert not h.status()["problems"]
    must(h, f"iptables-{kind} -w -A OUTPUT -d {shop.ip4} -m owner --gid-owner 7 -j REJECT")
    wait_status(403)
    listed = must(h, f"iptables-{kind} -w -nL OUTPUT --line-numbers")
    number = re.search(r"^(\d+) .* GID", listed, re.M)[1]
    assert re.search(rf"rule {number} (\(handle \d+\) )?of chain OUTPUT", problem(h, "firewall-undecided"))
    must(h, f"iptables-{kind} -w -F OUTPUT")
    wait_status(200)
    wait_until("the problem is gone", lambda: not problem(h, "firewall-undecided"))


def test_an_element_that_comes_and_expires_after_routing_applies_to_calls_by_name(m):
    h = m.host("late")
    banned = "set banned { type ipv4_addr; flags timeout; };"
    nft(h, banned + "chain a { type filter hook postrouting priority 0; ct state new ip daddr @banned drop; }")
    m.wait_service(h.join(), "http://shop:8080/")
    must(h, f"nft add element inet own banned {{ {m['shop'].ip4} timeout 8s }}")
    wait_until("the call is refused", lambda: h.http("http://shop:8080/").status == 403)
    wait_until("the call is served", lambda: h.http("http://shop:8080/").status == 200, 20)


def test_a_firewall_that_admits_users_but_not_the_agent_is_named_with_its_remedy(m):
    h = m.host("listed").account(61234, "net_admin", "net_bind_service", "net_raw")
    for admitted in "-o lo", f"-d {m.control.ip4}", "-m state --state ESTABLISHED", "-m owner --uid-owner 0":
        must(h, f"iptables-nft -A OUTPUT {admitted} -j ACCEPT")
    must(h, "iptables-nft -P OUTPUT DROP")
    h.join()
    said = wait_until("the agent notices", lambda: problem(h, "firewall-blocks-calls"))
    remedy = re.search("as by (iptables .* -j ACCEPT)", said)[1]
    assert remedy in h.said_by_join
    must(h, remedy.replace("iptables", "iptables-nft"))
    m.wait_service(h, "http://shop:8080/")
    wait_until("the problem is gone", lambda: not problem(h, "firewall-blocks-calls"))


UNAPPLIED = {
    "rate": ("iptables-nft -A OUTPUT -d 10.77.0.0/24 -p tcp ! --dport 15012 -m limit -j REJECT", "limits, inspects"),
    "nat": ("iptables-legacy -w -t nat -A OUTPUT -d 10.77.0.0/24 -p tcp -m owner --uid-owner 7 -j REDIRECT", "-t nat"),
    "route": (
        "ip rule add priority 77 uidrange 7-7 to 10.77.0.0/24 prohibit",
        "77: from all to 10.77.0.0/24 uidrange 7-7 prohibit",
    ),
}


@pytest.mark.parametrize("kind", UNAPPLIED)
def test_join_and_status_name_a_rule_that_calls_by_name_escape(m, kind):
    h, (rule, words) = m.host(f"escaped-{kind}"), UNAPPLIED[kind]
    must(h, f"ip route add default via {NAMESERVER} && {rule}")
    h.join()
    assert words in h.said_by_join and "AuthorizationPolicy" in h.said_by_join
    wait_until("status names it", lambda: words in json.dumps(h.status()))
    assert "does not apply to calls by name" not in json.dumps(m["shop"].status())


LIMITS = {
    "connlimit": "iptables-nft -A INPUT -p tcp --dport {} -m connlimit --connlimit-above 50 -j REJECT",
    "recent": "iptables-legacy -w -A INPUT -p tcp --dport {} -m recent --update --seconds 30 --hitcount 6 -j REJECT",
    "early": "nft 'table inet own {{ chain a {{ type filter hook prerouting priority 0; "
    "tcp dport {{ 22, {} }} limit rate over 90/second drop; }}; }}'",
}


@pytest.mark.parametrize("kind", LIMITS)
def test_join_and_status_name_a_limit_at_a_registered_port_and_at_no_other(m, kind):
    h, words = m.host(f"lim-{kind}"), "inspects the connections to port 8080"
    must(h, f"ip route add default via {NAMESERVER} && {LIMITS[kind].format(8081)}")
    h.service(h.name, 8080, protocol="http")
    assert "inspects the connections" not in h.weft("doctor", "-o", "json").stdout
    must(h, LIMITS[kind].format(8080))
    h.join()
    assert words in h.said_by_join and "RateLimit" in h.said_by_join
    wait_until("status names it", lambda: words in json.dumps(h.status()))


def test_status_names_a_limit_of_legacy_iptables_before_the_periodic_self_test(m):
    h = m.host("lim-later").service("lim-later", 8080, protocol="http")
    must(h, f"ip route add default via {NAMESERVER} && {LIMITS['recent'].format(8081)}")
    h.join()
    self_test(h)
    must(h, LIMITS["recent"].format(8080))
    wait_until("status names it", lambda: "inspects the connections to port 8080" in json.dumps(h.status()), 20)


def test_a_rule_that_forwards_a_registered_port_is_named_with_its_remedy(m):
    h, rule = m.host("forwarded"), "PREROUTING -p tcp --dport 80 -j REDIRECT --to 8080"
    must(h, f"ip route add default via {NAMESERVER} && iptables-nft -t nat -A {rule}")
    must(h, f"ip6tables-nft -t nat -A {rule.replace('dport 80', 'dport 82')}")
    h.service(h.name, 80, protocol="http").service("six", 82).app(h.name, 8080, APP).join()
    assert "forwards port 80" in h.said_by_join
    said = wait_until("status names it", lambda: problem(h, "firewall-blocks-calls"))
    assert "service_port = 80; the same holds for 82" in said
    must(h, "ip6tables-nft -t nat -F PREROUTING")
    assert h.service(h.name, 8080, protocol="http", service_port=80).weft("agent", "reload").returncode == 0
    assert m["shop"].http("http://forwarded/").status == 200
    wait_until("the problem is gone", lambda: not problem(h, "firewall-blocks-calls"))


def test_join_warns_of_settings_that_the_agent_refuses(m):
    h = m.host("mistyped").settings(container_services="cmp*").join(start=False)
    assert re.search("the agent will not start: .*agent.ini", h.said_by_join)


def test_a_rule_that_stops_forwarded_queries_is_named(m):
    h = with_stub(m.host("stubbed")).join()
    must(h, MASQUERADE)
    assert stub_answers(h) and not self_test(h)["problems"]
    nft(h, "chain a { type filter hook output priority 0; udp dport 53 meta mark != 0 drop; }")
    assert not stub_answers(h)
    said = wait_until("the agent notices", lambda: problem(h, "capture-broken"), 60)
    assert "names outside the mesh" in said and "chain a in table inet own drops" in said


def test_calls_pass_a_reverse_path_filter(m):
    h = m.host("filtered")
    rule = "icmpv6 type nd-neighbor-solicit accept; fib saddr . mark . iif oif missing drop"
    nft(h, f"chain a {{ type filter hook prerouting priority 10; {rule}; }}")
    h.join()
    assert seen_from(h, f"http://[{m['shop'].ip6}]:8080/") == h.ip6
    assert seen_from(h, "http://shop:8080/") == h.ip4
    assert not self_test(h)["problems"]


def test_an_address_on_lo_is_called_with_mutual_tls(m):
    holders = [m.host(name).service("any", 8080, protocol="http", label_tier="safe") for name in ("one", "two")]
    for h in holders:
        must(h, "ip address add 10.99.0.1/32 dev lo")
        assert "10.99.0.1, which is on lo" in h.weft("doctor", "-o", "json").stdout
        h.app("any", 8080, APP, NAME=h.name).join()
    for h in holders:
        must(m["shop"], f"ip route replace 10.99.0.1 via {h.ip4}")
        m.wait_apps(m["shop"], "http://10.99.0.1:8080/", h.name)
    assert not self_test(holders[0])["problems"]


def test_a_helper_at_a_registered_port_is_named_before_and_after_joining(m):
    h = m.host("files").service("files", 21, protocol="tcp")
    helper = 'ct helper ftp { type "ftp" protocol tcp; };'
    nft(h, helper + 'chain a { type filter hook input priority 0; tcp dport 21 ct helper set "ftp"; }')
    findings = json.loads(h.weft("doctor", "-o", "json").stdout)["findings"]
    assert any("pasv_min_port" in f.get("remedy", "") for f in findings)
    assert re.search("warning .* helper read port 21", h.weft("join", "--name", h.name, m.token()).stdout)
    h.start_agent()
    assert "chain a in table inet own" in wait_until("the agent notices", lambda: problem(h, "helper-conflict"))
    must(h, "nft delete table inet own")
    wait_until("the problem is gone", lambda: not problem(h, "helper-conflict"))


def test_agent_rules_prints_what_an_agent_applies_and_changes_nothing(m):
    h = m.host("preview").service("preview", 8080, protocol="http")
    script = h.weft("agent", "rules").stdout
    assert not must(h, "nft list ruleset") and "30566" not in must(h, "ip rule")
    assert json.loads(h.weft("agent", "rules", "-o", "json").stdout)["rules"] == script
    assert (
        "jump strict" not in script and "tcp dport { 8080 } jump strict" in h.weft("agent", "rules", "--guarded").stdout
    )
    h.join()
    m.wait_synced()
    table = must(h, "nft list table inet weft")
    for wanted in "tproxy to :15006", re.search(r"ip daddr \S+ udp dport 53", script)[0]:
        assert wanted in script and wanted in table
    for command in re.findall(r"^#   ip -4 rule add (.*) table", script, re.M):
        assert command in must(h, "ip rule")
    other = m.host("legacy").service("legacy", 8080).settings(capture="iptables")
    four = other.weft("agent", "rules").stdout.split("# for ip6tables")[0]
    assert "--dports 8080" in four and other.run("iptables-nft-restore", "--noflush", text=four).returncode == 0
    (other.config / "services.d/bad.ini").write_text("[service bad]\nport = x\n")
    done = other.weft("agent", "rules")
    assert done.returncode and not done.stdout and "bad.ini" in done.stderr


def test_a_boot_does_not_wait_for_a_server_that_is_away(m):
    h = m.host("booting").join(start=False)
    must(h, f"ip route add unreachable {m.control.ip4}")
    manager = Manager(h.dir / "notify")
    boot = 'mount -t tmpfs run /run && mkdir -p /run/systemd/system && exec "$@"'
    h.start("agent", "sh", "-c", boot, "sh", binary(), "agent", "run", env={**h.env, **manager.env()})
    manager.wait("^READY=1$")
    assert sum(said.startswith("EXTEND") for said in manager.heard) <= 4  # it asks for more time at each ping


FROM_ONE_PORT = """
import socket, sys
s = socket.create_connection((sys.argv[1], 8080), 1, ("", 40000))
s.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
print(s.makefile().read())
"""


def test_a_closed_connection_of_the_agent_does_not_open_the_backstop(m):
    """Its socket in TIME_WAIT is still transparent, and the kernel gives a new SYN to the application."""
    h, stranger = m.host("flushed").service("flushed", 8080, protocol="http"), m.host("stranger")
    h.app("flushed", 8080, APP).join()
    m.wait_service(m["shop"], "http://flushed:8080/")
    assert " 200 " in stranger.run(PYTHON, "-c", FROM_ONE_PORT, h.ip4).stdout
    m.apply(STRICT_TIER.replace("name: safe", "name: flushed").replace("tier: safe", "app: flushed"))
    wait_until("the port is guarded", lambda: "weft-backstop" in must(h, "nft list tables"))
    h.agent.stop()
    must(h, "nft flush ruleset")
    assert "timed out" in stranger.run(PYTHON, "-c", FROM_ONE_PORT, h.ip4).stderr


# It forgets its connection without a packet (TCP_REPAIR).
FROM_A_FORMER_PORT = """
import socket, sys
s = socket.create_connection((sys.argv[1], 8080), 5, ("", 40000))
s.setsockopt(socket.IPPROTO_TCP, 19, 1)
s.close()
"""


@pytest.mark.parametrize("after", ["true", "nft flush ruleset"])
def test_a_tracked_connection_of_a_dead_agent_does_not_open_a_bridged_host(m, after):
    name = f"br-{after.split()[0]}"
    h, stranger = m.host(name).service(name, 8080, protocol="http", label_tier="safe"), m.host(f"{name}-out")
    must(h, "ip link add br0 type bridge forward_delay 0 && ip address flush dev eth0 && ip link set eth0 master br0")
    must(h, f"ip link set br0 up && ip address add {h.ip4}/24 dev br0 && sysctl net.bridge.bridge-nf-call-iptables=1")
    h.app(name, 8080, APP).join()
    m.wait_service(m["shop"], f"http://{name}:8080/")
    assert stranger.http(f"http://{h.ip4}:8080/").status == 0
    nft(stranger, "chain a { type filter hook output priority 0; tcp flags rst drop; }")
    nft(h, "chain a { type filter hook output priority 0; tcp flags fin,rst drop; }")
    assert stranger.run(PYTHON, "-c", FROM_A_FORMER_PORT, h.ip4).returncode == 0
    h.agent.kill()
    must(h, after)
    assert " 200 " not in stranger.run(PYTHON, "-c", FROM_ONE_PORT, h.ip4).stdout


SEND_AND_CLOSE = """
import os, socket, sys
os.setuid(int(sys.argv[1]))
for _ in range(20):
    with socket.socket() as s:
        s.connect((sys.argv[2], 7000))
        s.sendall(sys.argv[1].encode() + b"\\n")
"""
COLLECT = """
import socket
with socket.create_server(("", 7000)) as listener:
    while True:
        print(listener.accept()[0].recv(9).decode(), end="", flush=True)
"""


def test_a_rule_by_user_knows_a_caller_that_has_already_closed(m):
    lines = m.host("lines").service("lines", 7000, protocol="tcp")
    collector = lines.start("collector", PYTHON, "-c", COLLECT)
    lines.join()
    h = m.host("sender")
    must(h, f"iptables-nft -A OUTPUT -d {lines.ip4} -m owner --uid-owner 65534 -j REJECT")
    h.join()
    address = wait_until("the name resolves", lambda: h.resolve("lines"))[0]
    wait_until("root is served", lambda: h.run(PYTHON, "-c", SEND_AND_CLOSE, "0", address) and "0" in collector.text())
    os.kill(h.agent.pid, signal.SIGSTOP)
    try:
        for user in "65534", "1":
            done = h.run(PYTHON, "-c", SEND_AND_CLOSE, user, address)
            assert done.returncode == 0, done.stderr
    finally:
        os.kill(h.agent.pid, signal.SIGCONT)
    wait_until("the lines arrive", lambda: collector.text().split().count("1") == 20)
    assert "65534" not in collector.text() and not problem(h, "firewall-undecided")


KEPT = """
import encodings.idna, http.client, os, subprocess, sys, time
def connect():
    c = http.client.HTTPConnection("shop.mesh", 8080)
    os.seteuid(65534)
    c.connect()
    os.seteuid(0)
    return c
def ask(c):
    c.request("GET", "/")
    response = c.getresponse()
    response.read()
    return response.status
kept = connect()
print(ask(kept))
subprocess.run(sys.argv[1], shell=True, check=True)
while ask(connect()) != 403:
    time.sleep(0.1)
print(ask(kept))
while ask(kept) != 403:
    time.sleep(0.2)
"""


def test_an_open_connection_outlasts_a_refusal_for_a_while(m):
    h = m.host("kept").join()
    m.wait_service(h, "http://shop:8080/")
    refuse = f"iptables-nft -A OUTPUT -d {m['shop'].ip4} -m owner --uid-owner 65534 -j DROP"
    done = h.run(PYTHON, "-c", KEPT, refuse)
    assert (done.returncode, done.stdout.split()) == (0, ["200", "200"]), done.stderr


BANS = {
    "address": "iptables-nft -A INPUT -s {0.ip4} -j REJECT; ip6tables-nft -A INPUT -s {0.ip6} -j REJECT",
    "zone": "nft 'table inet own {{ chain closed {{ reject; }}; chain a {{ type filter hook input priority 0; "
    "ct state established accept; iif lo accept; ip saddr {0.ip4} goto closed; ip6 saddr {0.ip6} goto closed; }}; }}'",
    "mark": "nft 'table inet own {{ chain a {{ type filter hook input priority 0; ct state established accept; "
    "iif lo accept; ip saddr {0.ip4} ct mark set 7; ip6 saddr {0.ip6} ct mark set 7; ct mark 7 reject; }}; }}'",
}


@pytest.mark.parametrize("protocol, ban", [("http", "address"), ("tcp", "zone"), ("http", "mark")])
def test_a_ban_of_new_connections_ends_the_calls_on_those_that_a_member_keeps(m, protocol, ban):
    name = f"banning-{ban}"
    h, url = m.host(name).service(name, 8080, protocol=protocol), f"http://{name}:8080/"
    for program in "iptables-nft", "ip6tables-nft":
        must(h, f"{program} -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT")
    h.app(name, 8080, APP).join()
    other = m.host(f"friend-{ban}").join()
    for caller in m["shop"], other:
        m.wait_service(caller, url)
        assert {caller.http(url).status for _ in range(5)} == {200}
    must(h, BANS[ban].format(m["shop"]))

    def is_banned():
        assert other.http(url).status == 200
        return all(m["shop"].http(url).status != 200 for _ in range(5))

    wait_until("the member is banned", is_banned)


def test_a_ban_by_an_ipset_ends_kept_connections(m):
    h, url = m.host("banning-set").service("banning-set", 8080, protocol="http"), "http://banning-set:8080/"
    for program, family in ("iptables-nft", "inet"), ("ip6tables-nft", "inet6"):
        must(h, f"ipset create {family} hash:ip family {family}")
        must(h, f"{program} -A INPUT -m conntrack --ctstate NEW -m set --match-set {family} src -j REJECT")
    h.app(h.name, 8080, APP).join()
    for n in range(3):  # the later bans directly follow a review
        must(h, f"ipset add inet 192.0.2.{n + 1}")  # a change is noticed by the number of elements
        m.wait_service(m["shop"], url, seconds=40)
        assert {m["shop"].http(url).status for _ in range(5)} == {200}
        must(h, f"ipset add inet {m['shop'].ip4} && ipset add inet6 {m['shop'].ip6}")
        wait_until("the member is banned", lambda: all(m["shop"].http(url).status != 200 for _ in range(5)), 20)
        must(h, f"ipset del inet {m['shop'].ip4} && ipset del inet6 {m['shop'].ip6}")


MIRRORED = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: original}
spec:
  hosts: [original]
  http: [{route: [{destination: {host: original}}], mirror: {host: copy, port: {number: 8080}}}]
"""
COUNT_REQUESTS = """
import socket
with socket.create_server(("", 8080)) as listener:
    while True:
        with listener.accept()[0] as c:
            print(c.recv(4096).split(b" HTTP")[0].decode(), flush=True)
            c.sendall(b"HTTP/1.0 200 OK\\r\\n\\r\\n")
"""


def test_a_mirror_gets_no_copy_from_a_caller_that_may_not_reach_it(m):
    m.host("original").service("original", 8080, protocol="http").app("original", 8080, APP).join()
    copy = m.host("copy").service("copy", 8080, protocol="http")
    requests = copy.start("requests", PYTHON, "-c", COUNT_REQUESTS)
    copy.join()
    h = m.host("mirrored").join()
    m.apply(MIRRORED)
    wait_until("a copy arrives", lambda: h.http("http://original:8080/before") and "/before" in requests.text())
    must(h, f"iptables-nft -A OUTPUT -d {copy.ip4} -m owner --uid-owner 0 -m conntrack --ctstate NEW -j REJECT")
    wait_until("the rule applies", lambda: h.http("http://copy:8080/").status == 403)
    assert h.http("http://original:8080/refused").status == 200
    must(h, "iptables-nft -F OUTPUT")
    wait_until("a copy arrives", lambda: h.http("http://original:8080/after") and "/after" in requests.text())
    assert "/refused" not in requests.text()
