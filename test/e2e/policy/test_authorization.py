"""AuthorizationPolicies: who may call whom, over HTTP and TCP, on new connections and open ones."""

import json

import pytest
from conftest import APP
from mesh import ON_ENVOY, ROOT, Mesh, wait_until

PROBES = ROOT / "test/tables/paths/authz-bypass-probes.json"


def policy(spec, name="p", ns="default", notes="{}"):
    return (
        f"---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"
        f"metadata: {{name: {name}, namespace: {ns}, annotations: {notes}}}\nspec: {spec}\n"
    )


@pytest.fixture(scope="module")
def t():
    with Mesh() as mesh:
        mesh.server()
        s = mesh.host("app")
        s.service("web", 8080, protocol="http").app("web", 8080, APP, NAME="web")
        s.service("echo", 9002, protocol="tcp").app("echo", 9002, APP, NAME="echo", MODE="echo")
        s.join()
        for name in ("shop", "till"):
            mesh.host(name).service(name, 8080).app(name, 8080, APP, NAME=name).join()
            mesh.wait_service(mesh[name], "http://web:8080/")
            wait_until(
                f"{name} reaches echo", lambda name=name: mesh[name].tcp("echo:9002", send="x", until="x")["got"] == "x"
            )
        mesh.host("outsider")
        yield mesh


@pytest.fixture
def clean(t):
    yield t
    t.clear()


def statuses(t, path="/"):
    return [t[name].http(f"http://web:8080{path}").status for name in ("shop", "till")]


def test_only_listed_principals_may_call(clean):
    t = clean
    t.apply(
        policy(
            "{selector: {matchLabels: {app: web}}, rules: [{from: [{source: {principals: "
            "[cluster.local/ns/default/sa/shop]}}],"
            " to: [{operation: {methods: [GET], paths: ['/a*']}}]}]}"
        )
    )
    assert statuses(t, "/ab") == [200, 403] and statuses(t, "/b") == [403, 403]
    assert t["shop"].http("http://web:8080/a", method="POST").status == 403
    answer = t["outsider"].http(f"http://{t['app'].ip4}:8080/a")
    assert answer.status == 403 and answer.body == "RBAC: access denied"
    assert t["shop"].tcp("echo:9002", send="x", until="x")["got"] == "x"  # another workload


def test_nothing_is_allowed_by_an_empty_policy(clean):
    clean.apply(policy("{}"))
    assert statuses(clean) == [403, 403]
    assert clean["shop"].tcp("echo:9002", send="x", until="x")["got"] == ""


def test_a_denial_ends_connections_that_are_open(clean):
    t = clean
    held = t["till"].start(
        "held", "bash", "-c", "exec 3<>/dev/tcp/echo/9002; echo one >&3; read x <&3; echo got $x; read y <&3; echo over"
    )
    wait_until("the echo came", lambda: "got one" in held.text())
    t.apply(policy("{action: DENY, rules: [{from: [{source: {serviceAccounts: [till]}}]}]}"))
    wait_until("the connection has ended", lambda: "over" in held.text())
    assert statuses(t) == [200, 403]
    assert (
        t["shop"].tcp("echo:9002", send="x", until="x")["got"] == "x"
        and t["till"].tcp("echo:9002", send="x", until="x")["got"] == ""
    )


def test_the_access_log_names_the_policy(clean):
    t = clean
    t.apply(
        policy("{action: DENY, rules: [{to: [{operation: {paths: [/none]}}]}, {to: [{operation: {paths: [/named]}}]}]}")
    )
    assert t["till"].http("http://web:8080/named").status == 403
    line = wait_until(
        "the line is there",
        lambda: next((x for x in t["app"].access_log.read_text().splitlines() if "/named" in x), None),
    )
    assert " 403 - rbac_access_denied_matched_policy[ns[default]-policy[p]-rule[1]] " in line, line


def test_a_dry_run_is_counted_alone(clean):
    t = clean
    t.apply(policy("{action: DENY, rules: [{}]}", name="trial", notes="{istio.io/dry-run: 'true'}"))
    before = t["app"].metric("weft_policy_matches_total", action="deny", dry_run="true")
    assert statuses(t) == [200, 200]
    assert t["app"].metric("weft_policy_matches_total", action="deny", dry_run="true") == before + 2


def ask_raw(t, target):
    """Status, and the path that the application saw."""
    target = target.encode().decode("latin-1")  # as `hand` sends text
    request = f"GET {target} HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n"
    answer = t["shop"].tcp("web:8080", send=request, shut=not ON_ENVOY, until="\0")  # to the end
    head, _, body = answer["got"].partition("\r\n\r\n")
    status = int(head.split(" ")[1]) if head else 0
    return status, json.loads(body)["path"] if status == 200 else None


def test_no_spelling_of_a_path_gets_past_a_denial(clean):
    clean.apply(policy("{action: DENY, rules: [{to: [{operation: {paths: ['/admin*']}}]}]}"))
    for probe in json.loads(PROBES.read_text()):
        status, seen = ask_raw(clean, probe["request_target"])
        if ON_ENVOY and status == 404:  # Envoy's own answer to a target that is no path
            continue
        assert status in (400, 403) or not seen.replace("%2F", "/").replace("%2f", "/").replace("//", "/").startswith(
            "/admin"
        ), (probe, status, seen)


# A connection that is silent for longer than a client of SMTP would be waited for, and then asks by HTTP.
SLOW = """
import socket, sys, time
s = socket.create_connection((sys.argv[1], 8080))
time.sleep(1.5)
s.sendall(b"GET /a HTTP/1.1\\r\\nHost: web\\r\\nConnection: close\\r\\n\\r\\n")
print(s.recv(100).split()[1].decode())
"""


def test_a_silent_client_is_not_refused_before_it_asks(clean):
    t = clean
    t["app"].service("web", 8080)  # its protocol is found out
    t["app"].agent.popen.send_signal(1)
    t.apply(policy("{selector: {matchLabels: {app: web}}, rules: [{to: [{operation: {methods: [GET]}}]}]}"))
    try:
        assert t["outsider"].run("/usr/bin/python3", "-c", SLOW, t["app"].ip4).stdout == "200\n"
        assert t["shop"].run("/usr/bin/python3", "-c", SLOW, "web").stdout == "200\n"
    finally:
        t["app"].service("web", 8080, protocol="http")
        t["app"].agent.popen.send_signal(1)


def test_tls_for_the_application_does_not_pass_the_policies_of_an_http_port(clean):
    t = clean

    def relayed():
        t["outsider"].curl("-k", f"https://{t['app'].ip4}:8080/")
        return t["app"].metric("weft_policy_matches_total", action="allow", dry_run="false") == before

    before = t["app"].metric("weft_policy_matches_total", action="allow", dry_run="false")
    assert relayed()
    t.apply(policy("{rules: [{from: [{source: {serviceAccounts: [shop]}}]}]}"))
    assert not relayed()


def test_the_annotation_for_paths_without_case_is_checked_and_applied(clean):
    rule = "{action: DENY, rules: [{to: [{operation: {paths: ['/admin*'], ports: ['8080']}}]}]}"
    (clean.control.dir / "wrong.yaml").write_text(policy(rule, notes="{weft/ignore-path-case: 'yes'}"))
    done = clean.control.weft("apply", "-f", clean.control.dir / "wrong.yaml")
    assert done.returncode != 0 and "is true or false" in done.stdout + done.stderr
    clean.apply(policy(rule))
    assert statuses(clean, "/ADMIN") == [403, 403]
    rule = rule.replace("DENY", "ALLOW")
    clean.apply(policy(rule))
    assert statuses(clean, "/ADMIN") == [403, 403]
    clean.apply(policy(rule, notes="{weft/ignore-path-case: 'true'}"))
    assert statuses(clean, "/ADMIN") == [200, 200]
