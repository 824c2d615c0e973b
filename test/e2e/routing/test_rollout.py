"""weft rollout, with two versions under load. step_test.c has the statistics, and plan_test.c the forms of routes."""

import contextlib
import json
import signal

import pytest
from conftest import APP
from mesh import Mesh, binary, wait_until

WEB = "http://web:8080/"
ROUTE = "/v1/namespaces/default/virtualservice/web"
API = "/v1/services/default/web/rollout"
VERSIONS = ("--from", "v1", "--to", "v2")
SHORT = (*VERSIONS, "--steps", "50,100", "--each", "2s", "--min-calls", "3", "--max-p95", "1m")
HTTP_ROUTE = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec:
  parentRefs: [{group: "", kind: Service, name: web}]
  rules: [{backendRefs: [{name: web, port: 8080}]}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: sticky}
spec: {host: web, trafficPolicy: {loadBalancer: {consistentHash: {httpCookie: {name: sid, ttl: 1h}}}}}
---
apiVersion: v1
kind: Service
metadata: {name: web-v0, annotations: {weft/created-by: rollout}}
spec: {selector: {app: web, version: v0}, ports: [{name: http, port: 8080}]}
"""
STICKY = HTTP_ROUTE.split("---")[1]
FOREIGN_ROUTE = """
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: site, namespace: infra}
spec:
  parentRefs: [{name: shared}]
  rules: [{backendRefs: [{name: web, namespace: default, port: 8080}]}]
"""
GRANT = """
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: web}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: infra}]
  to: [%s]
"""
SITE_ROUTE = FOREIGN_ROUTE.replace("name: site, namespace: infra", "name: web")
OWN_SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: web-v1, annotations: {}}
spec: {selector: {app: web, version: v1}, ports: [{name: http, port: 8080}]}
"""
POLICIES = {
    "rule": """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: NAME}
spec: {host: NAME, trafficPolicy: {tls: {mode: SIMPLE, insecureSkipVerify: true}}}
""",
    "policy": """
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata: {name: NAME}
spec:
  targetRefs: [{group: "", kind: Service, name: NAME}]
  validation: {hostname: web.test, wellKnownCACertificates: System}
""",
}
TWO_RULES = """
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: web}
spec:
  hosts: [web]
  http:
  - {name: reports, match: [{name: slow, uri: {prefix: /delay}}], route: [{destination: {host: web}}]}
  - route: [{destination: {host: web}}]
"""


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.host("one").service("web", 8080, protocol="http", version="v1").app("v1", 8080, APP, NAME="v1")
        m["one"].service("mixed", 8081, protocol="http").service(
            "mixed", 7082, file="raw", instance="raw", protocol="tcp"
        )
        m["one"].service("db", 5432, protocol="tcp", version="v1").join()
        m.host("two").service("web", 8080, protocol="http", version="v2").app("v2", 8080, APP, NAME="v2").join()
        m.wait_apps(m.host("shop").join(), WEB, "v1", "v2")
        yield m


@pytest.fixture
def m(mesh):
    yield mesh
    mesh.delete("httproute", "web")
    mesh.delete("httproute", "site", "infra", sync=False)
    mesh.delete("referencegrant", "web", sync=False)
    for name in ("web", "web-v1"):
        mesh.delete("backendtlspolicy", name, sync=False)
    mesh.clear()
    for name in ("web-v1", "web-v2"):
        mesh.delete("svc", name)


def rollout(m, *flags, url=WEB):
    load = m["shop"].load(url, threads=1)
    done = m.control.weft("rollout", "web", *flags, seconds=180)
    load.stop()
    return done


def assert_refused(m, text, *flags):
    before = m.revision()
    done = m.control.weft("rollout", "web", *flags)
    assert done.returncode == 4 and text in done.stderr, done.stdout + done.stderr
    assert m.revision() == before


def hold(m, version):
    done = m.control.weft("rollout", "web", "--hold", version)
    assert done.returncode == 0, done.stdout + done.stderr


def serving(m):
    return {a.headers["x-app"] for a in m["shop"].many(WEB, 30)}


def notes(m):
    return [note for note in m.api("GET", "/v1/status")[1]["notes"] if "rollout" in note]


@contextlib.contextmanager
def without_v1(m):
    assert m.control.weft("host", "drain", "one", "--force").returncode == 0
    try:
        yield
    finally:
        assert m.control.weft("host", "undrain", "one").returncode == 0
        path = "/v1/services/default/web"
        wait_until("it is back", lambda: "withdrawn" not in str(m.api("GET", path)[1]["endpoints"]))


def start(m):
    """A step that lasts until something happens."""
    command = ("env", "--default-signal", binary(), "rollout", "web", *VERSIONS, "--steps", "50", "--each", "1h")
    process = m.control.start("rollout", *command)
    wait_until("the step is in force", lambda: notes(m) and serving(m) == {"v1", "v2"})
    return process


def test_a_good_version_is_promoted_and_a_hold_goes_back(m):
    done = rollout(m, *SHORT, "--max-failures", "2%", "--check", "echo checked $WEFT_PERCENT")
    assert done.returncode == 0 and "rule 1: web/v2=100" in done.stdout, done.stdout + done.stderr
    assert done.stderr.split() == ["checked", "50", "checked", "100"]
    assert serving(m) == {"v2"} and not notes(m)
    assert "has all calls already" in m.control.weft("rollout", "web", *VERSIONS).stdout
    assert m.control.weft("rollout", "web", "--hold", "v1", "-n", "default").returncode == 0
    assert serving(m) == {"v1"}
    done = rollout(m, *SHORT, "--route", "web", "--check", "false")
    assert done.returncode == 9 and serving(m) == {"v1"}


def test_an_editors_failing_version_of_an_httproute_is_taken_back_by_the_api(m):
    created = m.control.weft(
        "operator", "create", "ci", "--role", "edit", "--namespace", "default", "--read-own", "-o", "json"
    )
    editor = {"authorization": "Bearer " + json.loads(created.stdout)["token"]}
    assert m.api("POST", API, {"hold": "v1"}, editor)[1]["state"] == "held"
    m.clear()
    m.apply(HTTP_ROUTE)
    load = m["shop"].load(WEB + "at/v2/status/500", threads=1)
    body = {"from": "v1", "to": "v2", "steps": "50,100", "each": "3s", "minCalls": 3}
    status, answer = m.api("POST", API, body, editor)
    load.stop()
    assert status == 424 and "v2 fails 100.0% of calls, and v1 0.0%" in answer["reason"], answer
    assert [step["percent"] for step in answer["steps"]] == [50]
    assert answer["rules"][0]["weights"] == "web-v1=1" and serving(m) == {"v1"}
    assert "sid=" in m["shop"].http(WEB).headers["set-cookie"]
    assert {s["metadata"]["name"] for s in m.api("GET", "/v1/svc")[1]["items"]} == {"web-v1", "web-v2"}


def test_a_version_that_only_redirects_is_taken_back(m):
    done = rollout(m, *SHORT, url=WEB + "at/v2/status/302")
    assert done.returncode == 11 and "v2 rejects or redirects" in done.stderr, done.stdout + done.stderr


def test_a_version_that_drops_connections_is_taken_back_although_retries_hide_it(m):
    flags = ("--steps", "50,100", "--each", "5s", "--max-p95", "1m")
    done = rollout(m, *VERSIONS, *flags, url=WEB + "at/v2/close/4")
    assert done.returncode == 11 and "v2 drops the connection" in done.stderr, done.stdout + done.stderr
    assert "100%" not in done.stdout


def test_only_the_calls_of_the_named_rule_are_judged(m):
    m.apply(TWO_RULES)
    assert m.control.weft("rollout", "web", "--hold", "v1").returncode == 0
    other = m["shop"].load(WEB + "status/500", threads=1)
    done = rollout(m, *SHORT, "--route", "reports", "-o", "json", url=WEB + "delay/0.01")
    other.stop()
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout)["steps"][0]["from"]["failed"] == 0


def test_the_rule_of_a_team_stays_as_it_was_applied(m):
    m.apply(STICKY)
    assert m.control.weft("rollout", "web", "--hold", "v2").returncode == 0
    done = m.apply(STICKY)
    assert "unchanged" in done.stdout and not done.stderr
    assert serving(m) == {"v2"} and "sid=" in m["shop"].http(WEB).headers["set-cookie"]


def test_the_rule_of_a_service_keeps_applying_to_the_services_of_its_versions(m):
    def cookie():
        m.wait_synced()
        answer = m["shop"].http(WEB)
        assert answer.headers["x-app"] == "v2"
        return answer.headers.get("set-cookie", "").partition("=")[0]

    def weft(*words):
        done = m.control.weft(*words)
        assert done.returncode == 0 and not done.stderr, done.stderr

    m.apply(HTTP_ROUTE)
    weft("rollout", "web", "--hold", "v2")
    held = m.revision()
    assert cookie() == "sid"
    edited = STICKY.replace("sid", "uid")
    assert not m.apply(edited).stderr and cookie() == "uid"
    weft("delete", "dr", "sticky")
    assert cookie() == ""
    weft("revert", str(m.revision()))
    assert cookie() == "uid"
    weft("rollback", str(held))
    assert cookie() == "sid"
    assert [rule["metadata"]["name"] for rule in m.api("GET", "/v1/dr")[1]["items"]] == ["sticky"]


def test_a_rule_that_is_created_after_a_rollout_gives_the_versions_its_tls(m):
    m.apply(HTTP_ROUTE.split("---")[0])
    assert m.control.weft("rollout", "web", "--hold", "v2").returncode == 0
    assert m["shop"].http(WEB).status == 200
    m.apply(STICKY.replace("loadBalancer", "tls: {mode: SIMPLE, insecureSkipVerify: true}, loadBalancer"))
    assert m["shop"].http(WEB).status == 503  # the application has no TLS


def test_status_names_an_instance_that_is_in_no_subset(m):
    hold(m, "v1")
    assert "on host two is in no subset, so VirtualService default/web sends" in m.control.weft("status").stdout
    hold(m, "v2")
    assert "in no subset" not in m.control.weft("status").stdout


def test_a_route_of_another_namespace_is_not_moved_beyond_its_grant(m):
    def grant(*names):
        m.apply(GRANT % ", ".join(f"{{group: '', kind: Service, name: {name}}}" for name in names))

    grant("web")
    m.apply(FOREIGN_ROUTE)
    assert_refused(m, "ReferenceGrant", "--hold", "v1")
    assert_refused(m, "ReferenceGrant", *SHORT)
    grant("web", "web-v1")
    assert_refused(m, "Service web-v2", *SHORT)
    hold(m, "v1")
    assert_refused(m, "Service web-v2", *SHORT)
    m.apply(GRANT % "{group: '', kind: Service}")
    hold(m, "v2")


@pytest.mark.parametrize("kind", POLICIES)
def test_a_route_is_not_moved_to_a_service_that_lacks_the_tls(m, kind):
    remedy = "weft/destination-rules-of: web"
    m.apply("---".join((SITE_ROUTE, OWN_SERVICE, POLICIES[kind].replace("NAME", "web"))))
    assert_refused(m, remedy, "--hold", "v1")
    assert_refused(m, remedy, *SHORT)
    assert_refused(m, remedy, "--from", "v2", "--to", "v1", "--each", "1s")
    m.apply(OWN_SERVICE.replace("{}", "{" + remedy + "}"))
    hold(m, "v1")
    m.apply("---".join((SITE_ROUTE, OWN_SERVICE, POLICIES[kind].replace("NAME", "web-v1"))))
    hold(m, "v1")


@pytest.mark.parametrize(
    ("of_service", "of_version", "lender"),
    [
        (POLICIES["rule"], POLICIES["rule"], "web"),
        (POLICIES["policy"], POLICIES["policy"], "web"),
        ("", "", "web"),
        ("", POLICIES["rule"], "web-v1"),
        (STICKY, POLICIES["rule"], "web-v1"),
        (STICKY, POLICIES["policy"], "web-v1"),
    ],
    ids=["rules", "policies", "none", "only the version", "only its rule has tls", "only it has a policy"],
)
def test_a_new_service_borrows_from_the_replaced_one_only_what_the_service_lacks(m, of_service, of_version, lender):
    route = SITE_ROUTE.replace("web, namespace: default", "web-v1")
    documents = (route, OWN_SERVICE, of_service.replace("NAME", "web"), of_version.replace("NAME", "web-v1"))
    m.apply("---".join(filter(None, documents)))
    hold(m, "v2")
    created = m.api("GET", "/v1/namespaces/default/svc/web-v2")[1]
    assert created["metadata"]["annotations"]["weft/destination-rules-of"] == lender


def test_a_reader_of_its_own_namespaces_gets_only_the_counts_of_its_services(m):
    def ask(namespace, **query):
        token = m.api("POST", "/v1/operators", {"name": "r", "role": "view", "namespaces": [namespace]})[1]["token"]
        return m.api("POST", "/v1/requests", query, {"authorization": "Bearer " + token})

    serving(m)
    web = {"summary": True, "edges": True, "service": "web.default.svc.cluster.local"}
    answer = ask("default", **web)[1]
    assert answer["services"] and "facts" not in answer
    assert not any({"caller", "address", "endpoint", "route"} & row.keys() for row in answer["services"])
    assert ask("depot", **web)[0] == 403
    assert ask("depot", **web | {"service": "web.depot.svc.cluster.local"})[1]["next"] == {}
    for change in ({"summary": False, "edges": False}, {"service": "web"}, {"caller": "shop"}, {"hosts": ["one"]}):
        assert ask("default", **web | change)[0] == 403, change


def test_an_outage_while_the_old_version_has_no_calls_is_not_blamed_on_the_new_one(m):
    assert m.control.weft("rollout", "web", "--hold", "v1").returncode == 0
    m["shop"].many(WEB, 200)
    done = rollout(m, *VERSIONS, "--steps", "100", "--each", "2s", "--min-calls", "3", url=WEB + "status/500")
    assert done.returncode == 8 and "both versions fail" in done.stderr, done.stdout + done.stderr
    assert [line.split()[0] for line in done.stdout.splitlines()[:3]] == ["100%", "going", "50%"]


def test_without_calls_nothing_passes(m):
    done = m.control.weft("rollout", "web", *VERSIONS, "--each", "1s", "-o", "json")
    assert done.returncode == 8 and json.loads(done.stdout)["state"] == "taken back"


def test_bad_input_changes_nothing(m):
    before = m.revision()
    for code, text, *words in (
        (4, "no healthy instance with the version v3", "web", "--from", "v1", "--to", "v3"),
        (4, "no healthy instance with the version v0", "web", "--from", "v0", "--to", "v2"),
        (4, "no requests to count", "db", *VERSIONS),
        (4, "connections to port 7082", "mixed", *VERSIONS),
        (7, "no route or rule named", "web", *VERSIONS, "--route", "none"),
        (7, "none", "none", *VERSIONS),
        (2, "same version", "web", "--from", "v1", "--to", "v1"),
        (2, "rising percentages", "web", *VERSIONS, "--steps", "50,5"),
        (2, "percentage", "web", *VERSIONS, "--max-failures", "0.01"),
        (2, "--hold", "web", *VERSIONS, "--hold", "v1"),
        (2, "--abort", "web", *VERSIONS, "--abort"),
        (3, "absent.sock", "web", *VERSIONS, "--socket", "absent.sock"),
        (7, "elsewhere", "web", *VERSIONS, "--context", "elsewhere"),
    ):
        done = m.control.weft("rollout", *words)
        assert done.returncode == code and text in done.stderr, (words, done.stderr)
    for lender in ("web.default", "''"):
        done = m.apply_raw(HTTP_ROUTE.replace("created-by: rollout", "destination-rules-of: " + lender))
        assert done.returncode == 4 and "short name" in done.stderr, done.stderr
    assert m.revision() == before


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_a_signal_takes_it_back(m, number):
    assert start(m).stop(number) == 1
    assert serving(m) == {"v1"} and not notes(m)


def test_a_version_that_loses_its_instance_is_taken_back(m):
    process = start(m)
    assert m.control.weft("host", "drain", "two", "--force").returncode == 0
    wait_until("the command ends", lambda: not process.alive())
    assert m.control.weft("host", "undrain", "two").returncode == 0
    wait_until("it is back", lambda: m.control.weft("rollout", "web", "--hold", "v2").returncode == 0)
    assert process.stop() == 10 and not notes(m)


def test_a_take_back_waits_for_the_old_version(m):
    process = start(m)
    assert m.control.weft("rollout", "web", "--hold", "v2").returncode == 5
    with without_v1(m):
        assert process.stop() == 4 and "v1 has no healthy instance" in process.text()
        done = m.control.weft("rollout", "web", "--abort")
        assert done.returncode == 4 and "--hold v2" in done.stderr
        wait_until("the status says why", lambda: "--hold v2" in m.control.weft("status").stdout)
        assert len(m.api("GET", ROUTE)[1]["spec"]["http"][0]["route"]) == 2
    wait_until("the server takes it back", lambda: serving(m) == {"v1"})
    assert "--hold" not in m.control.weft("status").stdout


def test_without_the_old_version_a_hold_of_the_new_one_ends_the_rollout(m):
    process = start(m)
    with without_v1(m):
        assert m.control.weft("rollout", "web", "--hold", "v2").returncode == 0
        wait_until("the command ends", lambda: not process.alive())
    assert process.stop() == 5 and serving(m) == {"v2"} and not notes(m)


def test_a_step_names_the_loss_of_the_old_version_and_the_rollout_goes_on(m):
    drain = f"[ $WEFT_PERCENT = 100 ] || {binary()} host drain one --force"
    try:
        done = rollout(m, *SHORT, "--check", drain)
    finally:
        with without_v1(m):
            pass
    assert done.returncode == 0 and "v1 has no healthy instance   good" in done.stdout, done.stdout + done.stderr


def test_a_second_rollout_is_refused_and_the_first_stops_at_a_change(m):
    process = start(m)
    assert m.control.weft("rollout", "web", *VERSIONS).returncode == 5
    assert m.control.weft("rollout", "web", "--abort").returncode == 0
    after = m.revision()
    wait_until("the command ends", lambda: not process.alive())
    assert process.stop() == 5 and m.revision() == after and serving(m) == {"v1"}
    assert m.control.weft("revert", str(after)).returncode == 0
    wait_until("the step that nobody watches is taken back", lambda: m.revision() == after + 2 and not notes(m))


def test_the_server_takes_back_the_step_of_a_killed_command_after_its_own_restart(m):
    start(m).kill()
    route = m.api("GET", ROUTE)[1]
    annotations = route["metadata"]["annotations"]
    annotations["weft/rollout"] = json.dumps(json.loads(annotations["weft/rollout"]) | {"seconds": 2})
    route["spec"]["http"][0]["timeout"] = "7s"
    assert m.api("PUT", ROUTE, route)[0] == 200
    m.server_process.kill()
    m.start_server()
    wait_until("the step is taken back", lambda: not notes(m) and serving(m) == {"v1"}, 90)
    assert m.api("GET", ROUTE)[1]["spec"]["http"][0]["timeout"] == "7s"
