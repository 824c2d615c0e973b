"""weft explain: what it says of a call is what becomes of the call."""

import json
import re

import pytest
from conftest import APP
from mesh import Mesh, wait_until

RULES = """apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: web}
spec:
  host: web
  subsets:
  - {name: v1, labels: {version: v1}}
  - {name: v2, labels: {version: v2}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http:
  - match: [{headers: {x-team: {exact: a}}}]
    route: [{destination: {host: web, subset: v2}}]
  - match: [{uri: {prefix: /gone}}]
    directResponse: {status: 410}
  - match: [{uri: {prefix: /}}]
    route:
    - {destination: {host: web, subset: v1}, weight: 90}
    - {destination: {host: web, subset: v2}, weight: 10}
"""

POLICY = """# who may read
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  rules:
  - from: [{source: {principals: ["cluster.local/ns/default/sa/nobody"]}}]
  - from: [{source: {namespaces: [default]}}]
    to: [{operation: {methods: [GET]}}]
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        for v in ("v1", "v2"):
            mesh.host(f"web-{v}").service("web", 8080, protocol="http", version=v).app(
                "web", 8080, APP, NAME=f"web-{v}"
            ).join()
        mesh.host("shop").service("shop", 8081).join()
        mesh.host("idle").join()
        mesh.wait_service(mesh["shop"], "http://web:8080/")
        mesh.apply_raw(RULES, "rules.yaml")
        mesh.apply_raw(POLICY, "policy.yaml")
        mesh.wait_synced()
        yield mesh


def explain(m, *argv):
    done = m.control.weft("explain", *argv, "-o", "json")
    assert done.returncode in (0, 1), done.stderr
    reported = json.loads(done.stdout)
    assert reported["allowed"] == (done.returncode == 0)
    return reported["allowed"], {s["name"]: s for s in reported["steps"]}


def test_it_says_what_happens(m):
    allowed, steps = explain(m, "shop", "web:8080")
    assert allowed and m["shop"].http("http://web:8080/").status == 200
    assert steps["caller"]["result"].startswith("service default/shop on host shop, spiffe://")
    assert steps["route"]["result"] == (
        "to web.default.svc.cluster.local:8080 subset v1 (90%), " "web.default.svc.cluster.local:8080 subset v2 (10%)"
    )
    assert (steps["route"]["document"], steps["route"]["rule"], steps["route"]["file"]) == (
        "VirtualService default/web",
        3,
        "rules.yaml",
    )
    assert RULES.splitlines()[steps["route"]["line"] - 1].startswith("  - match: [{uri: {prefix: /}}]")
    policy = steps["policy"]
    assert (policy["result"], policy["document"], policy["rule"], policy["file"]) == (
        "allowed",
        "AuthorizationPolicy default/web",
        2,
        "policy.yaml",
    )
    assert POLICY.splitlines()[policy["line"] - 1] == "  - from: [{source: {namespaces: [default]}}]"
    assert steps["mTLS"]["result"] == "yes"


def test_a_request_decides(m):
    allowed, steps = explain(m, "shop", "web", "-H", "X-Team: a", "--path", "/x")
    assert (
        allowed and steps["route"]["result"].endswith("subset v2") and m["web-v2"].ip4 in steps["endpoints"]["result"]
    )
    allowed, steps = explain(m, "shop", "web", "-X", "POST")
    assert not allowed and m["shop"].http("http://web:8080/", method="POST").status == 403
    assert steps["policy"]["result"].startswith("refused, for there are ALLOW policies")
    assert explain(m, "shop", "web", "--path", "/gone")[1]["route"]["result"] == "the rule answers 410 by itself"


def test_port_80_stands_for_the_http_port(m):
    assert explain(m, "shop", "web:80")[0] and m["shop"].http("http://web/").status == 200
    assert not explain(m, "shop", "web:80", "-X", "POST")[0]


def test_it_is_readable(m):
    text = m.control.weft("explain", "idle", "default/web").stdout
    assert text.splitlines()[0].startswith("caller     host idle, spiffe://")
    assert (
        "\nroute      to web.default.svc" in text
        and "           by VirtualService default/web, rule 3 (rules.yaml:" in text
    )


def test_what_is_not_there_is_said(m):
    for argv, said in (
        (("nobody", "web"), 'there is no host "nobody"'),
        (("shop", "gone"), "there is no service gone that shop sees; weft get services lists them"),
        (("shop", "web:99"), "has no port 99"),
        (("shop", "web", "--path", "x"), "is no request"),
    ):
        done = m.control.weft("explain", *argv)
        assert done.returncode not in (0, 1) and said in done.stderr, done.stderr


@pytest.mark.parametrize(
    "command", ["explain shop wbe", "describe service wbe", "get services wbe", "get endpoints wbe", "allow shop wbe"]
)
def test_a_misspelt_service_gets_a_suggestion(m, command):
    done = m.control.weft(*command.split())
    said = re.search(r"there is no service wbe.*; did you mean (\S+)\?", done.stderr)
    assert done.returncode not in (0, 1) and said, done.stderr
    assert said[1] in ("web", "default/web")


def test_a_policy_is_suggested_that_keeps_what_works(m):
    m.delete("authorizationpolicy", "web")
    assert m["shop"].http("http://web:8080/").status == 200 and m["idle"].http("http://web:8080/").status == 200

    def suggest():
        return m.control.weft("policy", "suggest", "web").stdout

    wait_until("both are listed", lambda: "sa/shop\n" in suggest() and "sa/host-" in suggest())
    m.apply(suggest())
    assert m["shop"].http("http://web:8080/").status == 200 and m["idle"].http("http://web:8080/").status == 200
    assert m["web-v1"].http("http://web:8080/").status == 403  # it has never called
    m.delete("authorizationpolicy", "web")
    assert "no call to default/shop" in m.control.weft("policy", "suggest", "shop").stderr
