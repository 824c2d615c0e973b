"""RequestAuthentications: which tokens are accepted, and how policies use them."""

import json

import pytest
from conftest import APP
from fixtures.documents import document
from jwt import Issuer, encode
from mesh import ROOT, Mesh, wait_until

PROVIDER = """
import http.server
class Answer(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            body = open("www" + self.path, "rb").read()
        except OSError:
            self.send_error(404)
            return
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
http.server.ThreadingHTTPServer(("", 8000), Answer).serve_forever()
"""


class Tokens:
    def __init__(self, mesh):
        self.mesh = mesh
        mesh.server()
        self.idp = mesh.host("idp")
        (self.idp.dir / "provider.py").write_text(PROVIDER)
        (self.idp.dir / "www").mkdir()
        self.issuer = Issuer(self.idp.dir, "https://issuer.test")
        self.publish("jwks", self.issuer.jwks)
        self.idp.app("idp", 8000, self.idp.dir / "provider.py")
        app = mesh.host("app").service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        app.join()
        self.client = mesh.host("client").service("client", 8081)
        self.client.join()
        mesh.wait_service(self.client, "http://web:8080/")

    def publish(self, name, data):
        (self.idp.dir / "www" / name).write_text(json.dumps(data))

    def ask(self, token=None, path="/", method="GET", **headers):
        headers = {k.replace("_", "-"): v for k, v in headers.items()}
        if token is not None:
            headers["authorization"] = f"Bearer {token}"
        return self.client.http(f"http://web:8080{path}", method=method, headers=headers)

    def rules(self, **more):
        rule = {"issuer": self.issuer.name, "jwksUri": f"http://{self.idp.ip4}:8000/jwks", **more}
        rule = {name: value for name, value in rule.items() if value is not None}
        self.mesh.apply(
            document("RequestAuthentication", "jwt", {"selector": {"matchLabels": {"app": "web"}}, "jwtRules": [rule]})
        )

    def allow(self, rule):
        self.mesh.apply(
            document("AuthorizationPolicy", "p", {"selector": {"matchLabels": {"app": "web"}}, "rules": [rule]})
        )


@pytest.fixture(scope="module")
def module():
    with Mesh() as mesh:
        yield Tokens(mesh)


@pytest.fixture
def t(module):
    yield module
    module.mesh.clear()


def test_a_token_is_accepted_or_refused(t):
    t.rules(audiences=["web"])
    good = t.issuer.token(aud="web")
    assert t.ask().status == 200  # no token, and no policy requires one
    answer = t.ask(good)
    assert answer.status == 200 and "authorization" not in dict((k.lower(), v) for k, v in answer.json()["headers"])
    other = Issuer(t.idp.dir, t.issuer.name, "two")
    for token, status, said in (
        (t.issuer.token(aud="web", exp=1), 401, "Jwt is expired"),
        (t.issuer.token(aud="web", nbf=4102444800), 401, "Jwt not yet valid"),
        (t.issuer.token(aud="web", iss="https://other.test"), 401, "Jwt issuer is not configured"),
        (t.issuer.token(aud="mail"), 403, "Audiences in Jwt are not allowed"),
        (t.issuer.token(), 403, "Audiences in Jwt are not allowed"),
        (other.token(aud="web"), 401, "Jwks doesn't have key to match kid or alg from Jwt"),
        (good[:-8] + "AAAAAAAA", 401, "Jwt verification fails"),
        ("a.b", 401, "Jwt is not in the form of Header.Payload.Signature with two dots and 3 sections"),
        (
            encode({"alg": "none"}) + "." + good.split(".")[1] + ".AA",
            401,
            "Jwks doesn't have key to match kid or alg from Jwt",
        ),
    ):
        answer = t.ask(token)
        assert (answer.status, answer.body) == (status, said), (token, answer)
    assert answer.headers["www-authenticate"] == 'Bearer realm="http://web:8080/", error="invalid_token"'
    wait_until(
        "the log tells why",
        lambda: " 401 - jwt_authn_access_denied{Jwt_is_expired} " in t.mesh["app"].access_log.read_text(),
    )


def test_policies_see_the_principal_of_a_token(t):
    t.rules(forwardOriginalToken=True)
    t.allow({"from": [{"source": {"requestPrincipals": ["*"]}}]})
    assert t.ask().status == 403 and t.ask(t.issuer.token()).status == 200
    t.allow({"from": [{"source": {"requestPrincipals": [f"{t.issuer.name}/ann"]}}]})
    assert t.ask(t.issuer.token()).status == 200 and t.ask(t.issuer.token(sub="eve")).status == 403
    t.allow(
        {
            "when": [
                {"key": "request.auth.claims[groups]", "values": ["staff"]},
                {"key": "request.auth.claims[scope]", "values": ["read"]},
                {"key": "request.auth.claims[org][unit]", "values": ["a*"]},
                {"key": "request.auth.audiences", "notValues": ["mail"]},
            ]
        }
    )
    claims = {"groups": ["staff", "all"], "scope": "write read", "org": {"unit": "a1"}}
    assert t.ask(t.issuer.token(**claims)).status == 200
    for change in (
        {"groups": "staffer"},
        {"scope": "reader"},
        {"org": {"unit": "b"}},
        {"org": "a1"},
        {"aud": ["x", "mail"]},
    ):
        assert t.ask(t.issuer.token(**{**claims, **change})).status == 403, change


def test_tokens_stand_where_rules_say_and_become_headers(t):
    t.rules(
        fromHeaders=[{"name": "X-Token"}],
        fromParams=["t"],
        fromCookies=["session"],
        outputPayloadToHeader="x-payload",
        outputClaimToHeaders=[{"header": "x-sub", "claim": "sub"}, {"header": "x-unit", "claim": "org.unit"}],
    )
    token = t.issuer.token(org={"unit": "a"})
    for asked in ({"x_token": token}, {"path": f"/?a=1&t={token}&b=2"}, {"cookie": f"x=y; session={token}"}):
        answer = t.ask(**asked, x_unit="forged").json()
        got = dict((k.lower(), v) for k, v in answer["headers"])
        assert (got.get("x-sub"), got.get("x-unit"), got.get("x-payload")) == ("ann", "a", token.split(".")[1]), answer
        assert "x-token" not in got and "t=" not in answer["path"]
    got = dict((k.lower(), v) for k, v in t.ask(token, x_sub="forged").json()["headers"])
    assert "x-sub" not in got  # no token stands in Authorization


def test_a_prefix_is_found_within_a_header(t):
    t.rules(fromHeaders=[{"name": "x-items", "prefix": "id="}])
    token = t.issuer.token()
    for value in "id={}", "a=b; id={}", "sid=x; id={}; c=d":
        assert t.ask(x_items=value.format(token)).status == 200
        assert t.ask(x_items=value.format(token + "x")).status == 401
    assert t.ask(x_items=f"id={token}; id=forged").status == 401


def test_keys_are_fetched_again_and_found_by_the_issuer(t):
    name = f"http://{t.idp.ip4}:8000"
    (t.idp.dir / "www" / ".well-known").mkdir(exist_ok=True)
    t.publish(".well-known/openid-configuration", {"issuer": name, "jwks_uri": f"{name}/more"})
    issuer = Issuer(t.idp.dir, name, "three")
    t.mesh.apply(document("RequestAuthentication", "jwt", {"jwtRules": [{"issuer": name}]}))
    wait_until("there are none yet", lambda: t.ask(issuer.token()).body == "Jwks remote fetch is failed")
    t.publish("more", issuer.jwks)
    wait_until("they are fetched", lambda: t.ask(issuer.token()).status == 200)
    t.mesh["app"].agent.stop()
    (t.idp.dir / "www" / "more").unlink()
    t.mesh["app"].start_agent()
    wait_until("they were kept", lambda: t.ask(issuer.token()).status == 200)


def test_a_document_may_not_make_the_agent_ask_its_own_host(t):
    t.mesh.apply(
        document(
            "RequestAuthentication",
            "jwt",
            {"jwtRules": [{"issuer": "x", "jwksUri": "http://localhost:15000/config_dump"}]},
        )
    )
    wait_until("it says why", lambda: "localhost:15000 has no address that may be asked" in t.mesh["app"].agent.text())


def test_the_example_of_the_guide_works(t):
    text = (ROOT / "docs" / "examples" / "tokens.yaml").read_text()
    text = text.replace("https://login.example.com/.well-known/jwks.json", f"http://{t.idp.ip4}:8000/jwks").replace(
        "https://login.example.com", t.issuer.name
    )
    t.mesh.apply(text.replace("demo-app", "web"))
    assert t.ask().status == 403 and t.ask(t.issuer.token()).status == 200 and t.ask("bad").status == 401
    assert t.idp.http(
        f"http://{t.mesh['app'].ip4}:8080/", headers={"authorization": f"Bearer {t.issuer.token()}"}
    ).is_refused


def test_explain_agrees_with_the_call_about_tokens(t):
    t.rules(jwksUri=None, jwks=json.dumps(t.issuer.jwks), audiences=["web"])
    t.allow({"from": [{"source": {"requestPrincipals": ["*"]}}]})
    good = t.issuer.token(aud="web")
    for token, path, status in (
        (good, "/", 200),
        (None, f"/?access_token={good}", 200),
        (None, "/", 403),
        (good, f"/?access_token={good[:-8]}AAAAAAAA", 401),
        (t.issuer.token(aud="web", exp=1), "/", 401),
        (t.issuer.token(aud="mail"), "/", 403),
        (good, "/a/..;/b", 400),
    ):
        assert t.ask(token, path).status == status, (token, path)
        for how in (["--token", token], ["-H", f"authorization: Bearer {token}"]) if token else ([],):
            done = t.mesh.control.weft("explain", "client", "web", "--path", path, *how)
            assert done.returncode == (status != 200), done.stdout + done.stderr
            assert status == 200 or f": {status}" in done.stdout, done.stdout


def test_a_preflight_needs_no_token(t):
    t.rules()
    asked = {"method": "OPTIONS", "access_control_request_method": "GET"}
    assert t.ask("bad", **asked, origin="http://a.test").status == 200
    assert t.ask("bad", **asked).status == 401


GATE = """
apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: gate}
spec:
  selector: {istio: gate}
  servers:
  - port: {number: 8090, name: http, protocol: HTTP}
    hosts: ["*"]
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: gate}
spec:
  hosts: ["*"]
  gateways: [gate]
  http:
  - match: [{headers: {"@request.auth.claims.groups": {exact: admin}}}, \
{headers: {"@request.auth.claims[org][unit]": {prefix: a}}}]
    route: [{destination: {host: web}, headers: {request: {set: {x-rule: staff}}}}]
  - match: [{withoutHeaders: {"@request.auth.claims.sub": {}}}]
    directResponse: {status: 418}
  - route: [{destination: {host: web}, headers: {request: {set: {x-rule: others}}}}]
"""


def test_claims_choose_the_route_at_a_gateway(t):
    edge = t.mesh.host("edge").service("gate", 0, kind="gateway", label_istio="gate").join()
    rule = {"issuer": t.issuer.name, "jwksUri": f"http://{t.idp.ip4}:8000/jwks"}
    t.mesh.apply(
        document("RequestAuthentication", "gate", {"selector": {"matchLabels": {"istio": "gate"}}, "jwtRules": [rule]})
    )
    t.mesh.apply(GATE)
    t.mesh.wait_service(t.idp, f"http://{edge.ip4}:8090/", good=lambda a: a.status == 418)

    def rule_for(**claims):
        answer = t.idp.http(f"http://{edge.ip4}:8090/", headers={"authorization": f"Bearer {t.issuer.token(**claims)}"})
        return dict((k.lower(), v) for k, v in answer.json()["headers"])["x-rule"]

    assert rule_for(groups=["all", "admin"]) == rule_for(groups="admin") == rule_for(org={"unit": "a1"}) == "staff"
    assert rule_for(groups="administrator") == rule_for(org={"unit": "b"}) == rule_for() == "others"


BY_NAME = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {name: door}
spec: {selector: {istio: door}, servers: [{port: {number: 8088, name: http, protocol: HTTP}, hosts: ["*.named.test"]}]}
---
apiVersion: networking.istio.io/v1
kind: ServiceEntry
metadata: {name: named}
spec: {hosts: ["*.named.test"], resolution: DYNAMIC_DNS, ports: [{number: 80, targetPort: 8000, name: http, \
protocol: HTTP}]}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: named}
spec: {hosts: ["*.named.test"], gateways: [door], http: [{route: [{destination: {host: "*.named.test", \
port: {number: 80}}}]}]}
---
"""


def test_a_token_counts_while_the_name_of_the_destination_is_looked_up(t):
    door = t.mesh.host("door").service("door", 0, kind="gateway", label_istio="door")
    with open(t.mesh.dir / "names", "a") as f:
        f.write(f"{t.idp.ip4} a.named.test\n{t.idp.ip4} b.named.test\n")
    door.join()
    only = {"selector": {"matchLabels": {"istio": "door"}}}
    t.mesh.apply(BY_NAME)
    t.mesh.apply(
        document(
            "RequestAuthentication",
            "jwt",
            {**only, "jwtRules": [{"issuer": t.issuer.name, "jwksUri": f"http://{t.idp.ip4}:8000/jwks"}]},
        )
    )
    t.mesh.apply(
        document("AuthorizationPolicy", "p", {**only, "rules": [{"from": [{"source": {"requestPrincipals": ["*"]}}]}]})
    )
    for name in "ab":  # the first request to each has to wait, and its token is not sent on
        answer = t.idp.http(
            f"http://{door.ip4}:8088/jwks",
            headers={"host": f"{name}.named.test", "authorization": f"Bearer {t.issuer.token()}"},
        )
        assert answer.status == 200, answer
    assert t.idp.http(f"http://{door.ip4}:8088/jwks", headers={"host": "a.named.test"}).status == 403


def test_a_script_reads_the_verified_claims(t):
    code = """
        function envoy_on_request(h)
          local c = h:streamInfo():dynamicMetadata():get("envoy.filters.http.jwt_authn").payload
          h:headers():replace("x-user", table.concat({c.sub, c.scope[2], c.a.b[1] + 1, tostring(c.a.b[2])}, " "))
        end"""
    t.rules()
    spec = {"selector": {"matchLabels": {"app": "web"}}, "lua": {"inlineCode": code}}
    t.mesh.apply(
        document("TrafficExtension", "user", spec).replace("security.istio.io/v1", "extensions.istio.io/v1alpha1")
    )
    token = t.issuer.token(scope="read write", a={"b": [1.5, True]})
    assert dict(t.ask(token, x_user="root").json()["headers"])["x-user"] == "ann write 2.5 true"
    assert t.ask(x_user="root").status == 503
