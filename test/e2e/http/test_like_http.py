"""Programs that speak something like HTTP, at a port without a declared protocol.

Each kind of caller holds each dialogue of a table, under each kind of rule. The control is a port without weft.
"""

import collections
import contextlib
import functools
import itertools
import json
import select
import socket
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixtures.documents import document, virtual_service
from mesh import PATIENCE, Mesh, wait_until

PORT, DECLARED, CONTROL = 3128, 3129, 3130
CALLERS = ("by name", "by address", "on its host", "outside")

# What becomes of a dialogue. Without rules, all but the first kind are relayed byte for byte.
ORDINARY = "it is served as HTTP"
JUDGED = "under rules it is served as HTTP"
TUNNEL = "it passes only rules that need no more than its host"
UNREADABLE = "it need not pass any rule"


def head(line, *fields, body="", length=True):
    return "\r\n".join([line, *fields, *[f"Content-Length: {len(body)}"] * bool(body and length), "", body])


def ask(method, target="{path}", *fields, **more):
    return head(f"{method} {target} HTTP/1.1", "Host: {host}", *fields, **more)


OK = head("HTTP/1.1 200 Quite All Right", "X-MiXed: 1", body="fine")
PING = ("\x16\x03ping", "\x16\x03pong")
CONNECT, OPENED = ask("CONNECT", "{host}:443"), head("HTTP/1.0 200 Connection established")
LOGIN = head("HTTP/1.1 407 Who Is There", 'Proxy-Authenticate: Basic realm="x"', body="no login")
BASIC = "Proxy-Authorization: Basic eDp5"


def switched(to):
    return head("HTTP/1.1 101 UPGRADED", "Connection: Upgrade", f"Upgrade: {to}")


def ntlm(target, status, asks, tells, scheme):
    challenge = head(f"HTTP/1.1 {status} Who Is There", f"{asks}: {scheme} TlRMTVNTUAAC", body="no login")
    return (
        (ask("GET", target, f"{tells}: {scheme} TlRMTVNTUAAB"), challenge),
        (ask("POST", target, f"{tells}: {scheme} TlRMTVNTUAAD", body="form"), OK),
        (ask("POST", target, body="more"), OK),
    )


# Each step is what the client sends and what the server answers.
DIALOGUES = {
    "GET": (ORDINARY, (ask("GET"), OK)),
    "HTTP/1.0": (ORDINARY, (head("GET {path} HTTP/1.0", "Host: {host}"), OK)),
    "OPTIONS *": (ORDINARY, (ask("OPTIONS", "*"), OK)),
    "WebDAV": (
        ORDINARY,
        (ask("PROPFIND", "{path}/a%20b/", "Depth: 1", body="<all/>"), head("HTTP/1.1 207 Multi-Status", body="<a/>")),
        (ask("MOVE", "{path}/a", "Destination: http://{host}/b"), OK),
        (ask("VERSION-CONTROL"), OK),
    ),
    "a method of its own": (ORDINARY, (ask("X_purge"), OK)),
    "an odd path": (ORDINARY, (ask("GET", "{path}//a%2fb;c=d/[e]?f=|&g=%"), OK)),
    "an offer of TLS": (ORDINARY, (ask("GET", "{path}", "Connection: Upgrade", "Upgrade: TLS/1.2"), OK)),
    "an offer of HTTP/2": (
        ORDINARY,
        (ask("GET", "{path}", "Connection: Upgrade, HTTP2-Settings", "Upgrade: h2c", "HTTP2-Settings: AAMAAABk"), OK),
    ),
    "SHOUTcast": (ORDINARY, (ask("GET", "{path}", "Icy-MetaData: 1"), head("ICY 200 OK", "icy-br:128") + "music")),
    "WebSocket": (
        ORDINARY,
        (ask("GET", "{path}", "Connection: Upgrade", "Upgrade: websocket"), switched("websocket")),
        PING,
    ),
    "Docker's attach, answered with 200": (
        UNREADABLE,
        (ask("POST", "{path}", "Connection: Upgrade", "Upgrade: tcp"), OPENED),
        PING,
    ),
    "Docker's attach": (JUDGED, (ask("POST", "{path}", "Connection: Upgrade", "Upgrade: tcp"), switched("tcp")), PING),
    "a URL": (ORDINARY, (ask("GET", "http://{host}{path}?q", "Proxy-Connection: Keep-Alive"), OK)),
    "a URL of HTTPS": (ORDINARY, (ask("POST", "https://{host}{path}", body="form"), OK)),
    "a URL in HTTP/1.0": (ORDINARY, (head("GET http://{host}{path} HTTP/1.0"), OK)),
    "a URL with a login": (
        ORDINARY,
        (ask("GET", "http://{host}{path}"), LOGIN),
        (ask("GET", "http://{host}{path}", BASIC), OK),
    ),
    "a URL after a path": (ORDINARY, (ask("GET"), OK), (ask("GET", "http://{host}{path}"), OK)),
    "NTLM": (ORDINARY, *ntlm("{path}", 401, "WWW-Authenticate", "Authorization", "NTLM")),
    "Negotiate": (ORDINARY, *ntlm("{path}", 407, "Proxy-Authenticate", "Proxy-Authorization", "Negotiate")),
    "an empty PUT": (ORDINARY, (ask("PUT", "{path}", "Content-Type: application/json"), OK), (ask("GET"), OK)),
    "SPDY": (ORDINARY, (ask("POST", "{path}", "Connection: Upgrade", "Upgrade: SPDY/3.1"), switched("SPDY/3.1")), PING),
    "CONNECT": (TUNNEL, (CONNECT, OPENED), PING),
    "CONNECT in HTTP/1.0": (TUNNEL, (head("CONNECT {host}:443 HTTP/1.0", BASIC), OPENED), PING),
    "CONNECT that is refused": (TUNNEL, (CONNECT, head("HTTP/1.1 403 Access violation", body="not there"))),
    "CONNECT after a URL": (TUNNEL, (ask("GET", "http://{host}{path}"), OK), (CONNECT, OPENED), PING),
    "CONNECT with a login": (UNREADABLE, (CONNECT, LOGIN), (ask("CONNECT", "{host}:443", BASIC), OPENED), PING),
    "CONNECT answered with a length": (UNREADABLE, (CONNECT, head("HTTP/1.1 200 OK", "Content-Length: 0")), PING),
    "CONNECT answered with 204": (UNREADABLE, (CONNECT, head("HTTP/1.1 204 No Content")), PING),
    "a URL of FTP": (UNREADABLE, (ask("GET", "ftp://me:pw@{host}{path};type=i"), OK)),
    "Squid's manager": (UNREADABLE, (head("GET cache_object://{host}{path} HTTP/1.0"), OK)),
    "CUPS demands TLS": (
        UNREADABLE,
        (ask("POST", body="job"), OK),
        (ask("OPTIONS", "*", "Connection: Upgrade", "Upgrade: TLS/1.2,TLS/1.1"), switched("TLS/1.2")),
        PING,
    ),
    "Docker's exec": (
        UNREADABLE,
        (ask("POST", "{path}", "Connection: Upgrade", "Upgrade: tcp", body="[true]"), switched("tcp")),
        PING,
    ),
    "Docker's session": (
        UNREADABLE,
        (ask("POST", "{path}", "Connection: Upgrade", "Upgrade: h2c"), switched("h2c")),
        PING,
    ),
    "Icecast's SOURCE": (UNREADABLE, (head("SOURCE {path} HTTP/1.0", "Host: {host}"), OPENED), PING),
    "Icecast's PUT": (UNREADABLE, (ask("PUT", "{path}", "Content-Type: audio/mpeg"), OPENED), PING),
    "Expect without a length": (
        UNREADABLE,
        (ask("PUT", "{path}", "Expect: 100-continue"), head("HTTP/1.1 100 Go") + OK),
        PING,
    ),
    "another expectation": (UNREADABLE, (ask("GET", "{path}", "Expect: 200-ok"), OK)),
    "HTTP/0.9": (UNREADABLE, ("GET {path}\r\n", "<html>")),
    "line feeds": (UNREADABLE, ("POST {path} HTTP/1.0\nHost: {host}\nContent-Length: 4\n\nform", OK)),
    "no Host": (UNREADABLE, (head("GET {path} HTTP/1.1"), OK)),
    "a socket as Host": (UNREADABLE, (head("GET {path} HTTP/1.1", "Host: /run/{host}.sock"), OK)),
    "a folded line": (UNREADABLE, (ask("GET", "{path}", "X-Long: a", " b"), OK)),
    "many fields": (UNREADABLE, (ask("GET", "{path}", *(f"X-{i}: a" for i in range(300))), OK)),
    "a raw path": (UNREADABLE, (ask("GET", "{path}/caf\xc3\xa9 au lait#top"), OK)),
    "RTSP": (
        UNREADABLE,
        (head("DESCRIBE rtsp://{host}{path} RTSP/1.0", "CSeq: 1"), head("RTSP/1.0 200 OK", "CSeq: 1")),
    ),
    "RTSP after HTTP": (UNREADABLE, (ask("GET"), OK), (head("OPTIONS * RTSP/1.0", "CSeq: 1"), head("RTSP/1.0 200 OK"))),
    "SIP": (UNREADABLE, (head("OPTIONS sip:{host} SIP/2.0", "CSeq: 1 OPTIONS"), head("SIP/2.0 200 OK"))),
    "ICAP": (
        UNREADABLE,
        (head("REQMOD icap://{host}/scan ICAP/1.0", body=ask("GET"), length=False), head("ICAP/1.0 204 No")),
    ),
}
UPGRADES = ("WebSocket", "SPDY", "Docker's attach")
HOP_BY_HOP = {"connection", "upgrade", "http2-settings", "proxy-connection"}
SECRET = head("DELETE /secret HTTP/1.1", "Host: secret.test")

Step = collections.namedtuple("Step", "heard answered connection")


def steps_of(name, host="far.test", path="/open"):
    return [(said.format(host=host, path=path), answer) for said, answer in DIALOGUES[name][1:]]


def receive(sock):
    try:
        return sock.recv(1 << 16).decode("latin-1")
    except ConnectionError:
        return ""


def send(sock, text):
    with contextlib.suppress(ConnectionError):
        sock.sendall(text.encode("latin-1"))


class Site:
    """Both ends of the dialogues. The server has no thread: it reads while a client waits."""

    def __init__(self, m):
        self.m, self.unanswered, self.everything = m, {}, ""
        self.threads = {}
        m.server()
        self.host = m.host("app").service("like", PORT).service("declared", DECLARED, protocol="http")
        self.listeners = self.inside(
            self.host, lambda: [socket.create_server(("", port)) for port in (PORT, DECLARED, CONTROL)]
        )
        self.host.join()
        self.twin = m.host("second").service("twin", PORT)
        self.listeners.append(self.inside(self.twin, lambda: socket.create_server(("", PORT))))
        self.twin.join()
        member, outside = m.host("member").join(), m.host("outside")
        edge = m.host("edge").service("edge", 0, kind="gateway", label_istio="ingressgateway").join()
        wait_until("the names resolve", lambda: all(map(member.resolve, ("like", "declared", "twin"))))
        address = member.resolve("like")[0]
        self.callers = {
            "by name": (member, address, PORT),
            "by address": (member, self.host.ip4, PORT),
            "on its host": (self.host, address, PORT),
            "outside": (outside, self.host.ip4, PORT),
            "control": (outside, self.host.ip4, CONTROL),
            "declared": (outside, self.host.ip4, DECLARED),
            "declared by name": (member, member.resolve("declared")[0], DECLARED),
            "gateway": (outside, edge.ip4, 8000),
        }

    def inside(self, host, make):
        if host not in self.threads:
            self.threads[host] = ThreadPoolExecutor(1, initializer=host.enter)
        return self.threads[host].submit(make).result()

    def connect(self, caller):
        host, *to = self.callers[caller]
        return self.inside(host, lambda: socket.create_connection(tuple(to), PATIENCE))

    def hear(self, client, end, seconds=PATIENCE):
        """The server's connection that has received text with this end. None if the client has an answer first."""
        while ready := select.select([*self.listeners, *self.unanswered, client], [], [], seconds)[0]:
            if ready == [client]:
                break
            sock = ready[0]
            if sock in self.listeners:
                self.unanswered[sock.accept()[0]] = ""
            elif text := receive(sock):
                self.everything += text
                self.unanswered[sock] += text
                if self.unanswered[sock].endswith(end):
                    return sock
            else:
                del self.unanswered[sock]
                sock.close()
        return None

    def step(self, client, said, answer):
        send(client, said)
        server = self.hear(client, said[-4:])
        if not server:
            return Step(None, receive(client), None)
        heard, self.unanswered[server], got = self.unanswered[server], "", ""
        send(server, answer)
        while not got.endswith(answer[-4:]) and " 502 " not in got and (text := receive(client)):
            got += text
        return Step(heard, got, server)

    def hold(self, caller, steps, then=""):
        """The steps, up to the first whose answer does not arrive. `then` takes the place of the bytes in a tunnel."""
        done = []
        with self.connect(caller) as client:
            for said, answer in (step for step in steps if step != PING or not then):
                done.append(self.step(client, said, answer))
                if not done[-1].heard or essence(done[-1].answered, answer) != essence(answer, answer):
                    break
            if then:
                send(client, then)
                self.hear(client, then[-4:], 0.02)
        return done

    @functools.cached_property
    def controls(self):
        return {name: self.hold("control", steps_of(name)) for name in DIALOGUES}

    def close(self):
        for sock in [*self.listeners, *self.unanswered]:
            sock.close()
        for thread in self.threads.values():
            thread.shutdown()


def essence(message, original):
    """What a proxy for HTTP must keep of the original."""
    if not message or "\r\n\r\n" not in original:
        return message

    def parts(text):
        top, _, body = text.partition("\r\n\r\n")
        line, *fields = top.split("\r\n")
        fields = {name.lower(): value.strip() for name, _, value in (field.partition(":") for field in fields)}
        return line.replace("HTTP/1.0", "HTTP/1.1"), fields, body

    line, fields, body = parts(message)
    names = parts(original)[1].keys() - HOP_BY_HOP - ({"host"} if line.startswith("CONNECT") else set())
    return line, {name: fields.get(name) for name in names}, body


def differs(site, caller, name, is_exact):
    steps = steps_of(name)
    control, done = site.controls[name], site.hold(caller, steps)
    assert [step[:2] for step in control] == steps
    if name in ("NTLM", "Negotiate") and len({step.connection for step in done}) > 1:
        return True
    # The ordinary requests before the first unusual one are served as HTTP.
    first = 1 if name in ("CONNECT after a URL", "CUPS demands TLS", "RTSP after HTTP") else 0
    if is_exact and [step[:2] for step in done[first:]] != steps[first:]:
        return True
    kept = [[list(map(essence, step[:2], sent)) for step, sent in zip(held, steps)] for held in (control, done)]
    return kept[0] != kept[1]


@pytest.fixture(scope="module")
def running():
    with Mesh() as m, contextlib.closing(Site(m)) as site:
        yield site


@pytest.fixture
def site(running):
    running.everything = ""
    yield running
    running.m.clear()


def for_service(kind, **spec):
    return document(kind, "like", {"selector": {"matchLabels": {"app": "like"}}, **spec})


def policy(action, **operation):
    return for_service("AuthorizationPolicy", action=action, rules=[{"to": [{"operation": operation}]}])


def mesh_config(**spec):
    names = {"name": "default", "namespace": "istio-system"}
    return json.dumps({"apiVersion": "mesh.istio.io/v1alpha1", "kind": "MeshConfig", "metadata": names, "spec": spec})


KEYS = json.dumps({"keys": [{"kty": "oct", "k": "a" * 43}]})
AUTHORIZER = {"name": "away", "envoyExtAuthzHttp": {"service": "declared.default.svc.cluster.local", "port": 9}}
# The documents, whether they let CONNECT pass, and what they forbid of a dialogue.
RULES = {
    "DENY paths": (policy("DENY", paths=["/secret*"]), False, {"path": "/secret"}),
    "ALLOW paths": (policy("ALLOW", paths=["*"], notPaths=["/secret*"]), False, {"path": "/secret"}),
    "DENY hosts": (policy("DENY", hosts=["secret.test"]), True, {"host": "secret.test"}),
    "ALLOW hosts": (policy("ALLOW", hosts=["far.test", "far.test:443"]), True, {"host": "secret.test"}),
    "DENY methods": (policy("DENY", methods=["DELETE"]), False, None),
    "ALLOW notMethods": (policy("ALLOW", notMethods=["DELETE"]), False, None),
    "authorizer": (
        mesh_config(extensionProviders=[AUTHORIZER])
        + "\n---\n"
        + for_service(
            "AuthorizationPolicy",
            action="CUSTOM",
            provider={"name": "away"},
            rules=[{"to": [{"operation": {"paths": ["/secret*"]}}]}],
        ),
        False,
        {"path": "/secret"},
    ),
}
GATEWAY = f"""apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {{name: door}}
spec:
  selector: {{istio: ingressgateway}}
  servers: [{{port: {{number: 8000, name: http, protocol: HTTP}}, hosts: ["*"]}}]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: door}}
spec:
  hosts: ["*"]
  gateways: [door]
  http: [{{route: [{{destination: {{host: like, port: {{number: {PORT}}}}}}}]}}]
"""
TOKENS = for_service("RequestAuthentication", jwtRules=[{"issuer": "a", "jwks": KEYS}])


@pytest.mark.parametrize("caller", CALLERS)
def test_without_rules_each_dialogue_is_that_of_the_control(site, caller):
    assert [name for name, (kind, *_) in DIALOGUES.items() if differs(site, caller, name, kind != ORDINARY)] == []


def test_a_policy_on_callers_changes_no_dialogue(site):
    site.m.apply(for_service("AuthorizationPolicy", rules=[{"from": [{"source": {"namespaces": ["default"]}}]}]))
    assert [name for name, (kind, *_) in DIALOGUES.items() if differs(site, "by name", name, kind != ORDINARY)] == []
    assert [name for name in DIALOGUES if site.hold("outside", steps_of(name))[0].heard] == []


@pytest.mark.parametrize("rule", RULES)
def test_what_a_rule_can_judge_passes_and_nothing_gets_past_it(site, rule):
    documents, takes_connect, forbidden = RULES[rule]
    site.m.apply(documents)
    passing = {ORDINARY, JUDGED, TUNNEL} if takes_connect else {ORDINARY, JUDGED}
    wrong = []
    for caller in CALLERS:
        for name, (kind, *_) in DIALOGUES.items():
            if kind in passing and differs(site, caller, name, False):
                wrong.append((caller, name, "differs"))
            # A tunnel that the rule has allowed may carry anything.
            if not (kind == TUNNEL and takes_connect) and name not in UPGRADES:
                site.hold(caller, steps_of(name), then=SECRET)
            if forbidden:
                site.hold(caller, steps_of(name, **forbidden))
            if "secret" in site.everything:
                wrong.append((caller, name, "gets past"))
            site.everything = ""
    assert wrong == []


def test_tokens_are_verified_in_every_dialogue(site):
    site.m.apply(TOKENS)
    for caller in CALLERS:
        assert not differs(site, caller, "a URL", False)
        # After a first line that no HTTP server accepts, the bytes belong to another protocol.
        for name in DIALOGUES.keys() - {*UPGRADES, "RTSP", "RTSP after HTTP", "SIP", "ICAP"}:
            site.hold(
                caller, steps_of(name), then=ask("GET", "/", "Authorization: Bearer forged").format(host="far.test")
            )
            assert "forged" not in site.everything, (caller, name)


def test_a_rate_limit_counts_unusual_requests(site):
    limit = for_service("RateLimit", limits=[{"name": "all", "requests": 1, "interval": "1h"}])
    site.m.apply(limit.replace("security.istio.io", "weft"))
    assert site.hold("outside", steps_of("a URL"))[0].heard
    for caller in CALLERS:
        for name in ("a URL", "CONNECT", "NTLM"):
            assert " 429 " in site.hold(caller, steps_of(name))[0].answered


def test_a_relayed_request_forges_no_identity(site):
    for caller, scheme in itertools.product(CALLERS, ("http", "ftp")):
        forged = ask("GET", scheme + "://far.test/", "X-Forwarded-Client-Cert: forged").format(host="far.test")
        site.hold(caller, [(forged, OK)])
        site.hold(caller, [*steps_of("a URL of FTP"), (forged, OK)])
    assert "forged" not in site.everything


def test_ordinary_requests_are_counted_and_others_as_connections(site):
    def counted():
        names = ("istio_requests_total", "istio_tcp_connections_opened_total")
        return [site.host.metric(name, reporter="destination", destination_service_name="like") for name in names]

    ordinary = [name for name, (kind, *_) in DIALOGUES.items() if kind == ORDINARY]
    requests, connections = counted()
    for name in [*ordinary, "a URL of FTP"]:
        site.hold("by name", steps_of(name))
    requests += sum(step != PING for name in ordinary for step in steps_of(name))
    wait_until("they are counted", lambda: counted()[0] >= requests and counted()[1] > connections)


@pytest.mark.parametrize("caller", CALLERS)
@pytest.mark.parametrize("has_policy", [False, True])
def test_bytes_right_behind_connect_arrive(site, caller, has_policy):
    if has_policy:
        site.m.apply(policy("ALLOW", methods=["CONNECT"], hosts=["far.test:443"]))
    with site.connect(caller) as client:
        send(client, CONNECT.format(host="far.test") + "early")
        server = site.hear(client, "\r\n\r\n" if has_policy else "early")
        send(server, OPENED)
        assert "200 Connection established" in receive(client)
        assert site.everything.endswith("early") or receive(server) == "early"
        site.unanswered[server] = ""


@pytest.mark.parametrize("before", ["", RULES["DENY hosts"][0]], ids=["relayed", "judged"])
@pytest.mark.parametrize(
    "after",
    [policy("DENY", hosts=["far.test"]), RULES["DENY paths"][0], RULES["authorizer"][0], TOKENS],
    ids=["host", "path", "authorizer", "tokens"],
)
def test_an_open_tunnel_is_admitted_again(site, before, after):
    if before:
        site.m.apply(before)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(site.connect(caller)) for caller in CALLERS]
        for client in clients:
            assert site.step(client, *steps_of("CONNECT")[0]).heard
        site.m.apply(
            document(
                "AuthorizationPolicy", "other", {"action": "DENY", "rules": [{"to": [{"operation": {"ports": ["9"]}}]}]}
            )
        )
        assert [site.step(client, *PING)[:2] for client in clients] == [PING] * len(CALLERS)
        site.m.apply(after)
        assert [receive(client) for client in clients] == [""] * len(CALLERS)


def test_the_application_learns_its_caller_from_each_ordinary_request(site):
    for name in (name for name, (kind, *_) in DIALOGUES.items() if kind == ORDINARY):
        for caller in ("by name", "by address", "on its host"):
            assert "x-forwarded-client-cert: " in site.hold(caller, steps_of(name))[0].heard, (caller, name)


@pytest.mark.parametrize(
    "first", ["NTLM", "an empty PUT", "a URL", "a URL of FTP", "a raw path", "many fields", "CONNECT that is refused"]
)
def test_a_pooled_connection_goes_on_to_the_service_that_each_request_names(site, first):
    for caller in CALLERS:
        with site.connect(caller) as client:
            assert site.step(client, *steps_of(first)[0]).connection.getsockname()[0] == site.host.ip4
            after = site.step(client, *steps_of("GET", host=f"twin:{PORT}")[0])
            assert "x-request-id: " in after.heard
            assert (after.connection.getsockname()[0] == site.twin.ip4) == (caller in ("by name", "on its host"))


def test_a_request_for_another_service_is_not_relayed_unless_it_is_for_a_proxy(site):
    assert " 400 " in site.hold("by name", steps_of("a raw path", host=f"twin:{PORT}"))[0].answered
    for name in ("a URL", "a URL of FTP", "CONNECT"):
        assert site.hold("by name", steps_of(name, host="twin"))[0].connection.getsockname()[0] == site.host.ip4


def test_a_login_stays_at_one_destination_of_a_route(site):
    routes = "- route: [{destination: {host: like}, weight: 50}, {destination: {host: twin}, weight: 50}]"
    site.m.apply(virtual_service(routes, "like", "like"))
    reached = set()
    for _ in range(30):
        (connection,) = {step.connection for step in site.hold("by name", steps_of("NTLM"))}
        reached.add(connection.getsockname()[0])
    assert reached == {site.host.ip4, site.twin.ip4}


@pytest.mark.parametrize("has_policy", [False, True])
def test_a_login_is_not_shared_with_another_connection(site, has_policy):
    if has_policy:
        site.m.apply(RULES["DENY paths"][0])
    site.m.apply(GATEWAY)
    for caller in (*CALLERS, "declared", "declared by name", "gateway"):
        with contextlib.ExitStack() as stack:
            # Each worker has pools of its own.
            user, *others = [stack.enter_context(site.connect(caller)) for _ in range(5)]
            logged_in = site.step(user, *steps_of("NTLM")[0]).connection
            for other in others:
                assert site.step(other, *steps_of("GET")[0]).connection not in (None, logged_in)
            assert site.step(user, *steps_of("GET")[0]).connection == logged_in
        logged_in.settimeout(PATIENCE)
        assert receive(logged_in) == ""


def test_a_login_outlasts_the_idle_connections_of_the_pool(site):
    site.m.apply(RULES["DENY paths"][0])
    with site.connect("outside") as user:
        logged_in = site.step(user, *steps_of("NTLM")[0]).connection
        pooled = site.hold("outside", steps_of("GET"))[0].connection
        pooled.settimeout(PATIENCE)
        assert receive(pooled) == ""
        assert site.step(user, *steps_of("GET")[0]).connection == logged_in


def test_a_route_applies_to_urls_too(site):
    rules = (
        "- match: [{uri: {prefix: /secret}}]\n  directResponse: {status: 418}\n- route: [{destination: {host: like}}]"
    )
    site.m.apply(virtual_service(rules, "like", "like"))
    assert not differs(site, "by name", "a URL", False)
    assert " 418 " in site.hold("by name", steps_of("a URL", path="/secret"))[0].answered
    assert " 404 " in site.hold("by name", steps_of("CONNECT"))[0].answered


def test_registry_only_guards_the_address_of_an_entry(site):
    spec = {"hosts": ["far.test"], "addresses": [site.m["outside"].ip4], "ports": [{"number": 81, "name": "any"}]}
    entry = document("ServiceEntry", "far", spec).replace("security.", "networking.")
    site.listeners.append(site.inside(site.m["outside"], lambda: socket.create_server(("", 81))))
    site.callers["entry"] = (site.m["member"], site.m["outside"].ip4, 81)
    site.m.apply(entry)
    assert not differs(site, "entry", "CONNECT", True)
    site.m.apply(mesh_config(outboundTrafficPolicy={"mode": "REGISTRY_ONLY"}))
    assert not differs(site, "entry", "a URL", False)
    for name in ("a URL", "CONNECT", "NTLM"):
        assert " 502 " in site.hold("entry", steps_of(name, host="secret.test"))[0].answered


@pytest.mark.parametrize(
    "fields",
    [
        ("Content-Length: 4", "Transfer-Encoding: chunked"),
        ("Content-Length: 4", "Content-Length: 5"),
        ("Transfer-Encoding : chunked",),
        ("Content-Length: +4",),
    ],
)
def test_an_ambiguous_length_is_refused(site, fields):
    for caller in CALLERS:
        for target in ("/", "http://far.test/", "ftp://far.test/"):
            step = site.hold(caller, [(head(f"POST {target} HTTP/1.1", "Host: far.test", *fields), OK)])[0]
            assert not step.heard and " 400 " in step.answered


def test_a_declared_port_speaks_only_http(site):
    url = site.hold("declared", steps_of("a URL"))[0]
    assert url.heard.startswith("GET /open?q HTTP/1.1") and url.answered.startswith("HTTP/1.1 200 OK")
    for name, status in (("CONNECT", 404), ("a URL of FTP", 400), ("SHOUTcast", 502)):
        assert site.hold("declared", steps_of(name))[0].answered.startswith(f"HTTP/1.1 {status} ")
