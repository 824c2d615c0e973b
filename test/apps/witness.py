"""Both ends of the calls in test_fail_closed.py. They know nothing of the mesh.

    witness.py serve LOG PORT...   an application that appends "ID plain" or "ID mutual" to LOG for every call
    witness.py authorize PORT      an external authorizer that allows requests with the header `x-key: good`
    witness.py call                a caller: each line of JSON on standard input is answered by one on standard output

A call is {"id", "to": [HOST, PORT], "headers", "upgrade", "connection"}. Its result is SERVED or the reason why not.
With "connection", the call uses the connection that is kept under that name, or opens and keeps it. On a connection
that was upgraded, a call is one line.
"""

import json
import os
import socket
import socketserver
import sys
import threading
import time
from typing import Any, BinaryIO

SERVED = "served"
Call = dict[str, Any]


def read_head(stream: BinaryIO) -> tuple[str, dict[str, str]]:
    first, headers = stream.readline().decode("latin-1").strip(), {}
    while line := stream.readline().decode("latin-1").strip():
        name, _, value = line.partition(":")
        headers[name.lower()] = value.strip()
    return first, headers


# ---- servers ----


class Server(socketserver.ThreadingTCPServer):
    address_family = socket.AF_INET6
    allow_reuse_address = daemon_threads = True
    request_queue_size = 1024
    log = -1

    def handle_error(self, *_: object) -> None:
        """Callers and proxies reset connections all the time."""


class Application(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        while "x-call" in (headers := read_head(self.rfile)[1]):
            way = "mutual" if "x-forwarded-client-cert" in headers else "plain"
            os.write(Server.log, f"{headers['x-call']} {way}\n".encode())
            if "upgrade" in headers:
                self.wfile.write(b"HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n")
                for line in self.rfile:
                    os.write(Server.log, b"%s %s\n" % (line.strip(), way.encode()))
                    self.wfile.write(line)
                return
            self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


class Authorizer(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        while headers := read_head(self.rfile)[1]:
            status = b"200 OK" if headers.get("x-key") == "good" else b"403 Forbidden"
            self.wfile.write(b"HTTP/1.1 %s\r\ncontent-length: 0\r\n\r\n" % status)


def serve(handler: type, ports: list[str]) -> None:
    for port in ports:
        threading.Thread(target=Server(("::", int(port)), handler).serve_forever, args=(3600,)).start()


# ---- the caller ----


class Connection:
    def __init__(self, to: list[Any], seconds: float) -> None:
        self.socket = socket.create_connection((to[0], to[1]), seconds)
        self.stream, self.is_upgraded = self.socket.makefile("rb"), False

    def exchange(self, call: Call, seconds: float) -> str:
        self.socket.settimeout(seconds)
        if self.is_upgraded:
            self.socket.sendall(f"{call['id']}\n".encode())
            return SERVED if self.stream.readline() else "closed"
        headers = {**call["headers"], "x-call": call["id"]}
        if call["upgrade"]:
            headers |= {"connection": "upgrade", "upgrade": "websocket"}
        lines = ["GET / HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        self.socket.sendall("\r\n".join(lines).encode())
        first, headers = read_head(self.stream)
        body = self.stream.read(int(headers.get("content-length", 0)))
        self.is_upgraded = first.startswith("HTTP/1.1 101")
        if self.is_upgraded or first.startswith("HTTP/1.1 200"):
            return SERVED
        return f"{first} {body[:100].decode('latin-1')}".strip() or "closed"

    def close(self) -> None:
        self.stream.close()
        self.socket.close()


class Caller:
    def __init__(self) -> None:
        self.kept: dict[str, Connection] = {}
        self.stopping = threading.Event()
        self.repeater = threading.Thread()

    def one(self, call: Call, seconds: float) -> str:
        name, end = call.get("connection"), time.monotonic() + seconds
        try:
            c = self.kept.get(name) or Connection(call["to"], seconds)
        except OSError as e:
            return repr(e)
        try:
            # A lookup has no time limit, and a call that is sent late would meet another state.
            return c.exchange(call, seconds) if time.monotonic() < end else "too late"
        except OSError as e:
            return repr(e)
        finally:
            if name:
                self.kept[name] = c
            else:
                c.close()

    def all(self, calls: list[Call], seconds: float) -> list[str]:
        """Make the calls at the same time."""
        results, end = ["timed out"] * len(calls), time.monotonic() + seconds

        def run(i: int) -> None:
            results[i] = self.one(calls[i], seconds)

        threads = [threading.Thread(target=run, args=(i,), daemon=True) for i in range(len(calls))]
        for t in threads:
            t.start()
        for t in threads:
            t.join(max(0, end - time.monotonic()))
        return list(results)

    def repeat(self, calls: list[Call], seconds: float) -> None:
        """Make the calls one after another until `stop`."""

        def run() -> None:
            turn = 0
            while not self.stopping.wait(0.002):
                self.one(calls[turn % len(calls)], seconds)
                turn += 1

        self.stopping.clear()
        self.repeater = threading.Thread(target=run, daemon=True)
        self.repeater.start()

    def stop(self) -> None:
        """End the repetition, and close the kept connections."""
        self.stopping.set()
        if self.repeater.is_alive():
            self.repeater.join()
        while self.kept:
            self.kept.popitem()[1].close()


def main(mode: str, *args: str) -> None:
    if mode == "serve":
        Server.log = os.open(args[0], os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        serve(Application, list(args[1:]))
    elif mode == "authorize":
        serve(Authorizer, list(args))
    else:
        caller = Caller()
        for line in sys.stdin:
            method, *arguments = json.loads(line)
            print(json.dumps(getattr(caller, method)(*arguments)), flush=True)
    if mode != "call":
        threading.Event().wait()


if __name__ == "__main__":
    main(*sys.argv[1:])
