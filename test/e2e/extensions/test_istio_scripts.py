"""Scripts and modules that were written for Envoy: what they read, where they stand, and whom they call."""

import base64
import json
import subprocess

import pytest
from conftest import APP
from fixtures.documents import extension
from mesh import Mesh, wait_until

WEB = "http://web:8080/"
AT_WEB = "selector: {matchLabels: {app: web}}"
AUTHORIZER = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def answer(self):
        body = self.rfile.read(int(self.headers.get("content-length", 0))).decode()
        self.send_response(200)
        self.send_header("x-user", f"ann {self.headers.get('x-user')} {body[:9]} {self.headers.get('traceparent')}")
        self.send_header("content-length", "0")
        self.end_headers()
    do_GET = do_POST = answer
http.server.ThreadingHTTPServer(("", 8081), Handler).serve_forever()
"""
TRACE = "ab" * 16


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        shop = mesh.host("shop").service("login", 8081, protocol="http").app("login", 8081, "-c", AUTHORIZER).join()
        mesh.wait_service(shop, WEB)
        mesh.wait_service(mesh["web"], "http://login:8081/")
        yield mesh


def document(kind, name, spec, api="security.istio.io/v1", **metadata):
    return (
        "---\n"
        + json.dumps({"apiVersion": api, "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec})
        + "\n"
    )


def policy(action, **more):
    rules = [{"to": [{"operation": {"ports": ["8080"]}}]}]
    spec = {"selector": {"matchLabels": {"app": "web"}}, "action": action, "rules": rules, **more}
    return document("AuthorizationPolicy", "web", spec)


def mesh_config(spec):
    return document("MeshConfig", "default", spec, "mesh.istio.io/v1alpha1", namespace="istio-system")


def converted(m, code, operation="INSERT_BEFORE", next_to="envoy.filters.http.router", more=()):
    code = f'weft_fail_strategy = "FAIL_CLOSE" {code}'
    lua = {"@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua", "inlineCode": code}
    match = {"context": "SIDECAR_INBOUND"}
    if next_to:
        match["listener"] = {"filterChain": {"filter": {"subFilter": {"name": next_to}}}}
    patch = {"operation": operation, "value": {"name": "envoy.lua", "typed_config": lua}}
    spec = {
        "workloadSelector": {"labels": {"app": "web"}},
        "configPatches": [{"applyTo": "HTTP_FILTER", "match": match, "patch": patch}, *more],
    }
    done = m.control.weft(
        "convert", "-f", "-", text=document("EnvoyFilter", "old", spec, "networking.istio.io/v1alpha3")
    )
    assert done.stderr == ""
    return "---\n" + done.stdout


def evaluate(m, expressions, before="", headers=None):
    fields = " .. '\\n' .. ".join(f"show({x})" for x in expressions)
    code = f"""
weft_fail_strategy = "FAIL_CLOSE"
local function show(v) return type(v) == "table" and table.concat(v, ",") or tostring(v) end
function envoy_on_request(h)
  local ssl = h:streamInfo():downstreamSslConnection()
  {before}
  h:respond({{[":status"] = "200"}}, {fields})
end"""
    assert "WEFT" not in m.apply(extension(code, spec=AT_WEB)).stderr
    return dict(zip(expressions, m["shop"].http(WEB, headers=headers).body.split("\n")))


def test_scripts_read_envoys_values(m, clean):
    expected = {
        "ssl:uriSanLocalCertificate()": "spiffe://cluster.local/ns/default/sa/web",
        "ssl:uriSanPeerCertificate()": "spiffe://cluster.local/ns/default/sa/login",
        "#ssl:dnsSansLocalCertificate() + #ssl:dnsSansPeerCertificate()": "0",
        "ssl:subjectLocalCertificate() == ssl:subjectPeerCertificate()": "true",
        "type(ssl:parsedSubjectPeerCertificate():commonName())": "string",
        "type(ssl:parsedSubjectPeerCertificate():organizationName())": "table",
        "show(ssl:oidsPeerCertificate()):match('2.5.29.17')": "2.5.29.17",
        "show(ssl:oidsLocalCertificate()):match('2.5.29.17')": "2.5.29.17",
        "ssl:urlEncodedPemEncodedPeerCertificateChain():find(ssl:urlEncodedPemEncodedPeerCertificate(), 1, true)": "1",
        "ssl:sessionId()": "",
        "#ssl:serialNumberPeerCertificate() > 0 and ssl:expirationPeerCertificate() > 0": "true",
        "h:headers():get(':scheme')": "http",
        "h:headers():get('upgrade')": "nil",
        "h:streamInfo():routeName()": "default",
        "h:streamInfo():virtualClusterName()": "",
        "h:filterContext():get('a') or h:route():metadata():get('a') or h:virtualHost():metadata():get('a')": "nil",
        "h:streamInfo():filterState():get('k')": "v",
        "collectgarbage('count') > 0": "true",
    }
    suites = "ssl:ciphersuiteId() .. ' ' .. ssl:ciphersuiteString()"
    seen = evaluate(
        m, [*expected, suites], "h:clearRouteCache() h:streamInfo():filterState():set('k', 'envoy.string', 'v')"
    )
    assert seen.pop(suites) in (
        "0xc02b ECDHE-ECDSA-AES128-GCM-SHA256",
        "0xcca9 ECDHE-ECDSA-CHACHA20-POLY1305",
        "0x1301 TLS_AES_128_GCM_SHA256",
        "0x1303 TLS_CHACHA20_POLY1305_SHA256",
    )
    assert seen == expected


def test_scripts_see_an_upgrade(m, clean):
    listed = "local all = {} for name, value in pairs(h:headers()) do all[name] = value end"
    names = ["h:headers():get('upgrade')", "all.upgrade", "all.connection"]
    seen = evaluate(m, names, listed, {"connection": "Upgrade", "upgrade": "websocket"})
    assert list(seen.values()) == ["websocket", "websocket", "upgrade"]


@pytest.mark.parametrize("algorithm", ["RSA -pkeyopt rsa_keygen_bits:2048", "EC -pkeyopt ec_paramgen_curve:P-256"])
def test_scripts_verify_signatures_of_openssl(m, clean, tmp_path, algorithm):
    def openssl(arguments, text=b""):
        return subprocess.run(
            ["openssl", *arguments.split()], cwd=tmp_path, input=text, capture_output=True, check=True
        ).stdout

    def literal(data):
        return (
            "('"
            + base64.b16encode(data).decode()
            + "'):gsub('..', function(x) return string.char(tonumber(x, 16)) end)"
        )

    openssl(f"genpkey -out key -algorithm {algorithm}")
    key, signature = openssl("pkey -in key -pubout -outform DER"), openssl("dgst -sha384 -sign key", b"hello")
    before = (
        f"local der = {literal(key)} local sig = {literal(signature)} local key = h:importPublicKey(der, #der):get()"
    )
    expected = {
        "h:verifySignature('SHA384', key, sig, #sig, 'hello', 5)": "true",
        "h:verifySignature('sha384', key, sig, #sig, 'hullo', 5)": "false",
        "h:verifySignature('sha256', key, sig, #sig, 'hello', 5)": "false",
        "h:verifySignature('md5', key, sig, #sig, 'hello', 5)": "false",
        "h:verifySignature('sha384', h:importPublicKey('x', 1):get(), sig, #sig, 'hello', 5)": "false",
    }
    assert evaluate(m, list(expected), before) == expected


def test_a_script_before_the_router_sees_the_refusal_of_a_policy(m, clean):
    code = "function envoy_on_response(h) h:headers():replace('x-was', h:headers():get(':status')) end"
    m.apply(converted(m, code) + policy("DENY"))
    answer = m["shop"].http(WEB)
    assert (answer.status, answer.headers["x-was"]) == (403, "403")


@pytest.mark.parametrize("size", [9, 300_000])
def test_a_first_script_stays_before_an_authorizer_that_reads_the_body(m, clean, size):
    provider = {
        "service": "login.default.svc.cluster.local",
        "port": 8081,
        "timeout": "20s",
        "includeRequestHeadersInCheck": ["x-user"],
        "headersToUpstreamOnAllow": ["x-user"],
        "includeRequestBodyInCheck": {"maxRequestBytes": 1000, "allowPartialMessage": True},
    }
    m.apply(
        converted(m, "function envoy_on_request(h) h:headers():remove('x-user') end", "INSERT_FIRST", None)
        + mesh_config({"extensionProviders": [{"name": "login", "envoyExtAuthzHttp": provider}]})
        + policy("CUSTOM", provider={"name": "login"})
    )
    seen = m["shop"].http(WEB, method="POST", body="b" * size, headers={"x-user": "forged"}).json()
    assert dict(seen["headers"])["x-user"] == "ann None bbbbbbbbb None"


def test_a_script_passes_over_a_long_body_but_not_for_ever(m, clean):
    code = """
function envoy_on_request(h)
  local text, count = h:body():getBytes(0, h:body():length()), 0
  for key, value in text:gmatch('"([^"]+)"%s*:%s*"(.-)"') do count = count + 1 end
  while h:headers():get("x-loop") do end
  h:respond({[":status"] = "200"}, tostring(count))
end"""
    m.apply(extension(code, spec=AT_WEB))
    body = json.dumps([{"name": f"article number {i}"} for i in range(20_000)])
    assert m["shop"].http(WEB, method="POST", body=body).body == "20000"
    assert m["shop"].http(WEB, method="POST", body=body, headers={"x-loop": "1"}).status == 503


def test_a_caller_does_not_get_around_a_guard(m, clean):
    code = """function envoy_on_request(h)
  local head = {[":method"] = "GET", [":path"] = "/?key=" .. (h:headers():get("x-key") or ""), [":authority"] = "login"}
  local answer = h:httpCall("outbound|8081||login.default.svc.cluster.local", head, "", 20000)
  h:respond({[":status"] = "403"}, answer[":status"])
end"""
    m.apply(extension(code, spec=AT_WEB))
    for key, status in (("plain", "200"), ("a b", "400"), ("a#b", "400")):
        answer = m["shop"].http(WEB, headers={"x-key": key})
        assert (answer.status, answer.body) == (403, status)

    api, port = "networking.istio.io/v1", {"number": 7000, "name": "tcp", "protocol": "TCP"}
    to_web = {"destination": {"host": "web.default.svc.cluster.local", "port": {"number": 8080}}}
    m.apply(
        document("ServiceEntry", "raw", {"hosts": ["raw.test"], "ports": [port], "resolution": "STATIC"}, api)
        + document("VirtualService", "raw", {"hosts": ["raw.test"], "tcp": [{"route": [to_web]}]}, api)
    )
    assert m.wait_service(m["shop"], "http://raw.test:7000/", good=lambda a: a.status in (200, 403)).status == 403


def test_a_cluster_of_an_envoy_filter_is_converted_and_the_call_stays_in_the_trace(m, clean):
    code = """function envoy_on_request(h)
  local answer = h:httpCall("acl", {[":method"] = "GET", [":path"] = "/", [":authority"] = "login"}, "", 20000)
  h:respond({[":status"] = answer[":status"]}, answer["x-user"])
end"""
    said = m.apply(extension(code, spec=AT_WEB)).stderr
    assert 'names the cluster "acl"' in said and "weft/clusters: acl=HOST:PORT" in said
    assert m["shop"].http(WEB).status == 503
    wait_until("the host reports it", lambda: "lua-cluster" in m["web"].status()["problemCodes"])
    m.control.weft("delete", "trafficextension", "script")

    address = {"socket_address": {"address": "login.default.svc.cluster.local", "port_value": 8081}}
    endpoints = {"cluster_name": "acl", "endpoints": [{"lb_endpoints": [{"endpoint": {"address": address}}]}]}
    cluster = {"name": "acl", "type": "STRICT_DNS", "connect_timeout": "1s", "load_assignment": endpoints}
    spans = {"service": "login.default.svc.cluster.local", "port": 8081, "http": {"path": "/v1/traces"}}
    tracing = {
        "defaultProviders": {"tracing": ["spans"]},
        "extensionProviders": [{"name": "spans", "opentelemetry": spans}],
    }
    patch = {"applyTo": "CLUSTER", "patch": {"operation": "ADD", "value": cluster}}
    m.apply(converted(m, code, more=[patch]) + mesh_config(tracing))
    answer = m["shop"].http(WEB, headers={"traceparent": f"00-{TRACE}-{'cd' * 8}-01"})
    assert answer.status == 200 and TRACE in answer.body


def test_the_first_call_of_a_script_waits_for_the_address_of_its_cluster(m, clean):
    acl = m.host("acl").app("acl", 8888, APP)
    code = f"""function envoy_on_request(h)
  local head = {{[":method"] = "GET", [":path"] = "/bytes/5", [":authority"] = "acl"}}
  local answer = h:httpCall("outbound|8888||{acl.lan_name}", head, "", 20000)
  h:respond({{[":status"] = answer[":status"]}}, answer["content-length"])
end"""
    spec = {"hosts": [acl.lan_name], "ports": [{"number": 8888, "name": "http", "protocol": "HTTP"}]}
    m.apply(document("ServiceEntry", "acl", {**spec, "resolution": "DNS"}, "networking.istio.io/v1"))
    m.apply(extension(code, spec=AT_WEB))
    answer = m["shop"].http(WEB)
    assert (answer.status, answer.body) == (200, "5")
