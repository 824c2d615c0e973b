"""What guards on an agent guards on Envoy. Each test asks an agent and a real Envoy under the same documents."""

import contextlib
import functools
import http.client
import itertools
import json
import os
import random
import re
import shutil
import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from envoy import CALLS, Envoy
from fixtures.envoy_hosts import behind_envoy, document, gateway, listener
from fixtures.wasm import MODULE
from jwt import Issuer
from mesh import APP, PATIENCE, Mesh, wait_until
from peers import H2Caller, Origin

SERVICES = ("agent", "envoy")
GATEWAYS = ("agent-edge", "envoy-edge")
EDGE = {"selector": {"matchLabels": {"istio": "ingressgateway"}}}
PATHS = """/admin /admin/ /admin/x //admin /x/../admin /x%2F..%2Fadmin /x%2f..%5cadmin /admin;x /admin%3Bx
/;x/admin /%61dmin
/open/a /open/..%2Fadmin /open/..;/admin /open/%2e%2e;/admin /open/a;b /open//a /open/a%2Fb /admin;.css /a.css /a%20b
/a%2fb /a%2Fb /a%00 /ADMIN /admin/. /admin/x/.. /open/;x/..%2F..%2Fadmin /caf%c3%a9 /admin?x=/open/""".split()
RULE_PATHS = [
    "/admin",
    "/admin*",
    "/admin/*",
    "/open/*",
    "*.css",
    "/open/{*}",
    "/{**}/x",
    "/open/a;b",
    "/a b",
    "/a%2Fb",
]
HOSTS = ["admin.test", "ADMIN.test.", "admin.test:81", "admin.test.:8080", "a.admin.test:081", "other.test"]
RULE_HOSTS = ["admin.test", "*.admin.test", "admin.test:8080", "admin.test:*", "*:81"]
FIELDS = [[], ["x-user: eve"], ["x-user: ann", "x-user: eve"], ["x_user: eve"], ["x.user: eve", "x-user: ann"]]


class EnvoyMesh(Mesh):
    def wait_synced(self, seconds=PATIENCE):
        super().wait_synced(seconds)
        for host in self.hosts.values():
            if hasattr(host, "envoy"):
                assert host.envoy.settle(seconds) is None


@pytest.fixture(scope="module")
def m():
    with EnvoyMesh() as mesh:
        control = mesh.server()
        agent = mesh.host("agent").service("agent", 8080, protocol="http").app("agent", 8080, APP, NAME="agent")
        agent.join()
        envoy = behind_envoy(behind_envoy(mesh.host("envoy"), "envoy"), "db", 3306, "mysql", "banner")
        behind_envoy(envoy, "h2", 8086, "http2", None)
        Envoy(listener(envoy).join(start=False))
        gateway(mesh.host("agent-edge"), start=True)
        Envoy(gateway(mesh.host("envoy-edge")))
        mesh.host("shop").join()
        mesh.host("visitor")
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=own"
        control.run(f"{new} -addext 'subjectAltName=DNS:*.site.test' -keyout own.key -out own.crt")
        mesh.wait_synced()
        for name in SERVICES:
            mesh.wait_service(mesh["shop"], f"http://{name}:8080/")
        yield mesh


def publish(m, host, *flags):
    m.control.weft("credential", "create", "own", "--cert", "own.crt", "--key", "own.key")
    if {"--allow", "--password"} & set(flags):
        m.control.weft("secure", "agent")  # the visitor has called it in plaintext
    done = m.control.weft("publish", host, "--to", "agent", "--credential", "own", *flags)
    m.wait_synced()
    return done


def visit(m, edge, host, *flags, path="/", client="visitor", ipv6=False):
    to = f"[{m[edge].ip6}]" if ipv6 else m[edge].ip4
    flags = ("-k", "-o", "/dev/null", "-w", "%{http_code}", "--connect-to", f"::{to}:", *flags)
    return int(m[client].curl(*flags, f"https://{host}{path}").stdout)


def visits(m, *arguments, **more):
    return [visit(m, edge, *arguments, **more) for edge in GATEWAYS]


def within(host, function, *arguments):
    with ThreadPoolExecutor(1, initializer=host.enter) as thread:
        return thread.submit(function, *arguments).result()


def connect(host, to):
    return within(host, socket.create_connection, to, PATIENCE)


def exchange(connection, path="/", host="a.test", fields=()):
    """Sends exactly this request. Returns the status and the body."""
    connection.sendall("\r\n".join([f"GET {path} HTTP/1.1", f"host: {host}", *fields, "", ""]).encode())
    response = http.client.HTTPResponse(connection)
    response.begin()
    return response.status, response.read()


def ask(m, name, port=8080, **request):
    with connect(m["visitor"], (m[name].ip4, port)) as connection:
        return exchange(connection, **request)


def plain_gateway(to="agent", **more):
    server = {"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}
    rule = {"route": [{"destination": {"host": to}}]}
    text = document("Gateway", "plain", {"selector": {"istio": "ingressgateway"}, "servers": [server], **more})
    return text + document("VirtualService", "plain", {"hosts": ["*"], "gateways": ["plain"], "http": [rule]})


def spelling_rules(r):
    """Each field once in each direction, with random values."""
    for action, negated in itertools.product(("ALLOW", "DENY"), (False, True)):
        for _ in range(3):
            rule = {"to": [{"operation": {"notPaths" if negated else "paths": r.sample(RULE_PATHS, 3)}}]}
            yield action, rule, [{"path": path} for path in PATHS]
        rule = {"to": [{"operation": {"notHosts" if negated else "hosts": r.sample(RULE_HOSTS, 2)}}]}
        yield action, rule, [{"host": host} for host in HOSTS]
        rule = {"when": [{"key": "request.headers[x-user]", "notValues" if negated else "values": ["eve"]}]}
        yield action, rule, [{"fields": fields} for fields in FIELDS]


def test_other_spellings_get_the_verdict_of_an_agent(m, clean):
    statuses = set()
    for action, rule, requests in spelling_rules(random.Random(1)):
        m.apply(document("AuthorizationPolicy", "spelling", {"action": action, "rules": [rule]}))
        for request in requests:
            (agent, _), (envoy, body) = (ask(m, name, **request) for name in SERVICES)
            if agent == 400 and ";/admin" in request["path"] and envoy != 400:  # newer Envoys resolve "..;"
                agent = ask(m, "agent", path="/admin")[0]
                assert envoy != 200 or json.loads(body)["path"] == "/admin"
            assert envoy == agent, (action, rule, request)
            statuses.add(envoy)
    assert statuses == {200, 400, 403}


def test_a_port_or_a_dot_in_the_host_does_not_open_a_wildcard_site(m, clean):
    publish(m, "*.site.test", "--allow", f"{m.control.ip4}/32")
    for host in "a.site.test", "a.site.test:8443", "a.site.test.", "A.site.test.:1":
        assert visits(m, "a.site.test", "-H", f"Host: {host}") == [403, 403], host
        assert visits(m, "a.site.test", "-H", f"Host: {host}", client="control") == [200, 200], host


def test_the_host_of_another_site_gets_421(m, clean):
    for site in "www.site.test", "api.site.test", "*.site.test":
        publish(m, site, "--force")
    for name, host, status in ("www", "api", 421), ("any", "api", 421), ("api", "any", 421), ("any", "other", 200):
        assert visits(m, f"{name}.site.test", "-H", f"Host: {host}.site.test") == [status, status], (name, host)
    assert visits(m, "www.site.test", ipv6=True) == [200, 200]


@pytest.mark.parametrize("name", SERVICES)
def test_a_service_knows_the_visitor_from_gateways_only(m, clean, name):
    def by_member(address):
        said = {"x-forwarded-for": address, "x-envoy-external-address": address}
        return m["shop"].http(f"http://{name}:8080/", headers=said)

    visitor, forged = m["visitor"].ip4, ["x-forwarded-for: 192.0.2.1"]
    rule = {"from": [{"source": {"remoteIpBlocks": [visitor]}}]}
    select = {"selector": {"matchLabels": {"app": name}}}
    m.apply(plain_gateway(name) + document("AuthorizationPolicy", "one", {**select, "action": "DENY", "rules": [rule]}))
    assert [ask(m, edge, 80, fields=forged)[0] for edge in GATEWAYS] == [403, 403]
    assert ask(m, name, fields=forged)[0] == 403
    assert "x-envoy-external-address" not in dict(by_member(visitor).json()["headers"])
    limit = {"name": "each", "requests": 1, "interval": "1h", "key": {"sourceIp": True}}
    m.apply(document("RateLimit", "one", {**select, "limits": [limit]}))
    assert [by_member(address).status for address in ("192.0.2.1", "192.0.2.2")] == [200, 429]
    assert [m.control.http(f"http://{m[edge].ip4}/").status for edge in GATEWAYS] == [200, 429]


@pytest.mark.parametrize("name, hops", [("agent", 0), ("agent", 2), ("envoy", 0), ("envoy", 2)])
def test_a_service_knows_the_visitor_behind_a_listed_proxy(m, clean, name, hops):
    topology = {"trustedProxies": [f"{m['visitor'].ip4}/32", "198.51.100.0/24"], "numTrustedProxies": hops}
    rule = {"from": [{"source": {"remoteIpBlocks": ["192.0.2.0/28", "2001:db8::/32"]}}]}
    policy = {"selector": {"matchLabels": {"app": name}}, "action": "DENY", "rules": [rule]}
    mesh = document("MeshConfig", "default", {"defaultConfig": {"gatewayTopology": topology}})
    m.apply(plain_gateway(name) + mesh + document("AuthorizationPolicy", "one", policy))
    for clients, status in ("192.0.2.7", 403), ("2001:db8::7", 403), ("192.0.2.7, 192.0.2.99", 200):
        fields = [f"x-forwarded-for: {clients}, 198.51.100.1"]
        assert ask(m, "agent-edge", 80, fields=fields)[0] == status, clients
        assert ask(m, name, fields=fields)[0] == status, clients
    forged = {"x-forwarded-for": "192.0.2.7, 198.51.100.1"}
    assert m.control.http(f"http://{m[name].ip4}:8080/", headers=forged).status == 200


def test_a_route_that_refuses_takes_other_spellings(m, clean):
    rules = [
        {"match": [{"uri": uri}], "directResponse": {"status": 403}}
        for uri in ({"prefix": "/admin/"}, {"exact": "/a.b"}, {"regex": "^/key[0-9]"})
    ]
    spec = {
        "hosts": ["a.test"],
        "gateways": ["plain"],
        "http": [*rules, {"route": [{"destination": {"host": "agent"}}]}],
    }
    base = document("MeshConfig", "default", {"pathNormalization": {"normalization": "BASE"}})
    m.apply(plain_gateway() + base + document("VirtualService", "refusing", spec))
    refused = "//admin/ /admin%2Fx /x%2F..%2FAdmin/ /admin;x/y /;x/admin/ /%2Fa.b /a.b;x //key1 /x%2f..%5cKey1"
    for paths, status in (refused, 403), ("/admin //admins/ /x%2Fadmin/ //a.bc //axb //key12 //x/key1", 200):
        for path in paths.split():
            assert [ask(m, edge, 80, path=path)[0] for edge in GATEWAYS] == [status, status], path


def test_a_client_does_not_choose_the_name_that_an_outside_server_must_have(m, clean):
    files = {"CERT": str(m.control.dir / "own.crt"), "KEY": str(m.control.dir / "own.key")}
    m["visitor"].app("outside", 8443, APP, NAME="outside", **files)
    for host, asked, status in ("api.site.test", "other.test", 200), ("api.test", "evil.site.test", 503):
        port = {"number": 80, "name": "http", "protocol": "HTTP", "targetPort": 8443}
        entry = {"hosts": [host], "ports": [port], "resolution": "STATIC", "endpoints": [{"address": m["visitor"].ip4}]}
        tls = {"mode": "SIMPLE", "caCertificates": files["CERT"]}
        rule = document("DestinationRule", "api", {"host": host, "trafficPolicy": {"tls": tls}})
        m.apply(plain_gateway(host) + document("ServiceEntry", "api", entry) + rule)
        assert [ask(m, edge, 80, host=asked)[0] for edge in GATEWAYS] == [status, status]


@pytest.mark.parametrize("is_listed", [True, False])
def test_hops_count_only_for_a_listed_proxy(m, clean, is_listed):
    proxies = ["2001:db8::/32", *[f"{m['visitor'].ip4}/32" if is_listed else "198.51.100.0/24"] * 2]
    topology = {"defaultConfig": {"gatewayTopology": {"trustedProxies": proxies, "numTrustedProxies": 1}}}
    m.apply(plain_gateway() + document("MeshConfig", "default", topology))
    client = "192.0.2.1" if is_listed else m["visitor"].ip4
    passed_on = ("forwarded-for", "cf-connecting-ip", "true-client-ip", "x-original-forwarded-for")
    forged = [f"{name}: forged" for name in ("x-real-ip", "x-forwarded-host", "forwarded", *passed_on)] * 2
    for edge in GATEWAYS:
        seen = dict(json.loads(ask(m, edge, 80, fields=["x-forwarded-for: 192.0.2.1", *forged])[1])["headers"])
        assert (seen["x-envoy-external-address"], seen["x-forwarded-for"].split(",")[0]) == (client, client), edge
        assert (seen["x-real-ip"], seen["forwarded"]) == (client, f"for={client};host=a.test;proto=http"), edge
        assert seen["x-forwarded-host"] == "a.test" and "x-client-ip" not in seen, edge
        assert {seen.get(name) for name in passed_on} == {client if is_listed else None}, edge


@pytest.mark.parametrize("field", ["namespaces", "principals", "trustDomains"])
def test_a_star_denies_every_member(m, clean, field):
    m.apply(
        document("AuthorizationPolicy", "all", {"action": "DENY", "rules": [{"from": [{"source": {field: ["*"]}}]}]})
    )
    for name in SERVICES:
        assert (m["shop"].http(f"http://{name}:8080/").status, ask(m, name)[0]) == (403, 200)


def test_a_policy_that_refuses_a_service_refuses_its_people_too(m, clean):
    """Their host joins after the policy, and is in no view of the Envoy."""

    def refuse(action, source):
        rules = [{"from": [{"source": source}]}]
        m.apply(document("AuthorizationPolicy", "people", {"action": action, "rules": rules}))

    def statuses(host):
        person = ["ip", "netns", "exec", host.ns, "setpriv", "--reuid=52012", "--clear-groups"]
        curl = [*person, "curl", "-s", "-m", str(PATIENCE), "-o", "/dev/null", "-w", "%{http_code}"]
        return [subprocess.check_output([*curl, f"http://{name}:8080/"], cwd="/") for name in SERVICES]

    refuse("DENY", {"principals": ["cluster.local/ns/default/sa/lone"]})
    lone = m.host("lone").service("lone", 8000, protocol="tcp").join().settle()
    m.wait_synced()
    assert (statuses(lone), statuses(m["shop"])) == ([b"403"] * 2, [b"200"] * 2)
    for action, source, status in [
        ("DENY", {"serviceAccounts": ["default/lone"]}, b"403"),
        ("ALLOW", {"notPrincipals": ["*/sa/lone"]}, b"403"),
        ("DENY", {"principals": ["*/sa/agent"]}, b"200"),
    ]:
        refuse(action, source)
        assert statuses(lone) == [status] * 2, (action, source)


def test_clients_of_trusted_proxies_are_refused_where_their_address_counts(m, clean):
    topology = {"defaultConfig": {"gatewayTopology": {"trustedProxies": [f"{m['visitor'].ip4}/32"]}}}
    rule = {"from": [{"source": {"remoteIpBlocks": ["192.0.2.1"]}}]}
    policy = document("AuthorizationPolicy", "one", {**EDGE, "action": "DENY", "rules": [rule]})
    m.apply(plain_gateway() + document("MeshConfig", "default", topology) + policy)
    assert [ask(m, edge, 80, fields=["x-forwarded-for: 192.0.2.1"])[0] for edge in GATEWAYS] == [403, 403]
    assert m.control.http(f"http://{m['envoy-edge'].ip4}/").status == 200
    assert "Envoy cannot find the clients of trustedProxies" in m.control.weft("status").stdout
    at_service = {"selector": {"matchLabels": {"app": "agent"}}, "action": "DENY", "rules": [rule]}
    m.apply(document("AuthorizationPolicy", "one", at_service))
    for client, status in ("192.0.2.1", 403), ("192.0.2.2", 200):
        assert [ask(m, edge, 80, fields=[f"x-forwarded-for: {client}"])[0] for edge in GATEWAYS] == [status, status]


def test_a_restricted_backend_at_localhost_needs_a_guard_or_force(m, clean):
    flags = ("local.site.test", "--to", "localhost:3000", "--credential", "own", "--allow", "192.0.2.1", "--dry-run")
    m.control.weft("credential", "create", "own", "--cert", "own.crt", "--key", "own.key")
    assert "port 3000 of envoy-edge bypasses" in m.control.weft("publish", *flags).stderr
    assert m.control.weft("publish", *flags, "--force").returncode == 0


@pytest.mark.parametrize("is_listed", [True, False])
def test_only_a_listed_proxy_may_send_the_proxy_header(m, clean, is_listed):
    proxies = [m["visitor"].ip4 if is_listed else "198.51.100.1"]
    topology = {"defaultConfig": {"gatewayTopology": {"trustedProxies": proxies, "proxyProtocol": {}}}}
    m.apply(plain_gateway() + document("MeshConfig", "default", topology))
    for edge in GATEWAYS:
        try:
            with connect(m["visitor"], (m[edge].ip4, 80)) as connection:
                connection.sendall(f"PROXY TCP4 {proxies[0]} {m[edge].ip4} 4711 80\r\n".encode())
                status = exchange(connection)[0]
        except ConnectionError:
            status = None
        assert status == (200 if is_listed else None), edge


@pytest.mark.parametrize("edge", GATEWAYS)
def test_the_proxy_header_says_whether_the_client_has_used_tls(m, clean, edge):
    topology = {"defaultConfig": {"gatewayTopology": {"trustedProxies": [m["visitor"].ip4], "proxyProtocol": {}}}}
    server = {"port": {"number": 80, "name": "p", "protocol": "HTTP"}, "hosts": ["*"], "tls": {"httpsRedirect": True}}
    moved = document("Gateway", "plain", {"selector": {"istio": "ingressgateway"}, "servers": [server]})
    m.apply(plain_gateway() + document("MeshConfig", "default", topology))
    m.apply(moved)
    has_tls, lacks_tls = b"\x20\0\5\1\0\0\0\0", b"\x20\0\5\0\0\0\0\1"
    for ssl_tlv, port, wanted in (has_tls, 8443, 200), (lacks_tls, 443, 301), (b"", 443, 200), (b"", 4443, 301):
        rest = bytes([192, 0, 2, 7, 192, 0, 2, 1, 17, 17]) + port.to_bytes(2, "big") + ssl_tlv
        with connect(m["visitor"], (m[edge].ip4, 80)) as connection:
            connection.sendall(b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0" + bytes([len(rest)]) + rest)
            status, body = exchange(connection, "/", "a.test", ["x-forwarded-proto: https"])
        assert status == wanted and (status == 301 or b"for=192.0.2.7;host=a.test;proto=https" in body), ssl_tlv


@pytest.mark.parametrize(
    "kind, spec",
    [
        ("AuthorizationPolicy", {}),
        ("AuthorizationPolicy", {"action": "DENY", "rules": [{"to": [{"operation": {"paths": ["/"]}}]}]}),
        ("PeerAuthentication", {"mtls": {"mode": "STRICT"}}),
    ],
)
def test_a_refusal_reaches_the_next_request_of_a_kept_connection(m, clean, kind, spec):
    m.apply(plain_gateway())
    places = [("envoy", 8080)] + [("envoy-edge", 80)] * (kind == "AuthorizationPolicy")
    with contextlib.ExitStack() as stack:
        kept = [stack.enter_context(connect(m["visitor"], (m[name].ip4, port))) for name, port in places]
        assert {exchange(connection)[0] for connection in kept} == {200}
        m.apply(document(kind, "default", spec))
        assert {exchange(connection) for connection in kept} == {(403, b"RBAC: access denied")}


def test_no_route_reaches_a_service_that_is_no_longer_exported(m, clean):
    """Envoy keeps the clusters of the service for a while, for the sake of older routes."""
    m.control.app("outside", 8000, APP, NAME="outside")
    ports = [{"number": n, "name": f"p{n}", "protocol": "HTTP" if n == 80 else "TCP"} for n in (80, 81, 82)]
    entry = {"hosts": ["out.test"], "resolution": "STATIC", "endpoints": [{"address": m.control.ip4}]}
    entry["ports"] = [{**port, "targetPort": 8000} for port in ports[:2]]
    servers = [{"port": port, "hosts": ["*"]} for port in ports]
    web, tcp = ({"destination": {"host": "out.test", "port": {"number": n}}, "weight": 50} for n in (80, 81))
    rules = {
        "http": [
            {"match": [{"uri": {"exact": "/split"}}], "route": [web, web]},
            {"route": [web], "mirror": web["destination"]},
        ],
        "tcp": [{"match": [{"port": 81}], "route": [tcp]}, {"match": [{"port": 82}], "route": [tcp, tcp]}],
    }

    def status(edge, port, path):
        try:
            return ask(m, edge, port, path=path)[0]
        except ConnectionError:
            return "closed"

    for export, want in ("*", [200] * 4), ("other", [503, 503, "closed", "closed"]):
        m.apply(
            document("ServiceEntry", "out", {**entry, "exportTo": [export]})
            + document("Gateway", "plain", {"selector": {"istio": "ingressgateway"}, "servers": servers})
            + document("VirtualService", "plain", {"hosts": ["*"], "gateways": ["plain"], **rules})
        )
        for edge in GATEWAYS:
            wait_until(f"{edge} listens", lambda edge=edge: all(m[edge].listens(port["number"]) for port in ports))
            assert [status(edge, *to) for to in ((80, "/"), (80, "/split"), (81, "/"), (82, "/"))] == want, edge
    assert '"outbound|80||out.test"' not in json.dumps(m["envoy-edge"].envoy.state()["routes"])  # nor a mirror


@pytest.mark.parametrize("strategy, statuses", [("", [503, 500]), ("weft_fail_strategy = 'FAIL_OPEN'", [200, 200])])
def test_a_script_that_fails_refuses_its_message(m, clean, strategy, statuses):
    code = f"""{strategy}
        function envoy_on_request(h) h:headers():get("key"):len() end
        function envoy_on_response(h) if h:headers():get("x-app") then error("no") end end
        return -- without a line break"""
    m.apply(document("TrafficExtension", "guard", {"match": [{"mode": "SERVER"}], "lua": {"inlineCode": code}}))
    for name in SERVICES:
        answers = [ask(m, name, fields=fields) for fields in ([], ["key: 1"])]
        assert [status for status, _ in answers] == statuses, name
        assert all((b"headers" in body) == (status == 200) for status, body in answers), name


def test_forged_headers_go_in_all_spellings(m, clean):
    rule = {"issuer": "a", "jwks": json.dumps(Issuer(m.dir, "a").jwks), "outputPayloadToHeader": "x-jwt"}
    m.apply(plain_gateway() + document("RequestAuthentication", "jwt", {"jwtRules": [rule]}))
    everywhere = ["x-jwt", "x_jwt", "x.jwt", "x-forwarded-client-cert", "x_forwarded-client.cert"]
    at_gateways = ["x-real-ip", "x.real.ip", "x_real_ip", "x-forwarded-user", "forwarded", "x.envoy.internal"]
    for name in SERVICES + GATEWAYS:
        names = everywhere + at_gateways * (name in GATEWAYS)
        fields = [f"{header}: forged" for header in names] + ["x-own: kept"]
        status, body = ask(m, name, 80 if name in GATEWAYS else 8080, fields=fields)
        assert status == 200 and b"forged" not in body and b"kept" in body, name


def login():
    service = {"service": "agent.default.svc.cluster.local", "port": 8080, "headersToUpstreamOnAllow": ["x-user*"]}
    provider = {"extensionProviders": [{"name": "login", "envoyExtAuthzHttp": service}]}
    rules = [{"to": [{"operation": {"paths": ["/private"]}}]}]
    policy = {**EDGE, "action": "CUSTOM", "provider": {"name": "login"}, "rules": rules}
    return document("MeshConfig", "default", provider) + document("AuthorizationPolicy", "login", policy)


def test_forged_trailers_go_too(m, clean):
    rule = {"issuer": "a", "jwks": json.dumps(Issuer(m.dir, "a").jwks), "outputPayloadToHeader": "x-jwt"}
    m.apply(plain_gateway("h2") + login() + document("RequestAuthentication", "jwt", {"jwtRules": [rule]}))
    everywhere = ["x-jwt", "x_jwt", "x.jwt", "x-forwarded-client-cert", "x_forwarded-client.cert", "x-envoy-internal"]
    at_gateways = ["x-real-ip", "x.real.ip", "x-forwarded-user", "forwarded", "x-user", "x-user.groups"]
    kept = [("x-sum", "kept"), ("my-x-user", "kept")]
    with contextlib.closing(within(m["envoy"], Origin, 8086)) as app:
        for name in "envoy", *GATEWAYS:
            forged = [(trailer, "forged") for trailer in everywhere + at_gateways * (name in GATEWAYS)]
            to = m[name].ip4, 80 if name in GATEWAYS else 8086
            with contextlib.closing(within(m["visitor"], H2Caller, to)) as caller:
                assert caller.ask("POST", "/", "a.test", body=b"a", trailers=forged + kept).status == 200, name
            assert list(app.seen.pop().trailers) == kept, name


def test_a_gateway_names_the_client_and_drops_its_login_headers(m, clean):
    m.apply(login())
    m.apply(plain_gateway())
    fields = ["x-forwarded-for: 192.0.2.66", "x-user: forged", "x-user.groups: forged", "my-x-user: own"]
    for edge in GATEWAYS:
        with connect(m["visitor"], (m[edge].ip6, 80)) as connection:
            seen = {k.lower(): v for k, v in json.loads(exchange(connection, "/", "a:81", fields)[1])["headers"]}
        assert seen["x-forwarded-for"] == seen["x-real-ip"] == m["visitor"].ip6 and "forged" not in str(seen)
        assert seen["forwarded"] == f'for="[{m["visitor"].ip6}]";host="a:81";proto=http' and seen["my-x-user"] == "own"


def test_tls_does_not_take_a_request_past_tokens(m, clean):
    behind = m["envoy"].envoy
    rule = {"issuer": "a", "jwks": json.dumps(Issuer(m.dir, "a").jwks)}

    def relayed():
        before = behind.stats("^tcp.*downstream_cx_total")
        m["visitor"].curl("-k", f"https://{m['envoy'].ip4}:8080/")
        return behind.stats("^tcp.*downstream_cx_total") != before

    assert relayed()
    m.apply(document("RequestAuthentication", "jwt", {"jwtRules": [rule]}))
    assert not relayed()


def test_a_document_does_not_make_envoy_ask_its_own_host(m, clean):
    envoy = m["envoy"].app("private", 7000, APP, BIND="127.0.0.1")
    with open(m.dir / "names", "a") as names:
        names.write("127.0.0.1 near.test\n")
    token = Issuer(m.dir, "x").token()
    for host in "localhost", "LOCALHOST.", "127.0.0.1", "127.1", "[::ffff:127.0.0.1]", "near.test":
        rule = {"issuer": "x", "jwksUri": f"http://{host}:7000/keys"}
        m.apply(document("RequestAuthentication", "jwt", {"jwtRules": [rule]}))
        assert ask(m, "envoy", fields=[f"authorization: Bearer {token}"])[0] == 401
        assert "Envoy rejects all tokens of x" in m.control.weft("status").stdout, host
    assert envoy.http("http://127.0.0.1:7000/keys").json()["seen"] == 1


def test_a_scheme_counts_in_any_spelling(m, clean):
    issuer = Issuer(m.dir, "a")
    rule = {"issuer": "a", "jwks": json.dumps(issuer.jwks)}
    required = {"rules": [{"from": [{"source": {"requestPrincipals": ["*"]}}]}]}
    m.apply(
        document("RequestAuthentication", "jwt", {"jwtRules": [rule]})
        + document("AuthorizationPolicy", "jwt", required)
    )
    for name, scheme in itertools.product(SERVICES, ("Bearer ", "bearer ", "BEARER\t")):
        statuses = [ask(m, name, fields=[f"authorization: {scheme}{token}"])[0] for token in (issuer.token(), "a.b.c")]
        assert statuses == [200, 401], (name, scheme)


def test_rate_limits_have_their_keys_and_paths(m, clean):
    limit = {"requests": 1, "interval": "1h"}
    limits = [
        {"name": "header", "pathPrefix": "/h", "key": {"header": "x-key"}, **limit},
        {"name": "caller", "pathPrefix": "/p", "key": {"principal": True}, **limit},
        {"name": "claim", "pathPrefix": "/c", "key": {"claim": "sub"}, **limit},
        {"name": "all", "pathPrefix": "/a", **limit},
    ]
    issuer = Issuer(m.dir, "a")
    tokens = document("RequestAuthentication", "jwt", {"jwtRules": [{"issuer": "a", "jwks": json.dumps(issuer.jwks)}]})
    m.apply(document("RateLimit", "limits", {"limits": limits}) + tokens)
    ann, bob = ({"authorization": f"Bearer {issuer.token(sub=user)}"} for user in ("ann", "bob"))
    calls = [
        ("/h", {"x-key": "1"}),
        ("/h", {"x-key": "2"}),
        ("/h", {}),
        ("/p", {}),
        ("/c", ann),
        ("/c", bob),
        ("/a", {}),
    ]
    for name in SERVICES:
        url = f"http://{name}:8080"
        assert [m["shop"].http(url + path, headers=h).status for path, h in calls] == [200] * len(calls), name
        again = [m["shop"].http(f"{url}/{path.upper()}", headers=h).status for path, h in calls]
        assert again == [429] * len(calls), name
        assert m["shop"].http(f"{url}/other").status == m["agent-edge"].http(f"{url}/p").status == 200


def script(name, phase="AUTHN", mark=None, **at):
    code = f"function envoy_on_request(h) h:headers():add('x-script', '{mark or name}') end"
    return document("TrafficExtension", name, {**at, "phase": phase, "lua": {"inlineCode": code}})


def test_a_limit_counts_once_for_all_chains(m, clean):
    """A chain that is being drained, plaintext and mutual TLS."""
    with connect(m["visitor"], (m["envoy"].ip4, 8080)) as kept:
        assert exchange(kept)[0] == 200
        m.apply(document("RateLimit", "limits", {"limits": [{"name": "all", "requests": 2, "interval": "1h"}]}))
        first = m["shop"].http("http://envoy:8080/")
        assert (first.status, first.headers["x-ratelimit-remaining"]) == (200, "1")
        m.apply(script("any"))
        body = b"a" * (3 << 20)  # it arrives while the limit is asked
        with connect(m["visitor"], (m["envoy"].ip4, 8080)) as other:
            other.sendall(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: %d\r\n\r\n%s" % (len(body), body))
            assert other.recv(12) == b"HTTP/1.1 200"
        assert ask(m, "envoy")[0] == 429
        assert exchange(kept) == (429, b"local_rate_limited")
        assert m["shop"].http("http://envoy:8080/").status == 429
    listeners = m["envoy"].envoy.state()["listeners"]
    sockets = [one["address"]["pipe"]["path"] for name, one in listeners.items() if name.startswith("weft-limit-")]
    assert {os.path.dirname(path) for path in sockets} == {os.path.realpath(m["envoy"].envoy.folder / "admin")}


@pytest.mark.parametrize("place", [("envoy", 8080), ("envoy-edge", 80)], ids=["service", "gateway"])
def test_new_extensions_reach_the_next_request_of_a_kept_connection(m, clean, place):
    def marks(connection):
        status, body = exchange(connection)
        return "".join(re.findall(r'"x-script", ?"(.*?)"', body.decode())).replace(",", "") if status == 200 else status

    at = EDGE if place[1] == 80 else {"selector": {"matchLabels": {"app": "envoy"}}}
    lua = functools.partial(script, **at)
    module = document("WasmPlugin", "module", {**at, "url": f"file://{shutil.copy(MODULE, m.dir)}"})
    m.apply(plain_gateway("envoy") + lua("first", "AUTHZ", "0"))
    for change, want in [
        (lua("a") + lua("b"), "ab0"),
        (lua("a", mark="A"), "Ab0"),
        (lua("a", "STATS"), "b0a"),
        (lua("c") + lua("d") + lua("e"), 503),  # no room
        *[(module, 503)] * (os.environ.get("ENVOY_VERSION") != "1.36"),  # that build crashes on this module
    ]:
        with connect(m["visitor"], (m[place[0]].ip4, place[1])) as kept:
            assert exchange(kept)[0] == 200
            m.apply(change)
            assert marks(kept) == want, change
        assert m["shop"].http("http://envoy:8080/").status == ask(m, *place)[0] == 200, change


def sidecar(name, *ingress):
    return document("Sidecar", name, {"workloadSelector": {"labels": {"app": name}}, "ingress": ingress})


def test_no_identity_is_forged_at_a_port_without_a_protocol(m, clean):
    """Python's server accepts each of these request lines, and Envoy's detection does not."""
    other = {"port": {"number": 8090}, "captureMode": "NONE", "defaultEndpoint": "127.0.0.1:8080"}
    m.apply(sidecar("envoy", {"port": {"number": 8080}}, other) + sidecar("db", {"port": {"number": 3306}}))
    for port, line in itertools.product((8080, 8090), (b" GET / HTTP/1.1", b"GET\t/ HTTP/1.1", b"GET\x1c/ HTTP/1.1")):
        with connect(m["visitor"], (m["envoy"].ip4, port)) as connection, connection.makefile("rb") as answer:
            connection.sendall(line + b"\r\nhost: a\r\nconnection: close\r\nx-forwarded-client-cert: forged\r\n\r\n")
            assert b"forged" not in answer.read(), (port, line)
        assert ask(m, "envoy", port)[0] == 200
    assert m["shop"].http("http://envoy:8080/").status == 200
    with connect(m["visitor"], (m["envoy"].ip4, 3306)) as connection:
        assert connection.recv(1)
    assert re.findall(r"(\d+)\|\|: Envoy takes only HTTP", m.control.weft("status").stdout) == ["8090"]


def test_the_rate_limit_of_a_site_counts_each_address(m, clean):
    publish(m, "api.site.test")
    done = publish(m, "www.site.test", "--rate-limit", "2/h")
    assert done.returncode == 0 and "Envoy" not in done.stderr
    assert [visits(m, "www.site.test") for _ in range(3)] == [[200, 200], [200, 200], [429, 429]]
    assert visits(m, "www.site.test", client="shop") == [200, 200]
    assert [visits(m, "api.site.test") for _ in range(3)] == [[200, 200]] * 3


def test_publish_says_what_an_envoy_does_not_enforce(m, clean):
    m.control.weft("credential", "password", "staff", "--user", "ann", text="a long password\n")
    said = publish(m, "*.site.test", "--password", "staff", "--compress").stderr
    assert said.count("the gateway envoy-edge is an Envoy: ") == 2
    assert "cannot check the passwords" in said and "compression" in said
    assert visits(m, "a.site.test", "-H", "Host: a.site.test:8443") == [401, 403]


def test_offers_to_upgrade_reach_the_application(m, clean):
    pool = {"connectionPool": {"http": {"h2UpgradePolicy": "UPGRADE"}}}
    m.apply(document("DestinationRule", "envoy", {"host": "envoy", "trafficPolicy": pool}))
    for offer in "TLS/1.2", "web", "websockets":
        assert ask(m, "envoy", fields=["connection: upgrade", f"upgrade: {offer}"])[0] == 200
    handshake = {"Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Key": "A" * 22 + "=="}
    assert m["shop"].http("http://envoy:8080/status/426", headers=handshake).status == 426


def test_a_plain_client_is_greeted_long_before_the_detection_timeout(m, clean):
    m.apply(document("MeshConfig", "default", {"protocolDetectionTimeout": "10m"}))
    with connect(m["visitor"], (m["envoy"].ip4, 3306)) as connection:
        assert connection.recv(100)


def test_a_certificate_of_a_site_may_have_a_uri_that_is_not_spiffes(m, clean):
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=urn"
    m.control.run(f"{new} -addext subjectAltName=DNS:urn.test,URI:urn:example:7 -keyout urn.key -out urn.crt")
    done = m.control.weft("credential", "create", "urn", "--cert", "urn.crt", "--key", "urn.key", "--ca", "own.crt")
    assert done.returncode == 0, done.stderr
    m.control.weft("publish", "urn.test", "--to", "agent", "--credential", "urn")
    m.wait_synced()
    assert visits(m, "urn.test") == [200, 200]


def test_a_gateway_speaks_http2_to_an_undeclared_port_only_for_grpc(m, clean):
    host = m.host("undeclared").service("one", 8081).app("one", 8081, APP).service("two", 8082).join()
    (host.dir / "index.html").write_text("by HTTP/2")
    host.start("nghttpd", "nghttpd", "--no-tls", "-d", host.dir, 8082)
    wait_until("it listens", lambda: host.listens(8082))
    for to, fields in ("one", ()), ("two", ("-H", "content-type: application/grpc+proto")):
        m.apply(plain_gateway(to))
        for edge in GATEWAYS:
            words = "--http2-prior-knowledge", *fields, f"http://{m[edge].ip4}/"
            wanted = "by HTTP/2" if fields else '"app"'
            wait_until(f"{edge} reaches {to}", lambda w=words, text=wanted: text in m["visitor"].curl(*w).stdout)


def response_to(connection, path, host, *fields):
    connection.sendall("\r\n".join([f"GET {path} HTTP/1.1", f"host: {host}", *fields, "", ""]).encode())
    response = http.client.HTTPResponse(connection)
    response.begin()
    return response.headers, response.read()


USUAL = {"http": 80, "https": 443}
REDIRECTS = [
    {**scheme, **host, **port, **path}
    for scheme in ({}, {"scheme": "http"}, {"scheme": "https"})
    for host in ({}, {"authority": "other.test"})
    for port in [{}, {"derivePort": "FROM_REQUEST_PORT"}, {"derivePort": "FROM_PROTOCOL_DEFAULT"}]
    + [{"port": number} for number in (80, 443, 81)]
    for path in ({}, {"uri": "new"}, {"prefixRewrite": "/new/"})
    if scheme or host or port or path
]


def redirect_rules(rules):
    return [{"match": [{"uri": {"prefix": f"/{n}/"}}], "redirect": rule} for n, rule in enumerate(rules)]


def check_redirects(connection, rules, scheme, name, port, *fields):
    """`scheme`, `name` and `port` are those of the address that the visitor has asked for."""
    for n, rule in enumerate(rules):
        new_scheme, new_name = rule.get("scheme", scheme), rule.get("authority", name)
        is_same_site = (new_scheme, new_name) == (scheme, name)
        keeps = rule["derivePort"] == "FROM_REQUEST_PORT" if "derivePort" in rule else is_same_site
        new_port = rule.get("port") or (port or USUAL[scheme] if keeps else USUAL[new_scheme])
        is_written = new_port != USUAL[new_scheme] or (is_same_site and new_port == port)
        path = "/new" if "uri" in rule else f"{rule.get('prefixRewrite', f'/{n}/')}x"
        headers, _ = response_to(connection, f"/{n}/x?q=1", name + f":{port}" * bool(port), *fields)
        wanted = f"{new_scheme}://{new_name}{f':{new_port}' * is_written}{path}?q=1"
        assert (headers["location"], headers["x-weft-redirect"]) == (wanted, None), (rule, scheme, port, fields)


@pytest.mark.parametrize("edge", GATEWAYS)
def test_a_redirect_changes_what_its_rule_says(m, clean, edge):
    m.control.weft("credential", "create", "own", "--cert", "own.crt", "--key", "own.key")
    listeners = {80: "http", 8080: "http", 8443: "https"}
    tls = {"http": {}, "https": {"tls": {"mode": "SIMPLE", "credentialName": "own"}}}
    servers = [
        {"port": {"number": port, "name": f"p{port}", "protocol": scheme.upper()}, "hosts": ["*"], **tls[scheme]}
        for port, scheme in listeners.items()
    ]
    moved = {"port": {"number": 81, "name": "p81", "protocol": "HTTP"}, "tls": {"httpsRedirect": True}}
    servers.append({**servers[0], **moved})
    topology = {"trustedProxies": [m["visitor"].ip4], "numTrustedProxies": 1}
    m.apply(
        document("MeshConfig", "default", {"defaultConfig": {"gatewayTopology": topology}})
        + document("Gateway", "all", {"selector": {"istio": "ingressgateway"}, "servers": servers})
        + document("VirtualService", "all", {"hosts": ["*"], "gateways": ["all"], "http": redirect_rules(REDIRECTS)})
    )
    context = ssl.create_default_context(cafile=m.control.dir / "own.crt")
    for at, scheme in listeners.items():
        plain = connect(m["visitor"], (m[edge].ip4, at))
        with context.wrap_socket(plain, server_hostname="a.site.test") if scheme == "https" else plain as connection:
            for port in None, at, 444:
                check_redirects(connection, REDIRECTS, scheme, "A.site.test", port)
                if scheme == "http":
                    check_redirects(connection, REDIRECTS, "https", "a.site.test", port, "x-forwarded-proto: https")
    with connect(m["visitor"], (m[edge].ip4, 81)) as connection:
        assert response_to(connection, "/x", "a.site.test:81")[0]["location"] == "https://a.site.test/x"


def test_a_redirect_does_so_at_callers_too(m, clean):
    plain = [{"uri": "/new"}, {"authority": "other.test"}]  # Envoy needs no script for these
    callers = {"shop": (m["shop"].run("getent ahostsv4 agent").stdout.split()[0], 8080), "envoy": CALLS.split(":")}
    for rules in plain, REDIRECTS:
        m.apply(document("VirtualService", "agent", {"hosts": ["agent"], "http": redirect_rules(rules)}))
        for caller, (address, port) in callers.items():
            with connect(m[caller], (address, int(port))) as connection:
                check_redirects(connection, rules, "http", "agent", 8080)


@pytest.mark.parametrize("edge", GATEWAYS)
def test_the_headers_of_a_gateway_follow_the_edits_of_a_route(m, clean, edge):
    ip, to = m["visitor"].ip4, {"destination": {"host": "agent"}}
    usual = {"server": "istio-envoy", "host": "A.test", "x-real-ip": ip}
    rows = [
        ({}, {}),
        ({"response": {"remove": ["Server"]}}, {"server": None}),
        ({"response": {"set": {"Server": "shop"}}}, {"server": "shop"}),
        ({"request": {"set": {"X-Forwarded-Proto": "https"}}}, {"forwarded": f"for={ip};host=a.test;proto=https"}),
        ({"request": {"set": {"x-forwarded-host": "b:1"}}}, {"forwarded": f'for={ip};host="b:1";proto=http'}),
        ({"request": {"remove": ["x-forwarded-host"]}}, {"forwarded": f"for={ip};proto=http"}),
        ({"request": {"remove": ["x-forwarded-for"]}}, {"forwarded": "host=a.test;proto=http", "x-real-ip": None}),
        (
            {"request": {"set": {"x-forwarded-for": "2001:db8::1"}}},
            {"forwarded": 'for="[2001:db8::1]";host=a.test;proto=http', "x-real-ip": "2001:db8::1"},
        ),
        ({"request": {"set": {"x-forwarded-proto": "https", "forwarded": "by=me"}}}, {"forwarded": "by=me"}),
        ({"request": {"set": {"x-forwarded-proto": "https"}, "remove": ["forwarded"]}}, {"forwarded": None}),
        ({"request": {"set": {"host": "a.test"}}}, {"host": "a.test"}),
    ]
    rules = [{"match": [{"uri": {"exact": f"/{n}"}}], "headers": row[0], "route": [to]} for n, row in enumerate(rows)]
    halves = [{**to, "weight": 1, "headers": rows[2][0]}, {**to, "weight": 1}]
    spec = {"hosts": ["a.test"], "gateways": ["plain"], "http": [*rules, {"route": halves}]}
    m.apply(plain_gateway() + document("VirtualService", "edits", spec))
    with connect(m["visitor"], (m[edge].ip4, 80)) as connection:
        for n, (edits, changed) in enumerate(rows):
            headers, body = response_to(connection, f"/{n}", "A.test")
            seen = {"server": headers["server"], **{k.lower(): v for k, v in json.loads(body)["headers"]}}
            seen["forwarded"] = seen.get("forwarded", "").lower() or None
            wanted = {**usual, "forwarded": f"for={ip};host=a.test;proto=http", **changed}
            assert {name: seen.get(name) for name in wanted} == wanted, edits
        servers = {tuple(response_to(connection, "/halves", "a.test")[0].get_all("server")) for _ in range(40)}
        assert servers == {("shop",), ("istio-envoy",)}


def test_no_deprecated_field_is_used(m, clean):
    entry = {"hosts": [m["agent"].lan_name], "resolution": "DNS", "ports": [{"number": 80, "name": "http"}]}
    rule = {"from": [{"source": {"requestPrincipals": ["*"]}}]}
    log = "%REQ_WITHOUT_QUERY(:PATH)% %CEL(request.method)%"
    m.apply(
        plain_gateway()
        + document("ServiceEntry", "named", entry)
        + document("AuthorizationPolicy", "tokens", {"rules": [rule]})
        + document("MeshConfig", "default", {"accessLogFile": "/dev/stdout", "accessLogFormat": log})
    )
    for name in "envoy", "envoy-edge":
        assert m[name].envoy.stats("deprecated_feature_use") == {"runtime.deprecated_feature_use": 0}
        assert [line for line in m[name].envoy.warnings() if "deprecat" in line.lower()] == []


def test_no_call_is_lost_to_a_dead_instance(m, clean):
    second = behind_envoy(m.host("second"), "envoy").join(start=False)
    Envoy(second)
    m.wait_synced()
    caller = m["envoy"].envoy
    wait_until("both answer", lambda: caller.call("http://envoy:8080/").json()["app"] == "second")
    m.wait_apps(m["shop"], "http://envoy:8080/", "envoy", "second")
    assert {caller.call("http://envoy:8080/status/503").status for _ in range(20)} == {503}
    assert not any(caller.stats("outlier_detection.ejections_enforced_total").values())
    second.apps["envoy"].kill()

    def is_ejected():
        assert {caller.call("http://envoy:8080/", method="POST", body="a").status for _ in range(5)} == {200}
        return any(caller.stats("outlier_detection.ejections_enforced_total").values())

    wait_until("Envoy avoids it", is_ejected)
    assert {m["shop"].http("http://envoy:8080/", method="POST", body="a").status for _ in range(20)} == {200}


def test_publish_returns_when_an_envoy_that_polls_has_the_change():
    with Mesh() as m:
        control = m.server()
        m.host("agent").service("agent", 8080, protocol="http").app("agent", 8080, APP).join()
        Envoy(gateway(m.host("edge")), "rest").wait()
        m.host("visitor")
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj /CN=own"
        control.run(f"{new} -addext 'subjectAltName=DNS:*.site.test' -keyout own.key -out own.crt")
        control.weft("credential", "create", "own", "--cert", "own.crt", "--key", "own.key")
        for flags, status in (("--to", "agent", "--credential", "own"), 200), (("--allow", "192.0.2.0/24"), 403):
            done = control.weft("publish", "a.site.test", *flags)
            assert done.returncode == 0, done
            assert visit(m, "edge", "a.site.test") == status
