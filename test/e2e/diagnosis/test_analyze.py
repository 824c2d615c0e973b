"""Documents that are valid and have no effect are reported by apply, analyze, lint and secure."""

import json

import pytest
from mesh import Mesh, wait_until


def document(kind, name, spec, namespace="default"):
    group = "security" if kind.endswith(("Policy", "Authentication")) else "networking"
    api = "v1" if kind == "Service" else f"{group}.istio.io/v1"
    return f"---\napiVersion: {api}\nkind: {kind}\nmetadata: {{name: {name}, namespace: {namespace}}}\nspec: {spec}\n"


def policy(name, app, rules="[]"):
    return document("AuthorizationPolicy", name, f"{{selector: {{matchLabels: {{app: {app}}}}}, rules: {rules}}}")


@pytest.fixture(scope="module")
def town():
    with Mesh() as m:
        m.server()
        m.host("web").service("web", 8080, protocol="http").join()
        edge = m.host("edge")
        (edge.config / "services.d").mkdir(parents=True, exist_ok=True)
        (edge.config / "services.d/edge.ini").write_text(
            "[gateway istio-egressgateway]\nnamespace = istio-system\nlabel.istio = egressgateway\n"
        )
        edge.join()
        m.host("shop").service("shop", 8081).join()
        probe = (
            policy("a", "web")
            + policy("b", "shop")
            + document(
                "Gateway",
                "g",
                """{
  selector: {istio: egressgateway}, servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: ['*']}]}""",
            )
        )
        wait_until("all are registered", lambda: not m.control.weft("apply", "--dry-run", "-f", "-", text=probe).stderr)
        yield m


@pytest.fixture
def m(town):
    yield town
    for kind in ("virtualservices", "gateways", "serviceentries", "authorizationpolicies", "peerauthentications"):
        stored = town.control.weft("get", kind, "-o", "json").stdout
        if json.loads(stored)["items"]:
            assert town.control.weft("delete", "-f", "-", text=stored).returncode == 0


def test_analyze_fails_for_a_warning_in_either_format_until_it_is_fixed(m):
    weft = m.control.weft
    done = m.apply_raw(policy("closed", "wbe"), "closed.yaml")
    assert done.returncode == 0 and "closed.yaml:5:" in done.stderr and "did you mean app=web?" in done.stderr
    text, machine = weft("analyze"), weft("analyze", "-o", "json")
    assert (text.returncode, machine.returncode) == (1, 1) and "closed.yaml: WEFT2101" in text.stdout
    [found] = json.loads(machine.stdout)["warnings"]
    assert (found["object"], found["pointer"]) == ("AuthorizationPolicy default/closed", "/spec/selector")
    for flags in (["--ignore", "WEFT2101"], ["--ignore", "IST0127"], ["--fail-on", "error"], ["-n", "istio-system"]):
        assert weft("analyze", *flags).returncode == 0, flags
    for flags in (["--ignore", "WEFT9"], ["--fail-on", "note"], ["-o", "yaml"]):
        assert weft("analyze", *flags).returncode == 2, flags
    assert weft("analyze", "-n", "nope").returncode == 7
    assert m.api("GET", "/v1/analysis?ignore=WEFT9")[0] == 400
    assert m.apply_raw(policy("closed", "web")).stderr == ""
    assert weft("analyze").returncode == 0


def test_findings_beyond_the_limit_are_counted_and_hide_no_error(m):
    many = "".join(policy(f"p{i}", f"none{i}") for i in range(1100))
    route = document("VirtualService", "r", "{hosts: [web], http: [{route: [{destination: {host: web, subset: v9}}]}]}")
    refused = m.apply_raw(many + route)
    assert refused.returncode == 4 and "WEFT1301" in refused.stderr
    assert m.apply_raw(many).returncode == 0
    found = json.loads(m.control.weft("analyze", "-o", "json").stdout)
    assert (found["warningCount"], len({w["object"] for w in found["warnings"]})) == (1100, 1000)


def test_help_explains_every_code(m):
    weft = m.control.weft
    codes = [line.split()[0] for line in weft("help", "codes").stdout.splitlines()]
    assert {"WEFT1203", "WEFT2101"} <= set(codes)
    for code in codes:
        lines = weft("help", code).stdout.splitlines()
        assert lines[0].startswith(f"{code}: ") and len(lines) > 2 and max(map(len, lines)) <= 100, code
    assert "WEFT2101: " in weft("help", "ist0127").stdout and weft("help", "WEFT9").returncode == 2


def test_lint_checks_the_set_and_fails_for_a_warning_only_if_asked(m):
    text = "".join(document("PeerAuthentication", name, "{}") for name in "ab") + policy("p", "unknown")
    done = m.control.weft("lint", "-f", "-", "-o", "json", text=text)
    assert done.returncode == 0 and [w["code"] for w in json.loads(done.stdout)["warnings"]] == ["WEFT2202"] * 2
    strict = ["lint", "-f", "-", "--fail-on", "warning"]
    assert m.control.weft(*strict, text=text).returncode == 1
    assert m.control.weft(*strict, "--ignore", "WEFT2202", text=text).returncode == 0


@pytest.mark.parametrize("target", [["wbe"], ["-n", "shpo"]])
def test_secure_does_not_claim_what_it_has_not_done(m, target):
    done = m.control.weft("secure", *target)
    assert done.returncode == 1 and "no effect" in done.stdout and "WEFT21" in done.stderr
    done = m.control.weft("secure", "web")
    assert done.returncode == 0 and "is required" not in done.stdout and "--wait" in done.stdout


def test_secure_refuses_a_port_on_which_the_service_does_not_listen(m):
    done = m.control.weft("secure", "web", "--port", "8008")
    assert done.returncode == 4 and "listens on 8080" in done.stderr and "nothing was changed" in done.stderr


def test_an_egress_gateway_without_its_service_is_reported(m):
    service = document(
        "Service",
        "istio-egressgateway",
        "{selector: {istio: egressgateway}, ports: [{name: http2, port: 80, targetPort: 8080}]}",
        "istio-system",
    )
    task = (
        document(
            "ServiceEntry",
            "api",
            """{hosts: [api.test], resolution: STATIC, endpoints: [{address: 192.0.2.1}],
  ports: [{number: 80, name: http, protocol: HTTP}]}""",
        )
        + document(
            "Gateway",
            "out",
            """{
  selector: {istio: egressgateway}, servers: [{port: {number: 80, name: http, protocol: HTTP}, hosts: [api.test]}]}""",
        )
    )
    task += document(
        "VirtualService",
        "api",
        """{hosts: [api.test], gateways: [out, mesh], http: [
  {match: [{gateways: [mesh], port: 80}],
   route: [{destination: {host: istio-egressgateway.istio-system.svc.cluster.local, port: {number: 80}}}]},
  {match: [{gateways: [out], port: 80}], route: [{destination: {host: api.test, port: {number: 80}}}]}]}""",
    )
    assert "WEFT2106" in m.apply_raw(task).stderr
    assert m.apply_raw(service + task).stderr == ""
    assert "WEFT2106" in m.control.weft("delete", "-f", "-", text=service).stderr


def test_explain_names_the_allow_rules_that_do_not_match(m):
    m.apply(
        policy("nothing", "web")
        + policy(
            "some",
            "web",
            """[
  {from: [{source: {principals: [cluster.local/ns/default/sa/web]}}]},
  {to: [{operation: {methods: [POST], paths: [/b]}}, {operation: {methods: [GET], paths: ['/open/*']}}]},
  {from: [{source: {requestPrincipals: ['*']}}]},
  {from: [{source: {notIpBlocks: [0.0.0.0/0]}}]}]""",
        )
    )
    done = m.control.weft("explain", "shop", "web", "--path", "/admin", "-o", "json")
    steps = {
        (s["document"].split("/")[1], s.get("rule")): s["result"]
        for s in json.loads(done.stdout)["steps"]
        if s["name"] == "no match"
    }
    assert done.returncode == 1 and len(steps) == 5
    assert "no rules" in steps["nothing", None]
    assert steps["some", 1] == (
        "source.principal is cluster.local/ns/default/sa/shop; " "the rule needs cluster.local/ns/default/sa/web"
    )
    assert steps["some", 2] == "request.url_path is /admin; the rule needs /open/*"
    assert "without a valid token" in steps["some", 3]
    assert steps["some", 4].endswith("the rule excludes 0.0.0.0/0")
    assert "no match" not in m.control.weft("explain", "shop", "web", "--path", "/open/a").stdout
