"""The OpenAPI files have a description for each route, and the harness finds what differs from them."""

import json
import pathlib
import re
import sys

import pytest
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
sys.path.insert(0, str(ROOT / "test/harness"))

import openapi  # noqa: E402

SOURCES = {"server": "cmd/server/api/shapes.yaml", "agent": "cmd/agent/local/shapes.yaml"}
TOKEN = {"id": "a", "token": "b", "uses": 1, "expires": "2027-01-01T00:00:00Z"}
RULE = {"apiVersion": "networking.istio.io/v1", "kind": "DestinationRule", "metadata": {"name": "a", "uid": "b"}}
GATEWAY = {"apiVersion": "gateway.networking.k8s.io/v1", "kind": "Gateway", "metadata": {"name": "a"}}
JSON, PROBLEM = "application/json", "application/problem+json"


def values_of(key, tree):
    """The strings of all members with this name."""
    return set(re.findall(rf'"{re.escape(key)}": "([^"]*)"', json.dumps(tree)))


@pytest.mark.parametrize("api", SOURCES)
def test_routes_and_shapes_agree(api):
    source, spec = yaml.safe_load((ROOT / SOURCES[api]).read_text()), openapi.description(api).spec
    operations = {f"{method.upper()} {path}": op for path, ops in spec["paths"].items() for method, op in ops.items()}
    assert {key for key in source if " /" in key} == set(operations), SOURCES[api]
    assert [path for path, ops in spec["paths"].items() if not ops] == [], SOURCES[api]
    assert [name for name, op in operations.items() if min(op["responses"]) >= "3"] == [], "no status of success"
    used = {reference.rpartition("/")[2] for reference in values_of("$ref", spec)} - {"Error"}
    assert used == set(spec["components"]["schemas"])
    assert {key for key in source if key.isalnum()} <= used | values_of("(with)", source), "unused shapes"
    assert values_of("type", spec["paths"]) | values_of("type", spec["components"]["schemas"]) <= set(openapi.TYPES)


@pytest.mark.parametrize("api", SOURCES)
def test_no_name_appears_twice_in_an_object(api):
    def check(members):
        names = [name for name, _ in members]
        assert sorted(name for name in names if names.count(name) > 1) == []

    json.loads((openapi.REFERENCE / f"openapi-{api}.json").read_text(), object_pairs_hook=check)


@pytest.mark.parametrize("api", SOURCES)
def test_generators_find_a_width_for_each_number_and_an_identifier_for_each_member(api):
    def check(schema):
        if schema.get("type") in ("integer", "number"):
            assert schema.get("format") == {"integer": "int64", "number": "double"}[schema["type"]], schema
        parameters = [one["name"] for one in schema.get("parameters", ()) if "in" in one]
        for names in (schema.get("properties", ()), parameters):
            identifiers = [re.sub(r"[\W_]", "", name).lower() for name in names]
            assert [name for name in identifiers if identifiers.count(name) > 1] == []
        return schema

    json.loads((openapi.REFERENCE / f"openapi-{api}.json").read_text(), object_hook=check)


@pytest.mark.parametrize(
    "route,status,media_type,body,fault",
    [
        ("POST /v1/tokens", 201, JSON, TOKEN, None),
        ("POST /v1/tokens", 201, JSON, {**TOKEN, "more": 1}, "body.more is not described"),
        ("POST /v1/tokens", 201, JSON, {**TOKEN, "uses": True}, "body.uses is bool, not integer"),
        ("POST /v1/tokens", 201, JSON, {**TOKEN, "uses": None}, "body.uses is NoneType"),
        ("POST /v1/tokens", 201, JSON, {**TOKEN, "expires": "soon"}, "not a time"),
        ("POST /v1/tokens", 201, JSON, {"id": "a"}, "body.token is missing"),
        ("POST /v1/tokens", 200, JSON, TOKEN, "this response is not described"),
        ("POST /v1/tokens", 201, "text/plain", TOKEN, "this response is not described"),
        ("GET /v2", 404, PROBLEM, {"type": "a", "title": "b", "status": 404}, None),
        ("GET /v2", 404, PROBLEM, {"type": "a", "title": "b", "status": 404, "errors": [1]}, "errors[] is int"),
        ("GET /v2", 200, JSON, {}, "this response is not described"),
        ("GET /v1/namespaces/a/dr/a", 200, JSON, {**RULE, "spec": {"host": "a"}}, None),
        ("GET /v1/namespaces/a/dr/a", 200, JSON, {**RULE, "spec": {"host": "a", "b": 1}}, "spec.b is not described"),
        (
            "GET /v1/namespaces/a/gtw/a",
            200,
            JSON,
            {**GATEWAY, "spec": {"gatewayClassName": "a", "listeners": []}},
            None,
        ),
        ("GET /v1/namespaces/a/gtw/a", 200, JSON, {**GATEWAY, "spec": {"servers": []}}, "servers is not described"),
        ("GET /v1/namespaces/a/gtw/a", 200, JSON, {**GATEWAY, "apiVersion": "v1"}, "'v1', which selects no schema"),
        ("GET /v1/dr", 200, JSON, {"apiVersion": "v1", "kind": "Set", "items": []}, "not one of ['List']"),
        ("POST /v1/requests", 200, JSON, {"next": {"a": 1}, "missed": 0, "silent": []}, "body.next.* is int"),
        ("GET /v1/watch", 200, "text/event-stream", {"kind": "Host", "id": "a"}, None),
        ("GET /v1/watch", 200, "text/event-stream", {"kind": "Host", "id": "a", "b": 1}, "body.b is not described"),
    ],
)
def test_the_harness_finds_a_difference(route, status, media_type, body, fault):
    text = ("data: " if "stream" in media_type else "") + json.dumps(body)
    faults = openapi.description("server").check_response(*route.split(), status, media_type, text.encode())
    assert fault in "\n".join(faults) if fault else faults == []


@pytest.mark.parametrize(
    "api,request_line,body,fault",
    [
        ("server", "POST /v1/tokens", {"uses": "1", "services": "a,b", "from": ""}, None),
        ("server", "POST /v1/tokens", {"use": 1}, "body.use is not described"),
        ("server", "POST /v1/tokens", {"uses": "many"}, "body.uses is 'many'"),
        ("server", "POST /v1/tokens", {"approval": "true"}, "body.approval is 'true'"),
        ("server", "POST /v1/tokens?dryRun", {}, "query.dryRun is not described"),
        ("server", "POST /v1/operators", {"name": "a"}, "body.role is missing"),
        ("server", "POST /v1/hosts/a/eject", {"dryRun": True}, "body.dryRun is not described"),
        ("server", "POST /v1/hosts/a/drain?dryRun=maybe", {}, "query.dryRun is 'maybe'"),
        ("server", "POST /v1/hosts/a/drain?dryRun", {"service": ""}, "body.service is ''"),
        ("server", "POST /v1/apply?prune=&owner=a", {"kind": "Anything"}, None),
        ("agent", "POST /heartbeat?failure=", {}, "query.service is missing"),
        ("agent", "GET /status?more", {}, "query.more is not described"),
    ],
)
def test_the_harness_finds_a_request_that_is_not_described(tmp_path, api, request_line, body, fault):
    text = json.dumps(body)
    (tmp_path / "request-1").write_text(f"{api} {request_line} weft {len(text)}\n{text}")
    faults = openapi.mismatches(tmp_path)
    assert fault in "\n".join(faults) if fault else faults == []
