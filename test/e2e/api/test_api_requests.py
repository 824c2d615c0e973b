"""A request is carried out as it is written, or is refused and changes nothing. The mistakes are generated from the
OpenAPI files, so a new route or member is covered without a change here."""

import json
import re
import urllib.parse

import openapi
import pytest
from fixtures.api_client import LocalClient, agent_client
from mesh import Mesh, UnixHTTP, ask, wait_until

POLICY = {"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": "web"}, "spec": {}}
LABELLED = {**POLICY, "metadata": {"name": "web", "labels": {"app": "web"}}}
FILES = "application/vnd.weft.files+json"
READS = ("POST /v1/explain", "POST /v1/requests", "POST /v1/agent/xds", "POST /v3/", "POST /requests")
READS += ("POST /v1/agent/drain/preview",)
SEGMENTS = {"ns": "default", "kind": "authorizationpolicy", "revision": "1"}
# What a request needs beyond its description in order to succeed.
QUERIES = {"DELETE /v1/{kind}": {"labelSelector": "app=web"}, "POST /drain": {"service": "web"}}
BODIES = {"POST /v1/apply": POLICY, "PUT /v1/namespaces/{ns}/{kind}/{name}": POLICY, "POST /services": {"port": 8080}}
TEXTS = {"role": "view", "to": "etcd", "level": "debug"}


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        web = m.host("web").service("web", 8080, protocol="http", check="heartbeat 1h").join()
        wait_until("web is connected", lambda: m.api("GET", "/v1/hosts/web")[1]["inSync"])
        m.apply(json.dumps(LABELLED))
        assert web.page("/heartbeat?service=web&failure=before", "POST") == (200, "ok\n")
        yield m


def health(mesh):
    return mesh["web"].status()["services"][0]["health"]["reason"]


def state(mesh):
    """Each change at the server adds a row to the audit log."""
    web, status = mesh["web"], mesh["web"].status()
    return {
        "audit": mesh.api("GET", "/v1/audit?limit=1")[1]["items"],
        "revision": mesh.revision(),
        "services": [(s["name"], s["port"], s["health"]["reason"]) for s in status["services"]],
        "agent": (status["processes"], web.page("/drain"), web.page("/logging")),
    }


# ---- generated mistakes ----


def example(name, schema):
    if schema.get("type") == "array":
        return [example(name, schema["items"])]
    if schema.get("type") == "object":
        return {n: example(n, s) for n, s in schema.get("properties", {}).items()}
    return {"boolean": True, "integer": 1}.get(schema.get("type"), schema.get("example", TEXTS.get(name, "web")))


def misspelled(name):
    return name[:-1] if len(name) > 4 else name.capitalize()


def allows_empty(described):
    return described.get("allowEmptyValue") or "If it is empty" in described.get("description", "")


def mistakes(route, operation):
    """Yields the name that the refusal must have, the query and the body."""
    parameters = {p["name"]: p for p in operation["parameters"] if p["in"] == "query"}
    schema = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
    members = schema.get("properties", {})
    query = QUERIES.get(route, {n: example(n, p["schema"]) for n, p in parameters.items() if p.get("required")})
    body = BODIES.get(route, {n: example(n, members[n]) for n in schema.get("required", ())})

    yield "dryRun", query, {**body, "dryRun": True}
    yield "dry_run", query, {**body, "dry_run": True}
    yield "dryrun", {**query, "dryrun": "true"}, body
    if "dryRun" not in parameters:
        yield "dryRun", {**query, "dryRun": "true"}, body
    for name, parameter in parameters.items():
        value = example(name, parameter["schema"])
        yield misspelled(name), {**query, misspelled(name): value}, body
        yield name, {**query, name: [value, "false" if value is True else "2"]}, body
        if name not in members and name not in body:
            yield name, query, {**body, name: value}
        if not allows_empty(parameter):
            yield name, {**query, name: ""}, body
    for name, member in members.items():
        value = example(name, member)
        yield misspelled(name), query, {**body, misspelled(name): value}
        yield name, query, {**body, name: None}
        if name not in parameters:
            yield name, {**query, name: "web"}, body
        if not allows_empty(member):
            yield name, query, {**body, name: ""}
        if member.get("minItems"):
            yield from ((name, query, {**body, name: empty}) for empty in ([], [""], [" "], ",", " "))
        if member.get("items", {}).get("properties"):
            yield "dryRun", query, {**body, name: [{**value[0], "dryRun": True}]}


def changing_routes(api):
    for path, operations in openapi.description(api).spec["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            if method != "get" and not route.startswith(READS):
                yield route, operation


@pytest.mark.parametrize("api,least", [("server", 800), ("agent", 100)])
def test_no_mistake_changes_anything(mesh, api, least):
    clients = {"agent": agent_client(mesh), "other": LocalClient(mesh)}

    def send(operation, method, target, body):
        if api == "agent":
            return ask(mesh["web"].agent_socket, method, target, body)
        response, text = clients.get(operation["x-weft-role"], clients["other"]).ask(method, target, body)
        return response.status, text.decode()

    before, wrong, count = state(mesh), [], 0
    for route, operation in changing_routes(api):
        method, path = re.sub(r"{(\w+)}", lambda m: SEGMENTS.get(m[1], "web"), route).split()
        for name, query, body in mistakes(route, operation):
            target = f"{path}?{urllib.parse.urlencode(query, doseq=True)}".replace("=True", "=true")
            status, text = send(operation, method, target, json.dumps(body) if body else None)
            if status not in (400, 422) or name not in text:
                wrong.append(f"{method} {target} {body}: {status} {text[:200]}")
            count += 1
    assert wrong == []
    assert state(mesh) == before and count > least


@pytest.mark.parametrize(
    "media_type,body",
    [
        (FILES, {"files": [{"text": json.dumps(POLICY)}], "dryRun": True}),
        (FILES, {"files": [{"text": json.dumps(POLICY), "dryRun": True}]}),
        ("application/json", {"apiVersion": "v1", "kind": "List", "items": [POLICY], "dryRun": True}),
        ("application/json", {**POLICY, "metadata": {"name": "web", "dryRun": True}}),
    ],
)
def test_documents_with_an_unknown_member_are_not_applied(mesh, media_type, body):
    before = mesh.revision()
    status, response = mesh.api("POST", "/v1/apply", body, {"content-type": media_type})
    assert status == 422 and "dryRun" in str(response["errors"]) and mesh.revision() == before


def test_a_member_that_cannot_be_honoured_is_refused(mesh):
    reader = {"name": "team", "role": "view", "namespaces": ["shop"]}
    assert mesh.api("POST", "/v1/operators", {**reader, "readOwn": False})[0] == 422
    assert mesh.api("POST", "/v1/operators", reader)[1]["readOwn"]


def test_a_form_is_not_ignored(mesh):
    before = state(mesh)
    assert mesh.api("POST", "/v1/hosts/web/eject", "dryRun=true")[0] == 422
    assert state(mesh) == before


@pytest.mark.parametrize(
    "target,body",
    [
        ("/drain?servce=web", ""),
        ("/drain?web", ""),
        ("/drain", '{"service":"web"}'),
        ("/drain", "web"),
        ("/drain/shutdown?service=web", ""),
        ("/services?service=web&protocol=http", ""),
        ("/deploy?wait=1s", '{"id":"a","service":"web","colour":"blue"}'),
        *((f"/heartbeat?service=web&{name}", "") for name in ("failure", "fail=1", "failed=1", "Failure=a")),
        *((f"/heartbeat?service=web&{name}=a", "") for name in ("falure", "failrue", "failureReason", "status")),
        ("/heartbeat?service=web", "failure=full"),
        ("/heartbeat?service=web", "failure: full"),
        ("/heartbeat?service=web", '{"failure": "a "full" disk"}'),
        ("/heartbeat?service=web", '--x\r\nContent-Disposition: form-data; name="failure"\r\n\r\nfull\r\n--x--'),
    ],
)
def test_the_agent_refuses_what_may_mean_something_else(mesh, target, body):
    before = state(mesh)
    assert ask(mesh["web"].agent_socket, "POST", target, body)[0] == 400
    assert state(mesh) == before


# ---- requests that do what they say ----


@pytest.mark.parametrize("body", ["", "{}", " \n", "null"])
@pytest.mark.parametrize("media_type", ["application/json", "application/x-www-form-urlencoded", "text/plain"])
def test_a_body_that_says_nothing_is_accepted(mesh, body, media_type):
    headers = {"content-type": media_type}
    status, token = mesh.api("POST", "/v1/tokens", '{"uses":2}', headers)
    assert (status, token["uses"]) == (201, 2) and "warnings" not in token
    assert mesh.api("POST", "/v1/hosts/web/drain?dryRun", body, headers)[0] == 200
    assert mesh.api("POST", "/v1/hosts/web/rename", body, headers)[1]["detail"] == "name is missing"
    assert mesh.api("DELETE", f"/v1/tokens/{token['id']}?", body, headers) == (200, {"revoked": True})
    assert ask(mesh["web"].agent_socket, "POST", "/heartbeat?service=web&", body, headers) == (200, "ok\n")


@pytest.mark.parametrize("target", ["/status?_=1", "/metrics?format=text", "/drain?service=web", "/logging?x"])
def test_the_agent_answers_a_get_with_a_further_parameter(mesh, target):
    assert mesh["web"].page(target)[0] == 200


@pytest.mark.parametrize(
    "query,body,ignored",
    [("&_=1", "", "_"), ("&timestamp=1", "", "timestamp"), ("", '{"job":7}', "job"), ("", "all done", "the body")],
)
def test_the_agent_warns_of_a_name_that_resembles_none(mesh, query, body, ignored):
    assert mesh["web"].page("/heartbeat?service=web", "POST") == (200, "ok\n")
    status, text = ask(mesh["web"].agent_socket, "POST", f"/heartbeat?service=web&failure=full{query}", body)
    assert status == 200 and re.fullmatch(f"ok\nwarning: {ignored} is .*, and was ignored\n", text)
    assert health(mesh) == "full"


def test_a_response_in_json_has_the_warning_too(mesh):
    def post(target, body=None):
        return json.loads(ask(mesh["web"].agent_socket, "POST", target, body)[1])

    assert post("/settle?trace=1")["warnings"] == ["trace is unknown, and was ignored"]
    assert "warning: job is unknown" in post("/deploy", '{"id":"a","service":"web","force":true,"job":7}')["warnings"]
    assert ask(mesh["web"].agent_socket, "POST", "/deploy", '{"id":"a","service":"other"}')[0] == 409
    assert post("/deploy?wait=30s", '{"id":"a"}')["phase"] == "running"
    assert post("/deploy?wait=30s", '{"id":"a","commandFailure":"only a test"}')["over"]


# ---- empty values ----


@pytest.mark.parametrize(
    "target,body",
    [
        ("/v1/tokens", {"uses": "1", "ttl": "1h", "labels": ""}),
        ("/v1/hosts", {"name": "bundled", "address": "10.1.2.3", "removeAfter": ""}),
        ("/v1/hosts/web/drain?dryRun=", {"deadline": ""}),
        ("/v1/gossip/enable", {"zone": ""}),
        ("/v1/apply?dryRun=&owner=git&prune=&takeOver=&message=&skipKinds=", POLICY),
    ],
)
def test_an_empty_value_that_releases_send_gets_a_warning(mesh, target, body):
    status, response = mesh.api("POST", target, body)
    query = urllib.parse.parse_qsl(target.partition("?")[2], keep_blank_values=True)
    empty = {name for name, value in [*query, *body.items()] if value == ""} - {"dryRun"}
    assert status < 300 and set(re.findall(r"(\w+) is empty, so", str(response["warnings"]))) == empty


@pytest.mark.parametrize("member", ["services", "from"])
@pytest.mark.parametrize("value", ["", " , ", []])
def test_an_empty_list_lifts_no_restriction_of_a_token(mesh, member, value):
    status, response = mesh.api("POST", "/v1/tokens", {member: value})
    assert status == 422 and f"{member} must not be" in response["detail"]


def test_an_empty_failure_is_none(mesh):
    web = mesh["web"]
    said = web.page("/heartbeat?service=web&failure=", "POST")
    assert said == (200, "ok\nwarning: failure is empty, so the service counts as healthy\n")
    done = web.weft("heartbeat", "web", "--failure", "", "-o", "json")
    assert json.loads(done.stdout)["state"] == "healthy" and "--failure is empty" in done.stderr


def test_an_empty_instance_gets_a_warning(mesh):
    warning = "the instance is empty, so the request applies to all instances"
    assert warning in mesh.api("POST", "/v1/hosts/web/drain?dryRun", {"service": "web@"})[1]["warnings"]
    assert f"warning: {warning}\n" in mesh["web"].page("/drain?service=web@", "POST")[1]
    assert mesh.api("POST", "/v1/hosts/web/undrain", {"service": "web@"})[1]["warnings"] == [warning]


def test_an_empty_key_of_a_service_gets_a_warning(mesh):
    said = ask(mesh["web"].agent_socket, "POST", "/services?service=added", '{"port":8081,"check":""}')
    assert said[0] == 200 and "warning: check is empty, so it counts as not set\n" in said[1]
    assert mesh["web"].page("/services?service=added", "POST")[0] == 200


def test_commands_send_no_empty_value(mesh):
    control = mesh.control
    (control.dir / "policy.json").write_text(json.dumps(POLICY))
    apply = ["apply", "-f", "policy.json", "--owner", "git", "--prune", "--take-over", "--dry-run"]
    for argv in ["token", "create", "--label", ""], [*apply, "--message", "", "--skip-kinds", ""]:
        done = control.weft(*argv, "-o", "json")
        assert done.returncode == 0 and "is empty" not in done.stdout + done.stderr, done
    assert control.weft("host", "bundle", "quiet", "quiet.json", "--address", "10.1.2.4").returncode == 0
    assert "warnings" not in json.loads((control.dir / "quiet.json").read_text())


@pytest.mark.parametrize("api, path", [("server", "/v1/status"), ("agent", "/status")])
@pytest.mark.parametrize(
    "headers, status", [({"content-length": "many"}, 400), ({"x-long": "a" * 100_000}, 431)], ids=["length", "size"]
)
def test_a_request_that_is_not_valid_http_gets_a_problem(mesh, api, path, headers, status):
    socket = mesh.control.socket if api == "server" else mesh["web"].agent_socket
    connection = UnixHTTP(socket)
    connection.request("GET", path, headers=headers)
    response = connection.getresponse()
    media_type, body = response.getheader("content-type"), response.read()
    assert (response.status, media_type) == (status, "application/problem+json")
    assert json.loads(body)["status"] == status
    assert openapi.description(api).check_response("GET", path, status, media_type, body) == []


def test_false_is_no_dry_run(mesh):
    """This comes last, because the host leaves."""
    assert json.loads(agent_client(mesh).ask("POST", "/v1/agent/leave?dryRun=false")[1]) == {"removed": True}
