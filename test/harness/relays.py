"""TCP relays in threads of the test: a load balancer, and a member of etcd that is far away."""

import contextlib
import itertools
import pathlib
import queue
import socket
import threading
import time

from etcd import CLIENT_PORT
from mesh import Failed

PORT = 2399


def in_thread(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def delay(source, sink, seconds):
    waiting = queue.SimpleQueue()

    def deliver():
        with contextlib.suppress(OSError):
            while item := waiting.get():
                time.sleep(max(0, item[0] - time.monotonic()))
                sink.sendall(item[1])
            sink.shutdown(socket.SHUT_RDWR)

    if source.family != socket.AF_UNIX:
        source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    in_thread(deliver)
    with contextlib.suppress(OSError):
        while data := source.recv(1 << 20):
            waiting.put((time.monotonic() + seconds, data))
    waiting.put(None)


def connect(backend: tuple[str, int] | pathlib.Path) -> socket.socket:
    if isinstance(backend, tuple):
        return socket.create_connection(backend)
    unix = socket.socket(socket.AF_UNIX)
    unix.connect(str(backend))
    return unix


def relay(host, port, backends, round_trip_ms=0, tries=None):
    """Pass connections to `host` on to `backends` in turn, leaving out those that refuse. Each is (address, port) or
    the path of a socket. A connection is closed after so many `tries`."""
    listening, turns = threading.Event(), itertools.cycle(backends)

    def accept():
        host.enter()
        with socket.create_server((host.ip4, port)) as listener:
            listening.set()
            while True:
                client, _ = listener.accept()
                for backend in itertools.islice(turns, tries or len(backends)):
                    with contextlib.suppress(OSError):
                        server = connect(backend)
                        in_thread(delay, client, server, round_trip_ms / 2000)
                        in_thread(delay, server, client, round_trip_ms / 2000)
                        break
                else:
                    client.close()

    in_thread(accept)
    if not listening.wait(30):
        raise Failed("the relay does not listen")
    return f"{host.ip4}:{port}"


def far_url(member, round_trip_ms):
    return "https://" + relay(member.host, PORT, [(member.host.ip4, CLIENT_PORT)], round_trip_ms)
