"""Outages that weft can know of are named by the command that an administrator runs next."""

import json

import pytest

from conftest import APP
from mesh import Mesh, wait_until

# It closes a connection that does not begin as its own protocol does.
DATABASE = """import socket
s = socket.create_server(("", 5432))
while True:
    s.accept()[0].close()
"""


def document(kind, name, spec):
    group = {"AuthorizationPolicy": "security.istio.io/v1", "RateLimit": "weft/v1"}
    head = f"apiVersion: {group.get(kind, 'networking.istio.io/v1')}\nkind: {kind}\n"
    return f"---\n{head}metadata: {{name: {name}}}\nspec: {spec}\n"


def gateway(name, port, selector="ingressgateway"):
    server = f"{{port: {{number: {port}, name: http, protocol: HTTP}}, hosts: [www.test]}}"
    return document("Gateway", name, f"{{selector: {{istio: {selector}}}, servers: [{server}]}}")


def route(host, more=""):
    rule = f"{{name: all, route: [{{destination: {{host: {host}{more}}}}}]}}"
    return document("VirtualService", "www", f"{{hosts: [www.test], gateways: [public, second], http: [{rule}]}}")


def weft(m, line, code=0, text=None):
    done = m.control.weft(*line.split(), text=text)
    assert done.returncode == code, done
    return done.stdout + done.stderr


def visit(m, port=80, path="/"):
    url = f"http://{m['edge'].ip4}:{port}{path}"
    return int(m.control.curl("-H", "host: www.test", "-o", "/dev/null", "-w", "%{http_code}", url).stdout)


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        for name in ("web", "web2"):
            m.host(name).service("web", 8080, protocol="http").app("web", 8080, APP).join()
        data = m.host("data").service("db", 5432, protocol="tcp").app("db", 5432, "-c", DATABASE)
        data.service("plain", 7000, protocol="tcp").app("plain", 7000, APP).join()
        edge = m.host("edge")
        edge.join_flags = ["--gateway"]
        edge.join()
        yield m


@pytest.fixture
def m(mesh):
    mesh.apply(gateway("public", 80) + gateway("second", 81) + route("web"))
    wait_until("the site answers", lambda: visit(mesh) == 200)
    return mesh


def test_a_gateway_whose_port_is_taken_is_not_reported_as_serving(m):
    m["edge"].app("other", 82, "-m", "http.server", "82")
    for _ in ("changed", "unchanged"):
        said = m.control.weft("apply", "-f", "-", "--wait", text=gateway("second", 82))
        assert said.returncode != 0 and "edge: Gateway default/second: " in said.stderr, said
    assert ":82" in weft(m, "explain edge www.test:82", 1).split("\nlistener ")[1]
    weft(m, "explain edge www.test:80")
    weft(m, "apply -f - --wait", text=gateway("public", 80) + gateway("elsewhere", 82, "none"))
    m["edge"].apps["other"].stop()
    wait_until("it is served", lambda: m.control.weft("explain", "edge", "www.test:82").returncode == 0)
    weft(m, "apply -f - --wait", text=gateway("second", 82))
    assert visit(m, 82) == 200
    m.delete("gateway", "elsewhere")


def test_an_http_route_to_a_database_is_predicted_to_fail(m):
    def effects():
        done = m.control.weft("apply", "-f", "-", "--dry-run", "-o", "json", text=route("db"))
        return {call["effect"] for call in json.loads(done.stdout)["calls"]["affected"]}

    wait_until("the call is known", effects)
    assert effects() == {"refused"}
    m.apply(route("db"))
    assert visit(m) == 503
    assert "which is no HTTP port: 503" in weft(m, "explain edge www.test:80", 1)


def test_an_http_server_behind_a_tcp_port_is_not_predicted_to_fail(m):
    m.apply(route("plain"))
    assert visit(m) == 200
    assert "503 unless the application speaks it" in weft(m, "explain edge www.test:80")


def register(m, port=8080, **keys):
    m["web2"].service("web", port, protocol="http", **keys)
    assert m["web2"].weft("agent", "reload").returncode == 0


def test_a_suggested_policy_covers_a_later_replica_with_other_labels(m):
    wait_until("the caller is known", lambda: m.control.weft("policy", "suggest", "web").returncode == 0)
    m.apply(m.control.weft("policy", "suggest", "web").stdout)
    register(m, label_app="shop")
    real = {m["data"].http(f"http://{m[name].ip4}:8080/").status for name in ("web", "web2")}
    allowed = {visit(m) for _ in range(4)}
    register(m)
    m.delete("authorizationpolicy", "web")
    assert (real, allowed) == ({403}, {200})


def test_status_names_a_route_that_a_second_port_has_broken(m):
    assert "names none" not in m.control.weft("status").stdout
    register(m, 8081)
    wait_until("the site fails", lambda: visit(m) == 503)
    broken = m.control.weft("status")
    m.apply(route("web", ", port: {number: 8080}"))
    repaired = m.control.weft("status")
    register(m)
    assert broken.returncode == 1 and "VirtualService default/www names none; set port.number" in broken.stdout
    assert "names none" not in repaired.stdout


@pytest.mark.parametrize("labels, more", [("app: web", ""), ("istio: ingressgateway", ", route: all")])
def test_explain_names_the_limits_that_count_a_request(m, labels, more):
    limit = f"{{name: slow, requests: 1, interval: 1h, pathPrefix: /api{more}}}"
    m.apply(document("RateLimit", "api", f"{{selector: {{matchLabels: {{{labels}}}}}, limits: [{limit}]}}"))
    real = {path: {visit(m, path=path) for _ in range(4)} for path in ("/", "/api")}
    said = {path: weft(m, f"explain edge www.test:80 --path {path}") for path in real}
    m.delete("ratelimit", "api")
    assert real == {"/": {200}, "/api": {200, 429}}
    assert "RateLimit" not in said["/"]
    assert "slow: 1 per 3600 s" in said["/api"] and "by RateLimit default/api" in said["/api"]


def test_a_refused_connection_is_not_shown_as_a_cut_answer(m):
    m.apply(document("AuthorizationPolicy", "none", "{selector: {matchLabels: {app: plain}}}"))

    def failures():
        assert m["web"].curl("http://plain:7000/").returncode != 0
        return [line for line in m["web"].weft("failures").stdout.splitlines() if "plain" in line]

    wait_until("the failure is listed", failures)
    said = "\n".join(failures())
    m.delete("authorizationpolicy", "none")
    assert "closed before it answered: a policy may have refused it" in said and "in the middle" not in said


def test_failures_tell_the_identity_of_a_host_from_that_of_a_service(m):
    m.apply(document("AuthorizationPolicy", "none", "{selector: {matchLabels: {app: web}}}"))

    def refusals(caller):
        assert m[caller].http(f"http://{m['web2'].ip4}:8080/of-{caller}").status == 403
        lines = m["web2"].weft("failures").stdout.splitlines()
        return [line for line in lines if f"/of-{caller} " in line]

    for caller, is_host in (("data", True), ("web", False)):
        wait_until("the refusal is listed", lambda: refusals(caller))
        assert {"the identity of its host" in line for line in refusals(caller)} == {is_host}
        assert {"unit or default_caller in services.d" in line for line in refusals(caller)} == {is_host}
    m.delete("authorizationpolicy", "none")
