"""Identity providers and authorizers as companies run them: keys that change, a private CA, a forward proxy."""

import json
import shutil
import subprocess

import pytest
from conftest import APP
from fixtures.identity_providers import PROVIDER, document, mesh_config
from jwt import Issuer
from mesh import NETNS_ETC, Mesh, wait_until

pytestmark = pytest.mark.usefixtures("skips_idle_time")

# A gRPC authorizer that denies with 302 and two cookies.
AUTHORIZER = """
const part = (n, ...x) => {
  const b = Buffer.concat(x.map(y => Buffer.from(y)));
  return Buffer.concat([Buffer.from([n << 3 | 2, b.length]), b]);
};
const cookie = v => part(2, part(1, part(1, "set-cookie"), part(2, v)));
const m = Buffer.concat([part(1, [8, 16]), part(2, part(1, [8, 0xae, 2]), cookie("state=1"), cookie("nonce=2"))]);
require("http2").createServer().on("stream", s => s.resume().on("end", () => {
  s.respond({":status": 200, "content-type": "application/grpc"}, {waitForTrailers: true});
  s.on("wantTrailers", () => s.sendTrailers({"grpc-status": 0}));
  s.end(Buffer.concat([Buffer.from([0, 0, 0, 0, m.length]), m]));
})).listen(9000);
"""
COUNTER = """
import http.client, http.server
http.client._MAXHEADERS = 200
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response_only(200)
        for i in range(99):
            self.send_header(f"r{i}", "v")
        self.send_header("content-length", "0")
        self.end_headers()
http.server.ThreadingHTTPServer(("", 8090), Answer).serve_forever()
"""
CA = "weft/jwks-ca-certificates"
needs_proxy = pytest.mark.skipif(not shutil.which("tinyproxy"), reason="Debian's tinyproxy-bin is not installed")


class World:
    def __init__(self, mesh):
        self.mesh = mesh
        mesh.server()
        self.idp = idp = mesh.host("idp").service("idp", 8001, protocol="http").service("auth", 9000, protocol="grpc")
        (idp.dir / "provider.py").write_text(PROVIDER)
        (idp.dir / "www" / ".well-known").mkdir(parents=True)
        subprocess.run(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout tls.key -out tls.pem "
            f"-subj /CN=login -addext subjectAltName=DNS:login.outside.test,IP:{idp.ip4}".split(),
            cwd=idp.dir,
            check=True,
            capture_output=True,
        )
        self.authority = (idp.dir / "tls.pem").read_text()
        self.issuer = Issuer(idp.dir, "https://issuer.test")
        self.publish("jwks", self.issuer.jwks)
        for port, env in ((8000, {}), (8001, {}), (8443, {"CERT": "tls.pem"})):
            idp.app(f"idp{port}", port, idp.dir / "provider.py", **env)
        idp.join()
        self.web = mesh.host("web").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        self.web.service("counter", 8090, protocol="http").app("counter", 8090, "-c", COUNTER).join()
        self.client = mesh.host("client").service("client", 8081).join()
        mesh.wait_service(self.client, "http://web:8080/")

    def publish(self, name, data):
        (self.idp.dir / "www" / name).write_text(json.dumps(data))

    def asked(self):
        return (self.idp.dir / "asked").read_text()

    def ask(self, token):
        return self.client.http("http://web:8080/", headers={"authorization": f"Bearer {token}"})

    def rule(self, uri, name="one", issuer=None, **metadata):
        rule = {"issuer": issuer or self.issuer.name, **({"jwksUri": uri} if uri else {})}
        return document(
            "RequestAuthentication", {"selector": {"matchLabels": {"app": "web"}}, "jwtRules": [rule]}, name, **metadata
        )

    def wait_accepted(self, token):
        wait_until("the token is accepted", lambda: self.ask(token).status == 200, 60, every=0.2)

    def wait_logged(self, words):
        wait_until(f"the agent logs {words}", lambda: words in self.web.agent.text())


@pytest.fixture(scope="module")
def module():
    with Mesh() as mesh:
        yield World(mesh)


@pytest.fixture
def w(module):
    yield module
    module.mesh.clear()


def test_an_unknown_key_has_discovery_and_keys_fetched_again(w):
    name = f"http://{w.idp.ip4}:8000"
    old, new = (Issuer(w.idp.dir, name, kid) for kid in ("old", "new"))
    w.publish("old", old.jwks)
    w.publish(".well-known/openid-configuration", {"issuer": name, "jwks_uri": f"{name}/old"})
    w.mesh.apply(w.rule(None, issuer=name))
    w.wait_accepted(old.token())
    w.publish("new", new.jwks)
    w.publish(".well-known/openid-configuration", {"issuer": name, "jwks_uri": f"{name}/new"})
    w.wait_accepted(new.token())
    assert w.asked().count("/new ") == 1, "the many refused requests cause one fetch"
    assert w.ask(old.token()).status == 401


def test_keys_come_from_a_member_under_strict(w):
    w.mesh.apply(document("PeerAuthentication", {"mtls": {"mode": "STRICT"}}))
    w.mesh.apply(w.rule(f"http://{w.idp.ip4}:8001/jwks"))
    w.wait_accepted(w.issuer.token())


def test_a_document_names_the_ca_of_its_provider_for_itself_only(w):
    uri = f"https://{w.idp.ip4}:8443/jwks"
    w.mesh.apply(w.rule(uri, annotations={CA: w.authority}))
    w.mesh.apply(w.rule(uri, "two", "other"))
    w.wait_accepted(w.issuer.token())
    w.wait_logged("no secure connection to")
    assert w.ask(w.issuer.token(iss="other")).body == "Jwks remote fetch is failed"
    refused = w.mesh.apply_raw(w.rule(uri, annotations={CA: "/etc/ca.pem"}))
    assert refused.returncode != 0 and "must be PEM" in refused.stdout + refused.stderr


@pytest.mark.parametrize("flag", ["--http1.1", "--http2-prior-knowledge"])
def test_the_headers_that_agents_add_do_not_count(w, flag):
    def status(count):
        count -= flag == "--http1.1"  # Host
        fields = ["-Haccept:", "-Huser-agent:", *(f"-Hh{i}: v" for i in range(count))]
        return w.client.curl(flag, "-o", "/dev/null", "-w", "%{http_code}", *fields, "http://counter:8090/").stdout

    wait_until("100 fields pass in both directions", lambda: status(100) == "200")
    assert status(101) == "431"


@pytest.mark.skipif(not shutil.which("node"), reason="node is not installed")
def test_a_denial_keeps_all_its_cookies(w):
    w.idp.start("authorizer", "node", "-e", AUTHORIZER)
    provider = {"name": "login", "envoyExtAuthzGrpc": {"service": "auth.default.svc.cluster.local", "port": 9000}}
    w.mesh.apply(mesh_config(extensionProviders=[provider]))
    spec = {"selector": {"matchLabels": {"app": "web"}}, "action": "CUSTOM", "provider": {"name": "login"}}
    w.mesh.apply(document("AuthorizationPolicy", {**spec, "rules": [{}]}))
    w.mesh.wait_service(w.client, "http://web:8080/", good=lambda a: a.status == 302)
    head = w.client.curl("-i", "http://web:8080/").stdout
    assert "state=1" in head and "nonce=2" in head


@pytest.fixture(scope="module")
def proxy(module):
    """A tinyproxy with a password. Only its host knows the name login.outside.test."""
    gate = module.mesh.host("gate")
    (gate.dir / "proxy.conf").write_text("Port 3128\nBasicAuth ann secret\n")
    (NETNS_ETC / gate.ns / "hosts").write_text(f"{module.idp.ip4} login.outside.test\n")
    (NETNS_ETC / module.web.ns / "hosts").write_text(f"127.0.0.1 localhost\n{gate.ip4} proxy.inside.test\n")
    gate.start("proxy", "tinyproxy", "-d", "-c", "proxy.conf")
    wait_until("the proxy listens", lambda: gate.listens(3128))
    return gate


def restart_with_proxy(w, url, **more):
    w.web.agent.stop()
    w.web.start_agent(env={"HTTPS_PROXY": url, "http_proxy": url, **more})


@needs_proxy
def test_keys_come_through_a_forward_proxy(w, proxy):
    restart_with_proxy(w, f"http://ann:secret@{proxy.ip4}:3128", NO_PROXY=f"x.test, {w.idp.ip4}/32")
    for path, base, caller in (
        ("tunnel", "https://login.outside.test:8443", proxy.ip4),
        ("plain", "http://login.outside.test:8000", proxy.ip4),
        ("direct", f"http://{w.idp.ip4}:8000", w.web.ip4),
    ):
        w.publish(path, w.issuer.jwks)
        w.mesh.apply(w.rule(f"{base}/{path}", issuer=path, annotations={CA: w.authority}))
        w.wait_accepted(w.issuer.token(iss=path))
        assert f"/{path} {caller}\n" in w.asked()


@needs_proxy
def test_spans_go_through_a_forward_proxy(w, proxy):
    restart_with_proxy(w, "http://ann:secret@proxy.inside.test:3128")
    host, api = "login.outside.test", "networking.istio.io/v1"
    port = {"number": 80, "name": "http", "protocol": "HTTP", "targetPort": 8443}
    tls = {"mode": "SIMPLE", "caCertificates": str(w.web.config / "ca.pem")}
    (w.web.config / "ca.pem").write_text(w.authority)
    w.publish("spans", {})
    w.mesh.apply(document("ServiceEntry", {"hosts": [host], "ports": [port], "resolution": "DNS"}, api=api))
    w.mesh.apply(document("DestinationRule", {"host": host, "trafficPolicy": {"tls": tls}}, api=api))
    w.mesh.apply(
        mesh_config(
            extensionProviders=[{"name": "tracer", "zipkin": {"service": host, "port": 80, "path": "/spans"}}],
            defaultProviders={"tracing": ["tracer"]},
            defaultConfig={"tracing": {"sampling": 100}},
        )
    )
    (w.idp.dir / "asked").touch()

    def arrived():
        w.client.http("http://web:8080/")
        return f"/spans {proxy.ip4}\n" in w.asked()

    wait_until("spans arrive from the proxy", arrived, 60, every=0.2)
    assert "cannot be looked up" not in w.web.weft("status").stdout


@needs_proxy
def test_the_refusal_of_a_proxy_is_reported_without_the_password(w, proxy):
    restart_with_proxy(w, f"http://ann:mistyped@{proxy.ip4}:3128")
    w.mesh.apply(w.rule("https://login.outside.test:8443/jwks", annotations={CA: w.authority}))
    w.wait_logged(f"through the proxy {proxy.ip4}:3128: the proxy answered CONNECT with status 40")
    assert "mistyped" not in w.web.agent.text()
