"""Traces: spans of both sides of each call, reported to a collector by Zipkin's and OpenTelemetry's protocols."""

import base64
import json
import re

import conda
import pytest
from conftest import APP
from fixtures.documents import document
from mesh import MOCKS, Mesh, wait_until
from npm import node, npm_modules  # noqa: F401

# Passes on what it was sent to http://back:8080, with the headers of traces, as applications are asked to.
FRONT = """
import http.server, urllib.request
PASSED = ("x-request-id", "traceparent", "tracestate", "b3", "x-b3-traceid", "x-b3-spanid", "x-b3-parentspanid", \
"x-b3-sampled", "x-b3-flags")
class Front(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def do_GET(self):
        kept = {k: v for k, v in self.headers.items() if k.lower() in PASSED}
        try:
            body = urllib.request.urlopen(urllib.request.Request("http://back:8080" + self.path, headers=kept)).read()
        except urllib.error.HTTPError as response:
            response.read()  # a caller that leaves earlier would give the span the flag DC
            raise
        self.send_response(200)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
http.server.ThreadingHTTPServer(("", 8080), Front).serve_forever()
"""

PARENT = "00f067aa0ba902b7"
TRACE = "4bf92f3577b34da6a3ce929d0e0e4736"


class Traced:
    def __init__(self, mesh):
        self.mesh = mesh
        mesh.server()
        self.collector = (
            mesh.host("collector").service("otlp", 4317, protocol="grpc").service("spans", 9411, protocol="http")
        )
        self.file = self.collector.dir / "spans.json"
        node(self.collector, MOCKS / "collector.js", 4317, 9411, self.file, port=9411)
        self.collector.join()
        front = mesh.host("front").service("front", 8080, protocol="http", version="v2")
        (front.dir / "front.py").write_text(FRONT)
        front.app("front", 8080, front.dir / "front.py").join()
        mesh.host("back").service("back", 8080, protocol="http", version="v1").app(
            "back", 8080, APP, NAME="back"
        ).join()
        mesh.host("outsider")
        mesh.host("edge").service("edge", 0, kind="gateway", label_istio="edge").join()
        self.client = mesh.host("client").service("client", 8081, protocol="http")
        self.client.join(start=False).start_agent(
            env={"OTEL_RESOURCE_ATTRIBUTES": "rack=7,note=a%2Cb,bad", "TOKEN": "secret"}
        )
        mesh.wait_service(front, "http://back:8080/")
        mesh.wait_service(self.client, "http://front:8080/")

    def config(self, kind="otlp", sampling=100, settings=None, **more):
        provider = {
            "otlp": {"opentelemetry": {"service": "otlp.default.svc.cluster.local", "port": 4317}},
            "http": {
                "opentelemetry": {
                    "service": "spans.default.svc.cluster.local",
                    "port": 9411,
                    "http": {"path": "/v1/traces", "timeout": "5s"},
                }
            },
            "json": {
                "opentelemetry": {
                    "service": "spans.default.svc.cluster.local",
                    "port": 9411,
                    "http": {"path": "/v1/traces", "headers": [{"name": "Content-Type", "value": "application/json"}]},
                }
            },
            "zipkin": {"zipkin": {"service": "spans.default.svc.cluster.local", "port": 9411}},
        }[kind]
        next(iter(provider.values())).update(settings or {})
        spec = {
            "extensionProviders": [{"name": "tracer", **provider}],
            "defaultProviders": {"tracing": ["tracer"]},
            "defaultConfig": {"tracing": {"sampling": sampling}},
            **more,
        }
        text = document("MeshConfig", "default", spec).replace("security.istio.io/v1", "mesh.istio.io/v1alpha1")
        self.mesh.apply(text.replace('"namespace": "default"', '"namespace": "istio-system"'))
        name = "x-b3-sampled" if kind == "zipkin" else "traceparent"
        wait_until(f"agents add {name}", lambda: name in self.headers(self.call("/ready")))

    def call(self, path, **headers):
        return self.client.http(f"http://front:8080{path}", headers=headers)

    @staticmethod
    def headers(answer):
        return {k.lower(): v for k, v in answer.json()["headers"]}

    def spans(self, path, count=4):
        """Those of requests for `path`, as flat dictionaries, once there are so many."""

        def found():
            return [s for s in self.all_spans() if path in s["tags"]["http.url"]]

        return wait_until(f"{count} spans for {path}", lambda: len(found()) >= count and found())

    def all_spans(self):
        for line in self.file.read_text().splitlines() if self.file.exists() else []:
            reported = json.loads(line)
            if reported["way"] == "zipkin":
                for s in reported["message"]:
                    yield {
                        "way": "zipkin",
                        "trace": s["traceId"],
                        "id": s["id"],
                        "parent": s.get("parentId"),
                        "name": s["name"],
                        "kind": s["kind"],
                        "service": s["localEndpoint"]["serviceName"],
                        "us": s["duration"],
                        "tags": s["tags"],
                    }
            elif reported["way"].endswith("trace"):
                yield from self.otlp_spans(reported)

    @staticmethod
    def otlp_spans(reported):
        def texts(pairs):
            return {p["key"]: p["value"]["stringValue"] for p in pairs}

        def digits(text):
            return base64.b64decode(text).hex() if text else None

        for r in reported["message"]["resourceSpans"]:
            for s in r["scopeSpans"][0]["spans"]:
                yield {
                    "way": reported["way"],
                    "trace": digits(s["traceId"]),
                    "id": digits(s["spanId"]),
                    "parent": digits(s.get("parentSpanId")),
                    "name": s["name"],
                    "kind": s["kind"].replace("SPAN_KIND_", ""),
                    "service": texts(r["resource"]["attributes"])["service.name"],
                    "us": (int(s["endTimeUnixNano"]) - int(s["startTimeUnixNano"])) // 1000,
                    "tags": texts(s["attributes"]),
                    "resource": texts(r["resource"]["attributes"]),
                    "headers": reported["headers"],
                }


@pytest.fixture(scope="module")
def module(npm_modules):  # noqa: F811
    with Mesh() as mesh:
        yield Traced(mesh)


@pytest.fixture
def t(module):
    yield module
    module.mesh.clear()


@pytest.mark.parametrize(
    "kind, way", [("otlp", "grpc trace"), ("http", "http trace"), ("json", "json http trace"), ("zipkin", "zipkin")]
)
def test_each_side_of_each_call_reports_a_span(t, kind, way):
    t.config(kind)
    assert t.call(f"/{kind}/chain?q=1").status == 200
    spans = t.spans(f"/{kind}/chain")
    assert len({s["trace"] for s in spans}) == 1 and len(spans) == 4 and {s["way"] for s in spans} == {way}
    line, at = [], None
    for _ in range(4):  # each is the child of the one before
        at = next(s for s in spans if s["parent"] == at)
        line.append((at["kind"], at["service"], at["name"]))
        at = at["id"]
    assert line == [
        ("CLIENT", "client.default", "front.default.svc.cluster.local:8080/*"),
        ("SERVER", "front.default", "front.default.svc.cluster.local:8080/*"),
        ("CLIENT", "front.default", "back.default.svc.cluster.local:8080/*"),
        ("SERVER", "back.default", "back.default.svc.cluster.local:8080/*"),
    ]
    tags = spans[0]["tags"]
    assert {s["tags"]["http.url"] for s in spans} == {
        f"http://front:8080/{kind}/chain?q=1",
        f"http://back:8080/{kind}/chain?q=1",
    }
    assert (tags["http.method"], tags["http.status_code"], tags["component"]) == ("GET", "200", "proxy")
    assert all(0 < s["us"] < 30000000 for s in spans) and len({s["tags"]["guid:x-request-id"] for s in spans}) == 1
    assert re.fullmatch(
        r"[0-9a-f]{8}-[0-9a-f]{4}-9[0-9a-f]{3}-.*", tags["guid:x-request-id"]
    )  # Envoy's mark of sampled requests


@pytest.mark.takes_long
def test_jaeger_assembles_the_trace(t):
    host = t.mesh.host("jaeger").service("jaeger", 9411, protocol="http")
    host.start("jaeger", conda.program("jaeger-all-in-one", "jaeger-all-in-one"), "--collector.zipkin.host-port=:9411")
    wait_until("Jaeger listens", lambda: host.listens(9411) and host.listens(16686))
    host.join()
    t.config("zipkin", settings={"service": "jaeger.default.svc.cluster.local"})
    url = "http://127.0.0.1:16686/api/traces/" + t.headers(t.call("/jaeger"))["x-b3-traceid"]
    [trace] = wait_until(
        "it has four spans", lambda: [x for x in host.http(url).json()["data"] or [] if len(x["spans"]) == 4]
    )
    assert {p["serviceName"] for p in trace["processes"].values()} == {
        "client.default",
        "front.default",
        "back.default",
    }
    parents = {r["spanID"] for s in trace["spans"] for r in s["references"]}
    assert len(parents) == 3 and parents < {s["spanID"] for s in trace["spans"]}


def test_a_gateway_reports_what_it_got_and_what_it_sent_on(t):
    t.config("otlp")
    server = {"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}
    rule = {
        "hosts": ["*"],
        "gateways": ["edge"],
        "http": [
            {
                "match": [{"uri": {"prefix": "/in"}}],
                "route": [{"destination": {"host": "back", "port": {"number": 8080}}}],
            }
        ],
    }
    for kind, spec in (("Gateway", {"selector": {"istio": "edge"}, "servers": [server]}), ("VirtualService", rule)):
        t.mesh.apply(document(kind, "edge", spec).replace("security.istio.io/v1", "networking.istio.io/v1"))
    url, headers = f"http://{t.mesh['edge'].ip4}", {"traceparent": f"00-{TRACE}-{PARENT}-01"}
    wait_until("the gateway is open", lambda: t.mesh["outsider"].http(f"{url}/in/ready").status == 200)
    t.mesh["outsider"].http(f"{url}/in/traced", headers=headers)
    line, at = [], PARENT
    spans = t.spans("/in/traced", count=3)
    for _ in range(3):
        at = next(s for s in spans if s["parent"] == at)
        line.append((at["kind"], at["service"], at["name"]))
        at = at["id"]
    name = "back.default.svc.cluster.local:8080/"
    assert line == [
        ("SERVER", "edge.default", name + "in*"),
        ("CLIENT", "edge.default", name + "in*"),
        ("SERVER", "back.default", name + "*"),
    ]
    t.mesh["outsider"].http(f"{url}/nowhere", headers=headers)
    assert [(s["kind"], s["tags"]["http.status_code"]) for s in t.spans("/nowhere", count=1)] == [("SERVER", "404")]


def test_spans_show_where_a_request_failed(t):
    t.config("otlp")
    t.call("/status/500?failing")

    def with_both_servers():  # retries add spans, so their number does not show that all have arrived
        spans = t.spans("/status/500?failing")
        return {s["service"] for s in spans if s["kind"] == "SERVER"} >= {"front.default", "back.default"} and spans

    spans = wait_until("both services have reported", with_both_servers)
    assert {s["tags"].get("error") for s in spans} == {"true"}
    served = next(s for s in spans if (s["kind"], s["service"]) == ("SERVER", "back.default"))
    broken = next(s for s in spans if (s["kind"], s["service"]) == ("SERVER", "front.default"))
    assert (served["tags"]["http.status_code"], served["tags"]["response_flags"]) == (
        "500",
        "-",
    )  # the application said so
    assert (broken["tags"]["http.status_code"], broken["tags"]["response_flags"]) == (
        "503",
        "UC",
    )  # front.py gives up, and closes


def test_the_callers_trace_is_continued(t):
    t.config("otlp", sampling=0)
    t.call("/continued", traceparent=f"00-{TRACE}-{PARENT}-01", tracestate="vendor=1")
    spans = t.spans("/continued")
    assert {s["trace"] for s in spans} == {TRACE} and PARENT in {s["parent"] for s in spans}
    reported = t.headers(t.call("/refused", traceparent=f"00-{TRACE}-{PARENT}-00", tracestate="vendor=1"))
    assert (
        reported["traceparent"].startswith(f"00-{TRACE}-")
        and reported["traceparent"].endswith("-00")
        and reported["tracestate"] == "vendor=1"
    )
    reported = t.headers(t.call("/b3", b3=f"{TRACE}-{PARENT}-1"))
    assert reported["b3"].startswith(TRACE) and reported["traceparent"].startswith(f"00-{TRACE}-")
    t.spans("/b3")
    assert not [s for s in t.all_spans() if "/refused" in s["tags"]["http.url"]]


def test_what_is_not_sampled_is_not_reported(t):
    t.config("otlp", sampling=0)
    reported = t.headers(t.call("/unsampled"))
    assert reported["traceparent"].endswith("-00") and reported["x-request-id"][14] == "4"
    t.config("zipkin", sampling=0)
    reported = wait_until(
        "B3 says it briefly", lambda: (h := t.headers(t.call("/unsampled"))) and "traceparent" not in h and h
    )
    assert reported["x-b3-sampled"] == "0" and "x-b3-traceid" not in reported
    t.call("/asked", **{"x-client-trace-id": "1"})
    assert {s["tags"]["guid:x-request-id"][14] for s in t.spans("/asked")} == {"b"}
    assert not [s for s in t.all_spans() if "/unsampled" in s["tags"]["http.url"]]


def test_spans_name_their_reporter_and_host(t):
    t.config(
        "otlp",
        settings={
            "grpc": {
                "timeout": "3s",
                "initialMetadata": [{"name": "Authorization", "envName": "TOKEN"}, {"name": "x-team", "value": "shop"}],
            },
            "resourceDetectors": {"environment": {}},
            "serviceAttributeEnrichment": "OTEL_SEMANTIC_CONVENTIONS",
        },
    )
    t.call("/asked-who")
    mine = next(s for s in t.spans("/asked-who") if s["kind"] == "CLIENT" and s["resource"]["service.name"] == "client")
    assert {"service.namespace": "default", "rack": "7", "note": "a,b", "host.name": "client"}.items() <= mine[
        "resource"
    ].items()
    assert (mine["headers"]["authorization"], mine["headers"]["x-team"]) == ("secret", "shop")
    dump = t.client.page("/config_dump")[1]
    assert "TOKEN" not in dump and '"shop"' not in dump
    t.config(
        "zipkin",
        settings={
            "enable64bitTraceId": True,
            "traceContextOption": "USE_B3_WITH_W3C_PROPAGATION",
            "headers": [{"name": "x-key", "value": "k"}],
        },
        defaultConfig={"tracing": {"sampling": 100}, "tracingServiceName": "CANONICAL_NAME_ONLY", "meshId": "shops"},
    )
    reported = t.headers(
        wait_until("ids are short", lambda: (a := t.call("/short")) and len(t.headers(a)["x-b3-traceid"]) == 16 and a)
    )
    assert reported["traceparent"][3:35] == 16 * "0" + reported["x-b3-traceid"]
    assert {(s["service"], s["tags"]["istio.mesh_id"]) for s in t.spans("/short")} >= {("client", "shops")}


def test_a_telemetry_document_changes_the_traces_of_a_workload(t):
    t.config("otlp", sampling=0)
    tags = {
        "stage": {"literal": {"value": "test"}},
        "user": {"header": {"name": "X-User", "defaultValue": "nobody"}},
        "lang": {"environment": {"name": "LANG"}},
        "none": {"environment": {"name": "NO_SUCH"}},
        "code": {"formatter": {"value": "c%RESPONSE_CODE%"}},
    }
    entry = {
        "match": {"mode": "SERVER"},
        "randomSamplingPercentage": 100,
        "customTags": tags,
        "enableIstioTags": False,
        "useRequestIdForTraceSampling": False,
    }
    spec = {"selector": {"matchLabels": {"app": "back"}}, "tracing": [entry]}
    t.mesh.apply(document("Telemetry", "back", spec).replace("security.istio.io/v1", "telemetry.istio.io/v1"))

    def spans(path):  # the callers have decided, unless none of them traces
        t.mesh["outsider"].http(
            f"http://{t.mesh['back'].ip4}:8080{path}", headers={"x-request-id": "12345678-1234-4234-8234-123456789012"}
        )
        return t.spans(path, count=1)

    span = spans("/tagged")[0]
    assert {k: span["tags"].get(k) for k in tags} == {
        "stage": "test",
        "user": "nobody",
        "lang": "C.UTF-8",
        "none": None,
        "code": "c200",
    }
    assert (
        span["kind"] == "SERVER"
        and "istio.namespace" not in span["tags"]
        and span["tags"]["guid:x-request-id"][14] == "4"
    )
    t.mesh.apply(
        document("Telemetry", "back", {**spec, "tracing": [{**entry, "disableSpanReporting": True}]}).replace(
            "security.istio.io/v1", "telemetry.istio.io/v1"
        )
    )
    answer = t.mesh["outsider"].http(f"http://{t.mesh['back'].ip4}:8080/silent")
    assert answer.status == 200 and "traceparent" not in t.headers(answer)
    t.mesh.apply(
        document("Telemetry", "back", {**spec, "tracing": [{**entry, "disableContextPropagation": True}]}).replace(
            "security.istio.io/v1", "telemetry.istio.io/v1"
        )
    )
    answer = t.mesh["outsider"].http(
        f"http://{t.mesh['back'].ip4}:8080/hidden", headers={"traceparent": f"00-{TRACE}-{PARENT}-01", "b3": "1"}
    )
    assert not {"traceparent", "b3"} & set(t.headers(answer)) and t.spans("/hidden", count=1)[0]["trace"] == TRACE


def test_spans_wait_for_a_busy_collector(t):
    t.config("otlp")
    busy, refused = t.file.with_suffix(".json.busy"), t.file.with_suffix(".json.refused")
    before = t.client.metric("weft_exported_total")
    busy.touch()
    try:
        t.call("/patient")
        wait_until("the collector has refused some", refused.exists)
    finally:
        busy.unlink()
    t.spans("/patient")
    wait_until("it took them", lambda: t.client.metric("weft_exported_total") > before)


@pytest.fixture
def answer(t):
    """Sets what the collector responds."""
    t.config("http")
    file = t.file.with_suffix(".json.answer")
    t.file.with_suffix(".json.refused").write_text("")
    yield lambda **what: (
        t.file.with_suffix(".new").write_text(json.dumps(what)),
        t.file.with_suffix(".new").rename(file),
    )
    file.unlink()


@pytest.mark.parametrize(
    "response, reason", [({"status": 401}, "status 401"), ({"status": 200, "rejected": 99}, "partial success: too old")]
)
def test_spans_that_are_refused_are_counted_and_reported(t, answer, response, reason):
    answer(**response)
    before = t.client.metric("weft_export_dropped_total")
    t.call("/refused")
    wait_until("they count as dropped", lambda: t.client.metric("weft_export_dropped_total") > before)
    wait_until("status has the reason", lambda: reason in t.mesh.control.weft("status").stdout)
    assert f"are lost: {reason}" in t.client.agent.text()


@pytest.mark.takes_long
def test_a_collector_gets_the_pause_that_it_asks_for(t, answer):
    refused = t.file.with_suffix(".json.refused")
    answer(status=429, headers={"retry-after": "8"})
    t.call("/paused")

    def times():
        ms = [int(x.split()[0]) for x in refused.read_text().splitlines() if x.endswith("/sa/client")]
        return [x - ms[0] for x in ms]

    wait_until("it has tried again", lambda: any(x > 3000 for x in times()))
    assert not [x for x in times() if 3000 < x < 7900]  # the batch of another worker may be on its way at first


def test_without_tracing_headers_pass_as_they_are(t):
    t.mesh.clear()
    mine = {"traceparent": f"00-{TRACE}-{PARENT}-01", "x-request-id": "my-own"}
    wait_until("nothing is traced", lambda: t.headers(t.call("/plain", **mine))["traceparent"] == mine["traceparent"])
    assert t.headers(t.call("/plain", **mine))["x-request-id"] == "my-own"
    assert "traceparent" not in t.headers(t.call("/plain"))
