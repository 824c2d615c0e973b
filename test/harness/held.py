"""Streams to test/apps/stream_server.py that a test holds open. They are silent until it asks whether they work."""

import itertools
import socket
import ssl
from collections.abc import Iterable

from fixtures.http2 import PREFACE, frame
from mesh import ON_ENVOY, PYTHON, ROOT, Host, wait_until
from sockets import dial, read_all

# kind of stream -> protocol of its service
KINDS = {"TCP": "tcp", "WebSocket": "http", "events": "http", "gRPC": "grpc"}
GRPC_PATH = "/test.Echo/Talk"
UPGRADE = (
    "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n"
    "sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
)
DATA, HEADERS, RST_STREAM, SETTINGS, PING = 0, 1, 3, 4, 6
END_STREAM = ACK = 1
END_HEADERS = 4
EVENT_PORT = 19999
numbers = itertools.count()


def serve(host: Host, last_port: int, is_member: bool = True) -> Host:
    """Starts the server at the ports after EVENT_PORT."""
    address = "127.0.0.1" if ON_ENVOY and is_member else "0.0.0.0"
    host.start("streams", PYTHON, ROOT / "test/apps/stream_server.py", address, f"{EVENT_PORT}-{last_port}")
    wait_until("the server listens", lambda: host.listens(last_port))
    return host


class Held:
    """Raises OSError if the stream is refused."""

    def __init__(
        self, host: Host, kind: str, address: str, port: int, name: str, tls: ssl.SSLContext | None = None
    ) -> None:
        self.kind, self.is_open = kind, True
        self.socket: socket.socket = dial(host, address, port)
        if tls:
            tls.set_alpn_protocols({"TCP": [], "gRPC": ["h2"]}.get(kind, ["http/1.1"]))
            self.socket = tls.wrap_socket(self.socket, server_hostname=name)
        self.file = self.socket.makefile("rb")
        if kind == "gRPC":
            self.begin_call(name)
        elif kind != "TCP":
            self.request(name)
        if kind != "events" and not self.carries(b"first\n"):
            raise ConnectionError("closed")

    def request(self, name: str) -> None:
        path, fields, status = ("/events", "", b" 200 ") if self.kind == "events" else ("/chat", UPGRADE, b" 101 ")
        self.socket.sendall(f"GET {path} HTTP/1.1\r\nhost: {name}\r\n{fields}\r\n".encode())
        head = b"".join(iter(lambda: self.file.readline().strip(), b""))
        if status not in head[:13]:
            raise ConnectionError(head.decode())

    def begin_call(self, name: str) -> None:
        fields = {":method": "POST", ":scheme": "http", ":authority": name, ":path": GRPC_PATH}
        fields |= {"content-type": "application/grpc", "te": "trailers"}
        block = "".join(f"\0{chr(len(key))}{key}{chr(len(value))}{value}" for key, value in fields.items())
        self.socket.sendall(PREFACE + frame(SETTINGS, 0, 0) + frame(HEADERS, END_HEADERS, 1, block.encode()))

    def exchange_message(self, text: bytes) -> bool:
        """The library h2 would send nothing after a GOAWAY, which ends no stream."""
        self.socket.sendall(frame(DATA, 0, 1, len(text).to_bytes(5, "big") + text))
        while len(head := self.file.read(9)) == 9:
            kind, flags, payload = head[3], head[4], self.file.read(int.from_bytes(head[:3], "big"))
            if kind in (SETTINGS, PING) and not flags & ACK:
                self.socket.sendall(frame(kind, ACK, 0, payload if kind == PING else b""))
            elif int.from_bytes(head[5:], "big") != 1:
                continue
            elif kind == RST_STREAM or (kind in (DATA, HEADERS) and flags & END_STREAM):
                break
            elif kind == DATA and payload.endswith(text):
                return True
        return False

    def carries(self, line: bytes) -> bool:
        """Does the line come from the server? A stream that neither carries it nor ends raises TimeoutError."""
        try:
            if self.kind == "gRPC":
                return self.exchange_message(line)
            if self.kind != "events":
                self.socket.sendall(line)
            while (got := self.file.readline()) not in (line, b"", b"0\r\n"):
                continue
            return got == line
        except (ConnectionError, ssl.SSLError):
            return False


def probe(streams: Iterable[Held], servers: Iterable[Host]) -> None:
    """Updates `is_open` of each stream."""
    line = b"line %d\n" % next(numbers)
    for server in servers:
        with dial(server, "127.0.0.1", EVENT_PORT) as s:
            s.sendall(line)
            s.shutdown(socket.SHUT_WR)
            read_all(s)
    for stream in streams:
        stream.is_open = stream.is_open and stream.carries(line)
