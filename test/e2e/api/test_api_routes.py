"""Tests that are generated from /v1/openapi.json, and so from the table of routes; and the schemas of the kinds."""

import json
import pathlib
import random
import re
import subprocess
import textwrap
import urllib.parse

import jsonschema
import pytest
import yaml
from fixtures.api_client import Client, LocalClient, agent_client
from mesh import PATIENCE, ROOT, Mesh, binary
from roles import ROLES

OPENAPI_SCHEMA = pathlib.Path("/usr/share/openapi-specification/schemas/v3.0/schema.yaml")
# The least roles that each caller satisfies.
CALLERS = {
    "nobody": {"anyone"},
    "revoked": {"anyone"},
    "guessed": {"anyone"},
    "view": {"anyone", "view"},
    "edit": {"anyone", "view", "edit"},
    "admin": {"anyone", "view", "edit", "admin"},
    "agent": {"anyone", "agent"},
}
TEXTS = [
    "web",
    "shop",
    "default",
    "vs",
    "1",
    "0",
    "-1",
    "1s",
    "1h",
    "*",
    "a,b",
    "10.77.0.99",
    "edit",
    "/",
    "é",
    "",
    " ",
]
TEXTS += ["web.shop.svc.cluster.local", "9" * 30, "x" * 300, "%s%n", "a\0b", "a\nb", "app=web", "vs/shop/web"]


def token_for(mesh, name, role):
    namespaces = {"namespaces": ["shop"]} if role == "edit" else {}
    return mesh.api("POST", "/v1/operators", {"name": name, "role": role, **namespaces})[1]["token"]


@pytest.fixture(scope="module")
def mesh():
    with Mesh() as m:
        m.server()
        m.host("web").join(start=False)
        m.spec = m.api("GET", "/v1/openapi.json")[1]
        m.operations = [
            (method.upper(), path, op) for path, ops in m.spec["paths"].items() for method, op in ops.items()
        ]
        assert len(m.operations) > 60
        yield m


def client_for(mesh, caller):
    if caller == "agent":
        return agent_client(mesh)
    if caller == "revoked":
        token = token_for(mesh, caller, "admin")
        mesh.api("DELETE", "/v1/operators/revoked")
        return Client(mesh, token)
    if caller == "guessed":
        return Client(mesh, "x")
    return Client(mesh, None if caller == "nobody" else token_for(mesh, caller, caller))


def test_the_description_is_valid_openapi(mesh):
    jsonschema.validate(mesh.spec, yaml.safe_load(OPENAPI_SCHEMA.read_text()))
    references = set(re.findall(r'"#/components/schemas/(\w+)"', json.dumps(mesh.spec)))
    assert references == set(mesh.spec["components"]["schemas"])
    assert len({op["operationId"] for _, _, op in mesh.operations}) == len(mesh.operations)
    undescribed = {p["name"] for _, _, op in mesh.operations for p in op["parameters"] if "description" not in p}
    assert not undescribed, "add them to the table in api_reference.c"


def test_every_route_has_the_role_that_is_intended(mesh):
    assert ROLES == {(method, path): op["x-weft-role"] for method, path, op in mesh.operations}


@pytest.mark.parametrize("caller", CALLERS)
def test_every_route_with_every_role(mesh, caller):
    """The role is checked before the query, so an unknown parameter shows who gets in, and nothing happens."""
    client = client_for(mesh, caller)
    for method, path, op in mesh.operations:
        response, _ = client.ask(method, re.sub(r"{\w+}", "vs", path) + "?unknown=1")
        refusal = 401 if CALLERS[caller] == {"anyone"} else 403
        assert response.status == (400 if op["x-weft-role"] in CALLERS[caller] else refusal), f"{method} {path}"


def example(schema, spec, r, mistakes):
    """A value that follows the schema, except for mistakes at the given rate."""
    if "$ref" in schema:
        schema = spec["components"]["schemas"][schema["$ref"].rpartition("/")[2]]
    if r.random() < mistakes:
        return r.choice([None, True, -1, 1.5, 2**70, [], [[]], {}, {"": {}}, r.choice(TEXTS)])
    if choices := schema.get("oneOf") or schema.get("anyOf", [])[:1]:
        return example(r.choice(choices), spec, r, mistakes)
    if "enum" in schema:
        return r.choice(schema["enum"])
    kind = schema.get("type")
    if kind == "object":
        members = (
            {"key": schema["additionalProperties"]} if isinstance(schema.get("additionalProperties"), dict) else {}
        )
        members.update(schema.get("properties", {}))
        members.pop("acme", None)  # the server would call an authority
        needed = [*schema.get("required", []), "spec", "namespace"]
        return {k: example(s, spec, r, mistakes) for k, s in members.items() if k in needed or r.random() < 0.3}
    if kind == "array":
        return [example(schema["items"], spec, r, mistakes) for _ in range(r.randint(1, 2))]
    if kind in ("integer", "number"):
        return r.choice([schema.get("minimum", 0), schema.get("maximum", 2), 1])
    if kind == "boolean":
        return r.random() < 0.5
    return r.choice(TEXTS[:3] if r.random() < 0.6 else TEXTS)


def request_for(path, op, spec, r):
    mistakes, query = r.choice([0, 0, 0.1]), {}
    for p in op["parameters"]:
        value = example(p["schema"], spec, r, mistakes)
        value = value if isinstance(value, str) else json.dumps(value)
        if p["in"] == "path":
            value = r.choice([value, "vs"]) if p["name"] == "kind" else value
            path = path.replace(f"{{{p['name']}}}", urllib.parse.quote(value, safe=""))
        elif r.random() < 0.2:
            query[p["name"]] = value
    if "after" in query:
        query["wait"] = "1ms"
    query.pop("confirm", None)  # it would hold up all later changes
    schema = op.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema")
    body = json.dumps(example(schema, spec, r, mistakes)).encode() if schema else None
    return path + ("?" + urllib.parse.urlencode(query) if query else ""), body


def send_seeded(mesh, client, seed, roles):
    succeeded = set()
    for method, path, op in mesh.operations:
        r = random.Random(f"{seed} {method} {path}")  # so that a new route changes no request of another
        for _ in range((200 if path == "/v1/apply" else 12) if op["x-weft-role"] in roles else 0):
            target, body = request_for(path, op, mesh.spec, r)
            response, text = client.ask(method, target, body)
            assert response.status < 500, f"{method} {target} {body}: {text}"
            if response.status >= 400:
                assert json.loads(text)["status"] == response.status, f"{method} {target} {body}"
            elif response.status < 300:
                assert (
                    response.getheader("content-type").split(";")[0] in op["responses"][str(response.status)]["content"]
                )
                succeeded.add(f"{method} {path}")
    assert mesh.api("GET", "/healthz")[0] == 200
    return succeeded


def changes(mesh):
    rows = mesh.api("GET", "/v1/audit?limit=5000")[1]["items"]
    return [row for row in rows if row["action"] not in ("refused", "console.login")]


def test_no_request_of_the_view_role_changes_anything(mesh):
    client = Client(mesh, token_for(mesh, "reader", "view"))
    before = changes(mesh)
    assert {"POST /v1/requests", "GET /v1/status"} <= send_seeded(mesh, client, 1, CALLERS["view"])
    assert changes(mesh) == before


def test_no_request_of_an_editor_changes_anything_but_documents_of_its_namespace(mesh):
    client = Client(mesh, token_for(mesh, "editor", "edit"))
    before = changes(mesh)
    assert "POST /v1/apply" in send_seeded(mesh, client, 2, {"edit"})
    assert {row["action"] for row in changes(mesh) if row not in before} <= {"apply", "delete", "rollback"}
    documents = [d["metadata"] for d in mesh.api("GET", "/v1/all")[1]["items"]]
    assert {meta.get("namespace", meta["name"]) for meta in documents} <= {"shop"}


def test_seeded_requests_never_get_a_server_error(mesh):
    """This comes last, because it removes the host and replaces the root."""
    send_seeded(mesh, client_for(mesh, "agent"), 3, {"agent"})
    assert {"POST /v1/apply", "POST /v1/tokens"} <= send_seeded(mesh, LocalClient(mesh), 4, CALLERS["admin"])


# ---- the schemas for editors ----


def weft(*argv, text=None):
    return subprocess.run([binary(), *argv], input=text, capture_output=True, text=True, timeout=PATIENCE)


@pytest.fixture(scope="module")
def validator():
    schema = json.loads(weft("schema").stdout)
    jsonschema.Draft7Validator.check_schema(schema)
    return jsonschema.Draft7Validator(schema)


def test_the_schema_accepts_the_examples_of_the_manual(validator):
    texts = [p.read_text() for p in (ROOT / "docs" / "examples").glob("*.yaml")]
    for page in (ROOT / "docs").rglob("*.md"):
        texts += re.findall(r"(?ms)^```yaml\n(apiVersion.*?)^```", page.read_text())
        texts += map(
            textwrap.dedent, re.findall(r"(?m)^(    apiVersion: .*\n(?:    (?!EOF|\w+# ).*\n)+)", page.read_text())
        )
    texts += [weft("convert", "-f", p, "-o", "yaml").stdout for p in (ROOT / "docs" / "examples").glob("*.ini")]
    texts = [text for text in texts if "$(" not in text]  # the shell completes these
    drafts = [text for text in texts if "WEFT1203" in weft("lint", "-f", "-", text=text).stderr]
    assert not any(validator.is_valid(yaml.safe_load(text)) for text in drafts)
    documents = [d for text in texts if text not in drafts for d in yaml.safe_load_all(text) if d]
    assert len({d["kind"] for d in documents}) >= 12
    for document in documents:
        validator.validate(document)
    validator.validate({"apiVersion": "v1", "kind": "List", "items": documents})


def test_the_schema_tells_the_two_gateways_apart(validator):
    text = (ROOT / "test" / "corpus" / "decode" / "gateway-api.yaml").read_text()
    documents = list(yaml.safe_load_all(text))
    for document in documents:
        validator.validate(document)
    gateway = documents[0]
    istios = {"servers": [{"hosts": ["*"], "port": {"name": "a", "number": 80, "protocol": "HTTP"}}]}
    assert not validator.is_valid({**gateway, "spec": istios})
    assert not validator.is_valid({**gateway, "apiVersion": "networking.istio.io/v1"})
    assert not validator.is_valid({**gateway, "apiVersion": "gateway.networking.k8s.io/v9"})
    validator.validate({**gateway, "apiVersion": "networking.istio.io/v1", "spec": istios})


@pytest.mark.parametrize(
    "kind,spec",
    [
        ("Gatewai", {}),
        ("Gateway", {}),
        ("Gateway", {"servers": [{"hosts": ["*"], "port": {"name": "a", "number": 70000, "protocol": "HTTP"}}]}),
        ("Gateway", {"servers": [{"hosts": ["*"], "port": {"name": "a", "number": 80, "protocol": "UDP"}}]}),
        ("DestinationRule", {"host": "a", "trafficPolicy": {"tls": {"mode": "simple"}}}),
        ("DestinationRule", {"host": "a", "subset": []}),
        ("VirtualService", {"hosts": ["a"], "http": [{"route": [{"destination": {"host": "a"}}], "timeout": "5"}]}),
        ("ServiceEntry", {"hosts": ["a.b"], "endpoints": [{"address": "10.0.0.1"}], "workloadSelector": {}}),
    ],
)
def test_the_schema_refuses_what_lint_refuses(validator, kind, spec):
    document = {"apiVersion": "networking.istio.io/v1", "kind": kind, "metadata": {"name": "a"}, "spec": spec}
    assert weft("lint", "-f", "-", text=json.dumps(document)).returncode == 4
    assert not validator.is_valid(document)
    assert not validator.is_valid({"apiVersion": "v1", "kind": "List", "items": [document]})
    if kind != "Gatewai":
        assert not jsonschema.Draft7Validator(json.loads(weft("schema", kind).stdout)).is_valid(document)
