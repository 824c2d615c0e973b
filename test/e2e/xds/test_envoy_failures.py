"""Everyday failures around a real Envoy: programs that close or die, a port that is taken, a name server that hangs.
What Envoy does by itself is compared with a control."""

import contextlib
import signal
import ssl
import time

import pytest
from conftest import APP
from envoy import APIS, Envoy
from fixtures.envoy_hosts import behind_envoy, document, gateway, listener, make_certificate
from mesh import PATIENCE, Mesh, wait_until
from sockets import dial, echoes, get, read_all

WEB = "http://web:8080/"
REREAD_SECONDS = 20
# It answers the first request of a connection with the number of all requests, and closes at the second.
CLOSING = r"""
import socket, threading
seen = []
def serve(s):
    with s:
        seen.append(s.recv(9999))
        s.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\n%03d" % len(seen))
        seen.append(s.recv(9999))
listener = socket.create_server(("127.0.0.1", 8081))
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],)).start()
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        for name in "one", "two":
            behind_envoy(behind_envoy(mesh.host(name), "web"), "db", 9100, "tcp", "echo")
        behind_envoy(mesh["one"], "closing", 8081, mode=None).app("closing", 8081, "-c", CLOSING)
        listener(listener(mesh.host("caller")), "db", "127.0.0.1:9001", "db:9100")
        for name in "one", "two", "caller":
            Envoy(mesh[name].join(start=False))
        Envoy(gateway(mesh.host("edge")))
        for name in "site", "other":
            make_certificate(mesh.control, name, f"{name}.test")
        for name in "one", "two", "caller", "edge":
            mesh[name].envoy.wait()
        yield mesh


@pytest.fixture
def caller(m, clean):
    """It knows both instances, and has ejected none."""
    e = m["caller"].envoy
    want = {f"cluster.outbound|{x}.default.svc.cluster.local.membership_healthy" for x in ("8080||web", "9100||db")}
    wait_until("it has both instances", lambda: want <= {k for k, n in e.stats("membership_healthy").items() if n == 2})
    return e


@contextlib.contextmanager
def dead(host, name, port, mode):
    host.apps[name].kill()
    try:
        yield
    finally:
        host.app(name, port, APP, NAME=host.name, BIND="127.0.0.1", MODE=mode)


@contextlib.contextmanager
def refusing(host):
    chain = "add table ip refuse; add chain ip refuse in { type filter hook input priority 0; }"
    host.run("nft", f"{chain}; add rule ip refuse in tcp dport 9100 reject with tcp reset")
    try:
        yield
    finally:
        host.run("nft", "delete table ip refuse")


def lost_connections(host, count):
    def is_lost():
        with dial(host, "127.0.0.1", 9001) as s:
            return not echoes(s)

    return sum(is_lost() for _ in range(count))


def test_only_an_idempotent_request_is_repeated_when_the_program_closes_a_kept_connection(m):
    url = f"http://{m['one'].ip4}:8081/"
    assert [m.control.http(url, method).body for method in ("GET", "GET", "PUT")] == ["001", "003", "005"]
    assert m.control.http(url, "POST", body="").status == 503
    assert m.control.http(url).body == "007"


def test_a_request_of_http_1_0_needs_no_host(m):
    with dial(m.control, m["one"].ip4, 8080) as s:
        assert read_all(s, b"OPTIONS / HTTP/1.0\r\n\r\n").split()[1] == b"200"


def test_a_client_that_pauses_gets_the_end_of_a_response_before_the_close(m):
    """The end of one of these responses waits in Envoy's buffer, whatever the kernel's buffers take."""
    sizes = range(500_000, 6_000_000, 500_000)
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(dial(m.control, m["one"].ip4, 8080)) for _ in sizes]
        for s, size in zip(sockets, sizes):
            s.sendall(b"GET /bytes/%d HTTP/1.1\r\nhost: web\r\nconnection: close\r\n\r\n" % size)
        time.sleep(2.5)  # by default, Envoy waits for one second
        assert [len(read_all(s, b"").partition(b"\r\n\r\n")[2]) for s in sockets] == list(sizes)


def ejections(e, service=""):
    return sum(e.stats(f"{service}.*ejections_enforced_total").values())


def test_a_tcp_instance_whose_program_is_dead_is_ejected(m, caller):
    before = ejections(caller, "db")

    def is_ejected():
        lost_connections(caller.host, 1)
        return ejections(caller, "db") > before

    with dead(m["two"], "db", 9100, "echo"):
        wait_until("it is ejected", is_ejected)


@pytest.mark.takes_long
def test_no_connection_is_lost_to_a_host_that_refuses(m, caller):
    with refusing(m["two"]):
        delayed = caller.stats("cluster_updated_via_merge")
        for _ in range(2):  # the second ejection comes right after the end of the first
            assert lost_connections(caller.host, 40) == 0
            wait_until("its ejection ends", lambda: 2 in caller.stats("9100.*membership_healthy").values())
        assert delayed and caller.stats("cluster_updated_via_merge") == delayed


def test_no_large_request_is_lost_to_a_dead_program(m, caller):
    """With this balancer, the instance is not ejected."""
    policy = {"loadBalancer": {"simple": "ROUND_ROBIN"}}
    m.apply(document("DestinationRule", "web", {"host": "web", "trafficPolicy": policy}))
    caller.wait()
    before = caller.stats("web.*upstream_rq_retry$")
    with dead(m["two"], "web", 8080, "http"):
        for method in ["POST"] * 4 + ["PUT"] * 4:
            answer = caller.call(WEB, method=method, body="x" * 3000000)
            assert answer.status == 200 and answer.json()["body_bytes"] == 3000000, answer
    assert caller.stats("web.*upstream_rq_retry$") != before


@pytest.mark.parametrize(
    "policy, retries",
    [
        ({"loadBalancer": {"simple": "RANDOM"}}, {"attempts": 1, "retryOn": "unavailable"}),
        ({"loadBalancer": {"consistentHash": {"httpHeaderName": "x-key"}}}, {"attempts": 1}),
    ],
    ids=["other conditions", "hashed"],
)
def test_an_undelivered_request_goes_to_another_instance_under_any_rule(m, caller, policy, retries):
    rule = {"route": [{"destination": {"host": "web"}}], "retries": retries}
    m.apply(
        document("DestinationRule", "web", {"host": "web", "trafficPolicy": policy})
        + document("VirtualService", "web", {"hosts": ["web"], "http": [rule]})
    )
    caller.wait()
    with dead(m["two"], "web", 8080, "http"):
        assert {caller.call(WEB, headers={"x-key": str(n)}).status for n in range(30)} == {200}


@pytest.mark.takes_long
@pytest.mark.parametrize("outlier", [None, {"consecutive5xxErrors": 9, "maxEjectionPercent": 50}])
@pytest.mark.parametrize("name", ["one", "two"])
@pytest.mark.parametrize("fault", ["refusing host", "dead program"])
def test_a_hashed_connection_leaves_a_failed_instance(m, caller, fault, name, outlier):
    """The caller's address belongs to one of the two. A new timeout makes a new cluster, without ejections."""
    seconds = 11 + (name == "two") + 2 * (fault == "dead program")
    pool = {"connectionPool": {"tcp": {"connectTimeout": f"{seconds}s"}}}
    policy = {"loadBalancer": {"consistentHash": {"useSourceIp": True}}} | pool
    policy |= {"outlierDetection": outlier} if outlier else {}
    m.apply(document("DestinationRule", "db", {"host": "db", "trafficPolicy": policy}))
    caller.wait()
    with refusing(m[name]) if fault == "refusing host" else dead(m[name], "db", 9100, "echo"):
        if fault == "dead program":  # its Envoy may answer the handshake before it has tried the program
            wait_until("a connection reaches the other", lambda: lost_connections(caller.host, 1) == 0)
        assert lost_connections(caller.host, 5) == 0


def test_other_authorities_reach_kept_connections(m, caller):
    c = m.control.app("tls", 8443, APP, CERT="site.crt", KEY="site.key")
    ports = [{"number": 80, "name": "http", "protocol": "HTTP", "targetPort": 8443}]
    entry = {"hosts": ["site.test"], "resolution": "STATIC", "endpoints": [{"address": c.ip4}], "ports": ports}
    m.apply(document("ServiceEntry", "site", entry))
    for name, status in ("site", 200), ("other", 503), ("site", 200), ("missing", 503):
        tls = {"mode": "SIMPLE", "caCertificates": f"{c.dir}/{name}.crt"}
        m.apply(document("DestinationRule", "site", {"host": "site.test", "trafficPolicy": {"tls": tls}}))
        wait_until(f"it is {status} with {name}", lambda s=status: caller.call("http://site.test/").status == s)


def serve(name, port, rule=None, **more):
    at = {"number": port, "name": name, "protocol": "HTTPS" if more else "HTTP"}
    servers = [{"port": at, "hosts": ["*"], **more}]
    to = [{"destination": {"host": "web"}}]
    rules = {"hosts": ["*"], "gateways": [name], "http": [{"route": to, **(rule or {})}]}
    text = document("Gateway", name, {"selector": {"istio": "ingressgateway"}, "servers": servers})
    return text + document("VirtualService", name, rules)


def test_a_gateway_drops_a_header_with_a_dot_only_if_a_route_replaces_it(m, clean):
    edits = {"request": {"set": {"x-user": "ann"}, "remove": ["x-role"]}}
    m.apply(serve("dots", 8091, rule={"headers": edits}))
    m.wait_service(m.control, f"http://{m['edge'].ip4}:8091/")
    sent = {"x.user": "forged", "x.role": "forged", "a.b": "kept"}
    seen = m.control.http(f"http://{m['edge'].ip4}:8091/", headers=sent).json()["headers"]
    assert [name for name, _ in seen if "." in name] == ["a.b"]


@pytest.mark.parametrize(
    "api", ["grpc", *(pytest.param(api, marks=pytest.mark.takes_long) for api in ("delta", "rest"))]
)
def test_a_taken_port_harms_only_its_gateway_until_it_is_free(m, clean, api):
    c, edge = m.control, m["edge"]
    if edge.envoy.api != api:
        edge.envoy.stop()
        Envoy(edge, api).wait()
    edge.app("occupant", 8090, APP, NAME="occupant")
    m.apply(serve("blocked", 8090))
    refused = wait_until("it is refused", lambda: edge.envoy.status().get("refused"))
    if api != "rest":  # polls give no reason
        assert refused.endswith("Address already in use")
        assert [x["document"] for x in edge.envoy.status()["blockedGateways"]] == ["Gateway default/blocked"]
        assert "free the port there" in c.weft("status").stdout
        c.weft("credential", "create", "site", "--cert", "site.crt", "--key", "site.key")
        done = c.weft("publish", "site.test", "--to", "web", "--credential", "site", "--timeout", f"{PATIENCE}s")
        assert done.returncode == 0, done
    edge.apps["occupant"].kill()
    m.wait_service(c, f"http://{edge.ip4}:8090/")
    wait_until("nothing is refused", lambda: edge.envoy.status()["inSync"])


@pytest.mark.takes_long
def test_status_advises_against_rest_for_many_clusters():
    with Mesh() as m:
        m.server()
        Envoy(listener(m.host("polling")).join(start=False), "rest").wait()
        assert "--api grpc" not in m.control.weft("status").stdout
        ports = [{"number": 7000 + i, "name": f"http-{i}", "protocol": "HTTP"} for i in range(101)]
        spec = {
            "hosts": ["many.test"],
            "ports": ports,
            "resolution": "STATIC",
            "endpoints": [{"address": m.control.ip4}],
        }
        m.apply_raw(document("ServiceEntry", "many", spec)).check_returncode()
        wait_until("status says so", lambda: "--api grpc" in m.control.weft("status").stdout)


@pytest.mark.parametrize("api", [a if a == "grpc" else pytest.param(a, marks=pytest.mark.takes_long) for a in APIS])
def test_envoy_starts_while_the_name_server_hangs(m, clean, api):
    host = listener(behind_envoy(m.host(api), api)).join(start=False)
    ports = [{"number": 80, "name": "http", "protocol": "HTTP", "targetPort": 8080}]
    m.apply(document("ServiceEntry", "named", {"hosts": [m["one"].lan_name], "resolution": "DNS", "ports": ports}))
    m.lan_nameserver.popen.send_signal(signal.SIGSTOP)
    try:
        e = Envoy(host, api)
        m.wait_service(m.control, f"http://{host.ip4}:8080/", PATIENCE + 30 * (api == "files"))
    finally:
        m.lan_nameserver.popen.send_signal(signal.SIGCONT)
    with e:
        wait_until("the name is resolved", lambda: e.call(f"http://{m['one'].lan_name}/").status == 200)


@pytest.mark.takes_long
def test_a_healthy_instance_is_not_ejected_for_its_requests(m, caller):
    """The control names a balancer, which turns the default ejection off."""
    rule = {"hosts": ["web"], "http": [{"match": [{"uri": {"prefix": "/delay"}}], "timeout": "0.05s"}, {}]}
    for one in rule["http"]:
        one["route"] = [{"destination": {"host": "web"}}]
    m.apply(document("VirtualService", "web", rule))
    outcomes = []
    for policy in {"trafficPolicy": {"loadBalancer": {"simple": "LEAST_REQUEST"}}}, {}:
        m.apply(document("DestinationRule", "web", {"host": "web", **policy}))
        caller.wait()
        before = ejections(caller)
        paths = ["status/500", "status/503", "close", "delay/0.5"]
        statuses = [caller.call(WEB + path).status for path in paths for _ in range(20)]
        for _ in range(20):
            with dial(caller.host, "127.0.0.1", 9000) as s:  # a client that gives up
                s.sendall(b"GET /at/one/delay/1 HTTP/1.1\r\nhost: web:8080\r\n\r\n")
            dial(caller.host, "127.0.0.1", 9001).close()
        lost = lost_connections(caller.host, 20)
        outcomes.append((statuses, lost, ejections(caller) - before))
    assert outcomes[1] == outcomes[0] == ([500] * 20 + [503] * 40 + [504] * 20, 0, 0)


@pytest.mark.takes_long
def test_rereading_files_ends_no_session_and_no_connection(m, clean):
    """The control has its certificate in a Credential, which is never read again."""
    c, edge, ports = m.control, m["edge"], {"files": 8441, "control": 8442}
    c.weft("credential", "create", "site", "--cert", "site.crt", "--key", "site.key")
    files = {"serverCertificate": f"{c.dir}/site.crt", "privateKey": f"{c.dir}/site.key"}
    m.apply(
        serve("files", ports["files"], tls={"mode": "SIMPLE", **files})
        + serve("control", ports["control"], tls={"mode": "SIMPLE", "credentialName": "site"})
    )
    edge.envoy.wait()

    def connect(context, name, session=None):
        s = context.wrap_socket(dial(c, edge.ip4, ports[name]), server_hostname="site.test", session=session)
        assert get(s, "site.test") == 200
        return s

    def rereads():
        return sum(edge.envoy.stats("8441.*ssl_context_update_by_sds").values())

    kept = {}
    for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(c.dir / "site.crt")
        context.maximum_version = version
        kept |= {(name, version): connect(context, name) for name in ports}
    first, changes = rereads(), "listener_modified|cluster_modified|844[12].*cx_drain_close"
    before = edge.envoy.stats(changes)
    wait_until("the files were read twice", lambda: rereads() >= first + 2, 2 * REREAD_SECONDS + PATIENCE, every=1)
    assert {get(s, "site.test") for s in kept.values()} == {200} and edge.envoy.stats(changes) == before
    resumed = {key: connect(s.context, key[0], s.session).session_reused for key, s in kept.items()}
    assert resumed == dict.fromkeys(kept, True)
