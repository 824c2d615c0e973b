"""Callers on the hosts of a scene, which check their answers."""

import concurrent.futures
import http.client
import socket
import ssl
import struct
from collections.abc import Callable
from typing import TypeVar

from features.scene import PATIENCE_SECONDS, expect
from mesh import Failed, Host
from sites import must

T = TypeVar("T")
DNS_A, DNS_SRV = 1, 33
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname, UNVERIFIED.verify_mode = False, ssl.CERT_NONE


def within(host: Host, action: Callable[[], T]) -> T:
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        thread.submit(host.enter).result()
        return thread.submit(action).result()


def connect(host: Host, address: str, port: int, tls_name: str = "") -> socket.socket:
    plain = within(host, lambda: socket.create_connection((address, port), PATIENCE_SECONDS))
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return UNVERIFIED.wrap_socket(plain, server_hostname=tls_name) if tls_name else plain


def http_client(host: Host, address: str, port: int, tls_name: str = "") -> http.client.HTTPConnection:
    client = http.client.HTTPConnection(tls_name or address, None if tls_name else port)
    client.sock = connect(host, address, port, tls_name)
    return client


def ask(client: http.client.HTTPConnection, request: str, body: str | None = None, **headers: str) -> str:
    """The response to "METHOD PATH" as text: the status, the headers in lower case, and the body."""
    method, path = request.split()
    client.request(method, path, body, {name.replace("_", "-"): value for name, value in headers.items()})
    response = client.getresponse()
    return f"status {response.status}\n{str(response.headers).lower()}{response.read().decode(errors='replace')}"


def load(host: Host, urls: list[str], count: int, *flags: object) -> str:
    """Requests that must all succeed. Each connection goes through the URLs in their order."""
    (host.dir / "urls").write_text("\n".join(urls) + "\n")
    said = must(host.run("h2load", "-n", count, "-i", "urls", *flags, seconds=PATIENCE_SECONDS))
    expect(said.partition("requests:")[2], f" {count} succeeded", f"status codes: {count} 2xx")
    return said


def look_up(host: Host, server: tuple[str, int], kind: int, answers: list[tuple[str, bytes]]) -> None:
    """Asks for each name. The records of its answer must contain the bytes."""
    with within(host, lambda: socket.socket(type=socket.SOCK_DGRAM)) as client:
        client.settimeout(PATIENCE_SECONDS)
        for number, (name, part) in enumerate(answers):
            labels = b"".join(bytes([len(label)]) + label.encode() for label in [*name.split("."), ""])
            query = struct.pack(">6H", number, 0x100, 1, 0, 0, 0) + labels + struct.pack(">2H", kind, 1)
            client.sendto(query, server)
            if part not in (answer := client.recv(4096))[len(query) :]:
                raise Failed(f"the answer for {name} is {answer!r}")
