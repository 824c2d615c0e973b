"""Handshakes, bodies and streams at a gateway."""

from collections.abc import Callable

from features import clients
from features.documents import DOMAIN, gateway, outside, routes, site, to
from features.row import FLAT, GROWS, Control, Job, Rows
from features.rows_routes import nginx_sites
from features.scene import FIRST_PORT, expect
from features.scene_edge import BACKEND, PASS, SITE, TO_BACKEND, Edge, Load, paths
from growth_shapes import EDGE, TLS_PORT, document
from mesh import Failed, Host, Process

AES, CHACHA = "TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256"
CONNECTIONS = Load(paths("/"), 100, ("-c", 100, "--h1"))
CONNECTIONS_P384 = Load(paths("/"), 100, ("-c", 100, "--h1", "--groups", "P-384"))
MESSAGES = 1000
UPGRADE = f"GET / HTTP/1.1\r\nhost: {SITE}\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n".encode()


def handshakes(e: Edge, key: str, load: Load = CONNECTIONS) -> Job:
    e.publish("".join(site(name, BACKEND, key) for name in e.words(e.size)), key)
    return e.load(load)


def nginx_handshakes(key: str, load: Load = CONNECTIONS) -> Control[Edge]:
    return Control("nginx", lambda e: e.nginx(load, more=nginx_sites(e), key=key))


def passed_names(e: Edge) -> list[str]:
    return [*(f"{name}.{DOMAIN}" for name in e.words(e.size)), SITE]


def passthrough(e: Edge) -> Job:
    names = passed_names(e)
    server = {"port": TLS_PORT, "hosts": names, "tls": {"mode": "PASSTHROUGH"}}
    rules = [{"match": [{"sniHosts": [name]}], "route": to("own.example.net")} for name in names]
    e.apply(
        outside("own", [e.backend.ip4], 443, "TCP")
        + document("Gateway", "passed", {"selector": EDGE["matchLabels"], "servers": [server]})
        + document("VirtualService", "passed", {"hosts": names, "gateways": ["passed"], "tls": rules})
    )
    return e.load(CONNECTIONS)


def haproxy_passthrough(e: Edge) -> Job:
    (e.peer.dir / "names").write_text("".join(f"{name} own\n" for name in passed_names(e)))
    sections = f"""frontend passed
        bind :443
        tcp-request inspect-delay 5s
        tcp-request content accept if {{ req.ssl_hello_type 1 }}
        use_backend %[req.ssl_sni,map(names)]
    backend own
        server own {e.backend.ip4}:443"""
    return e.haproxy(CONNECTIONS, sections)


def download(e: Edge, cipher: str) -> Load:
    (e.backend.dir / "file").write_bytes(e.random.randbytes(e.size * 1000))
    return Load(paths("/files/file"), 40, ("-c", 2, "--h1", "--tls13-ciphers", cipher), f"({40 * e.size * 1000}) data")


def upload(e: Edge) -> Load:
    (e.visitor.dir / "file").write_bytes(e.random.randbytes(e.size * 1000))
    return Load(paths("/sink"), 40, ("-c", 2, "--h1", "-d", "file"))


def add_transfer(name: str, load: Callable[[Edge], Load]) -> None:
    def job(e: Edge) -> Job:
        e.publish()
        return e.load(load(e))

    add(name, GROWS, (100, "KB"), job, Control("nginx", lambda e: e.nginx(load(e))))


def page(e: Edge, encoding: str) -> Load:
    (e.backend.dir / "page").write_text(" ".join(e.random.choices(e.words(500), k=e.size * 1000))[: e.size * 1000])
    return Load(paths("/files/page"), 30, ("-c", 2, "--h1", "-H", f"accept-encoding: {encoding}"))


def compressed(e: Edge, encoding: str) -> Job:
    load = page(e, encoding)
    e.apply(gateway("www", compression=encoding) + routes("www", [TO_BACKEND]))
    e.check("/files/page", f"content-encoding: {encoding}", accept_encoding=encoding)
    return e.load(load)


def messages(e: Edge, host: Host, proxy: Process) -> Job:
    """The proxies do not read the frames of a WebSocket, so any bytes will do."""
    streams = [e.undo.enter_context(clients.connect(e.visitor, host.ip4, 443, SITE)) for _ in range(e.size)]
    for stream in streams:
        stream.sendall(UPGRADE)
        expect(stream.recv(4096).decode(), " 101 ")
    sent = [(e.random.choice(streams), e.random.randbytes(100)) for _ in range(MESSAGES)]

    def work() -> None:
        for stream, message in sent:
            stream.sendall(message)
            if stream.recv(4096) != message:
                raise Failed("a message came back changed")

    return Job(work, [proxy], MESSAGES)


def websockets(e: Edge) -> Job:
    e.undo.callback(e.start_app(e.backend, 1).stop)
    e.apply(outside("chat", [e.backend.ip4], FIRST_PORT) + site("www", "chat.example.net"))
    return messages(e, e.edge, e.edge.agent)


def nginx_websockets(e: Edge) -> Job:
    upgrade = "proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade;"
    location = f"location / {{ {upgrade} proxy_pass http://{e.backend.ip4}:{FIRST_PORT}; }}"
    return messages(e, e.peer, e.start_nginx(location))


GZIP = Control[Edge](
    "nginx", lambda e: e.nginx(page(e, "gzip"), f"gzip on; gzip_comp_level 5; location / {{ {PASS} }}")
)

rows = Rows(Edge)
add = rows.add
add("gateway/handshake-p256", FLAT, (50, "sites"), lambda e: handshakes(e, "ec"), nginx_handshakes("ec"))
add(
    "gateway/exchange-p384",
    FLAT,
    (10, "sites"),
    lambda e: handshakes(e, "ec", CONNECTIONS_P384),
    nginx_handshakes("ec", CONNECTIONS_P384),
)
add("gateway/handshake-rsa", FLAT, (10, "sites"), lambda e: handshakes(e, "rsa"), nginx_handshakes("rsa"))
add("gateway/passthrough", FLAT, (100, "names"), passthrough, Control("HAProxy", haproxy_passthrough))
add_transfer("gateway/download-aes", lambda e: download(e, AES))
add_transfer("gateway/download-chacha20", lambda e: download(e, CHACHA))
add_transfer("gateway/upload", upload)
add("gateway/gzip", GROWS, (20, "KB"), lambda e: compressed(e, "gzip"), GZIP)
add("gateway/brotli", GROWS, (20, "KB"), lambda e: compressed(e, "br"))
add("gateway/zstd", GROWS, (20, "KB"), lambda e: compressed(e, "zstd"))
add("gateway/websockets", FLAT, (20, "connections"), websockets, Control("nginx", nginx_websockets))
