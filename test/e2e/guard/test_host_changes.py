"""The rule of docs/explanations/threat-model.md where the host itself changes: its services.d, its links and its
membership."""

import itertools
import json
import subprocess

import pytest
from dockerd import Docker
from mesh import APPS, PATIENCE, PYTHON, Mesh, wait_until
from witness import SERVED

WITNESS = APPS / "witness.py"
NUMBERS = itertools.count()


@pytest.fixture(scope="module", params=["nftables", pytest.param("iptables-nft", marks=pytest.mark.takes_long)])
def m(request):
    with Mesh(capture=request.param) as mesh:
        mesh.server()
        mesh.host("stranger")
        mesh.host("friend").join()
        yield mesh


def must(done):
    assert done.returncode == 0, done
    return done


def policy(name, kind="AuthorizationPolicy", **spec):
    head = {"apiVersion": "security.istio.io/v1", "kind": kind, "metadata": {"name": name}}
    return json.dumps({**head, "spec": {"selector": {"matchLabels": {"app": name}}, **spec}})


def deny(name):
    return policy(name, action="DENY", rules=[{}])


def strict(name):
    return policy(name, "PeerAuthentication", mtls={"mode": "STRICT"})


def serving(m, name, **keys):
    """A host with a service of its own name, whose application listens at all addresses."""
    h = m.host(name).service(name, 8080, **{"protocol": "http", **keys})
    return h.app("witness", 8080, WITNESS, "serve", h.dir / "served", 8080)


def is_served(caller, address, port=8080, kept=None, upgrade=False):
    """`kept` names a connection that stays open between calls."""
    if not hasattr(caller, "witness"):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        caller.witness = caller.start("caller", PYTHON, WITNESS, "call", **pipes).popen
    name = f"[{address}]" if ":" in address else address
    call = {"id": next(NUMBERS), "to": [address, port], "headers": {"host": f"{name}:{port}"}}
    call |= {"upgrade": upgrade, "connection": kept and f"{kept} {address} {port} {upgrade}"}
    caller.witness.stdin.write(json.dumps(["one", call, PATIENCE / 2]).encode() + b"\n")
    caller.witness.stdin.flush()
    return json.loads(caller.witness.stdout.readline()) == SERVED


def codes(h):
    return (h.status() or {}).get("problemCodes", [])


def test_the_port_of_an_application_behind_listen_is_closed_while_it_has_rules(m):
    h, stranger = serving(m, "behind").join(), m["stranger"]
    m.apply(strict("behind"))
    must(h.service("behind", 8080, protocol="http", listen=f"{h.ip4}:8081").weft("agent", "reload"))
    assert is_served(m["friend"], "behind", 8081)
    assert not any(is_served(caller, at) for caller in (stranger, h) for at in (h.ip4, h.ip6))
    assert is_served(h, "127.0.0.1") and "application-exposed" not in codes(h)
    h.agent.stop()
    assert not is_served(stranger, h.ip4)
    must(h.weft("agent", "release", "--all"))
    (h.state / "agent" / "guard.json").write_text("damaged")
    assert h.weft("agent", "guard").returncode != 0 and not is_served(stranger, h.ip4)
    h.start_agent()
    m.delete("PeerAuthentication", "behind")
    wait_until("the port is open", lambda: is_served(stranger, h.ip4))


def test_the_callers_of_an_application_behind_listen_are_predicted_and_counted(m):
    h, stranger = serving(m, "direct"), m["stranger"]
    h.service("direct", 8080, protocol="http", listen=f"{h.ip4}:8081").join()
    wait_until("members are served", lambda: is_served(m["friend"], "direct", 8081))
    assert is_served(stranger, h.ip4) and is_served(h, h.ip4) and is_served(h, "127.0.0.1")

    def predicted():
        answer = json.loads(m.control.weft("secure", "direct", "--check", "-o", "json").stdout)
        return {caller["address"] for caller in answer["refused"]["callers"]}

    wait_until("both are listed", lambda: predicted() == {stranger.ip4, h.ip4})
    admits_them = policy("direct", rules=[{}])
    said = m.control.weft("apply", "--dry-run", "-f", "-", text=admits_them).stdout
    assert stranger.ip4 in said and "refused by the guard" in said
    m.apply(admits_them)
    assert not is_served(stranger, h.ip4)
    wait_until("it is noted", lambda: f"the guard refuses calls from {stranger.ip4}" in " ".join(h.status()["notes"]))
    assert "guard-refuses" not in codes(h) and not is_served(h, h.ip4)
    wait_until("it is a problem", lambda: "guard-refuses" in codes(h))
    assert h.metric("weft_guard_refusals_total") == h.weft("failures").stdout.count("the guard refused") == 2


def test_a_port_that_only_a_sidecar_names_is_closed_while_it_has_rules(m):
    h = serving(m, "side").join()
    h.app("second", 9090, WITNESS, "serve", h.dir / "served-too", 9090)
    ingress = {"port": {"number": 9080, "name": "http", "protocol": "HTTP"}, "defaultEndpoint": "127.0.0.1:9090"}
    head = {"apiVersion": "networking.istio.io/v1", "kind": "Sidecar", "metadata": {"name": "side"}}
    m.apply(json.dumps({**head, "spec": {"workloadSelector": {"labels": {"app": "side"}}, "ingress": [ingress]}}))
    assert is_served(m["stranger"], h.ip4, 9090)
    m.apply(policy("side", rules=[{}]))
    assert not is_served(m["stranger"], h.ip4, 9090) and "application-exposed" not in codes(h)
    assert is_served(m["stranger"], h.ip4, 9080)


def test_the_registered_port_behind_a_sidecar_ingress_keeps_its_rules(m):
    h, stranger = serving(m, "sidecar").join(), m["stranger"]
    ingress = {"port": {"number": 9080, "name": "http", "protocol": "HTTP"}, "defaultEndpoint": "127.0.0.1:8080"}
    head = {"apiVersion": "networking.istio.io/v1", "kind": "Sidecar", "metadata": {"name": "sidecar"}}
    m.apply(json.dumps({**head, "spec": {"workloadSelector": {"labels": {"app": "sidecar"}}, "ingress": [ingress]}}))
    for port in (8080, 9080):
        wait_until("it serves", lambda: is_served(stranger, h.ip4, port))
    m.apply(deny("sidecar"))
    assert not is_served(stranger, h.ip4, 8080) and not is_served(stranger, h.ip4, 9080)


def test_an_application_that_the_agent_cannot_protect_is_reported(m):
    h = serving(m, "exposed").settings(capture="off")
    h.service("exposed", 8080, protocol="http", listen=f"{h.ip4}:8081")
    h.service("hidden", 0, protocol="http", listen=f"{h.ip4}:8082").join()
    m.apply(strict("hidden"))
    assert "application-exposed" not in codes(h)
    m.apply(strict("exposed"))
    assert codes(h).count("application-exposed") == 1
    assert "bind the application to 127.0.0.1" in " ".join(h.weft("status").stdout.split())
    m.delete("peerauthentication", "exposed")
    for words in "secure exposed --wait", "secure exposed", *["allow host:friend exposed --force --wait"] * 2:
        done = m.control.weft(*words.split())
        assert done.returncode == 1 and "bind the application to 127.0.0.1" in done.stderr, (words, done)
    assert h.weft("agent", "reload").returncode == 1
    must(m.control.weft("apply", "--wait", "-f", "-", text=strict("elsewhere")))


@pytest.mark.parametrize("how", ["eject", "remove"])
@pytest.mark.parametrize("is_away", [False, True])
def test_a_host_that_is_no_member_serves_nobody(m, how, is_away):
    h, stranger = serving(m, f"{how}-{is_away}".lower()).join(), m["stranger"]
    wait_until("it serves", lambda: is_served(stranger, h.ip4))
    if is_away:
        h.agent.stop()
    must(m.control.weft("host", how, h.name))
    if is_away:
        h.start_agent()
    wait_until("the agent knows", lambda: "not-a-member" in codes(h))
    wait_until("the port is closed", lambda: not is_served(stranger, h.ip4))
    assert stranger.http(f"http://{h.ip4}:15021/readyz").status == 503
    assert "weft agent release --all" in " ".join(h.weft("status").stdout.split())
    h.agent.stop()
    assert not is_served(stranger, h.ip4)
    must(h.run(f"ip route add unreachable {m.control.ip4} && ip route add unreachable {m.control.ip6}"))
    h.start_agent()
    assert "not-a-member" in codes(h) and not is_served(stranger, h.ip4)
    h.agent.stop()
    must(h.weft("agent", "release", "--all"))
    assert is_served(stranger, h.ip4)


def test_streams_to_a_revoked_service_end_wherever_they_come_from(m):
    h = serving(m, "revoked")
    h.service("bound", 8090, protocol="http", listen=f"{h.ip4}:8091")
    h.app("bound", 8090, WITNESS, "serve", h.dir / "served", 8090).join(services="revoked,bound")
    ways = [(h, h.ip4, 8080), (h, h.ip6, 8080), (h, "revoked", 8080), (m["stranger"], h.ip4, 8091)]
    for way in ways:
        wait_until("it serves", lambda: is_served(*way))
    m.wait_synced()
    assert all(is_served(*way, kept="stream", upgrade=True) for way in ways)
    must(m.control.weft("host", "revoke", "revoked", "revoked,bound"))
    for way in ways:
        wait_until(f"the stream to {way[1:]} ends", lambda: not is_served(*way, kept="stream", upgrade=True))


def test_local_connections_from_before_the_agent_end_with_a_denial_except_by_loopback(m):
    h = serving(m, "local").service("published", 8090, protocol="http")
    container = Docker(h).container("in-local", publish={8090: 8090})
    container.app("witness", 8090, WITNESS, "serve", h.dir / "served", 8090)
    h.join()
    m.wait_synced()
    h.agent.stop()
    ways = list(itertools.product([(h.ip4, 8080), (h.ip6, 8080), (h.ip4, 8090)], (False, True)))
    assert all(is_served(h, *to, kept="early", upgrade=upgrade) for to, upgrade in ways)
    assert is_served(h, "127.0.0.1", kept="early")
    m.apply(deny("local"), sync=False)
    m.apply(deny("published"), sync=False)
    h.start_agent()
    for to, upgrade in ways:
        wait_until(f"the connection to {to} ends", lambda: not is_served(h, *to, kept="early", upgrade=upgrade))
    assert is_served(h, "127.0.0.1", kept="early")


def test_a_bridge_with_the_main_address_or_a_default_route_is_not_for_containers(m):
    h = serving(m, "bridged")
    must(h.run("ip link add br0 type bridge forward_delay 0 && ip address flush dev eth0"))
    must(h.run(f"ip link set eth0 master br0 && ip link set br0 up && ip address add {h.ip4}/24 dev br0"))
    must(h.run("ip address add 10.77.0.222/24 dev br0"))
    h.add_ipv6(h.ip6, "br0")
    must(h.run("ip link add br1 up type bridge && ip address add 10.78.0.2/24 dev br1"))
    must(h.run("ip link add inner up master br1 type veth peer name outer && ip link set outer up"))
    h.join()
    m.apply(strict("bridged"))
    for at in (h.ip4, "10.77.0.222", h.ip6):
        wait_until(f"a member is served at {at}", lambda: is_served(m["friend"], at))
        assert not is_served(m["stranger"], at)

    def is_announced():
        return "10.78.0.2:8080" in m["friend"].page("/config_dump")[1] + m["friend"].page("/clusters")[1]

    assert not is_announced()
    must(h.run("ip route replace default via 10.78.0.1"))
    wait_until("the address of the other bridge is announced", is_announced)


def test_explain_knows_of_tcp_and_of_hosts_that_are_away(m):
    h = serving(m, "opaque", protocol="tcp").join()
    wait_until("it serves", lambda: is_served(m["friend"], "opaque"))
    m.apply(deny("opaque"))
    done = m.control.weft("explain", "friend", "opaque:8080")
    assert done.returncode == 1 and "the connection is closed" in done.stdout and ": 403" not in done.stdout
    m.delete("AuthorizationPolicy", "opaque")
    m.apply(strict("opaque"))
    must(m.control.weft("explain", "friend", "opaque:8080"))
    h.agent.stop()
    wait_until("it is away", lambda: "(away)" in m.control.weft("explain", "friend", "opaque:8080").stdout)
    done = m.control.weft("explain", "friend", "opaque:8080")
    assert done.returncode == 1 and "all are away" in done.stdout and not is_served(m["friend"], "opaque")
