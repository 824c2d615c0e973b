"""Each guard comes and goes at real Envoys, by each API. It applies to the next request of a kept connection, and
open connections end exactly where a change takes access away. The Envoys have no drain time, so that a changed filter
chain closes its connections at once."""

import contextlib
import http.client
import json
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from envoy import APIS, NO_DRAIN, Envoy
from fixtures.envoy_hosts import behind_envoy, document, gateway, listener, make_certificate
from jwt import Issuer
from mesh import APP, PATIENCE, Mesh, wait_until

SITE = "a.site.test"
GUARDED = "/at/login/status/401"  # applications answer with 200, but the provider with 401
ECHO = 9100
DRAINS = "drains the listeners from which this change takes access away"


@pytest.fixture(
    scope="module", params=[a if a == "grpc" else pytest.param(a, marks=pytest.mark.takes_long) for a in APIS]
)
def m(request):
    with Mesh() as mesh:
        control = mesh.server()
        web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP)
        web.service("login", 8081, protocol="http").app("login", 8081, APP, NAME="login").join()
        service = behind_envoy(behind_envoy(mesh.host("service"), "api"), "db", ECHO, "tcp", "echo")
        mesh.envoys = [
            Envoy(h, request.param, NO_DRAIN) for h in (service.join(start=False), gateway(mesh.host("edge")))
        ]
        mesh.host("friend")
        mesh.host("stranger")
        mesh.issuer = Issuer(mesh.dir, "a")
        make_certificate(control, "own", SITE)
        control.weft("credential", "create", "own", "--cert", "own.crt", "--key", "own.key")
        publish(mesh, "--to", "web", "--credential", "own")
        yield mesh


@contextlib.contextmanager
def repeating(step, pause=0.02):
    """Calls it in the background, at least once, and fails if it does."""
    done = threading.Event()

    def run():
        step()
        while not done.wait(pause):
            step()

    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(run)
        try:
            yield
        finally:
            done.set()
        running.result()


def settle(m):
    for e in m.envoys:
        assert e.settle() is None


def publish(m, *flags):
    done = m.control.weft("publish", SITE, *flags)
    assert done.returncode == 0, done.stderr
    settle(m)
    return done


def connect(m, client, place, port=8080):
    to = (m[place].ip4, 443 if place == "edge" else port)
    with ThreadPoolExecutor(1, initializer=m[client].enter) as thread:
        connection = thread.submit(socket.create_connection, to, PATIENCE).result()
    if place == "edge":
        return ssl._create_unverified_context().wrap_socket(connection, server_hostname=SITE)
    return connection


def ask(connection, path, *fields):
    connection.sendall("\r\n".join([f"GET {path} HTTP/1.1", f"host: {SITE}", *fields, "", ""]).encode())
    response = http.client.HTTPResponse(connection)
    response.begin()
    response.read()
    assert not response.will_close or response.status == 101
    return response.status


def websocket(connection, *fields):
    assert ask(connection, "/echo", "connection: upgrade", "upgrade: websocket", *fields) == 101
    return connection


def echoes(connection):
    with contextlib.suppress(ConnectionError, ssl.SSLError):
        connection.sendall(b"a")
        return connection.recv(1) == b"a"


def for_envoys(kind, name, spec):
    workloads = {"api": {"app": "api"}, "db": {"app": "db"}, "edge": {"istio": "ingressgateway"}}
    if kind in ("RateLimit", "RequestAuthentication"):
        del workloads["db"]  # it has only a TCP port
    return "".join(
        document(kind, f"{name}-{w}", {"selector": {"matchLabels": x}, **spec}) for w, x in workloads.items()
    )


def policy(action, *rules, name="guard", **more):
    return for_envoys("AuthorizationPolicy", name, {"action": action, "rules": list(rules), **more})


def deny_everywhere(rule):
    """A policy with a selector must name a port of its workloads."""
    return document("AuthorizationPolicy", "guard", {"action": "DENY", "rules": [rule]})


def source(host):
    return {"from": [{"source": {"ipBlocks": [host.ip4]}}]}


def providers(*names):
    service = {"service": "login.default.svc.cluster.local", "port": 8081}
    spec = {"extensionProviders": [{"name": name, "envoyExtAuthzHttp": service} for name in names]}
    return document("MeshConfig", "default", spec)


def tokens(m):
    rule = {"issuer": "a", "jwks": json.dumps(m.issuer.jwks)}
    required = {"from": [{"source": {"requestPrincipals": ["*"]}}]}
    tcp = {"to": [{"operation": {"ports": [str(ECHO)]}}]}
    return for_envoys("RequestAuthentication", "guard", {"jwtRules": [rule]}) + policy("ALLOW", required, tcp)


ON_PATH = {"to": [{"operation": {"paths": [GUARDED], "notPorts": [str(ECHO)]}}]}
LIMIT = {"name": "one", "pathPrefix": GUARDED, "requests": 1, "interval": "1h"}
# name -> its documents, or the flags of publish that add and remove it; the status for the stranger
GUARDS = {
    "allow": (lambda m: policy("ALLOW", source(m["friend"])), 403),
    "deny": (lambda m: policy("DENY", source(m["stranger"])), 403),
    "token": (tokens, 403),
    "custom": (lambda m: providers("other", "login") + policy("CUSTOM", ON_PATH, provider={"name": "login"}), 401),
    "limit": (lambda m: for_envoys("RateLimit", "guard", {"limits": [LIMIT]}), 429),
    "login": (lambda m: (("--login", "login"), ("--no-login",)), 401),
    "allow-list": (lambda m: (("--allow", f"{m['friend'].ip4}/32"), ("--no-allow",)), 403),
}


def change(m, guard, is_added):
    if isinstance(guard, tuple):
        return publish(m, *guard[not is_added])
    (m.control.dir / "guard.yaml").write_text(guard)
    done = m.control.weft("apply" if is_added else "delete", "-f", "guard.yaml")
    assert done.returncode == 0, done.stderr
    settle(m)
    return done


def wait_for_status(m, place, status):
    """Envoy acknowledges a change before its workers have it, and a file not at all."""

    def has_it():
        with connect(m, "stranger", place) as connection:
            return ask(connection, GUARDED) == status

    wait_until(f"a new connection to {place} gets {status}", has_it)


@pytest.mark.parametrize("name", GUARDS)
def test_a_guard_applies_at_once_and_its_removal_costs_no_connection(m, name):
    guard, refusal = GUARDS[name][0](m), GUARDS[name][1]
    places = ["edge"] if isinstance(guard, tuple) else ["service", "edge"]
    token = f"authorization: bearer {m.issuer.token()}"
    with contextlib.ExitStack() as stack:
        if name == "login":
            change(m, providers("login"), True)
            stack.callback(change, m, providers("login"), False)
        for is_added, status in (True, refusal), (False, 200):
            kept, busy = (
                [stack.enter_context(connect(m, who, place)) for place in places] for who in ("stranger", "friend")
            )
            streams = [stack.enter_context(websocket(connect(m, "friend", place), token)) for place in places]
            tcp = stack.enter_context(connect(m, "friend", "service", ECHO))

            def call(busy=busy, streams=(*streams, tcp)):
                assert {ask(connection, "/", token) for connection in busy} == {200}
                assert all(map(echoes, streams))

            call()
            drains = is_added and name != "limit"
            with contextlib.nullcontext() if drains else repeating(call):
                assert (DRAINS in change(m, guard, is_added).stderr) == drains
                for place, connection in zip(places, kept):
                    wait_for_status(m, place, status)
                    assert drains or ask(connection, GUARDED) == status, place
                if name in ("allow", "deny"):
                    wait_until("TCP follows", lambda is_added=is_added: takes_tcp(m, "stranger") != is_added)
            if drains:
                wait_until("they have ended", lambda streams=streams: not any(map(echoes, streams)))
            else:
                call()
            assert takes_tcp(m, "friend")


def takes_tcp(m, client):
    with connect(m, client, "service", ECHO) as connection:
        return bool(echoes(connection))


def open_streams(m, stack):
    """By the name of what serves them."""
    streams = {
        "api": websocket(connect(m, "friend", "service")),
        "db": connect(m, "friend", "service", ECHO),
        "edge": websocket(connect(m, "friend", "edge")),
    }
    assert all(echoes(stack.enter_context(one)) for one in streams.values())
    return streams


def assert_drains(m, expected, act):
    with contextlib.ExitStack() as stack:
        streams = open_streams(m, stack)
        assert (DRAINS in act().stderr) == bool(expected)
        wait_until(f"{expected} end", lambda: not any(echoes(streams[name]) for name in expected))
        assert [name for name, one in streams.items() if not echoes(one)] == expected


def blocks(*values, excepted=None):
    return {"from": [{"source": {"ipBlocks": values} | ({"notIpBlocks": excepted} if excepted else {})}]}


def to(**operation):
    return {"to": [{"operation": operation}]}


def issuers(m, *keys, **more):
    rule = {"issuer": "a", "jwks": json.dumps({"keys": [m.issuer.jwks["keys"][0] | {"kid": k} for k in keys]})}
    return for_envoys("RequestAuthentication", "guard", {"jwtRules": [rule | more]})


def allow(m, *rules):
    return policy("ALLOW", source(m["friend"]), *rules)


ALL, HTTP = ["api", "db", "edge"], ["api", "edge"]
A, B, PART = "192.0.2.0/24", "198.51.100.0/24", "192.0.2.128/25"
# name -> documents that allow more, and less; what is drained on the way to less. The way back drains nothing.
NARROWINGS = {
    "rule": lambda m: (allow(m, blocks(B), blocks(A)), allow(m, blocks(A)), ALL),
    "value": lambda m: (allow(m, blocks(B, A)), allow(m, blocks(A)), ALL),
    "subnet": lambda m: (allow(m, blocks(A)), allow(m, blocks(PART)), ALL),
    "exception": lambda m: (allow(m, blocks(A)), allow(m, blocks(A, excepted=[PART])), ALL),
    "path": lambda m: (allow(m, to(paths=["/a*"])), allow(m, to(paths=["/a/b", "/a/c*"])), HTTP),
    "order": lambda m: (allow(m, blocks(A), blocks(B)), allow(m, blocks(B), blocks(A)), []),
    "denial": lambda m: (policy("DENY", blocks(PART)), policy("DENY", blocks(A)), ALL),
    "port": lambda m: (deny_everywhere(to(ports=["1"])), deny_everywhere(blocks(A) | to(ports=[str(ECHO)])), ["db"]),
    "other-site": lambda m: (
        deny_everywhere(to(ports=["1"])),
        deny_everywhere(to(ports=["443"], hosts=["b.site.test", "b.site.test:*"])),
        [],
    ),
    "audit": lambda m: (policy("AUDIT", blocks(PART)), policy("AUDIT", blocks(A)), []),
    "key": lambda m: (issuers(m, "new", "old"), issuers(m, "old"), HTTP),
    "audience": lambda m: (issuers(m, "old"), issuers(m, "old", audiences=["x"]), HTTP),
}


@pytest.mark.parametrize("name", NARROWINGS)
def test_only_the_listeners_that_lose_access_are_drained_and_weft_says_so(m, name):
    more, less, drained = NARROWINGS[name](m)
    change(m, more, True)
    assert (DRAINS in m.control.weft("apply", "-f", "-", "--dry-run", text=less).stderr) == bool(drained)
    assert_drains(m, drained, lambda: change(m, less, True))
    assert_drains(m, [], lambda: change(m, more, True))
    assert_drains(m, [], lambda: change(m, more, False))


def everywhere(kind, spec):
    return document(kind, "default", spec, "istio-system")


POOL = {"connectionPool": {"tcp": {"maxConnections": 50}}}
# name -> a change that takes no access from these streams; what Envoy drains when it comes, and when it goes
REPLACEMENTS = {
    "log": (everywhere("Telemetry", {"accessLogging": [{"providers": [{"name": "envoy"}]}]}), ALL),
    "script": (for_envoys("TrafficExtension", "script", {"lua": {"inlineCode": "-- nothing"}}), HTTP),
    "pool": (document("DestinationRule", "web", {"host": "web", "trafficPolicy": POOL}), []),
}


@pytest.mark.parametrize("name", REPLACEMENTS)
def test_weft_also_says_when_envoy_drains_for_other_filters(m, name):
    text, drained = REPLACEMENTS[name]
    for is_added in True, False:
        assert_drains(m, drained, lambda is_added=is_added: change(m, text, is_added))


def test_a_gateway_drains_the_server_that_loses_a_route_and_no_other(m):
    def site(*hosts):
        server = {"port": {"number": 8001, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}
        routes = {"hosts": hosts, "gateways": ["shared"], "http": [{"route": [{"destination": {"host": "web"}}]}]}
        text = document("Gateway", "shared", {"selector": {"istio": "ingressgateway"}, "servers": [server]})
        return text + document("VirtualService", "shared", routes)

    change(m, site(SITE), True)
    with ThreadPoolExecutor(1, initializer=m["friend"].enter) as thread:
        visitor = wait_until(
            "it listens", lambda: thread.submit(socket.create_connection, (m["edge"].ip4, 8001)).result()
        )
    with websocket(visitor):
        assert_drains(m, [], lambda: change(m, site("b.site.test", SITE), True))
        assert echoes(visitor)
        with contextlib.ExitStack() as stack:
            others = open_streams(m, stack)
            assert f"Envoy on edge {DRAINS}" in change(m, site("b.site.test"), True).stderr
            wait_until("it has ended", lambda: not echoes(visitor))
            assert all(map(echoes, others.values()))
    change(m, site("b.site.test"), False)


def test_a_caller_that_keeps_connecting_is_left_with_no_stream(m):
    """A route table, which has the policy, reaches Envoy after the listener."""
    deny, opened = policy("DENY", source(m["stranger"])), []
    with contextlib.ExitStack() as stack:

        def try_again():
            with contextlib.suppress(ConnectionError, AssertionError):
                opened.append(websocket(stack.enter_context(connect(m, "stranger", "service"))))

        with repeating(try_again, 0.002):
            wait_until("it has some", lambda: opened)
            change(m, deny, True)
        wait_until("all have ended", lambda: not any(map(echoes, opened)))
    change(m, deny, False)


def test_counts_survive_changes_of_policies_and_routes(m):
    limit, deny = GUARDS["limit"][0](m), policy("DENY", source(m["friend"]))
    change(m, limit + deny, True)
    with connect(m, "stranger", "service") as service, connect(m, "stranger", "edge") as edge:
        for connection in service, edge:
            wait_until("the bucket is empty", lambda connection=connection: ask(connection, GUARDED) == 429)
        change(m, deny, False)
        for place, connection in ("service", service), ("edge", edge):
            with connect(m, "friend", place) as other:
                wait_until("the policy is gone", lambda other=other: ask(other, "/") == 200)
            assert ask(connection, GUARDED) == 429
    change(m, limit, False)


def test_a_policy_does_not_wait_for_a_route_that_envoy_refuses(m):
    edge = m["edge"].envoy
    server = {"port": {"number": 8000, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}
    deny = policy("DENY", source(m["stranger"]))

    def routes(regex):
        rule = {"match": [{"uri": {"regex": regex}}], "route": [{"destination": {"host": "web"}}]}
        text = document("Gateway", "plain", {"selector": {"istio": "ingressgateway"}, "servers": [server]})
        return text + document("VirtualService", "plain", {"hosts": ["*"], "gateways": ["plain"], "http": [rule]})

    def statuses():
        return [m[client].http(f"http://{m['edge'].ip4}:8000/").status for client in ("friend", "stranger")]

    change(m, routes("/"), True)
    wait_until("both are served", lambda: statuses() == [200, 200])
    m.apply(routes(r"\p{Cn}") + deny, sync=False)
    assert edge.settle() or edge.api == "files"
    if edge.api != "files":  # whose refusals the server does not see
        wait_until("the policy is in force", lambda: statuses() == [200, 403])
    m.apply(routes("/"), sync=False)
    wait_until("the table is accepted", lambda: edge.settle() is None and statuses() == [200, 403])
    change(m, routes("/") + deny, False)


def test_a_provider_keeps_its_place_when_others_move(m):
    """Envoy gets a provider before the rules for it, which must not lead to another one meanwhile."""
    guard = policy("CUSTOM", ON_PATH, provider={"name": "login"})

    def places():
        filters = m.envoys[0].state()["extension_configs"].items()
        return [name for name, f in filters if "http_service" in f["typed_config"]]

    change(m, providers("other", "login") + guard, True)
    wait_for_status(m, "service", 401)
    (place,) = places()
    for names in ("login", "other"), ("login",), ("other", "new", "login"):
        change(m, providers(*names), True)
        assert places() == [place]
    change(m, providers("login") + guard, False)


def test_a_rule_for_callers_removes_the_other_spellings_of_its_header():
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        envoy = Envoy(listener(m.host("shop")).join(start=False))
        rule = {"headers": {"request": {"set": {"x-user": "ann"}}}, "route": [{"destination": {"host": "web"}}]}
        m.apply(document("VirtualService", "web", {"hosts": ["web"], "http": [rule]}))
        envoy.wait()
        sent = {"x_user": "root", "x.user": "root", "x_other": "1"}
        seen = dict(envoy.call("http://web:8080/", headers=sent).json()["headers"])
        assert {name: seen.get(name) for name in ("x-user", *sent)} == {
            "x-user": "ann",
            "x_user": None,
            "x.user": None,
            "x_other": "1",
        }


def test_status_names_an_envoy_whose_bootstrap_file_shows_its_keys():
    with Mesh() as m:
        m.server()
        envoy = Envoy(listener(m.host("shop")).join(start=False), start=False)
        envoy.bootstrap.write_text(envoy.bootstrap.read_text().replace("privateAdmin", "former"))
        envoy.start().wait()
        for host in m.control, envoy.host:
            done = host.weft("status")
            assert done.returncode == 1 and "former bootstrap file" in done.stdout, done
