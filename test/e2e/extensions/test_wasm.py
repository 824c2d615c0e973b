"""WebAssembly extensions through a real agent: test/wasm/tester.c does what the header x-do says."""

import base64
import contextlib
import hashlib
import io
import json
import socket
import subprocess
import tarfile
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import fixtures.wasm
import pytest
from fixtures.standalone import ENTRY, apps  # noqa: F401 (a fixture)
from fixtures.wasm import MODULE, ask, plugin
from mesh import PATIENCE, PYTHON, wait_until

SDK = ("@solo-io/proxy-runtime@0.1.8", "assemblyscript@0.14.9")
LOGIN = "Basic " + base64.b64encode(b"ann:secret").decode()
CREDENTIAL = """apiVersion: weft/v1
kind: Credential
metadata: {name: images}
spec: {registry: {username: ann, password: secret}}
---
"""


engine = fixtures.wasm.engine


edge = fixtures.wasm.edge


def test_a_module_edits_requests_and_answers_them(edge, apps):  # noqa: F811
    edge.write("plugin.yaml", plugin())
    edge.start()
    status, headers, body = ask(edge.port, "property", **{"x-secret": "1"})
    seen = {name.lower(): value for name, value in json.loads(body)["headers"]}
    assert status == 200 and headers["x-seen"] == "yes" and seen["x-tested"] == "yes" and "x-secret" not in seen
    assert seen["x-source"].startswith("127.0.0.1:")
    status, headers, body = ask(edge.port, "deny")
    assert (status, body, headers["x-weft"]) == (403, "no entry", "xy")
    assert json.loads(ask(edge.port, body="hello")[2])["body"] == "hello!"
    cluster = next(c["name"] for c in json.loads(edge.page("/clusters")[1])["clusters"] if "app.test" in c["name"])
    status, _, body = ask(edge.port, "call", **{"x-cluster": cluster})
    assert status == 200 and ["x-checked", "yes"] in json.loads(body)["headers"]
    assert ask(edge.port, "call", **{"x-cluster": "none"})[0] == 401
    assert "wasm_tester_requests 5" in edge.page("/metrics")[1]
    status, _, body = ask(edge.port, "deny-body", "secret")  # its head has gone on to the application
    assert (status, body) == (403, "not this body")


def test_a_cluster_by_a_name_of_the_modules_own_is_mapped_or_reported(edge, apps):  # noqa: F811
    edge.write("plugin.yaml", plugin())
    edge.start()
    assert ask(edge.port, "call", **{"x-cluster": "httpbin"})[0] == 401
    assert "wasm-cluster" in json.loads(edge.page("/status")[1])["problemCodes"]
    cluster = next(c["name"] for c in json.loads(edge.page("/clusters")[1])["clusters"] if "app.test" in c["name"])
    named = f"{{name: tester, annotations: {{weft/clusters: 'httpbin=app.test:{cluster.split('|')[1]}'}}}}"
    edge.write("plugin.yaml", plugin().replace("{name: tester}", named))
    edge.wait_revision(2)
    assert ask(edge.port, "call", **{"x-cluster": "httpbin"})[0] == 200
    assert "wasm_tester_requests 2" in edge.page("/metrics")[1]  # the new process adds to the count of the old one
    wait_until("the problem ends", lambda: "wasm-cluster" not in json.loads(edge.page("/status")[1])["problemCodes"])


def test_a_module_that_fails_ends_and_its_strategy_holds(edge):
    edge.write("plugin.yaml", plugin())
    edge.start()
    assert ask(edge.port)[0] == 200
    assert ask(edge.port, "loop")[0] == 503 == ask(edge.port)[0]  # FAIL_CLOSE
    wait_until("the cause is logged", lambda: "processor time" in edge.log.read_text())
    edge.write("plugin.yaml", plugin(failStrategy="FAIL_OPEN"))
    edge.wait_revision(2)
    assert "x-seen" in ask(edge.port)[1]
    assert ask(edge.port, "trap")[0] == 200
    status, headers, _ = ask(edge.port)
    assert status == 200 and "x-seen" not in headers
    edge.write("plugin.yaml", plugin(failStrategy="FAIL_RELOAD"))
    edge.wait_revision(3)
    assert ask(edge.port, "trap")[0] == 503
    wait_until("it is there again", lambda: "x-seen" in ask(edge.port)[1] and ask(edge.port)[0] == 200)


@pytest.mark.parametrize("do", ["trap", "loop", "recurse", "grow", "bad-path", "no-module"])
@pytest.mark.parametrize("strategy", ["FAIL_CLOSE", "FAIL_OPEN"])
def test_a_failure_passes_a_request_only_if_asked_and_with_a_flag(edge, tmp_path, do, strategy):
    log = tmp_path / "access.log"
    edge.write("agent.ini", (edge.dir / "agent.ini").read_text() + f"access_log = {log}\n")
    url = f"file://{tmp_path / 'absent.wasm' if do == 'no-module' else MODULE}"
    edge.write("plugin.yaml", plugin(url, failStrategy=strategy))
    edge.start()
    assert ask(edge.port, do)[0] == (200 if strategy == "FAIL_OPEN" else 503)
    wait_until("the request is logged", lambda: log.exists() and log.read_text().endswith("\n"))
    assert (" FO " in log.read_text()) == (strategy == "FAIL_OPEN")


def test_a_body_beyond_the_limit_is_refused_even_with_fail_open(edge):
    edge.write("plugin.yaml", plugin(failStrategy="FAIL_OPEN"))
    edge.start()
    assert ask(edge.port, "buffer-body", "x" * (1 << 20))[0] == 200
    with contextlib.suppress(ConnectionError):  # the agent may close before all is sent
        assert ask(edge.port, "buffer-body", "x" * (2 << 20))[0] == 413


def test_a_restarted_module_does_not_pass_the_rest_of_a_request(edge):
    edge.write("plugin.yaml", plugin(failStrategy="FAIL_RELOAD"))
    edge.start()
    with socket.create_connection(("127.0.0.1", edge.port), PATIENCE) as s:
        s.sendall(b"POST / HTTP/1.1\r\nHost: x\r\nx-do: deny-body\r\nTransfer-Encoding: chunked\r\n\r\n")
        wait_until("the module has the headers", lambda: "wasm_tester_requests 1" in edge.page("/metrics")[1])
        assert ask(edge.port, "trap")[0] == 503
        wait_until("it has restarted", lambda: ask(edge.port)[0] == 200)
        s.sendall(b"6\r\nsecret\r\n0\r\n\r\n")
        with contextlib.suppress(ConnectionError):
            assert s.recv(100) == b""


def test_a_call_with_too_long_a_response_fails(edge):
    class Long(BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(b"x" * size)

    with ThreadingHTTPServer(("127.0.0.1", 0), Long) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        edge.write("long.yaml", ENTRY.format(name="long", location="MESH_EXTERNAL", port=server.server_port, more=""))
        edge.write("plugin.yaml", plugin())
        edge.start()
        cluster = next(c["name"] for c in json.loads(edge.page("/clusters")[1])["clusters"] if "long.test" in c["name"])
        for size, status in ((1 << 20, 200), ((1 << 20) + 1, 401)):  # noqa: B007 (Long reads it)
            assert ask(edge.port, "call", **{"x-cluster": cluster})[0] == status
        server.shutdown()


def test_content_length_stays_unless_the_module_resizes_the_body(edge):
    def received(do, size):
        status, headers, body = ask(edge.port, do, "x" * size)
        assert status == 200 and headers["content-length"] == str(len(body))
        seen = json.loads(body)
        return {k.lower(): v for k, v in seen["headers"]}.get("content-length"), seen["body_bytes"]

    edge.write("plugin.yaml", plugin())
    edge.start()
    for size in (1, 100_000, 3 << 20):
        assert received("read-body", size) == (str(size), size)
    assert received("buffer-body", 500_000) == ("500000", 500_000)
    assert received("", 5) == ("6", 6)
    assert received("resize-end-properly", 3 << 20) == (None, (3 << 20) + 1)
    with pytest.raises(ConnectionError):
        ask(edge.port, "resize-end", "x" * (3 << 20))
    assert "without removing content-length" in edge.log.read_text()


def test_a_failed_module_shows_in_the_log_and_in_status(edge):
    edge.write("plugin.yaml", plugin())
    edge.start()
    assert ask(edge.port)[0] == 200 and edge.status()["problems"] == []
    assert ask(edge.port, "panic")[0] == 503
    assert "panicked at line 7" in edge.log.read_text()
    wait_until("status has it", lambda: "WasmPlugin default/tester has failed" in str(edge.status()["problems"]))
    edge.write("plugin.yaml", plugin(failStrategy="FAIL_RELOAD"))
    edge.wait_revision(2)
    assert ask(edge.port, "panic")[0] == 503
    wait_until("it has recovered", lambda: ask(edge.port)[0] == 200 and edge.status()["problems"] == [])


class Registry(BaseHTTPRequestHandler):
    """A module as a file and in an image, for those who have fetched a token."""

    protocol_version = "HTTP/1.1"
    asked = []

    def log_message(self, *_):
        pass

    def reply(self, status, body=b"", **headers):
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def do_GET(self):
        module = MODULE.read_bytes()
        packed = io.BytesIO()
        with tarfile.open(fileobj=packed, mode="w:gz") as tar:
            member = tarfile.TarInfo("plugin.wasm")
            member.size, member.mtime = len(module), 0
            tar.addfile(member, io.BytesIO(module))
        layer = self.server.layer = getattr(self.server, "layer", None) or packed.getvalue()
        digest = "sha256:" + hashlib.sha256(layer).hexdigest()
        here = f"http://{self.headers['Host']}"
        self.asked.append(self.path)
        if self.path == "/plain.wasm":
            self.reply(200, module)
        elif self.path == "/moved.wasm":
            self.reply(302, Location="/plain.wasm")
        elif self.path.startswith("/token?") and "private" in self.path and self.headers["Authorization"] != LOGIN:
            self.reply(401)
        elif self.path.startswith("/token?"):
            self.reply(200, b'{"token": "let-me-in"}')
        elif self.headers["Authorization"] != "Bearer let-me-in":
            self.reply(401, WWW_Authenticate=f'Bearer realm="{here}/token",service="here"')
        elif self.path in ("/v2/plugins/tester/manifests/v1", "/v2/private/tester/manifests/v1"):
            kind = "application/vnd.docker.image.rootfs.diff.tar.gzip"
            self.reply(200, json.dumps({"layers": [{"mediaType": kind, "digest": digest}]}).encode())
        elif self.path in (f"/v2/plugins/tester/blobs/{digest}", f"/v2/private/tester/blobs/{digest}"):
            self.reply(200, layer)
        else:
            self.reply(404)


@pytest.fixture
def registry():
    Registry.asked = []
    server = ThreadingHTTPServer(("127.0.0.1", 0), Registry)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    yield f"127.0.0.1:{server.server_port}"
    server.shutdown()
    server.server_close()


def test_modules_come_from_servers_and_stay_on_disk(edge, registry):
    edge.write(
        "plugin.yaml", plugin(f"http://{registry}/moved.wasm", sha256=hashlib.sha256(MODULE.read_bytes()).hexdigest())
    )
    edge.start()
    assert ask(edge.port, "deny")[0] == 403
    edge.stop()
    edge.start()
    assert ask(edge.port, "deny")[0] == 403 and Registry.asked.count("/plain.wasm") == 1
    edge.stop()
    edge.start(WEFT_STATE_DIR="/dev/null/state")  # a disk that takes nothing
    assert ask(edge.port, "deny")[0] == 403 and Registry.asked.count("/plain.wasm") == 2
    edge.write("plugin.yaml", plugin(f"oci://{registry}/plugins/tester:v1"))
    edge.wait_revision(2)
    assert ask(edge.port, "deny")[0] == 403 and any(
        path.startswith("/token?service=here&scope=") for path in Registry.asked
    )
    edge.write("plugin.yaml", plugin(f"oci://{registry}/private/tester:v1"))
    edge.wait_revision(3)
    assert ask(edge.port)[0] == 503
    edge.write("plugin.yaml", CREDENTIAL + plugin(f"oci://{registry}/private/tester:v1", imagePullSecret="images"))
    edge.wait_revision(4)
    assert ask(edge.port, "deny")[0] == 403
    edge.write("plugin.yaml", plugin(f"http://{registry}/plain.wasm", sha256="0" * 64))
    edge.wait_revision(5)
    assert ask(edge.port)[0] == 503
    wait_until("the log tells", lambda: "has the SHA-256" in edge.log.read_text())


def test_a_registry_without_tls_serves_only_pinned_images(m, clean):
    def put(kind, data, name=None):
        digest = "sha256:" + hashlib.sha256(data).hexdigest()
        (folder / kind).mkdir(parents=True, exist_ok=True)
        (folder / kind / (name or digest)).write_bytes(data)
        return digest

    def status(**more):
        m.apply(plugin(f"oci://{m.control.ip4}:5000/a:1", selector={"matchLabels": {"app": "bank"}}, **more))
        return m["client"].http("http://bank:8081/", headers={"x-do": "deny"}).status

    folder = m.control.dir / "v2/a"
    layer = {"mediaType": "application/wasm", "digest": put("blobs", MODULE.read_bytes())}
    manifest = put("manifests", json.dumps({"layers": [layer]}).encode())
    index = put("manifests", json.dumps({"manifests": [{"digest": manifest}]}).encode(), "1")
    m.control.start("registry", PYTHON, "-m", "http.server", "-d", m.control.dir, "5000")
    wait_until("the registry listens", lambda: m.control.listens(5000))
    assert [status(sha256=digest[7:]) for digest in (manifest, index, layer["digest"])] == [403, 403, 503]
    assert status() == 503


REDIRECT = """
import http.server
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(302)
        self.send_header("location", "http:/" + self.path)
        self.end_headers()
http.server.HTTPServer(("", 5001), Handler).serve_forever()
"""


def test_a_server_cannot_redirect_a_download_to_loopback(m, clean):
    def status(ip):
        url = f"http://{m.control.ip4}:5001/{ip}:5002/{MODULE.name}"
        m.apply(plugin(url, selector={"matchLabels": {"app": "bank"}}))
        return m["client"].http("http://bank:8081/", headers={"x-do": "deny"}).status

    host = m["vault"]
    m.control.start("redirect", PYTHON, "-c", REDIRECT)
    host.start("files", PYTHON, "-m", "http.server", "-d", MODULE.parent, "5002")
    wait_until("both listen", lambda: m.control.listens(5001) and host.listens(5002))
    assert [status(host.ip4), status("127.0.0.1")] == [403, 503]


@pytest.mark.takes_long
def test_a_module_of_a_public_sdk_runs(edge):
    where = MODULE.parent / "npm-wasm"
    run = dict(cwd=where, check=True, capture_output=True, timeout=180)
    where.mkdir(exist_ok=True)
    subprocess.run(["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts", "--prefix", ".", *SDK], **run)
    (where / "sdk.ts").write_text((MODULE.parents[1] / "test/wasm/sdk.ts").read_text())
    subprocess.run(
        [
            "node",
            "node_modules/assemblyscript/bin/asc",
            "sdk.ts",
            "-b",
            "sdk.wasm",
            "--use",
            "abort=abort_proc_exit",
            "--optimize",
        ],
        **run,
    )
    edge.write("plugin.yaml", plugin(f"file://{where}/sdk.wasm", pluginName="sdk", pluginConfig={"hello": 1}))
    edge.start()
    status, headers, body = ask(edge.port)
    assert status == 200 and headers["x-seen"] == "yes" and ["x-tested", '{"hello":1}'] in json.loads(body)["headers"]
    assert ask(edge.port, "deny")[::2] == (403, "no entry")
    wait_until("it logs", lambda: "sdk was here" in edge.log.read_text())


def test_a_module_calls_a_service_that_its_host_has_never_called(m, clean):
    m.apply(plugin(selector={"matchLabels": {"app": "bank"}}, match=[{"mode": "SERVER"}]))
    cluster = "outbound|8080||web.default.svc.cluster.local"
    assert cluster not in m["vault"].page("/clusters")[1]
    answer = wait_until(
        "the module is there",
        lambda: [
            a
            for a in m["client"].many("http://bank:8081/", 1, headers={"x-do": "call", "x-cluster": cluster})
            if "x-checked" in a.body
        ],
    )[0]
    assert answer.status == 200 and answer.headers["x-seen"] == "yes"
    assert cluster in m["vault"].page("/clusters")[1]
