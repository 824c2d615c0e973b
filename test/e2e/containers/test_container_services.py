"""A container with the label weft.service is a service. Docker and Podman are the real programs."""

import json
import re

import pytest
from conftest import APP
from fixtures.containers import answers, has_note, identity, wait_answers
from fixtures.documents import STRICT_NAMESPACE
from mesh import NAMESERVER, PATIENCE, wait_until
from runtimes import Site, way_to

LONG = pytest.mark.takes_long
RUNTIMES = ("docker", "podman")
# It answers as iptables-restore does on a kernel without xt_TEE.
RESTORE_WITHOUT_TEE = """#!/bin/sh
[ "$1" = --version ] || rules=$(cat)
case $rules in *"-j TEE"*) echo "Extension TEE revision 0 not supported, missing kernel module?" >&2; exit 2 ;; esac
printf '%s\\n' "$rules" | /usr/sbin/iptables-restore "$@"
"""


@pytest.fixture(scope="module", params=["nftables", pytest.param("iptables", marks=LONG)])
def m(request):
    with Site() as site:
        site.server()
        site.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        site.host("stranger")
        box = site.guest("box")
        box.start_docker()
        box.start_podman()
        # Docker's policy stops the containers of Podman 5, whose rules are in a table of their own.
        for match in "-i podman+", "-o podman+ -m conntrack --ctstate ESTABLISHED":
            box.must(f"iptables -w -A FORWARD {match} -j ACCEPT")
        box.settings(capture=request.param, container_services="orders, job, shop/*, lax/*")
        box.service("billing", None, containers="bills").join()
        site.apply(STRICT_NAMESPACE)
        yield site


def test_labelled_containers_are_guarded_instances_until_they_stop(m):
    box, url = m["box"], "http://orders:8080/"
    first = box.container("docker", "first", "--label weft.service=orders:8080 -p 8085:8080")
    second = box.container("podman", "second", "--label weft.service=orders:8080")
    neighbours = [box.container(runtime, f"{runtime}-neighbour") for runtime in RUNTIMES]
    wait_answers(m, url, "first", "second")
    for c, neighbour in zip((first, second), neighbours):
        assert identity(m.wait_service(c, "http://web:8080/").body) == "orders"
        assert identity(neighbour.http("http://web:8080/").body).startswith("host-")
        assert neighbour.http(url).status == 200
        m["stranger"].run("ip", "route", "add", c.ip4, "via", box.ip4)
        ways = [way_to(caller, f"http://{c.ip4}:8080/") for caller in (neighbour, box, m["stranger"])]
        assert ways == ["agent", "agent", "refused"], c.name
    for address in (box.ip4, f"[{box.ip6}]"):
        assert m["stranger"].http(f"http://{address}:8085/", timeout=1).status == 0
    assert box.container_problems() == {}

    load = m["web"].load(url, threads=1)
    box.must("systemctl restart weft-agent")
    load.wait_for(20)
    seen = load.stop()
    assert seen["statuses"].keys() == {"200"} and not seen["errors"], seen

    box.must("docker pause first")
    wait_answers(m, url, "second")
    box.must("docker unpause first && podman rm -f -t0 second")
    wait_answers(m, url, "first")
    box.must("docker rm -f first")
    wait_until("the service is gone", lambda: "orders" not in json.dumps(box.status()["services"]))


def lax(kind, spec):
    """A document for the service lax/api. That namespace has no PeerAuthentication."""
    head = {"apiVersion": "security.istio.io/v1", "kind": kind, "metadata": {"name": "api", "namespace": "lax"}}
    return json.dumps({**head, "spec": {"selector": {"matchLabels": {"app": "api"}}, **spec}})


def host_port(box, name):
    (port,) = [s["port"] for s in box.status()["services"] if s["name"] == name]
    return port


def test_only_members_are_served_at_the_host_and_rules_name_the_port_of_the_container(m):
    box, url = m["box"], "http://api.lax:8080/"
    api = box.container("docker", "api", "--label weft.service=lax/api:8080 --label weft.protocol=http")
    wait_answers(m, url, "api")
    assert m["stranger"].http(f"http://{box.ip4}:{host_port(box, 'api')}/", timeout=2).status == 0
    assert way_to(box, f"http://{api.ip4}:8080/") == "direct"

    by_field = {"to": [{"operation": {"ports": ["8080"]}}]}
    by_key = {"when": [{"key": "destination.port", "values": ["8080"]}]}
    excepted = {"to": [{"operation": {"notPorts": ["8080"]}}]}
    for action, rule, answer in [("DENY", by_field, 403), ("ALLOW", by_key, "api"), ("ALLOW", excepted, 403)]:
        done = m.apply(lax("AuthorizationPolicy", {"action": action, "rules": [rule]}))
        assert "listens" not in done.stdout + done.stderr
        wait_answers(m, url, answer)
    m.delete("authorizationpolicies", "api", "lax")

    wait_until("the container is open again", lambda: way_to(box, f"http://{api.ip4}:8080/") == "direct")
    m.apply(lax("PeerAuthentication", {"portLevelMtls": {"8080": {"mode": "STRICT"}}}))
    assert way_to(box, f"http://{api.ip4}:8080/") == "agent"
    wait_answers(m, url, "api")
    m.delete("peerauthentications", "api", "lax")
    box.must("docker rm -f api")


@LONG
def test_containers_call_one_that_is_in_both_of_their_networks(m):
    box = m["box"]
    box.must("docker network create one && docker network create two")
    box.must("docker create --name both --hostname both --network one --label weft.service=lax/both:8080 box serve")
    box.must("docker network connect two both && docker start both")
    wait_answers(m, "http://both.lax:8080/", "both")
    for network in ("one", "two"):
        assert (
            box.must(f"docker run --rm --network {network} box timeout 8 wget -qO- http://both.lax:8080/") == "both\n"
        )
    box.must("docker rm -f both && docker network rm one two")


@pytest.mark.parametrize("runtime", RUNTIMES)
def test_other_hosts_call_a_container_in_the_network_that_is_not_internal(m, runtime):
    box, url = m["box"], "http://orders:8080/"
    box.must(f"{runtime} network create --internal aback && {runtime} network create zfront")
    box.launch(runtime, "tier", "--network aback --label weft.service=orders:8080")
    wait_until("it is reported", lambda: has_note(box, "other hosts cannot call container tier"))
    box.must(f"{runtime} network connect zfront tier")
    wait_until("the agent has seen the network", lambda: not has_note(box, "all its networks are internal"))
    wait_answers(m, url, "tier")
    assert not box.container_problems()
    box.must(f"{runtime} rm -f tier && {runtime} network rm aback zfront")


@pytest.mark.parametrize("runtime", RUNTIMES)
def test_status_has_the_health_that_the_runtime_finds(m, runtime):
    def health():
        return [(s["health"]["state"], s["health"]["reason"]) for s in box.status()["services"] if s["name"] == "job"]

    box, check = m["box"], "--health-cmd 'test ! -f /www/bad' --health-interval 1s --health-retries 1"
    box.launch(runtime, "ailing", f"--label weft.service=job:8080 {check}")
    wait_until("it is healthy", lambda: health() == [("healthy", "")])
    box.must(f"{runtime} exec ailing sh -c 'echo >/www/bad'")
    wait_until("it is unhealthy", lambda: health() == [("unhealthy", "the health check of the container fails")])
    assert "service-unhealthy" in box.status()["problemCodes"]
    wait_answers(m, "http://job:8080/", 503)
    box.must(f"{runtime} rm -f ailing")
    wait_until("it is gone", lambda: not health())


@pytest.mark.parametrize("runtime", RUNTIMES)
def test_a_container_keeps_its_identity_and_guard_while_it_stops(m, runtime):
    box = m["box"]
    c = box.container(runtime, f"slow-{runtime}", "--label weft.service=orders:8080")
    wait_answers(m, "http://orders:8080/", c.name)
    box.must(f"systemd-run {runtime} stop -t 20 {c.name}")  # it ignores SIGTERM
    if runtime == "podman":
        wait_until("it is stopping", lambda: "topping" in box.must(f"podman inspect -f {{{{.State.Status}}}} {c.name}"))
    box.launch(runtime, "later", "--label weft.service=job:8080")
    wait_answers(m, "http://job:8080/", "later")
    assert identity(c.http("http://web:8080/").body) == "orders"
    assert way_to(box, f"http://{c.ip4}:8080/") == "agent"
    assert "service-unhealthy" not in box.status()["problemCodes"]
    box.must(f"{runtime} kill later {c.name}; {runtime} rm -f later {c.name}")
    wait_until("both are gone", lambda: not {"orders", "job"} & {s["name"] for s in box.status()["services"]})


@LONG
def test_a_labelled_container_does_not_get_a_port_that_another_publishes(m):
    box, flags = m["box"], "--label weft.service=orders:8080"
    box.launch("docker", "named", flags)
    wait_answers(m, "http://orders:8080/", "named")
    port = host_port(box, "orders")
    box.must("docker rm -f named")
    wait_until(
        "it is free",
        lambda: box.run(f"docker run -d --name holder -p {port}:8080 box serve || ! docker rm holder").returncode == 0,
    )
    box.launch("docker", "named", flags)
    wait_until("it has another", lambda: host_port(box, "orders") != port)
    wait_answers(m, "http://orders:8080/", "named")
    box.must("docker rm -f named holder")


@LONG
def test_the_drop_in_for_legacy_iptables_suffices_and_doctor_finds_a_failed_boot_guard():
    with Site() as site:
        site.server()
        site.host("web").join()
        site.apply(STRICT_NAMESPACE)
        box = site.guest("box")
        box.use_legacy_iptables()
        box.start_docker()
        box.settings(capture="iptables", container_services="orders").service("plain", 8121).join()
        box.launch("docker", "first", "--stop-signal KILL --label weft.service=orders:8080")
        wait_answers(site, "http://orders:8080/", "first")
        box.reboot()
        box.wait_booted()
        assert box.must("systemctl is-active weft-guard-boot") == "active\n"
        assert "weft-guard-boot" not in box.weft("doctor").stdout
        box.must("rm -r /etc/systemd/system/weft-guard-boot.service.d && systemctl daemon-reload")
        box.run("systemctl restart weft-guard-boot")
        assert "weft-guard-boot has failed" in box.weft("doctor").stdout


@LONG
def test_a_network_with_its_own_routes_keeps_them_for_names_and_calls_its_host(m):
    box, gateway = m["box"], m["stranger"]
    for command in (
        "sysctl -w net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.eth0.send_redirects=0",
        f"iptables-nft -t nat -A POSTROUTING -d {NAMESERVER} -p udp --dport 53 -j MASQUERADE",
    ):
        assert gateway.run(*command.split()).returncode == 0
    box.must("docker network create --subnet 172.29.0.0/24 routed")
    box.must(f"ip route add default via {gateway.ip4} table 100 && ip route add throw 172.29.0.0/24 table 100")
    box.must("ip rule add from 172.29.0.0/24 table 100")
    box.launch("docker", "near", "--label weft.service=lax/near:8080")
    wait_answers(m, "http://near.lax:8080/", "near")
    # Without --dns, Docker 28 asks the host's nameservers from the host's own network.
    caller = box.container("docker", "routed", f"--network routed --dns {NAMESERVER}")
    assert m.wait_service(caller, "http://near.lax:8080/").body == "near\n"

    def forwarded():
        return int(gateway.run(*"iptables-nft -t nat -vxnL POSTROUTING 1".split()).stdout.split()[0])

    before = forwarded()
    assert box.run("getent", "hosts", "nobody.example").returncode == 2 and forwarded() == before
    assert caller.run("getent", "ahostsv4", "outside.test").stdout.startswith(NAMESERVER) and forwarded() > before
    box.must("docker rm -f near routed && docker network rm routed && ip rule del table 100")


@LONG
def test_containers_stop_and_start_while_the_server_is_away(m):
    box, url = m["box"], "http://away.lax:8080/"
    for name in "stays", "leaves":
        box.launch("docker", name, "--label weft.service=lax/away:8080 --label weft.protocol=http")
    wait_answers(m, url, "stays", "leaves")
    m.server_process.stop()
    try:
        box.must("docker stop -t0 leaves")
        wait_until("it is gone", lambda: len([s for s in box.status()["services"] if s["name"] == "away"]) == 1)
        assert answers(m, url) == {"stays"}
        box.must("systemctl stop weft-agent && systemctl start weft-agent && docker start leaves")
        wait_until("it serves again", lambda: "leaves" in answers(m, url), 90)
    finally:
        m.start_server()
        box.must("docker rm -f stays leaves")
    m.wait_synced()


@LONG
def test_a_restarted_container_is_checked_again_and_refuses_nobody(m):
    box, url = m["box"], "http://again.lax:8080/"
    label = "--label weft.service=lax/again:8080 --label weft.protocol=http"
    box.launch("docker", "steady", label)
    box.launch("docker", "again", label + " --label weft.check_delay=3s")
    wait_answers(m, url, "steady", "again")

    def states():
        return sorted(s["health"]["state"] for s in box.status()["services"] if s["name"] == "again")

    load = m["web"].load(url, threads=4)
    box.must("docker stop -t0 again")
    wait_until("it is gone", lambda: len(states()) == 1)
    box.must("docker start again")
    assert wait_until("it is back", lambda: len(now := states()) == 2 and now) == ["healthy", "starting"]
    box.must("docker restart -t0 again")
    wait_until("it is healthy", lambda: states() == ["healthy"] * 2)
    assert "403" not in load.stop()["statuses"]
    box.must("docker rm -f steady again")


@LONG
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_a_published_port_stays_closed_while_its_container_is_away(m, runtime):
    box, stranger, label = m["box"], m["stranger"], "--label weft.service=orders:8080"
    urls = [f"http://{address}:8086/" for address in (box.ip4, f"[{box.ip6}]")]
    admitted = "FORWARD -o podman0 -j ACCEPT"  # Docker has set the policy to DROP
    box.must(f"iptables -w -I {admitted}")
    box.launch(runtime, "away", f"{label} -p 8086:8080")
    wait_answers(m, "http://orders:8080/", "away")
    box.must(f"{runtime} stop -t0 away")
    wait_until("the service is gone", lambda: "orders" not in json.dumps(box.status()["services"]))
    assert 8086 in json.loads(box.must("cat /var/lib/weft/agent/guard.json"))["strict"]
    box.must("systemctl stop weft-agent")
    try:
        box.must(f"{runtime} start away")
        wait_until("it listens", lambda: box.run(f"{runtime} exec away wget -qO- http://127.0.0.1:8080/").stdout)
        assert [stranger.http(url, timeout=1).status for url in urls] == [0, 0]
    finally:
        box.must("systemctl start weft-agent")
    wait_answers(m, "http://orders:8080/", "away")
    box.must(f"{runtime} stop -t0 away && {runtime} rm away")
    box.launch(runtime, "plain", "-p 8086:8080")
    m.wait_service(stranger, urls[0])
    box.must(f"{runtime} stop -t0 plain && {runtime} rm plain && iptables -w -D {admitted}")


@LONG
def test_the_host_calls_by_loopback_and_the_backstop_guards_the_address(m):
    box = m["box"]
    inner = box.container("docker", "inner", "--label weft.service=orders:8080 -p 127.0.0.1:8087:8080")
    other = box.container("docker", "beside")
    wait_answers(m, "http://orders:8080/", "inner")
    assert box.http("http://127.0.0.1:8087/").body == "inner\n"
    box.must("systemctl stop weft-agent")
    try:
        box.run(
            "nft delete table inet weft-guard; nft delete table bridge weft-guard; iptables -w -F WEFT_GUARD_FORWARD"
        )
        assert other.http(f"http://{inner.ip4}:8080/", timeout=1).status == 0
        assert inner.http(f"http://{other.ip4}:8080/").status == 200
    finally:
        box.must("systemctl start weft-agent && docker rm -f inner beside")


@LONG
def test_containers_call_beside_rules_that_replace_the_mark(m):
    box = m["box"]
    caller = box.container("docker", "marked")
    m.wait_service(caller, "http://web:8080/")
    for chain in ("OUTPUT", "POSTROUTING"):
        rule = f"{chain} -p tcp --dport 8080 -j MARK --set-mark 10"
        box.must(f"iptables -w -t mangle -A {rule}")
        try:
            for url in ("http://web:8080/", f"http://{m['web'].ip4}:8080/"):
                assert identity(caller.http(url).body).startswith("host-"), chain
        finally:
            box.must(f"iptables -w -t mangle -D {rule}")
    box.must("docker rm -f marked")


@LONG
def test_a_container_outside_the_bridges_is_reported(m):
    box = m["box"]
    box.must("ip link add spare up type veth peer name spare-end")
    box.must("docker network create -d macvlan --subnet 192.0.2.0/24 -o parent=spare outer")
    box.launch("docker", "outer", "--network outer --label weft.service=orders:8080")
    wait_until("it is reported", lambda: "macvlan" in box.container_problems().get("application-exposed", ""))
    box.must("docker rm -f outer && docker network rm outer && ip link del spare")
    wait_until("the problem ends", lambda: "application-exposed" not in box.container_problems())


@LONG
def test_an_internal_network_is_a_note(m):
    box = m["box"]
    box.must("podman network create --internal inside")
    box.launch("podman", "inside", "--network inside --label weft.service=lax/inside:8080")
    wait_answers(m, "http://inside.lax:8080/", "inside")
    wait_until("status says so", lambda: "as with an internal network" in json.dumps(box.status()))
    assert "callers-hidden" not in box.status()["problemCodes"]
    assert not has_note(box, "not masqueraded")
    box.must("podman rm -f -t0 inside")


ONLY_WEB = """
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: apart, namespace: lax}
spec: {selector: {matchLabels: {app: apart}}, rules: [{from: [{source: {principals: ["*/sa/web"]}}]}]}
"""


@LONG
@pytest.mark.parametrize("other_network", ["bridge", "apart"])
def test_that_other_networks_reach_a_labelled_container_is_noted_until_it_has_a_policy(m, other_network):
    box, url, words = m["box"], "http://apart.lax:8080/", "container apart is a service that all members may call"
    box.must(
        f"docker network create -o com.docker.network.bridge.enable_icc={str(other_network != 'apart').lower()} apart"
    )
    box.launch("docker", "apart", "--network apart --label weft.service=lax/apart:8080 --label weft.protocol=http")
    other = box.container("docker", f"in-{other_network}", f"--network {other_network}")
    m.wait_service(other, url)
    wait_until("status says so", lambda: has_note(box, words))
    m.apply(ONLY_WEB)
    wait_until("the remedy works", lambda: other.http(url).status == 403 and not has_note(box, words))
    wait_answers(m, url, "apart")
    box.must(f"docker rm -f apart {other.name} && docker network rm apart")
    m.delete("authorizationpolicy", "apart", "lax")


@LONG
def test_a_network_without_masquerading_is_noted_until_it_is_isolated(m):
    box, option = m["box"], "com.docker.network.bridge"
    assert not has_note(box, "not masqueraded")
    box.must(f"docker network create -o {option}.enable_ip_masquerade=false -o {option}.name=bare0 bare")
    caller = box.container("docker", "bare", "--network bare")
    m.wait_service(caller, "http://web.mesh:8080/")
    wait_until("status says so", lambda: has_note(box, "on bare0 are not masqueraded"))
    box.must(f"docker network create -o {option}.enable_ip_masquerade=false -o {option}.name=bare1 second")
    box.launch("docker", "second", "--network second")
    wait_until("status names both", lambda: has_note(box, "on bare0, bare1 are not masqueraded"))
    box.must("docker rm -f second && docker network rm second")
    box.must("iptables -w -I DOCKER-USER -i bare0 ! -o bare0 -j REJECT")
    wait_until("the note is gone", lambda: not has_note(box, "not masqueraded"))
    assert caller.http("http://web.mesh:8080/").status != 200
    box.must("docker rm -f bare && docker network rm bare && iptables -w -D DOCKER-USER 1")


@LONG
def test_a_kernel_that_cannot_capture_containers_is_reported(m):
    box = m.guest("old")
    box.start_docker()
    box.launch("docker", "caller")
    program = box.path("/usr/local/sbin/iptables-restore")
    program.write_text(RESTORE_WITHOUT_TEE)
    program.chmod(0o755)
    box.settings(capture="iptables").join()
    wait_until("status says so", lambda: "load xt_TEE" in box.container_problems().get("container-port-closed", ""))
    program.unlink()
    box.must("systemctl restart weft-agent")
    wait_until("the remedy works", lambda: not box.container_problems())


@LONG
def test_a_limit_for_a_labelled_container_is_noted(m):
    box = m["box"]
    box.launch("docker", "limited", "--label weft.service=lax/limited:8080")
    wait_answers(m, "http://limited.lax:8080/", "limited")
    assert not has_note(box, "limits or inspects")
    box.must("iptables -w -I DOCKER-USER -i eth0 -p tcp --dport 8080 -m connlimit --connlimit-above 50 -j REJECT")
    wait_until("status says so", lambda: has_note(box, "DOCKER-USER in table ip filter limits or inspects"))
    box.must(f"iptables -w -I DOCKER-USER -s {m['web'].ip4} -j RETURN")
    wait_until("the remedy works", lambda: not has_note(box, "limits or inspects"))
    box.must("docker rm -f limited && iptables -w -D DOCKER-USER 1 && iptables -w -D DOCKER-USER 1")


@LONG
def test_a_redirection_of_the_calls_of_containers_to_a_member_is_noted(m):
    box, words = m["box"], "redirects the calls of containers"
    caller = box.container("docker", "diverted")
    m.wait_service(caller, "http://web.mesh:8080/")
    assert not has_note(box, words)
    rule = f"PREROUTING -i docker0 -d {m['web'].ip4} -p tcp -j DNAT --to {m['stranger'].ip4}"
    box.must(f"iptables -w -t nat -I {rule}")
    wait_until("status says so", lambda: has_note(box, words))
    box.must(f"docker rm -f diverted && iptables -w -t nat -D {rule}")


@LONG
def test_a_ban_in_input_ends_the_kept_connections_to_a_labelled_container(m):
    box, url = m["box"], "http://banning.lax:8080/"
    box.launch("docker", "banning", "--label weft.service=lax/banning:8080 --label weft.protocol=http")
    wait_answers(m, url, "banning")
    ban = f"INPUT -s {m['web'].ip4} -p tcp -m conntrack --ctstate NEW -j REJECT"
    box.must(f"iptables -w -I {ban}")
    wait_until("the member is banned", lambda: "banning" not in answers(m, url))
    box.must(f"iptables -w -D {ban}")
    wait_answers(m, url, "banning")
    box.must("docker rm -f banning")


@LONG
def test_a_ban_in_input_at_a_published_port_is_noted_and_ends_kept_connections(m):
    box, url, words = m.guest("published"), "http://published.lax:8080/", "now also applies to the published port 8080"
    box.start_docker()
    box.launch("docker", "published", "-p 8080:8080")
    box.service("published", 8080, protocol="http", namespace="lax").join(services="lax/published")
    wait_answers(m, url, "published")
    assert not has_note(box, words)
    box.must(f"iptables -w -I INPUT -s {m['web'].ip4} -p tcp -m conntrack --ctstate NEW -j DROP")
    wait_until("the member is banned", lambda: "published" not in answers(m, url))
    wait_until("status says so", lambda: has_note(box, words))
    box.must("iptables -w -I INPUT -p tcp --dport 8080 -j ACCEPT")
    wait_answers(m, url, "published")
    wait_until("the note is gone", lambda: not has_note(box, words))


@LONG
def test_docker_user_judges_calls_to_a_labelled_container(m):
    box, url = m["box"], "http://fenced.lax:8080/"
    box.launch("docker", "fenced", "--label weft.service=lax/fenced:8080 --label weft.protocol=http")
    wait_answers(m, url, "fenced")
    box.must(f"iptables -w -I DOCKER-USER -i eth0 -s {m['web'].ip4} -p tcp --dport 8080 -j DROP")
    wait_answers(m, url, 403)
    named = (f"from {m['web'].ip4} to 172.17.", "is refused by rule", "DOCKER-USER")
    wait_until("the rule is named", lambda: answers(m, url) and has_note(box, *named))
    box.must(f"iptables -w -R DOCKER-USER 1 -i eth0 ! -s {m['web'].ip4} -j DROP")
    wait_answers(m, url, "fenced")
    wait_until("the note is gone", lambda: not has_note(box, "is refused by"))
    box.must("docker rm -f fenced && iptables -w -D DOCKER-USER 1")


@LONG
def test_a_call_by_name_takes_only_the_instances_that_the_firewall_admits(m):
    box, url = m["box"], "http://pair.lax:8080/"
    hosts = [m.host(name).service("pair", 8080, protocol="http", namespace="lax") for name in ("left", "right")]
    for h in hosts:
        h.app(h.name, 8080, APP, NAME=h.name).join(services="lax/pair")
    caller = box.container("docker", "choosy")

    def wait_served_by(*expected):
        def seen():
            return {json.loads(a.body)["app"] if a.status == 200 else a.status for a in caller.many(url, 20)}

        wait_until(f"the answers are {expected}", lambda: seen() == set(expected))

    wait_served_by("left", "right")
    for h, rest in zip(hosts, ("right", 403)):
        box.must(f"iptables -w -I DOCKER-USER -i docker0 -d {h.ip4} -j DROP")
        wait_served_by(rest)
    box.must("docker rm -f choosy && iptables -w -D DOCKER-USER 1 && iptables -w -D DOCKER-USER 1")


@LONG
def test_a_container_is_closed_until_the_agent_knows_it(m):
    box = m["box"]
    neighbour = box.container("docker", "early")
    box.must("systemctl kill -s STOP weft-containers")
    try:
        late = box.container("docker", "late", "--label weft.service=orders:8080")
        assert neighbour.http(f"http://{late.ip4}:8080/", timeout=1).status == 0
        assert late.http(f"http://{neighbour.ip4}:8080/").status == 200
    finally:
        box.must("systemctl kill -s CONT weft-containers")
    wait_answers(m, "http://orders:8080/", "late")

    box.must("docker stop -t0 late")
    wait_until("the service is gone", lambda: "orders" not in json.dumps(box.status()["services"]))
    box.must("systemctl stop weft-agent && weft agent release --all")
    try:
        box.launch("docker", "filler")  # takes the address
        box.must("systemctl restart weft-guard-boot")
        box.must("docker start late")
        address = box.must("docker inspect --format {{.NetworkSettings.IPAddress}} late").strip()
        wait_until("it listens", lambda: box.http(f"http://{address}:8080/").status == 200)
        assert address != late.ip4 and neighbour.http(f"http://{address}:8080/", timeout=1).status == 0
    finally:
        box.must("systemctl start weft-agent && docker rm -f early late filler")


@LONG
def test_short_names_in_a_network_of_podman_are_noted_with_their_cure(m):
    box, call = m["box"], "box timeout 8 wget -qO- http://web:8080/"
    box.must("podman network create named && podman run -d --name named --network named box serve")
    wait_until("status says so", lambda: "--dns-search mesh" in json.dumps(box.status()["notes"]))
    assert identity(box.must(f"podman run --rm --network named --dns-search mesh {call}")).startswith("host-")
    box.must("podman rm -f -t0 named && podman network rm named")


@LONG
def test_a_labelled_container_leaves_the_identity_of_a_lone_service_alone(m):
    def calls_as():
        return identity(lone.must("curl -sf --retry 9 --retry-all-errors --retry-delay 1 http://web:8080/"))

    lone = m.guest("lone")
    lone.start_docker()
    lone.settings(container_services="guest, web")
    lone.service("only", 9000).join()
    assert calls_as() == "only"
    lone.launch("docker", "guest", "--label weft.service=guest:8080")
    wait_answers(m, "http://guest:8080/", "guest")
    assert calls_as() == "only"
    lone.launch("docker", "ungranted", "--label weft.service=web:8080")
    wait_until("it is reported", lambda: "the server refuses" in lone.container_problems().get("container-refused", ""))
    assert calls_as() == "only"
    lone.must("docker rm -f guest ungranted")


@LONG
def test_docker_stays_stopped(m):
    box = m["box"]
    box.launch("docker", "last", "--label weft.service=lax/last:8080 --stop-timeout 2")
    wait_answers(m, "http://last.lax:8080/", "last")
    box.must("systemctl stop docker")
    wait_until("the service is gone", lambda: "last" not in json.dumps(box.status()["services"]))
    assert box.run("systemctl is-active docker").stdout == "inactive\n"
    box.must("systemctl start docker && docker start last")
    wait_answers(m, "http://last.lax:8080/", "last")
    box.must("docker rm -f last")


@LONG
def test_without_br_netfilter_neighbours_pass_the_agent_or_that_is_reported(m):
    box = m["box"]
    vault = box.container("docker", "vault", "--label weft.service=shop/vault:8080")
    other = box.container("docker", "other")
    m.apply(STRICT_NAMESPACE.replace("{name: default}", "{name: default, namespace: shop}"))
    wait_answers(m, "http://vault.shop:8080/", "vault")
    switches = "sysctl -w net.bridge.bridge-nf-call-iptables={0} net.bridge.bridge-nf-call-ip6tables={0}"
    box.must(switches.format(0))
    try:
        if box.status()["captureBackend"] == "iptables":
            wait_until("it is reported", lambda: "application-exposed" in box.container_problems())
        else:
            wait_until("the rules follow", lambda: way_to(other, f"http://{vault.ip4}:8080/") != "refused")
            assert way_to(other, f"http://{vault.ip4}:8080/") == "agent"
        assert vault.http(f"http://{other.ip4}:8080/").status == 200
    finally:
        box.must(switches.format(1) + " && docker rm -f vault other")


@LONG
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_the_first_call_of_a_container_has_its_identity(m, runtime):
    box = m["box"]
    assert identity(box.must(f"{runtime} run --rm --label weft.service=job box wget -qO- http://web:8080/")) == "job"


def test_the_identity_follows_the_name_of_a_container(m):
    box = m["box"]

    def calls_as(name):
        done = box.run("docker", "exec", name, "wget", "-qO-", "http://web:8080/")
        return done.stdout and identity(done.stdout)

    box.launch("docker", "bills")
    wait_until("bills calls as billing", lambda: calls_as("bills") == "billing")
    box.must("docker kill bills")
    box.launch("docker", "next")
    box.must("docker start bills")
    wait_until("bills calls as billing again", lambda: calls_as("bills") == "billing")
    assert calls_as("next").startswith("host-")


@LONG
@pytest.mark.parametrize("runtime", RUNTIMES)
def test_an_image_does_not_choose_its_identity(m, runtime):
    box = m["box"]

    def calls_as(flags=""):
        return identity(box.must(f"{runtime} run --rm {flags} vendor wget -qO- http://web.mesh:8080/"))

    box.must(f"{runtime} import -c 'LABEL weft.service=job' /srv/image.tar vendor")
    assert calls_as().startswith("host-")
    assert calls_as("--label weft.label.checked=yes") == "job"
    box.must(f"{runtime} run -d --name vendor vendor serve")
    wait_until("it is reported", lambda: "of its image" in box.container_problems().get("container-refused", ""))
    box.must(f"{runtime} kill vendor")
    wait_until("the problem ends", lambda: "container-refused" not in box.container_problems())


@LONG
def test_a_network_whose_ipv6_is_dropped_is_noted(m):
    box = m["box"]
    flags = "--ipv6 --subnet 2001:db8:1::/64 -o com.docker.network.bridge.name=br-dual"
    box.must(f"ip6tables -w -P FORWARD DROP && docker network create {flags} dual")
    try:
        # Docker 28 admits its networks itself. The agent reads the rules again within 30 s.
        box.must("ip6tables-save -t filter | grep -v br-dual | ip6tables-restore -w")
        wait_until("status says so", lambda: "ip6 filter FORWARD" in json.dumps(box.status()["notes"]), 30 + PATIENCE)
    finally:
        box.must("ip6tables -w -P FORWARD ACCEPT && docker network rm dual")
    wait_until("the note ends", lambda: "ip6 filter FORWARD" not in json.dumps(box.status()["notes"]))


@pytest.mark.parametrize(
    "flags, words",
    [
        ("--label weft.service=web:8080", "does not allow default/web"),
        pytest.param("--label weft.service=orders:8080 --network none", "no address of its own", marks=LONG),
    ],
)
def test_a_label_that_cannot_be_used_is_reported(m, flags, words):
    box = m["box"]
    box.launch("docker", "wrong", flags)
    wait_until("it is reported", lambda: words in box.container_problems().get("container-refused", ""))
    box.must("docker rm -f wrong")
    wait_until("the problem ends", lambda: "container-refused" not in box.container_problems())


@LONG
@pytest.mark.parametrize(
    "flags,port",
    [
        ("--label weft.services=lax/api:8080 -p 8089:8080", 8089),
        ("--label weft.service=lax/api:8080 --network host", 8080),
        ("--label weft.service=lax/api:8080 --network container:holder", 8089),
    ],
)
def test_a_mislabelled_container_is_closed_while_its_service_would_be_guarded(m, flags, port):
    def is_open():
        return m["stranger"].http(f"http://{box.ip4}:{port}/", timeout=1).status == 200

    box = m["box"]
    if "holder" in flags:
        box.must("docker run -d --name holder -p 8089:8080 box sleep 9999")
    box.must(f"docker run -d --name typo {flags} box serve")
    wait_until("it is reported", lambda: "typo is not a service: " in str(box.container_problems()))
    wait_until("it is open", is_open)
    m.apply(lax("AuthorizationPolicy", {}))
    wait_until("status says so", lambda: "its port 8080 is closed" in str(box.container_problems()))
    box.settle()
    assert not is_open()
    m.delete("authorizationpolicies", "api", "lax")
    wait_until("it is open again", is_open)
    box.must("docker rm -f typo" + " holder" * ("holder" in flags))
    wait_until("the problem ends", lambda: "container-refused" not in box.container_problems())


@LONG
def test_labels_in_the_network_of_the_host_close_no_port_of_sshd(m):
    def is_open():
        return m["stranger"].http(f"http://{box.ip4}:2222/", timeout=1).status == 200

    box = m["box"]
    m.apply(lax("AuthorizationPolicy", {}))
    box.must("docker run -d --name typo --label weft.service=lax/api:2222 --network host box sleep 9999")
    wait_until("it is closed", lambda: "its port 2222 is closed" in str(box.container_problems()))
    box.must("systemd-run --unit sshd python3 -m http.server 2222")
    wait_until("sshd can be reached", is_open)
    assert "2222 is closed" not in str(box.container_problems())
    box.must("docker rm -f typo; systemctl stop sshd")
    m.delete("authorizationpolicies", "api", "lax")
    wait_until("the problem ends", lambda: "container-refused" not in box.container_problems())


@LONG
def test_the_agent_has_no_access_to_the_runtime_and_misses_its_watcher(m):
    box = m["box"]
    assert json.loads(box.must("weft agent containers"))["errors"] == []
    assert (
        "Permission denied" in box.run("setpriv --reuid=weft --regid=weft --init-groups weft agent containers").stderr
    )
    box.must("systemctl stop weft-containers.socket")
    wait_until("it is reported", lambda: "containers-unknown" in box.container_problems())
    box.must("systemctl restart weft-containers.socket")
    wait_until("the problem ends", lambda: "containers-unknown" not in box.container_problems())


@LONG
def test_a_firewall_that_closes_the_ports_is_reported(m):
    box = m["box"]
    box.must("ufw --force enable")
    box.launch("docker", "walled", "--label weft.service=orders:8080")
    wait_until("it is reported", lambda: "ufw allow 15100:15355/tcp" in str(box.container_problems()))
    assert "-> ufw allow 15100:15355/tcp, which admits every address\n" in box.run("weft doctor").stdout
    box.must("ufw limit 15100:15355/tcp")
    wait_until("a limit is no refusal", lambda: box.container_problems() == {})
    box.must("ufw allow 15100:15355/tcp")
    wait_answers(m, "http://orders:8080/", "walled")
    wait_until("the problem ends", lambda: box.container_problems() == {})


@LONG
def test_that_a_reload_of_ufw_drops_queries_is_noted_with_its_remedy(m):
    box, words = m["box"], "ufw reload drops"
    box.must("ufw --force enable")
    wait_until("status says so", lambda: has_note(box, words))
    (note,) = [text for text in box.status()["notes"] if words in text]
    assert words in box.run("weft", "join", m.token(), "--name", "box").stdout
    for command in re.findall("iptables .*? -j ACCEPT", note):
        box.must(command)
    wait_until("the note is gone", lambda: not has_note(box, words))
