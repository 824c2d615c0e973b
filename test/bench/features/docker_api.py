"""The part of Docker's API that the watcher of containers reads, with its stream of events."""

import hashlib
import http.server
import json
import pathlib
import socket
import socketserver
import threading

from growth_shapes import Spec


class Docker(socketserver.ThreadingUnixStreamServer):
    """`folder` stands for /run."""

    daemon_threads = True

    def __init__(self, folder: pathlib.Path) -> None:
        super().__init__(str(folder / "docker.sock"), Requests)
        (folder / "docker.pid").touch()
        self.running: dict[str, Spec] = {}
        self.followers: list[socket.socket] = []
        self.has_ended = threading.Event()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def close(self) -> None:
        self.has_ended.set()
        self.shutdown()
        self.server_close()

    def announce(self, name: str, *actions: str) -> None:
        for action in actions:
            for follower in self.followers:
                follower.sendall(json.dumps({"Action": action, "Actor": {"ID": id_of(name)}}).encode() + b"\n")

    def start(self, name: str, address: str, labels: dict[str, str]) -> None:
        self.running[name] = {
            "Id": id_of(name),
            "Names": [f"/{name}"],
            "State": "running",
            "ImageID": "sha256:1",
            "Labels": labels,
            "NetworkSettings": {"Networks": {"bridge": {"IPAddress": address}}},
        }
        self.announce(name, "create", "connect", "start")

    def remove(self, name: str) -> None:
        del self.running[name]
        self.announce(name, "die", "disconnect", "destroy")


def id_of(name: str) -> str:
    return hashlib.sha256(name.encode()).hexdigest()


class Requests(http.server.BaseHTTPRequestHandler):
    server: Docker

    def do_GET(self) -> None:
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
        if self.path == "/events":
            self.server.followers.append(self.connection)
            self.server.has_ended.wait()
        elif self.path.startswith("/containers/json"):
            self.wfile.write(json.dumps(list(self.server.running.values())).encode())
        else:
            self.wfile.write(b"[]" if self.path == "/networks" else b"{}")
