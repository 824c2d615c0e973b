"""Log records join their spans, in each encoding of OTLP. The long cases send them to the receiver of the
OpenTelemetry Collector, the others to a mock."""

import base64
import json
import re
import secrets

import pytest
from builds import built
from fixtures.documents import mesh_config
from mesh import APP, MOCKS, Mesh, wait_until
from npm import node, npm_modules  # noqa: F401

JSON = [{"name": "Content-Type", "value": "application/json"}]
ENCODINGS = {"grpc": None, "http": {}, "json": {"headers": JSON}}


def receiver():
    return built("otlp_receiver", ["go", "build", "-buildvcs=false"]) / "receiver"


@pytest.fixture(scope="module", params=["mock", pytest.param("real", marks=pytest.mark.takes_long)])
def m(request, npm_modules):  # noqa: F811
    with Mesh() as mesh:
        mesh.server()
        otel = mesh.host("otel").service("otlp", 4317, protocol="grpc").service("otlp-http", 4318, protocol="http")
        mesh.messages, mesh.is_real = otel.dir / "messages.log", request.param == "real"
        if mesh.is_real:
            otel.start("messages", receiver())
            wait_until("the receiver listens", lambda: otel.listens(4317) and otel.listens(4318))
        else:
            node(otel, MOCKS / "collector.js", 4317, 4318, mesh.messages, port=4318)
        otel.join()
        mesh.host("web").app("web", 8080, APP).service("web", 8080, protocol="http", version="v2").join()
        mesh.wait_service(mesh.host("shop").service("shop", 8080).join(), "http://web:8080/")
        yield mesh


def configure(m, encoding, **tracer):
    def target(signal):
        if encoding == "grpc":
            return {"service": "otlp.default.svc.cluster.local", "port": 4317}
        http = {"path": f"/v1/{signal}", **ENCODINGS[encoding]}
        return {"service": "otlp-http.default.svc.cluster.local", "port": 4318, "http": http}

    spans, logs = {"opentelemetry": target("traces") | tracer}, {"envoyOtelAls": target("logs") | {"logName": "calls"}}
    providers = [{"name": "spans", **spans}, {"name": "logs", **logs}]
    defaults = {"tracing": ["spans"], "accessLogging": ["logs"]}
    m.apply(mesh_config({"extensionProviders": providers, "defaultProviders": defaults}))


def received(m, signal, member, trace):
    """{host: (resource, item)} of one trace, once both hosts have reported it. The mock writes IDs in base64."""

    def digits(text):
        return text if m.is_real else base64.b64decode(text).hex()

    def look():
        found = {}
        for line in re.findall(r"^\{.*\n", m.messages.read_text(), re.M):
            message = json.loads(line)
            for part in message.get("message", message).get(f"resource{signal}", []):
                resource = {pair["key"]: pair["value"]["stringValue"] for pair in part["resource"]["attributes"]}
                for item in (item for scope in part[f"scope{signal}"] for item in scope[member]):
                    if digits(item.get("traceId", "")) == trace:
                        found[resource["host.name"]] = resource, item
        return set(found) == {"shop", "web"} and found

    return wait_until(f"both hosts report {member}", look, 60, every=0.2)


def call(m, **headers):
    trace = secrets.token_hex(16)
    assert m["shop"].http("http://web:8080/", headers={"traceparent": f"00-{trace}-{'cd' * 8}-01", **headers}).status
    return trace


def check_join(m, trace):
    """Returns the spans."""
    spans, records = received(m, "Spans", "spans", trace), received(m, "Logs", "logRecords", trace)
    for host, (resource, span) in spans.items():
        assert records[host][1]["spanId"] == span["spanId"]
        assert records[host][0] == resource | {"log_name": "calls"}
    return spans


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_record_has_the_id_and_the_resource_of_its_span(m, encoding):
    configure(m, encoding)
    spans = check_join(m, call(m, tracestate="ot=th:8", Tracestate="shop=1"))
    assert {host: (resource["service.name"], span["traceState"]) for host, (resource, span) in spans.items()} == {
        "shop": ("shop.default", "ot=th:8,shop=1"),
        "web": ("web.default", "ot=th:8,shop=1"),
    }


def test_that_holds_for_the_names_of_the_semantic_conventions_too(m):
    configure(m, "grpc", serviceAttributeEnrichment="OTEL_SEMANTIC_CONVENTIONS")
    resource, span = check_join(m, call(m))["web"]
    assert (resource["service.name"], resource["service.version"], span.get("traceState", "")) == ("web", "v2", "")


@pytest.mark.parametrize("encoding", ["grpc", "http"])
@pytest.mark.parametrize("m", ["real"], indirect=True)
@pytest.mark.takes_long
def test_nothing_is_lost_while_the_receiver_is_busy(m, encoding):
    configure(m, encoding)
    busy, before = m["otel"].dir / "busy", m.messages.read_text().count("refused a message")
    busy.touch()
    trace = call(m)
    wait_until("it has refused", lambda: m.messages.read_text().count("refused a message") > before)
    busy.unlink()
    check_join(m, trace)
