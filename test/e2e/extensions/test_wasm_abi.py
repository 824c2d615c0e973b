"""The rest of the proxy-wasm ABI through a real agent, with test/wasm/services.c and runtime.go."""

import base64
import hmac
import json
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from fixtures.standalone import ENTRY, apps  # noqa: F401 (a fixture)
from fixtures.wasm import ask, edge, engine, plugin  # noqa: F401 (fixtures)
from mesh import PATIENCE, ROOT, free_port, wait_until

PEER = "outbound|80||peer.test"
SCRIPT = """---
apiVersion: extensions.istio.io/v1alpha1
kind: TrafficExtension
metadata: {name: script}
spec:
  phase: AUTHZ
  lua:
    inlineCode: |
      function envoy_on_request(h)
        h:streamInfo():dynamicMetadata():set("my.filter", "user", {name = "ann"})
        h:headers():add("x-tenant", h:streamInfo():filterState():get("wasm.tenant"))
      end
"""
TAGS = """---
apiVersion: telemetry.istio.io/v1
kind: Telemetry
metadata: {name: tags, namespace: istio-system}
spec:
  metrics:
  - providers: [{name: prometheus}]
    overrides:
    - tagOverrides:
        tenant: {value: "filter_state['wasm.tenant']"}
        user: {value: "metadata.filter_metadata['my.filter'].user.name"}
"""


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    out = tmp_path_factory.mktemp("wasm") / "services.wasm"
    flags = "--target=wasm32 -O2 -nostdlib -ffreestanding -Wall -Wextra -Werror -Wl,--no-entry".split()
    subprocess.run(["clang", *flags, "-o", out, ROOT / "test/wasm/services.c"], check=True)
    return f"file://{out}"


def owner(url):
    """The same module as the owner of the queue "jobs", in front of other extensions."""
    return "---\n" + plugin(url, phase="AUTHN", pluginConfig={"queue": True}).replace("tester", "owner")


def do(agent, what, with_="", to=PEER):
    status, _, body = ask(agent.port, what, **{"x-with": with_, "x-to": to})
    assert status == 200, agent.log.read_text()
    return body


@pytest.fixture
def peer():
    """A server of gRPC for Python. Yields its port, and an event for a stream that was cancelled."""
    grpc = __import__("grpc") if os.environ.get("CI") == "true" else pytest.importorskip("grpc")
    cancelled = threading.Event()

    def unary(answer):
        return grpc.unary_unary_rpc_method_handler(answer)

    def slow(_, context):
        ended = threading.Event()
        if context.add_callback(ended.set):
            ended.wait(PATIENCE)
        return b""

    def echo(messages, context):
        context.send_initial_metadata([("x-first", "head")])
        context.set_trailing_metadata([("x-last", "tail")])
        yield from messages

    def endless(_, context):
        context.add_callback(cancelled.set)
        yield b"first"
        cancelled.wait(PATIENCE)

    methods = {
        "Greet": unary(lambda m, c: m + b" " + dict(c.invocation_metadata())["x-user"].encode()),
        "Empty": unary(lambda m, c: b""),
        "Huge": unary(lambda m, c: b"x" * ((1 << 20) + 1)),
        "Deny": unary(lambda m, c: c.abort(grpc.StatusCode.PERMISSION_DENIED, "100% nö")),
        "Slow": unary(slow),
        "Echo": grpc.stream_stream_rpc_method_handler(echo),
        "Endless": grpc.stream_stream_rpc_method_handler(endless),
    }
    server = grpc.server(ThreadPoolExecutor(4), [grpc.method_handlers_generic_handler("test.Peer", methods)])
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    yield port, cancelled
    server.stop(0).wait()


def test_grpc_calls_and_streams(edge, url, peer):  # noqa: F811
    port, cancelled = peer
    entries = [("peer", port), ("down", free_port())]
    edge.write("p.yaml", "".join(ENTRY.format(name=n, location="MESH_EXTERNAL", port=p, more="") for n, p in entries))
    edge.write("plugin.yaml", plugin(url))
    edge.start()
    envoy_grpc, google_grpc = f"#K#Y#K#W{PEER}", "#S#O#K#Mpeer.test:80"  # GrpcService; "#A" is the byte 0
    assert [do(edge, "call", "Greet", to) for to in (PEER, envoy_grpc, google_grpc)] == ["ping ann;"] * 3
    assert do(edge, "call", "Greet", "#K#Y") == "4;"  # PARSE_FAILURE
    assert do(edge, "call", "Empty") == ";"
    assert do(edge, "call", "Deny") == "7;100% nö;"
    codes = {"Huge": 8, "Slow": 4, "Absent": 12}
    assert {method: int(do(edge, "call", method).split(";")[0]) for method in codes} == codes
    for what in ("call", "stream"):
        assert [do(edge, what, "Echo", to)[:3] for to in ("unknown", "outbound|80||down.test")] == ["14;"] * 2
    assert do(edge, "stream", "Echo") == "head;one;300000;tail;0;;"
    assert do(edge, "cancel", "Endless") == ";first;0;1;" and cancelled.wait(PATIENCE)


def test_queues_within_and_between_modules(edge, url):  # noqa: F811
    edge.write("plugin.yaml", plugin(url))
    edge.start()
    assert (do(edge, "enqueue", "mine"), do(edge, "enqueue", "jobs")) == ("0;", "1;")
    wait_until("it has its own item, and then EMPTY", lambda: "tester: item;7;0;" in edge.log.read_text())
    edge.write("owner.yaml", owner(url))
    edge.wait_revision(2)
    assert do(edge, "enqueue", "jobs") == "0;"
    wait_until("the owner has the item", lambda: "owner: item;7;1;" in edge.log.read_text())
    edge.write("plugin.yaml", plugin(url, priority=1))  # a new process learns of the queue at its start
    edge.wait_revision(3)
    assert do(edge, "enqueue", "jobs") == "0;"
    (edge.dir / "owner.yaml").unlink()
    edge.wait_revision(4)
    wait_until("an item is dropped", lambda: do(edge, "enqueue", "jobs") and "is dropped" in edge.log.read_text())


def test_modules_scripts_logs_and_metrics_share_facts(edge, url, tmp_path):  # noqa: F811
    log = tmp_path / "access.log"
    settings = {"accessLogFormat": "%FILTER_STATE(wasm.tenant:PLAIN)% %DYNAMIC_METADATA(my.filter:user:name)%\n"}
    config = {"apiVersion": "mesh.istio.io/v1alpha1", "kind": "MeshConfig", "spec": settings}
    edge.write("mesh.yaml", json.dumps({**config, "metadata": {"name": "default", "namespace": "istio-system"}}))
    edge.write("agent.ini", (edge.dir / "agent.ini").read_text() + f"access_log = {log}\n")
    edge.write("plugin.yaml", plugin(url) + owner(url) + SCRIPT + TAGS)
    edge.start()
    expected = {
        "tenant": "acme;",
        "filter_state/wasm.tenant": "acme;",
        "request/headers/X-Tenant": "acme;",
        "metadata/filter_metadata/my.filter/user/name": "ann;",
        "metadata/filter_metadata/my.filter/user": "\1\0\0\0\4\0\0\0\3\0\0\0name\0ann\0;",
        "plugin_name": "WasmPlugin default/tester;",
        "metadata/filter_metadata/other": "",
    }
    assert {path: do(edge, "property", path) for path in expected} == expected
    wait_until("the log has both", lambda: log.exists() and "acme ann\n" in log.read_text())
    assert "answered;" not in edge.log.read_text()
    do(edge, "pass")
    wait_until("metrics have both", lambda: 'tenant="acme",user="ann"' in edge.page("/metrics")[1])
    wait_until("proxy_on_log has the response", lambda: "tester: answered;200;127.0.0.1:" in edge.log.read_text())


def test_a_module_reads_the_claims_of_a_verified_token(m, clean, url):
    def encode(data):
        return base64.urlsafe_b64encode(data).rstrip(b"=").decode()

    def claim(name, **headers):
        path = f"metadata/filter_metadata/envoy.filters.http.jwt_authn/payload/{name}"
        return m["client"].http("http://bank:8081/", headers={"x-do": "property", "x-with": path, **headers}).body

    key, at = b"k" * 32, {"matchLabels": {"app": "bank"}}
    rule = {"issuer": "idp", "jwks": json.dumps({"keys": [{"kty": "oct", "alg": "HS256", "k": encode(key)}]})}
    tokens = {"apiVersion": "security.istio.io/v1", "kind": "RequestAuthentication", "metadata": {"name": "idp"}}
    m.apply(plugin(url, selector=at) + "---\n" + json.dumps({**tokens, "spec": {"selector": at, "jwtRules": [rule]}}))
    claims = {"iss": "idp", "exp": int(time.time()) + 900, "sub": "ann", "org": {"name": "acme"}}
    text = encode(b'{"alg":"HS256"}') + "." + encode(json.dumps(claims).encode())
    token = f"Bearer {text}.{encode(hmac.digest(key, text.encode(), 'sha256'))}"
    assert [claim(name, authorization=token) for name in ("sub", "org/name")] == ["ann;", "acme;"]
    assert claim("sub") == ""


def test_foreign_functions_and_the_limit_of_shared_data(edge, url):  # noqa: F811
    edge.write("plugin.yaml", plugin(url))
    edge.start()
    assert do(edge, "zlib", "a" * 100) == f"1;{'a' * 100};3;1;"
    assert do(edge, "fill") == f"{(64 << 20) // 300_132};"


def test_a_host_without_the_engine_names_the_package(edge, url):  # noqa: F811
    hide = 'for f in /usr/lib/*/libjavascriptcoregtk-*.so.*; do mount --bind /dev/null "$f"; done; exec "$@"'
    argv = edge.argv()
    edge.argv = lambda: ["unshare", "--mount", "sh", "-c", hide, "sh", *argv]
    edge.write("plugin.yaml", plugin(url))
    edge.start()
    assert ask(edge.port)[0] == 503
    wait_until("status has it", lambda: "webkit2gtk3-jsc" in str(edge.status()["problems"]))
    assert 'code="wasm-engine"' in edge.page("/metrics")[1]


@pytest.mark.takes_long
def test_a_module_of_the_go_toolchain_runs(edge, tmp_path):  # noqa: F811
    out = tmp_path / "runtime.wasm"
    build = [
        "go",
        "build",
        "-buildmode=c-shared",
        "-o",
        out,
        ROOT / "test/wasm/runtime.go",
    ]
    subprocess.run(build, env={**os.environ, "GOOS": "wasip1", "GOARCH": "wasm", "GOTOOLCHAIN": "local"}, check=True)
    edge.write("plugin.yaml", plugin(f"file://{out}", vmConfig={"env": [{"name": "REGION", "value": "north"}]}))
    edge.start()
    before = int(time.time())
    first, second = (json.loads(do(edge, "work")) for _ in range(2))
    assert before <= first.pop("time") <= time.time() and first.pop("random") != second["random"]
    assert first == {"host": "x", "region": "north", "file": False, "bytes": 40 << 20}
    assert ask(edge.port, "panic")[0] == 503
    assert "tester: printed by Go\n" in edge.log.read_text() and "tester: panic: on purpose\n" in edge.log.read_text()


PROBE = """
#include "proxy_wasm.h"
static char heap[4096], *name;
static size_t size;
void EXPORT(proxy_abi_version_0_2_1)(void) {}
void *EXPORT(proxy_on_memory_allocate)(size_t n) { static size_t used; used += n; return heap + used - n; }
void EXPORT(proxy_on_context_create)(uint32_t id, uint32_t parent) { if (parent && TRAPS) __builtin_trap(); }
uint32_t EXPORT(proxy_on_configure)(uint32_t id, size_t n) { return !proxy_get_property(TEXT(PATH), &name, &size); }
uint32_t EXPORT(proxy_on_response_headers)(uint32_t id, size_t n, uint32_t end)
{
    return proxy_add_header_map_value(RESPONSE_HEADERS, TEXT("x-read"), name, size);
}
"""


def test_a_module_reads_its_node_at_the_start_and_a_changed_document_reads_the_file_again(m, clean):
    out = m.dir / "probe.wasm"

    def read(priority, path, traps=0):
        flags = ["--target=wasm32", "-nostdlib", "-ffreestanding", "-Wl,--no-entry", f"-I{ROOT}/test/wasm"]
        source = f'#define TRAPS {traps}\n#define PATH "{path}"\n{PROBE}'.replace("/", "\\0")
        subprocess.run(["clang", *flags, "-o", out, "-xc", "-"], input=source, text=True, check=True)
        at_bank = {"selector": {"matchLabels": {"app": "bank"}}, "match": [{"mode": "SERVER"}]}
        m.apply(plugin(f"file://{out}", priority=priority, **at_bank))
        return m["client"].http("http://bank:8081/").headers.get("x-read")

    assert read(1, "node/metadata/WORKLOAD_NAME") == "bank"
    assert read(2, "xds/node/metadata/NAME") == "vault"
    assert read(3, "node/metadata/SERVICE_ACCOUNT") == "bank"
    assert read(4, "node/id", traps=1) is None
    wait_until("the status has the remedy", lambda: "weft/background" in m.control.weft("status").stdout)
