"""Capture on hosts whose network is not plain, and the agent's test of itself.

The table is every setup of host_setups.py, made before and after the agent starts, with every back end. A sample of it
runs by default (KERNEL_SEED chooses another), and all of it with CHECK_LONG.
"""

import contextlib
import itertools
import os
import random
import re

import pytest
from conftest import APP
from dockerd import Docker
from fixtures.capture import problem, seen_from, self_test
from fixtures.documents import STRICT_TIER
from host_setups import SETUPS, Site, must, nft
from mesh import PYTHON, Mesh, wait_until

BACK_ENDS = ("nftables", "iptables-nft", "iptables-legacy")
LONG = pytest.mark.takes_long
numbers = itertools.count(1)


@pytest.fixture(scope="module")
def meshes():
    """The mesh of the back end that is being tested."""
    current = {}
    yield current
    for mesh in current.values():
        mesh.close()


@pytest.fixture
def m(meshes, back_end):
    if back_end not in meshes:
        while meshes:
            meshes.popitem()[1].close()
        mesh = meshes[back_end] = Mesh(capture=back_end)
        mesh.server()
        shop = mesh.host("shop").service("shop", 8081, protocol="http", label_tier="safe")
        shop.app("shop", 8081, APP).join()
        mesh.apply(STRICT_TIER)
    return meshes[back_end]


@pytest.fixture
def site(m):
    """A host that has not joined yet. It offers a service of its name at 8080, and a STRICT one at 8082."""
    n = next(numbers) % 100
    with contextlib.ExitStack() as cleanup:
        s = Site(m.host(f"h{n}"), m.host(f"o{n}"), cleanup, n)
        s.host.service(s.host.name, 8080, protocol="http").app("web", 8080, APP)
        s.host.service(f"{s.host.name}-safe", 8082, protocol="http", label_tier="safe").app("safe", 8082, APP)
        yield s
    for p in s.host.processes[::-1] + s.outsider.processes + [p for c in s.containers for p in c.processes]:
        p.kill()


def check_site(m, s):
    h, shop = s.host, m["shop"]
    for caller in (h, *s.containers):
        assert seen_from(caller, "http://shop:8081/") == h.ip4  # STRICT: the call went through the agent
        assert seen_from(caller, f"http://{shop.ip4}:8081/") == h.ip4
        assert caller.resolve(shop.lan_name)
    seen_from(h, f"http://[{h.resolve('shop', 6)[0]}]:8081/")
    seen_from(h, f"http://{h.name}:8080/")
    assert seen_from(shop, f"http://{h.name}-safe:8082/") == shop.ip4
    assert s.outsider.http(f"http://{h.ip4}:8082/").is_refused
    for caller, host in ((shop, h.name), (s.outsider, h.ip4)):
        assert seen_from(caller, f"http://{host}:8080/") == (h.ip4 if s.hides_callers else caller.ip4)
    for address, source in s.ways:
        seen = seen_from(s.outsider, f"http://{address}:8080/")
        assert seen == (source or address)
        assert s.outsider.http(f"http://{address}:8082/").is_refused
    status = self_test(h)
    expected = ["callers-hidden"] * s.hides_callers + ["capture-broken"] * bool(s.blocked_source)
    assert status["problemCodes"] == expected, status["problems"]
    if s.blocked_source:
        assert f"from the address {s.blocked_source} " in status["problems"][-1]
    assert status["captureTest"]["paths"] >= 7
    is_noted = any("not that of its caller" in note for note in status["notes"])
    assert is_noted == any(source is None for _, source in s.ways)


def rows():
    table = list(itertools.product(BACK_ENDS, SETUPS, ("before", "after")))
    chance = random.Random(os.environ.get("KERNEL_SEED", "1"))
    chosen = [row for b in BACK_ENDS[:2] for row in chance.sample([r for r in table if r[0] == b], 2)]
    return [pytest.param(*row, marks=() if row in chosen else LONG) for row in table]


@pytest.mark.parametrize("back_end, setup, when", rows())
def test_a_host_calls_and_is_called(m, site, back_end, setup, when):
    if when == "before":
        SETUPS[setup](site)
    site.host.join()
    m.wait_synced()
    if when == "after":
        SETUPS[setup](site)
    check_site(m, site)


@LONG
@pytest.mark.parametrize("back_end", BACK_ENDS[:2])
def test_calls_from_the_address_of_wg_quick_fail_until_the_remedy(m, site, back_end):
    h = site.host.join()
    m.wait_synced()
    SETUPS["wg_quick"](site)
    shop, (file,) = m["shop"], h.dir.glob("wg*.conf")
    through_tunnel = f"ip route add {shop.ip4} dev {file.stem}"
    must(h, through_tunnel)
    must(site.outsider, "sysctl -qw net.ipv4.ip_forward=1")
    must(shop, f"ip route add 10.99.0.2 via {site.outsider.ip4}")
    site.cleanup.callback(must, shop, "ip route del 10.99.0.2")
    unbound = ("curl", "-sf", "-m", "2", f"http://{shop.ip4}:8081/")
    bound = (*unbound, "--interface", "10.99.0.2")
    said = wait_until("the agent notices", lambda: "PostUp" in (p := problem(h, "capture-broken") or "") and p)
    assert "of chain preraw in table ip wg-quick-" in said
    assert h.weft("status").returncode == 1
    assert h.run(*bound).returncode == h.run(*unbound).returncode == 28  # a time-out

    remedy = re.search('"(PostUp = .*)"', said)[1]
    file.write_text(file.read_text().replace("[Peer]", f"{remedy}\n[Peer]"))
    must(h, f"wg-quick down {file}; wg-quick up {file} </dev/null >wg.log 2>&1; {through_tunnel}")
    wait_until("the calls are served", lambda: h.run(*bound).returncode == h.run(*unbound).returncode == 0)
    status = self_test(h)
    assert not status["problems"] and status["captureTest"]["failed"] == 0
    assert seen_from(site.outsider, "http://10.99.0.2:8080/") == "10.99.0.1"


@LONG
@pytest.mark.parametrize("back_end", ["nftables"])
def test_an_address_without_routes_is_no_problem(m, site, back_end):
    h = site.host.join()
    must(h, "ip address add 10.79.0.2/32 dev eth0; ip rule add from 10.79.0.2 unreachable")
    assert "capture-broken" not in self_test(h)["problemCodes"]


FROM_FOREIGN_ADDRESS = """import socket, sys
s = socket.socket()
s.settimeout(10)
s.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
s.bind(("10.77.0.240", 0))
s.connect((sys.argv[1], 8081))
s.sendall(b"GET / HTTP/1.1\\r\\nHost: shop:8081\\r\\n\\r\\n")
print(s.recv(12).decode())
"""


@LONG
@pytest.mark.parametrize("back_end", BACK_ENDS)
def test_a_transparent_proxy_calls_as_a_member(m, site, back_end):
    """Its packets have a foreign source, as have those that IPVS forwards."""
    h, shop = site.host.join(), m["shop"]
    seen_from(h, f"http://{shop.ip4}:8081/")
    done = h.run(PYTHON, "-c", FROM_FOREIGN_ADDRESS, shop.ip4)
    assert done.stdout == "HTTP/1.1 200\n", done


def rule_order(h):
    return re.findall(r"lookup (\w+)", must(h, "ip rule"))


@pytest.mark.parametrize("back_end", ["nftables", pytest.param("iptables-nft", marks=LONG)])
def test_the_agent_names_the_rule_that_breaks_capture(m, site, back_end):
    h = site.host.join()
    assert self_test(h)["captureTest"]["failed"] == 0
    assert not h.access_log.read_text()  # no probe becomes a connection

    nft(h, "chain wall { type filter hook input priority 10; ip daddr 240.240.0.0/16 drop; }")
    said = wait_until("the agent notices", lambda: problem(h, "capture-broken"))
    assert "calls to services do not reach the agent" in said
    assert "handle 2 of chain wall in table inet own drops the packets" in said
    assert h.weft("status").returncode == 1
    must(h, "nft delete table inet own")
    wait_until("the problem is gone", lambda: not h.status()["problems"])

    # No event tells of legacy iptables, so only the doctor's own test finds this at once.
    must(h, "iptables-legacy -w -A INPUT -i lo -p udp --dport 53 -j DROP")
    done = h.weft("doctor")
    assert done.returncode == 1 and "queries for names of the mesh" in " ".join(done.stdout.split())


@LONG
@pytest.mark.parametrize("back_end", BACK_ENDS[:2])
@pytest.mark.parametrize(
    "command, code, words",
    [
        (
            "nft 'table inet own { chain a { type filter hook prerouting priority -310; tcp dport 8080 drop; }; }'",
            "capture-broken",
            "calls to this host do not reach the agent .* chain a in table inet own drops",
        ),
        (
            "nft 'table inet own { chain a { type filter hook input priority 5; policy drop; iif eth0 accept; }; }'",
            "capture-broken",
            "the policy of chain a in table inet own drops",
        ),
        (
            "iptables-nft -A INPUT -i lo -s 10.77.0.0/24 -m addrtype ! --src-type LOCAL -j DROP",
            "callers-hidden",
            "chain INPUT in table ip filter drops",
        ),
        ("ip rule add fwmark 0x1e7700ce table 7", "mark-conflict", "fwmark 0x1e7700ce lookup 7.* mark_mask"),
    ],
    ids=["inbound", "policy", "spoofing", "same-bit"],
)
def test_other_faults_are_named(m, site, back_end, command, code, words):
    h = site.host.join()
    m.wait_synced()
    must(h, command)
    assert re.search(words, wait_until("the agent notices", lambda: problem(h, code)))
    if code == "callers-hidden":
        assert seen_from(site.outsider, f"http://{h.ip4}:8080/") == h.ip4
        assert h.status()["callerAddresses"].startswith("hidden")
        must(h, command.replace(" -A ", " -D "))
        wait_until("the problem is gone", lambda: not problem(h, code))
        assert seen_from(site.outsider, f"http://{h.ip4}:8080/") == site.outsider.ip4


@LONG
@pytest.mark.parametrize("back_end", ["nftables"])
def test_a_routing_rule_of_priority_zero_is_named(m, site, back_end):
    h = site.host
    must(h, f"ip route add 10.77.0.0/24 dev eth0 table 100; ip rule add priority 0 from {h.ip4} table 100")
    h.join()
    said = wait_until("the agent notices", lambda: problem(h, "callers-hidden"))
    assert f'"0: from {h.ip4}/32 lookup 100" comes before' in said


@pytest.mark.parametrize("back_end", ["nftables"])
def test_foreign_routing_rules_keep_their_order_behind_ours(m, site, back_end):
    h = site.host.join()
    must(h, "ip rule add table 1; ip rule add table 2; ip rule add priority 5270 table 52")
    wait_until(
        "ours are first", lambda: rule_order(h) == ["local", "30566", "30566", "52", "2", "1", "main", "default"]
    )
    must(h, "ip rule del table 1; ip rule del table 2; ip rule del table 52")
    wait_until("ours are back", lambda: must(h, "ip rule").splitlines()[1].startswith("32765:"))


@LONG
@pytest.mark.parametrize("back_end", BACK_ENDS)
def test_another_mask_leaves_the_default_bits_alone(m, site, back_end):
    h = site.host.settings(mark_mask="0x00100020")
    nft(h, "chain a { type filter hook postrouting priority 0; meta mark & 0xffefffdf != 0 drop; }")
    h.join()
    m.wait_synced()
    check_site(m, site)
    assert "fwmark 0x20/0x100020" in must(h, "ip rule")


@LONG
@pytest.mark.parametrize("back_end", ["nftables"])
def test_src_valid_mark_hides_callers_from_a_container_until_the_remedy(m, site, back_end):
    h, url = site.host, f"http://{site.host.ip4}:8083/"
    site.containers.append(Docker(h).container(f"c{site.number}", publish={8083: 8080}).app("in", 8080, APP))
    must(h, "sysctl -qw net.ipv4.conf.all.src_valid_mark=1")
    h.service(f"{h.name}-in", 8083, protocol="http").join()
    assert "accept_local" in wait_until("the agent notices", lambda: problem(h, "callers-hidden"))
    assert seen_from(site.outsider, url) == h.ip4
    assert seen_from(site.outsider, f"http://{h.ip4}:8080/") == site.outsider.ip4
    must(h, "sysctl -qw net.ipv4.conf.docker0.accept_local=1")
    assert not self_test(h)["problems"]
    assert seen_from(site.outsider, url) == site.outsider.ip4
