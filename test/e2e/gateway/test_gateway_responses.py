"""Compression and error pages of a gateway, as curl sees them."""

import http.client
import http.server
import json
import random
import subprocess
import threading
import types
import zlib

import pytest
from fixtures.certificates import authority, leaf
from fixtures.standalone import ENTRY, Edge
from mesh import PATIENCE, binary, free_port

TEXT = b"".join(b"line %d\n" % i for i in range(2000))
LARGE = random.Random(1).randbytes(1 << 20).hex().encode()
PAGE = "<h1>We will be back</h1>\n" * 20
ALL = ["zstd", "br", "gzip"]
SITES = {
    "*.test": {
        "weft/compression": "zstd, br, gzip",
        "weft/error-page-5xx": PAGE,
        "weft/error-page-504": "late",
        "weft/error-page-404": "missing",
        "weft/error-page-403": "refused",
    },
    "plain.test": {},
    "api.test": {
        "weft/compression": "gzip",
        "weft/compression-types": "application/*",
        "weft/intercept-errors": "true",
        "weft/error-page-5xx": "[500]",
        "weft/error-content-type": "application/json",
    },
}
SCRIPT = """
function envoy_on_response(r)
  if r:headers():get("x-script") then r:body():setBytes(string.upper(r:body():getBytes(0, r:body():length()))) end
end
"""


def document(version, kind, name, spec, annotations=None):
    metadata = {"name": name, "annotations": annotations or {}}
    return json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec}) + "\n---\n"


def gateway(name, servers, annotations):
    return document("networking.istio.io/v1", "Gateway", name, {"servers": servers}, annotations)


class Application(http.server.BaseHTTPRequestHandler):
    """The request's x-reply-NAME headers become headers of the response."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    proceed = threading.Semaphore(0)

    def begin(self, framing):
        self.send_response(int(self.headers.get("x-status", 200)))
        asked = {k[8:]: v for k, v in self.headers.items() if k.startswith("x-reply-")}
        for field in {"content-type": "text/plain; charset=utf-8", **framing, **asked}.items():
            self.send_header(*field)
        self.end_headers()

    def reply(self, body):
        self.begin({"content-length": len(body)})
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self):
        if self.path == "/unchanged":
            self.send_response(304)
            self.send_header("etag", '"1"')
            return self.end_headers()
        if self.path not in ("/pieces", "/cut"):
            return self.reply({"/short": b"short"}.get(self.path, TEXT))
        self.begin({"transfer-encoding": "chunked"})
        self.wfile.write(b"5\r\nfirst\r\n")
        if self.path == "/cut":
            self.close_connection = True
        elif self.proceed.acquire(timeout=2 * PATIENCE):
            self.wfile.write(b"4\r\nlast\r\n0\r\nx-end: 1\r\n\r\n")

    do_HEAD = do_GET

    def do_POST(self):
        self.reply(self.rfile.read(int(self.headers["content-length"])))

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module", params=["without extensions", "with a script"])
def edge(tmp_path_factory, request):
    where = tmp_path_factory.mktemp("gateway-responses")
    app = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Application)
    threading.Thread(target=app.serve_forever, args=(0.05,), daemon=True).start()
    leaf(authority(where / "ca"), "a", "DNS:*.test", where / "certs")
    tls = {"mode": "SIMPLE", "serverCertificate": f"{where}/certs/a.crt", "privateKey": f"{where}/certs/a.key"}
    e = Edge(where)
    e.ports, e.has_script = {"http": free_port(), "https": free_port()}, request.param == "with a script"
    text = ENTRY.format(name="app", location="MESH_EXTERNAL", port=app.server_port, more="")
    for i, (host, annotations) in enumerate(SITES.items()):
        text += gateway(
            f"g{i}",
            [
                {
                    "port": {"number": port, "name": name, "protocol": name.upper()},
                    "bind": "127.0.0.1",
                    "hosts": [host],
                    **({"tls": tls} if name == "https" else {}),
                }
                for name, port in e.ports.items()
            ],
            annotations,
        )
    to_app = [{"destination": {"host": "app.test"}}]
    text += document(
        "networking.istio.io/v1",
        "VirtualService",
        "v",
        {
            "hosts": ["a.test", "plain.test", "api.test"],
            "gateways": ["g0", "g1", "g2"],
            "http": [
                {"match": [{"uri": {"exact": "/down"}}], "route": [{"destination": {"host": "nowhere.test"}}]},
                {
                    "match": [{"uri": {"exact": "/late"}}],
                    "route": to_app,
                    "fault": {"abort": {"httpStatus": 504, "percentage": {"value": 100}}},
                },
                {
                    "match": [{"uri": {"exact": "/direct"}}],
                    "directResponse": {"status": 503, "body": {"string": "mine"}},
                },
                {"route": to_app},
            ],
        },
    )
    text += document(
        "security.istio.io/v1",
        "AuthorizationPolicy",
        "p",
        {"action": "DENY", "rules": [{"to": [{"operation": {"paths": ["/denied"]}}]}]},
    )
    if e.has_script:
        text += document("extensions.istio.io/v1alpha1", "TrafficExtension", "s", {"lua": {"inlineCode": SCRIPT}})
    e.write("services.d/edge.ini", "[gateway edge]\n")
    e.write("all.yaml", text.removesuffix("---\n"))
    yield e.start()
    e.stop()
    app.shutdown()
    app.server_close()


def curl(edge, path, *more, accept=None, host="a.test", scheme="https", body=None, headers=None):
    fields = {**({"accept-encoding": accept} if accept else {}), **(headers or {})}
    r = subprocess.run(
        [
            "curl",
            "-sk",
            "--max-time",
            str(PATIENCE),
            "--connect-to",
            f"::127.0.0.1:{edge.ports[scheme]}",
            "-w",
            "%{stderr}%{http_code} %{size_download} %{header_json}",
            *more,
            *(["--compressed"] if accept else []),
            *(["--data-binary", "@-"] if body is not None else []),
            *(f"-H{k}: {v}" for k, v in fields.items()),
            f"{scheme}://{host}{path}",
        ],
        capture_output=True,
        input=body,
    )
    status, size, got = r.stderr.split(b" ", 2)
    got = {k: ", ".join(v) for k, v in json.loads(got).items()}
    return types.SimpleNamespace(
        code=r.returncode,
        status=int(status),
        size=int(size),
        headers=got,
        body=r.stdout,
        coding=got.get("content-encoding"),
    )


@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
def test_curl_decodes_each_coding(edge, version):
    for coding in ALL:
        for body in (TEXT, LARGE):
            r = curl(edge, "/", version, accept=coding, body=body)
            assert (r.code, r.coding, r.headers["vary"]) == (0, coding, "accept-encoding")
            assert r.body == body and r.size < len(body) * 0.7


def test_the_weights_of_the_client_choose_the_coding(edge):
    expected = {
        "gzip, deflate, br, zstd": "zstd",
        "GZIP": "gzip",
        "gzip, br;q=0.9": "gzip",
        "*": "zstd",
        "*, zstd;q=0": "br",
        "gzip;q=0": None,
        "deflate": None,
        "identity, gzip;q=0.5": None,
        "gzip;q=2": None,
        "br ; q=0.001": "br",
        None: None,
    }
    assert {accept: curl(edge, "/", accept=accept).coding for accept in expected} == expected
    assert curl(edge, "/").headers["vary"] == "accept-encoding"


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_each_host_has_the_settings_of_its_own_gateway(edge, scheme):
    def coding(host, kind):
        return curl(edge, "/", accept="*", host=host, scheme=scheme, headers={"x-reply-content-type": kind}).coding

    hosts = ["a.test", "plain.test", "api.test"]
    assert [coding(host, "text/html") for host in hosts] == ["zstd", None, None]
    assert [coding(host, "application/x-mine") for host in hosts] == [None, None, "gzip"]
    assert [curl(edge, "/down", host=host, scheme=scheme).body for host in hosts] == [PAGE.encode(), b"", b"[500]"]


def test_some_responses_are_never_compressed(edge):
    for name, value in [
        ("x-reply-content-type", "text/event-stream"),
        ("x-reply-content-type", "image/png"),
        ("x-reply-cache-control", "public, No-Transform"),
        ("x-reply-x-accel-buffering", "no"),
        ("x-status", "206"),
    ]:
        r = curl(edge, "/", accept="gzip", headers={name: value})
        assert (r.coding, r.size, r.body) == (None, len(TEXT), TEXT), value
    assert curl(edge, "/", accept="gzip", headers={"x-reply-content-encoding": "identity"}).coding == "identity"
    assert curl(edge, "/short", accept="gzip").coding is None
    r = curl(edge, "/", "--head", accept="gzip")
    assert (r.code, r.coding, r.headers["content-length"]) == (0, None, str(len(TEXT)))


def test_a_304_has_the_etag_and_vary_of_its_200(edge):
    def ask(tag, **more):
        r = curl(edge, "/unchanged", headers={"if-none-match": tag}, **more)
        assert (r.code, r.status, r.coding) == (0, 304, None)
        return r.headers["etag"], r.headers.get("vary")

    assert ask('W/"1"', accept="gzip") == ('W/"1"', "accept-encoding")
    assert ask('"0", "1"', accept="gzip") == ask('"1"') == ('"1"', "accept-encoding")
    assert ask('W/"1"', accept="gzip", host="plain.test") == ('"1"', None)


def test_headers_describe_the_compressed_body(edge):
    r = curl(
        edge,
        "/",
        "--http1.0",
        accept="gzip",
        scheme="http",
        headers={
            "x-reply-etag": '"1"',
            "x-reply-accept-ranges": "bytes",
            "x-reply-vary": "origin",
            "x-reply-x-script": "1",
        },
    )
    assert (r.headers["etag"], r.headers["vary"]) == ('W/"1"', "origin, accept-encoding")
    assert not {"accept-ranges", "content-length"} & set(r.headers)
    assert r.body == (TEXT.upper() if edge.has_script else TEXT)


@pytest.mark.parametrize("coding", ALL)
def test_a_piece_does_not_wait_for_the_next(edge, coding):
    with subprocess.Popen(
        [
            "curl",
            "-sN",
            "--max-time",
            str(PATIENCE),
            "--compressed",
            "-H",
            "host: a.test",
            "-H",
            f"accept-encoding: {coding}",
            "-w",
            " %header{content-encoding}",
            f"http://127.0.0.1:{edge.ports['http']}/pieces",
        ],
        stdout=subprocess.PIPE,
    ) as p:
        assert p.stdout.read(5) == b"first"
        Application.proceed.release()
        assert p.stdout.read() == b"last " + coding.encode()
    assert curl(edge, "/cut", accept=coding).code != 0


def test_bodies_are_complete_and_encoders_are_returned(edge):
    c = http.client.HTTPConnection("127.0.0.1", edge.ports["http"], timeout=PATIENCE)
    for path in ["/"] * 130 + ["/pieces"]:  # more than a worker has encoders; the last ends with trailers
        if path == "/pieces":
            Application.proceed.release()
        c.request("GET", path, headers={"host": "a.test", "accept-encoding": "gzip"})
        assert zlib.decompress(c.getresponse().read(), 31) == (TEXT if path == "/" else b"firstlast")
    c.close()


@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
def test_pages_replace_the_errors_of_the_gateway(edge, version):
    def seen(path, **more):
        r = curl(edge, path, version, **more)
        assert r.code == 0
        return r.status, r.body.decode()

    assert seen("/down") == seen("/down", accept="br") == (503, PAGE)
    assert seen("/late") == (504, "late")
    assert seen("/denied") == (403, "refused")
    assert seen("/", host="unrouted.test") == (404, "missing")
    assert seen("/direct") == (503, "mine")
    assert seen("/short", headers={"x-status": "500"}) == (500, "short")
    assert seen("/down", headers={"content-type": "application/grpc"}, body=b"")[1] == ""
    r = curl(edge, "/down", version, "--head")
    assert (r.code, r.status, r.size, r.headers["content-type"]) == (0, 503, 0, "text/html; charset=utf-8")


@pytest.mark.parametrize("version", ["--http1.1", "--http2"])
def test_pages_can_replace_the_errors_of_applications(edge, version):
    r = curl(
        edge,
        "/",
        version,
        host="api.test",
        headers={
            "x-status": "502",
            "x-reply-retry-after": "7",
            "x-reply-content-encoding": "gzip",
            "x-reply-etag": '"1"',
        },
    )
    assert (r.code, r.status, r.body, r.coding) == (0, 502, b"[500]", None)
    assert (r.headers["content-type"], r.headers["retry-after"], "etag" in r.headers) == (
        "application/json",
        "7",
        False,
    )
    assert curl(edge, "/direct", version, host="api.test").body == b"[500]"
    assert curl(edge, "/short", version, host="api.test", headers={"x-status": "404"}).body == b"short"


@pytest.mark.parametrize(
    "annotations, is_refused, message",
    [
        ({"weft/compression": "gzip, deflate"}, True, "a list of zstd, br and gzip"),
        ({"weft/compression": ""}, True, "a list of zstd, br and gzip"),
        ({"weft/compression": "gzip", "weft/compression-types": "html"}, True, "a list such as"),
        ({"weft/error-page-302": "x"}, True, "from 400 to 599"),
        ({"weft/error-page-500": "x" * 65537}, True, "65536 bytes"),
        ({"weft/error-page-500": "x", "weft/error-content-type": "text/html;\r\nx: y"}, True, "a content type"),
        ({"weft/error-page-500": "x", "weft/intercept-errors": "yes"}, True, "true or false"),
        ({"weft/intercept-errors": "true"}, False, "no effect without weft/error-page-"),
        ({"weft/compression-types": "text/*"}, False, "no effect without weft/compression"),
        ({"weft/compresion": "gzip"}, False, "did you mean weft/compression?"),
    ],
)
def test_mistakes_in_annotations_are_reported(tmp_path, annotations, is_refused, message):
    servers = [{"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": ["*"]}]
    (tmp_path / "g.yaml").write_text(gateway("g", servers, annotations).removesuffix("---\n"))
    r = subprocess.run([binary(), "lint", "-f", tmp_path / "g.yaml"], capture_output=True, text=True)
    assert message in " ".join((r.stdout + r.stderr).split())
    assert (r.returncode != 0) == is_refused
