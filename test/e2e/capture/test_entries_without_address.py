"""ServiceEntries with resolution NONE or a wildcard host, whose ports are captured at all addresses: what becomes of
the calls that they name, and of all others."""

import json

import pytest
from conftest import APP
from fixtures.certificates import authority, leaf
from mesh import PYTHON, Mesh, wait_until

NOBODY = 65534
COULD_NOT_CONNECT = 7  # curl's exit code
PAUSING = """import socket, sys, time
s = socket.create_connection((sys.argv[1], 8080), 20)
time.sleep(1)  # longer than the agent waits for the first bytes
s.sendall(b"GET / HTTP/1.1\\r\\nHost: a.known.test\\r\\nConnection: close\\r\\n\\r\\n")
print(s.makefile().read())
"""


@pytest.fixture(scope="module", params=["nftables", "iptables-nft"])
def module(request, tmp_path_factory):
    """front is a member. outsider has HTTP at 8080 and 9090, TLS at 8443, and speaks first at 9001."""
    with Mesh(capture=request.param) as mesh:
        mesh.server()
        ca, certs = authority(tmp_path_factory.mktemp("ca")), tmp_path_factory.mktemp("certs")
        leaf(ca, "all", "DNS:*.known.test,DNS:unknown.test", certs)
        mesh.ca = mesh.dir / "ca.pem"
        mesh.ca.write_bytes((ca / "ca.pem").read_bytes())
        o = mesh.host("outsider").app("http", 8080, APP, NAME="http").app("more", 9090, APP, NAME="more")
        o.app("tls", 8443, APP, NAME="tls", CERT=certs / "all.crt", KEY=certs / "all.key")
        o.app("bytes", 9001, APP, MODE="banner")
        with open(mesh.dir / "names", "a") as names:
            names.write(f"{o.ip4} a.known.test\n")
        mesh.host("front").service("front", 8080, protocol="http").app("front", 8080, APP, NAME="front").join()
        yield mesh


@pytest.fixture
def m(module):
    yield module
    module.clear()


def document(kind, name, namespace="default", **spec):
    metadata = {"name": name, "namespace": namespace}
    whole = {"apiVersion": "networking.istio.io/v1", "kind": kind, "metadata": metadata, "spec": spec}
    return f"---\n{json.dumps(whole)}\n"


def entry(number=8080, protocol="HTTP", target=8443, **more):
    port = {"number": number, "name": "p", "protocol": protocol, "targetPort": target}
    return document("ServiceEntry", f"at-{number}", hosts=["*.known.test"], ports=[port], **more)


def origination(m):
    tls = {"mode": "SIMPLE", "caCertificates": str(m.ca)}
    return entry() + document("DestinationRule", "tls", host="*.known.test", trafficPolicy={"tls": tls})


def use(m, documents):
    done = m.apply(documents)
    m["front"].settle()
    return done.stdout + done.stderr


def call(m, host="a.known.test", to=None, port=8080):
    return m["front"].http(f"http://{host}:{port}/", to=f"{to or m['outsider'].ip4}:{port}")


def logged(m, *words):
    return [line for line in m["front"].access_log.read_text().splitlines() if all(w in line for w in words)]


def test_a_named_call_gets_tls_at_any_address_and_is_recorded(m):
    f, o = m["front"], m["outsider"]
    assert "warning" not in use(m, origination(m))
    assert f.resolve("a.known.test") == [o.ip4]
    assert f.http("http://a.known.test:8080/").json()["app"] == "tls"
    assert call(m, "b.known.test", f"[{o.ip6}]").json()["app"] == "tls"
    assert '"app": "tls"' in f.run(PYTHON, "-c", PAUSING, o.ip4).stdout
    wait_until("it is logged", lambda: logged(m, "outbound|8080||*.known.test", f"{o.ip4}:8443"))
    wait_until("it is counted", lambda: f.metric("istio_requests_total", destination_service="*.known.test") >= 3)
    told = m.control.weft("explain", "front", "a.known.test:8080").stdout
    assert all(words in told for words in ("any address, HTTP", "port 8443 of the address", "starts TLS")), told
    m.clear()
    f.settle()
    assert call(m).json()["app"] == "http"


def test_other_calls_arrive_as_without_the_entries(m):
    f, o = m["front"], m["outsider"]

    def seen():
        calls = [call(m, "unknown.test"), call(m, "unknown.test", f"[{o.ip6}]"), call(m, "front"), call(m, to=f.ip4)]
        tls = f.curl(
            "--http1.1", "--cacert", m.ca, "--resolve", f"unknown.test:8443:{o.ip4}", "https://unknown.test:8443"
        )
        answers = [a.json() for a in calls[:3]] + [json.loads(tls.stdout)]
        greeting = f.tcp(f"{o.ip4}:9001", first=4, timeout=4)["got"]  # sooner than the 5 s that a ClientHello may take
        return [(a["app"], a["peer"], a["headers"]) for a in answers], calls[3].json()["app"], greeting

    before = seen()
    use(m, origination(m) + entry(8443, "TLS", 9090) + entry(9001, "TLS", 9090))
    assert seen() == before and "220" in before[2]
    assert call(m, port=9090).json()["app"] == "more"
    wait_until("relayed calls are logged", lambda: logged(m, "PassthroughCluster", f"{o.ip4}:9001"))
    assert not logged(m, f"{o.ip4}:9090")
    told = m.control.weft("explain", "front", "a.known.test:8443").stdout
    assert "any address, TCP" in told and "port 9090 of the address" in told, told


def test_a_client_goes_on_to_the_next_address_of_a_name(m):
    f, o, closed = m["front"], m["outsider"], m.control.ip4

    def answer(host, port, scheme, first):
        resolve = f"{host}:{port}:{first},{o.ip4}"
        return f.curl("--http1.1", "--cacert", m.ca, "--resolve", resolve, f"{scheme}://{host}:{port}").stdout

    use(m, entry(8080, "HTTP", 8080) + entry(8443, "TLS", 8443))
    wait_until("a closed port refuses", lambda: f.curl(f"https://{closed}:8443").returncode == COULD_NOT_CONNECT)
    for host in ("unknown.test", "a.known.test"):
        for first in (closed, "[fd77::dead]"):
            assert '"app": "http"' in answer(host, 8080, "http", first)
            assert '"app": "tls"' in answer(host, 8443, "https", first)
    wait_until("they passed the agent", lambda: logged(m, "outbound|8443||*.known.test", f"{o.ip4}:8443"))


def test_short_calls_leave_no_unused_connections_at_the_server(m):
    f, o = m["front"], m["outsider"]
    use(m, entry(target=8080))
    wait_until("a closed port refuses", lambda: f.curl(f"http://{m.control.ip4}:8080").returncode == COULD_NOT_CONNECT)
    assert [call(m).status for _ in range(30)] == [200] * 30
    assert len(o.run("ss -Htn state established sport 8080").stdout.splitlines()) <= 4


def test_a_call_that_a_rule_sends_elsewhere_needs_no_open_port(m):
    url = f"a.known.test:8443:{m.control.ip4}", "https://a.known.test:8443"
    port = {"number": 8443, "name": "tls", "protocol": "TLS"}
    endpoints = [{"address": m["outsider"].ip4}]
    way = document("ServiceEntry", "way", hosts=["way.test"], ports=[port], resolution="STATIC", endpoints=endpoints)
    route = {"match": [{"sniHosts": ["*.known.test"]}], "route": [{"destination": {"host": "way.test"}}]}
    use(m, entry(8443, "TLS", 8443) + way + document("VirtualService", "way", hosts=["*.known.test"], tls=[route]))
    for _ in range(2):
        assert '"app": "tls"' in m["front"].curl("--http1.1", "--cacert", m.ca, "--resolve", *url).stdout
    use(m, entry(9191, target=9090))
    for _ in range(2):
        assert call(m, port=9191).json()["app"] == "more"


def test_an_entry_that_the_host_does_not_see_captures_nothing(m):
    use(m, entry(9090, namespace="other", exportTo=["."]))
    assert call(m, port=9090).json()["app"] == "more"
    assert "9090" not in m["front"].run("nft list ruleset; iptables-save").stdout
    use(m, entry(9090, target=8080, namespace="other"))
    assert call(m, port=9090).json()["app"] == "http"
    use(m, document("Sidecar", "own", egress=[{"hosts": ["./*"]}]))
    assert call(m, port=9090).json()["app"] == "more"
    assert "9090" not in m["front"].run("nft list ruleset; iptables-save").stdout


def test_the_firewall_judges_the_target_port(m):
    f, o = m["front"], m["outsider"]
    use(m, entry(target=9090))
    assert call(m).json()["app"] == "more"
    rule = f"ip daddr {o.ip4} tcp dport 9090 meta skuid {NOBODY} reject"
    table = f"table inet own {{\n chain out {{\n type filter hook output priority 0\n {rule}\n }}\n}}\n"
    assert f.run("nft", "-f", "-", text=table).returncode == 0
    try:
        f.settle()
        curl = ["curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "http://a.known.test:8080/"]
        as_nobody = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]
        wait_until("the user is refused", lambda: f.run(*as_nobody, *curl).stdout == "403")
        assert call(m).json()["app"] == "more"
    finally:
        f.run("nft", "delete", "table", "inet", "own")


def test_a_host_header_does_not_turn_a_virtual_address_into_a_port_of_the_host(m):
    f = m["front"]
    f.app("private", 9191, APP, NAME="private")
    use(m, entry(target=9191))
    assert call(m, to=f.resolve("front.mesh")[0]).status == 503
