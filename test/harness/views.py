"""What authorizers, scripts and modules see of the same requests, behind weft and behind Envoy.

The host `web` has a port for each observer. `outside` calls it in plain text, and `shop` through its own proxy, with
mutual TLS. Envoy is configured as Istio configures sidecars.

    views.py      records Envoy's views anew
"""

import concurrent.futures
import http.client
import json
import pathlib
import re
import socket
import subprocess
import urllib.parse

import h2.config
import h2.connection
import h2.events
import npm
import real_envoy
from mesh import APP, MOCKS, PATIENCE, ROOT, Failed, Host, Mesh, wait_until

RECORDING = ROOT / "test/tables/envoy_views.jsonl"
SCRIPT = ROOT / "test/wasm/reporter.lua"
PORTS = {"check": 8081, "check-with-body": 8082, "http-check": 8083, "script": 8084, "module": 8085}
SIDE, CLOSED, GRPC_AUTHORIZER, HTTP_AUTHORIZER = 9000, 9001, 9002, 9003
BODY_BYTES = 8  # that an authorizer gets
ASKED = ["x-twice", "cookie", "content-length", "transfer-encoding", "expect", "upgrade", "connection", "te", "x-empty"]
View = dict[str, str]


def cluster_name(port: int) -> str:
    return f"outbound|{port}||side.test"


def http1(line: str, *headers: str, body: str = "", host: str = "web") -> bytes:
    return "\r\n".join([f"{line} HTTP/1.1", f"Host: {host}", *headers, "", body]).encode("latin1")


def http2(method: str, *headers: tuple[str, str], body: bytes | None = None, trailers: tuple = ()) -> tuple:
    pseudo = [(":method", method), (":scheme", "http"), (":authority", "web"), (":path", "/status/200")]
    return [*pseudo, *headers], body, trailers


GET, POST, CHUNKED = "GET /status/200", "POST /status/200", "Transfer-Encoding: chunked"
ORDINARY = ("User-Agent: test", "Referer: http://a/", "X-Request-Id: 7", "X-Properties: 1")
REQUESTS = {
    "get": http1("GET /status/200?a=1&b=%20", *ORDINARY),
    "post": http1(POST, "Content-Length: 5", "X-Properties: 1", body="hello"),
    "mutual": http1(POST, "Content-Length: 5", *ORDINARY, body="hello"),
    "empty post": http1(POST, "Content-Length: 0"),
    "post without a length": http1(POST),
    "long body": http1(POST, "Content-Length: 12", body="hello, world"),
    "binary body": http1(POST, "Content-Length: 3", body="a\xff\0"),
    "chunked": http1(POST, CHUNKED, body="5\r\nhello\r\n0\r\n\r\n"),
    "expect": http1(POST, "Content-Length: 5", "Expect: 100-continue", body="hello"),
    "repeated": http1(GET, "X-Twice: 1", "Cookie: a=1", "X-Twice: 2", "Cookie: b=2", "X-Empty:"),
    "not UTF-8": http1(GET, "X-Twice: caf\xe9"),
    "hop by hop": http1(GET, "Connection: keep-alive, x-hop", "X-Hop: 1", "Keep-Alive: timeout=5", "TE: trailers"),
    "websocket": http1(GET, "Connection: Upgrade", "Upgrade: websocket"),
    "websocket of Firefox": http1(GET, "Connection: keep-alive, upgrade", "Upgrade: websocket"),
    "odd target": http1("GET http://web/a/../status/./200?"),
    "forwarded": http1(GET, "X-Forwarded-For: 192.0.2.7", "X-Forwarded-Proto: https", "X-Properties: 1"),
    "forged": http1(GET, "X-Envoy-Auth-Partial-Body: false", "X-Forwarded-Client-Cert: URI=spiffe://a/b"),
    "h2 get": http2("GET", ("cookie", "a=1"), ("cookie", "b=2"), ("x-properties", "1")),
    "h2 post": http2("POST", ("content-length", "5"), body=b"hello"),
    "h2 empty post": http2("POST", ("content-length", "0")),
    "h2 trailers": http2("POST", ("te", "trailers"), body=b"hello", trailers=(("x-sum", "1"),)),
}
# Only for scripts and modules.
RESPONSES = {
    "head": http1("HEAD /bytes/5"),
    "empty response": http1("GET /bytes/0"),
    "chunked response": http1("GET /chunked/2"),
    "no response": http1("POST /close", "Content-Length: 1", "X-Properties: 1", body="1"),
}
CALLS = {
    f"call {name}": http1(GET, f"X-Call: {cluster_name(port)} {path}")
    for name, port, path in (
        ("answered", SIDE, "/status/404"),
        ("empty", SIDE, "/bytes/0"),
        ("chunked", SIDE, "/chunked/2"),
        ("late", SIDE, "/delay/60"),
        ("closed", SIDE, "/close"),
        ("cut", HTTP_AUTHORIZER, "/cut"),
        ("refused", CLOSED, "/"),
        ("without an endpoint", 1, "/"),
        ("unknown", 2, "/"),
    )
}
THROUGH_SHOP = ("mutual", "no response")
# Writes what it is asked as authorizer.js does.
HTTP_AUTHORIZER_CODE = """
import http.server, json, os
class Note(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = self.rfile.read(int(self.headers["content-length"] or 0)).decode("latin1")
        headers = {name.lower(): " | ".join(self.headers.get_all(name)) for name in self.headers}
        with open(os.devnull if self.path == "/cut" else "asked.json", "a") as f:
            print(json.dumps({"line": self.requestline, "headers": headers, "body": body}), file=f)
        self.send_response(200)
        self.send_header("content-length", "5" if self.path == "/cut" else "0")
        self.end_headers()
    do_POST = do_GET
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Note).serve_forever()
"""

# ---- asking ----


def send_http2(s: socket.socket, headers: list, body: bytes | None, trailers: tuple) -> int:
    c = h2.connection.H2Connection(h2.config.H2Configuration(normalize_outbound_headers=False))
    c.initiate_connection()
    c.send_headers(1, headers, end_stream=body is None)
    if body is not None:
        c.send_data(1, body, end_stream=not trailers)
    if trailers:
        c.send_headers(1, trailers, end_stream=True)
    s.sendall(c.data_to_send())
    status = 0
    while data := s.recv(65536):
        for event in c.receive_data(data):
            if isinstance(event, h2.events.ResponseReceived):
                status = int(event.headers[0][1])
            if isinstance(event, (h2.events.StreamEnded, h2.events.StreamReset)):
                return status
    return 0


def send_http1(s: socket.socket, request: bytes) -> int:
    s.sendall(request)
    response = http.client.HTTPResponse(s, method=request.split()[0].decode())
    response.begin()
    response.read()
    return response.status


def send(caller: Host, address: tuple[str, int], request: bytes | tuple) -> int:
    def run() -> int:
        caller.enter()
        with socket.create_connection(address, PATIENCE) as s:
            return send_http1(s, request) if isinstance(request, bytes) else send_http2(s, *request)

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        return thread.submit(run).result()


def flatten(value: object, path: str = "") -> View:
    if not isinstance(value, dict) or not value:
        return {path: str(value)}
    return {k: v for key, child in value.items() for k, v in flatten(child, f"{path} {key}".strip()).items()}


def take_question(m: Mesh) -> View:
    file = m["web"].dir / "asked.json"
    questions = file.read_text().splitlines()
    file.write_text("")
    return flatten(json.loads(questions[0])) if len(questions) == 1 else {"questions": str(len(questions))}


def take_notes(caller: Host, ip: str, port: int) -> View:
    """By the way that the request took: Envoy has a script's variables once for each filter chain."""
    view: View = {}

    def has_ended() -> bool:
        for line in caller.http(f"http://{ip}:{port}/notes").body.splitlines():
            key, _, value = line.partition("\t")
            view[key] = f"{view[key]} | {value}" if key in view else value
        return "event end" in view

    wait_until("the request has ended", has_ended)
    return view


# Of what differs from run to run, only the form is kept: (key, value, replacement).
VARYING = (
    ("", r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}", "UUID"),
    ("", r"[0-9a-f]{64}", "SHA256"),
    ("", r"\w{3}, \d\d \w{3} \d{4} [\d:]{8} GMT", "DATE"),
    ("", r"BaseHTTP/\S+ Python/\S+", "APPLICATION"),
    ("", r"(?<=\d):[3-6]\d{4}$", ":PORT"),
    (r"source .* port_value|time (seconds|nanos)|service-time|(validFrom|expiration)Peer", r"^\d+$", "NUMBER"),
    (r"^request http id", r"^\d{10,}$", "NUMBER"),
    (r"source\.port|connection\.id|\.(time|duration|backend_latency|total_size)", r"^(%..|.){8}$", "8 BYTES"),
)


def steady(key: str, value: str) -> str:
    for keys, pattern, replacement in VARYING:
        if re.search(keys, key):
            value = re.sub(pattern, replacement, value)
    if key.startswith("at-") and re.fullmatch(r"(%..|.){4}(%00){4}", value):
        return f"number {int.from_bytes(urllib.parse.unquote_to_bytes(value), 'little')}"
    return value


def subject_of(request: str) -> tuple[str, ...]:
    """The beginnings of the keys that matter."""
    if request in CALLS:
        return ("call ",)
    if request.startswith("websocket"):  # which the application does not speak
        return ("request", "event request")
    return ("response", "event", "at-") if request in RESPONSES else ("",)


def observe(m: Mesh, observer: str, through_shop: str) -> dict[str, View]:
    """The view of each request. `through_shop` is the address at which shop calls web."""
    port, is_extension, views = PORTS[observer], observer in ("script", "module"), {}
    for name, request in (REQUESTS | RESPONSES | CALLS if is_extension else REQUESTS).items():
        caller, ip = (m["shop"], through_shop) if name in THROUGH_SHOP else (m["outside"], m["web"].ip4)
        status = send(caller, (ip, port), request)
        view = take_notes(caller, ip, port) if is_extension else take_question(m)
        if "request time seconds" in view:
            view.setdefault("request time nanos", "0")  # protobuf omits it at a full second
        wanted = subject_of(name) if is_extension else ("",)
        views[name] = {key: steady(key, value) for key, value in sorted(view.items()) if key.startswith(wanted)}
        views[name]["client status"] = str(status)
    return views


def add_hosts(m: Mesh) -> None:
    """The hosts without their proxies. Each gets the same address in each mesh."""
    web = m.host("web")
    m.host("shop"), m.host("outside")
    web.app("side", SIDE, APP).app("http-authorizer", HTTP_AUTHORIZER, "-c", HTTP_AUTHORIZER_CODE)
    (web.dir / "asked.json").touch()
    npm.install(npm.MODULES, npm.WHERE)
    npm.node(web, MOCKS / "authorizer.js", GRPC_AUTHORIZER, "asked.json", port=GRPC_AUTHORIZER)
    flags = "--target=wasm32 -O2 -nostdlib -ffreestanding -Wall -Wextra -Werror -Wl,--no-entry".split()
    subprocess.run(["clang", *flags, "-o", m.dir / "reporter.wasm", ROOT / "test/wasm/reporter.c"], check=True)


# ---- behind weft ----


def document(group: str, kind: str, name: str, spec: dict, namespace: str = "default") -> str:
    metadata = {"name": name, "namespace": namespace}
    return "---\n" + json.dumps({"apiVersion": group, "kind": kind, "metadata": metadata, "spec": spec}) + "\n"


def documents(m: Mesh) -> str:
    body = {"includeRequestBodyInCheck": {"maxRequestBytes": BODY_BYTES, "allowPartialMessage": True}}
    grpc, http = ({"service": "side.test", "port": p, "timeout": "30s"} for p in (GRPC_AUTHORIZER, HTTP_AUTHORIZER))
    providers = [
        {"name": "check", "envoyExtAuthzGrpc": grpc},
        {"name": "check-with-body", "envoyExtAuthzGrpc": grpc | body},
        {"name": "http-check", "envoyExtAuthzHttp": http | body | {"includeRequestHeadersInCheck": ASKED}},
    ]
    ports = {SIDE: "HTTP", CLOSED: "HTTP", GRPC_AUTHORIZER: "GRPC", HTTP_AUTHORIZER: "HTTP"}
    entry = {"hosts": ["side.test"], "resolution": "STATIC"}
    listed = [{"number": number, "name": f"p{number}", "protocol": protocol} for number, protocol in ports.items()]
    specs = [
        ("ServiceEntry", "side", entry | {"ports": listed, "endpoints": [{"address": "127.0.0.1"}]}),
        ("ServiceEntry", "empty", entry | {"ports": [{"number": 1, "name": "p1", "protocol": "HTTP"}]}),
    ]
    text = "".join(document("networking.istio.io/v1", *spec) for spec in specs)
    text += document(
        "mesh.istio.io/v1alpha1", "MeshConfig", "default", {"extensionProviders": providers}, "istio-system"
    )

    def at(name: str) -> dict:
        return {"selector": {"matchLabels": {"app": name}}}

    for name in (provider["name"] for provider in providers):
        spec = at(name) | {"action": "CUSTOM", "provider": {"name": name}, "rules": [{}]}
        text += document("security.istio.io/v1", "AuthorizationPolicy", name, spec)
    script = at("script") | {"lua": {"inlineCode": SCRIPT.read_text()}}
    text += document("extensions.istio.io/v1alpha1", "TrafficExtension", "script", script)
    module = at("module") | {"url": f"file://{m.dir}/reporter.wasm"}
    return text + document("extensions.istio.io/v1alpha1", "WasmPlugin", "module", module)


def start_weft(m: Mesh) -> None:
    add_hosts(m)
    m.server()
    web = m["web"].settings(workers=1)  # a script's variables belong to one worker
    for name, port in PORTS.items():
        web.service(name, port, protocol="http").app(name, port, APP)
    web.join()
    m["shop"].service("shop", 8080).join()
    m.apply(documents(m))
    web.settle()
    m.wait_service(m["outside"], f"http://{web.ip4}:{PORTS['module']}/notes", good=lambda a: a.body == "")


def of_weft(m: Mesh, observer: str) -> dict[str, View]:
    return observe(m, observer, m["shop"].resolve(observer)[0])


# ---- behind Envoy ----


def typed(kind: str, **fields: object) -> dict:
    config = {"@type": f"type.googleapis.com/envoy.extensions.{kind}", **fields}
    return {"name": kind, "typed_config": config}


def address(ip: str, port: int) -> dict:
    return {"socket_address": {"address": ip, "port_value": port}}


def cluster(name: str, *addresses: dict, version: str = "http", **more: object) -> dict:
    options = typed("upstreams.http.v3.HttpProtocolOptions", explicit_http_config={f"{version}_protocol_options": {}})
    endpoints = [{"lb_endpoints": [{"endpoint": {"address": one}} for one in addresses]}]
    return {
        "name": name,
        "load_assignment": {"cluster_name": name, "endpoints": endpoints},
        "typed_extension_protocol_options": {f"envoy.extensions.{options['name']}": options["typed_config"]},
        **more,
    }


def manager(to: str, filters: list[dict], is_outbound: bool = False) -> dict:
    route = {"name": "default", "match": {"prefix": "/"}, "route": {"cluster": to, "timeout": "0s"}}
    host = {"name": "all", "domains": ["*"], "routes": [route], "include_request_attempt_count": is_outbound}
    return typed(
        "filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="all",
        route_config={"virtual_hosts": [host]},
        http_filters=[*filters, typed("filters.http.router.v3.Router")],
        server_name="istio-envoy",
        use_remote_address=False,
        normalize_path=True,
        proxy_100_continue=True,
        upgrade_configs=[{"upgrade_type": "websocket"}],
        forward_client_cert_details="SANITIZE" if is_outbound else "APPEND_FORWARD",
        set_current_client_cert_details={"subject": True, "uri": True, "dns": True},
    )


def tls_context(m: Mesh, account: str) -> dict:
    """With a certificate as Istio issues it: no subject, and the identity as the only name."""
    new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1".split()
    if not (m.dir / "ca.pem").exists():
        subprocess.run(
            [*new, *"-subj /O=ca -keyout ca.key -out ca.pem".split()], cwd=m.dir, check=True, capture_output=True
        )
    name = f"subjectAltName=critical,URI:spiffe://cluster.local/ns/default/sa/{account}"
    files = f"-subj / -CA ca.pem -CAkey ca.key -keyout {account}.key -out {account}.pem".split()
    subprocess.run(
        [*new, *files, "-addext", name, "-addext", "basicConstraints=CA:FALSE"],
        cwd=m.dir,
        check=True,
        capture_output=True,
    )
    key, chain, roots = ({"filename": str(m.dir / file)} for file in (f"{account}.key", f"{account}.pem", "ca.pem"))
    return {
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},
        "tls_certificates": [{"private_key": key, "certificate_chain": chain}],
        "validation_context": {"trusted_ca": roots},
    }


def filters_of(m: Mesh) -> dict[str, dict]:
    authorizer = "filters.http.ext_authz.v3.ExtAuthz"
    body = {"max_request_bytes": BODY_BYTES, "allow_partial_message": True}
    grpc = {"envoy_grpc": {"cluster_name": "authorizer", "authority": "side.test"}, "timeout": "30s"}
    http = {"server_uri": {"uri": "http://side.test", "cluster": cluster_name(HTTP_AUTHORIZER), "timeout": "30s"}}
    asked = {"patterns": [{"exact": name, "ignore_case": True} for name in ASKED]}
    module = {"vm_config": {"code": {"local": {"filename": str(m.dir / "reporter.wasm")}}}}
    return {
        "check": typed(authorizer, grpc_service=grpc),
        "check-with-body": typed(authorizer, grpc_service=grpc, with_request_body=body),
        "http-check": typed(authorizer, http_service=http, with_request_body=body, allowed_headers=asked),
        "script": typed("filters.http.lua.v3.Lua", default_source_code={"filename": str(SCRIPT)}),
        "module": typed("filters.http.wasm.v3.Wasm", config=module),
    }


def run_envoy(host: Host, program: str | pathlib.Path, listeners: list[dict], clusters: list[dict]) -> None:
    (host.dir / "envoy.json").write_text(
        json.dumps({"static_resources": {"listeners": listeners, "clusters": clusters}})
    )
    envoy = host.start("envoy", program, *"-c envoy.json --concurrency 1 --disable-hot-restart".split())
    wait_until("Envoy has started", lambda: not envoy.alive() or "starting main dispatch loop" in envoy.text(), 120)
    if not envoy.alive():
        raise Failed(envoy.text()[-1500:])


def start_envoys(m: Mesh, program: str | pathlib.Path) -> None:
    add_hosts(m)
    web, inbound, outbound, far = m["web"], [], [], []
    near = [cluster(cluster_name(port), address("127.0.0.1", port)) for port in (SIDE, CLOSED, HTTP_AUTHORIZER)]
    near += [cluster(cluster_name(1)), cluster("authorizer", address("127.0.0.1", GRPC_AUTHORIZER), version="http2")]
    tls, caller = "transport_sockets.tls.v3.{}streamTlsContext", tls_context(m, "shop")
    for name, observer in filters_of(m).items():
        port, own = PORTS[name], tls_context(m, name)
        web.app(name, port, APP, BIND="127.0.0.1")
        near.append(cluster(f"inbound|{port}||", address("127.0.0.1", port)))
        plain = {"filters": [manager(f"inbound|{port}||", [observer])]}
        mutual = plain | {
            "filter_chain_match": {"transport_protocol": "tls"},
            "transport_socket": typed(tls.format("Down"), common_tls_context=own, require_client_certificate=True),
        }
        inbound.append(
            {
                "address": address(web.ip4, port),
                "traffic_direction": "INBOUND",
                "listener_filters": [typed("filters.listener.tls_inspector.v3.TlsInspector")],
                "filter_chains": [plain, mutual],
            }
        )
        sni = f"outbound_.{port}_._.{name}.default.svc.cluster.local"
        secure = typed(tls.format("Up"), common_tls_context=caller, sni=sni)
        far.append(cluster(name, address(web.ip4, port), transport_socket=secure))
        outbound.append(
            {"address": address("127.0.0.1", port), "filter_chains": [{"filters": [manager(name, [], True)]}]}
        )
    run_envoy(web, program, inbound, near)
    run_envoy(m["shop"], program, outbound, far)


def of_envoy(program: str | pathlib.Path) -> dict[str, dict[str, View]]:
    with Mesh() as m:
        start_envoys(m, program)
        return {observer: observe(m, observer, "127.0.0.1") for observer in PORTS}


def recorded() -> dict[str, dict[str, View]]:
    views: dict[str, dict[str, View]] = {}
    for observer, request, view in map(json.loads, RECORDING.read_text().splitlines()):
        views.setdefault(observer, {})[request] = view
    return views


if __name__ == "__main__":
    found = of_envoy(real_envoy.program())
    RECORDING.write_text("".join(json.dumps([o, name, view]) + "\n" for o in found for name, view in found[o].items()))
