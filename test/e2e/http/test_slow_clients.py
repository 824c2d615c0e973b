"""Clients that are slow, many, or both: what they hold is bounded, and the others are served."""

import contextlib
import socket
import struct
import threading

import pytest
from clocks import Clock
from fixtures.documents import mesh_config
from fixtures.http2 import ENTRY
from fixtures.standalone import Edge, front
from mesh import PATIENCE, free_port, wait_until
from peers import Closed, H2Caller, Origin, Reader, ask, pattern

WITH_CLOCK = "workers = 1\nshed_load = off\n"  # a jump of the clock looks like an overload


class Door(Edge):
    def __init__(self, where, settings="", files=None, section=""):
        super().__init__(where, f"access_log = {where / 'access.log'}\n{settings}")
        self.access_log, self.files, self.origin = where / "access.log", files, Origin()
        self.to = ("127.0.0.1", free_port())
        self.write("services.d/door.ini", f"[gateway door]\nlabel.istio = ingressgateway\n{section}")
        if "proxy_protocol" in section:
            self.write("mesh.yaml", mesh_config({"defaultConfig": {"gatewayTopology": {"trustedProxies": ["127.0.0.1"]}}}))
        rule = "  - route: [{destination: {host: app.test}}]\n"
        self.write("all.yaml", front(rule, ("http", "HTTP", self.to[1]), bind="0.0.0.0") +
                   ENTRY.format(name="app", protocol="HTTP", port=self.origin.port))

    def argv(self):
        limit = ["prlimit", f"--nofile={self.files}:{self.files}"] if self.files else []
        return [*limit, *super().argv()]

    def connect(self, source="127.0.0.1"):
        """None: it was reset at once."""
        try:
            return socket.create_connection(self.to, PATIENCE, (source, 0))
        except ConnectionResetError:
            return None

    def stop(self):
        super().stop()
        self.origin.close()


@pytest.fixture
def door(tmp_path):
    made = []

    def make(env=None, **more):
        made.append(Door(tmp_path, **more).start(**env or {}))
        return made[-1]
    yield make
    for d in made:
        d.stop()


def served(sock, path="/"):
    """One request on the connection; the connection stays. False: it is closed."""
    if sock is None:
        return False
    try:
        sock.sendall(f"GET {path} HTTP/1.1\r\nHost: x\r\n\r\n".encode())
        reader = Reader(sock)
        assert reader.line() == "HTTP/1.1 200 OK"
        length = next(int(h.split(":")[1]) for h in iter(reader.line, "") if h.startswith("content-length"))
        reader.exactly(length)
        return True
    except (OSError, Closed):
        return False


def pass_time(clock, control, ms):
    """The first request shows that the worker has seen what was sent, and the second that its timers have run."""
    assert served(control)
    clock.advance(ms)
    assert served(control)


class Uploads:
    """Uploads on one connection. Each step, the next of them sends what `sizes` has for that step."""

    def __init__(self, to, path, version, count, sizes):
        self.sizes, self.left = sizes, [sum(sizes[n::count]) + 1 for n in range(count)]
        self.h2 = H2Caller(to, timeout=PATIENCE) if version == 2 else None
        self.sock = self.h2.sock if self.h2 else socket.create_connection(to, PATIENCE)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.h2:
            self.streams = [self.h2.open("POST", path, "x", [("content-length", str(n))], end=False) for n in self.left]
        else:
            self.sock.sendall(f"POST {path} HTTP/1.1\r\nHost: x\r\nContent-Length: {self.left[0]}\r\n\r\n".encode())

    def send(self, n, size):
        self.left[n] -= size
        if self.h2:
            self.h2.send(self.streams[n], b"x" * size, end=self.left[n] == 0)
        else:
            self.sock.sendall(b"x" * size)

    def step(self, number):
        if number < len(self.sizes) and self.sizes[number]:
            self.send(number % len(self.left), self.sizes[number])

    def statuses(self, finishes):
        for n, left in enumerate(self.left if finishes else []):
            self.send(n, left)
        with self.sock:
            if self.h2:
                return {self.h2.wait(stream).status for stream in self.streams}
            return {int(Reader(self.sock).line().split()[1])}


def test_uploads_outlast_a_bad_link_and_slow_clients_do_not(door, tmp_path):
    clock, steps = Clock(tmp_path), 30  # of 5 s
    d = door(clock.env, settings=WITH_CLOCK)
    links = {
        "outage": ([20000] + [0] * 9 + [2000] * 20, 200),
        "late": ([0] * 8 + [2000] * 22, 200),
        "narrow": ([1500] * steps, 200),
        "trickle": ([100] * 9, 408),
        "stops": ([60000], 408),
    }
    shapes = [(1, 1), (2, 1), (2, 90)]
    rows = {(link, *shape): Uploads(d.to, f"/{link}", *shape, links[link][0]) for link in links for shape in shapes}
    chunks, silent, asks, resumed, dripping, control = (d.connect() for _ in range(6))
    for s in resumed, dripping:
        s.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nx-")
    h2, silent_h2 = (H2Caller(d.to, timeout=PATIENCE) for _ in range(2))
    # Without a known length, a body may be slow, but only one of gRPC may be silent.
    endless, paused = (caller.open("POST", "/stream", "x", end=False) for caller in (h2, silent_h2))
    call = silent_h2.open("POST", "/call", "x", [("content-type", "application/grpc")], end=False)
    for s in chunks, silent:
        s.sendall(b"POST /chunks HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n")
    asks.sendall(b"POST /asks HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\nExpect: 100-continue\r\n\r\n")
    asked = Reader(asks)
    assert (asked.line(), asked.line()) == ("HTTP/1.1 100 Continue", "")
    wait_until("all are forwarded", lambda: d.origin.connections == sum(count for _, _, count in rows) + 6)
    for number in range(steps):
        for uploads in rows.values():
            uploads.step(number)
        if number == 6:
            resumed.sendall(b"a: b\r\n\r\n")
            assert Reader(resumed).line() == "HTTP/1.1 200 OK"
        if number < 7:
            dripping.sendall(b"a")
        if number % 8 == 7:
            chunks.sendall(b"1\r\nx\r\n")
            h2.send(endless, b"x", end=False)
        pass_time(clock, control, 5000)
    seen = {row: uploads.statuses(finishes=links[row[0]][1] == 200) for row, uploads in rows.items()}
    assert seen == {row: {links[row[0]][1]} for row in rows}
    assert asked.line() == Reader(silent).line() == Reader(dripping).line() == "HTTP/1.1 408 Request Timeout"
    silent_h2.send(call, b"late")
    assert (silent_h2.wait(paused).status, silent_h2.wait(call).status) == (408, 200)
    chunks.sendall(b"0\r\n\r\n")
    assert Reader(chunks).line() == "HTTP/1.1 200 OK"
    h2.send(endless, b"late")
    assert h2.wait(endless).json()["length"] == 7
    wait_until("their access lines", lambda: d.access_log.read_text().count(" 408 - request_overall_timeout ") == 187)
    for s in (chunks, silent, asks, resumed, dripping, control, h2.sock, silent_h2.sock):
        s.close()


def test_the_rest_of_a_refused_upload_is_read_for_a_limited_time(door, tmp_path):
    clock = Clock(tmp_path)
    d = door(clock.env, settings=WITH_CLOCK)
    finite, endless, control = d.connect(), d.connect(), d.connect()
    for s, length in (finite, 8 << 21), (endless, 1 << 40):
        s.sendall(f"POST /%00 HTTP/1.1\r\nHost: x\r\nContent-Length: {length}\r\n\r\n".encode())
    for _ in range(8):
        for s in finite, endless:
            s.sendall(bytes(1 << 21))
        pass_time(clock, control, 2000)
    assert Reader(finite).line() == "HTTP/1.1 400 Bad Request"
    for _ in range(12):
        with contextlib.suppress(ConnectionError):
            endless.sendall(b"x")
        pass_time(clock, control, 2000)
    with pytest.raises(ConnectionError):
        endless.sendall(bytes(1 << 25))


def test_an_address_has_as_many_connections_as_it_may(door):
    d = door(settings="connections_per_source = 20\n")
    kept = [d.connect() for _ in range(20)]
    assert all(served(s) for s in kept)
    assert not served(d.connect()) and not served(d.connect())
    assert served(d.connect("127.0.0.2")) and served(kept[7])  # others, and who was here
    kept.pop().close()
    wait_until("there is room again", lambda: served(d.connect()))
    wait_until("its access line", lambda: " 0 - connections_per_source " in d.access_log.read_text())


def test_behind_a_balancer_the_client_counts(door):
    d = door(settings="connections_per_source = 3\n", section="proxy_protocol = true\n")

    def come(source):
        s = d.connect()
        s.sendall(f"PROXY TCP4 {source} 10.0.0.1 1000 80\r\n".encode())
        return s

    kept = [come("192.0.2.1") for _ in range(3)]
    assert all(served(s) for s in kept) and not served(come("192.0.2.1"))
    others = [come(f"192.0.2.{n}") for n in range(2, 12)]
    assert all(served(s) for s in others)


def test_where_there_is_no_room_the_idle_make_it(door):
    d = door(settings="workers = 1\nconnections_per_source = 100000\n", files=512)  # room for 128
    busy = d.connect()
    busy.sendall(b"GET /delay/4 HTTP/1.1\r\nHost: x\r\n\r\n")
    kept = []
    for _ in range(300):
        s = d.connect()
        assert served(s)
        kept.append(s)
    gone = sum(1 for s in kept if not served(s))
    assert 128 <= gone < 300 and Reader(busy).line() == "HTTP/1.1 200 OK"
    assert "no_room" not in d.access_log.read_text()  # nothing was refused
    assert d.page("/readyz")[0] == 200  # there are descriptors for the pages, too


@pytest.mark.parametrize("how", ["heads", "bodies", "readers", "silent"])
def test_a_crowd_of_slow_clients_does_not_stop_the_others(door, how):
    d = door()
    crowd, failed = [], []
    for i in range(1500):
        s = socket.socket()
        if how == "readers":
            s.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024)
        s.settimeout(PATIENCE)
        s.connect(d.to)
        if how == "heads":
            s.sendall(b"GET / HTTP/1.1\r\nHost: x\r\nX-")
        elif how == "bodies":
            s.sendall(b"POST /up HTTP/1.1\r\nHost: x\r\nContent-Length: 5000\r\n\r\nx")
        elif how == "readers" and i < 300:
            s.sendall(b"GET /bytes/300000 HTTP/1.1\r\nHost: x\r\n\r\n")
        crowd.append(s)

    def work():
        for _ in range(25):
            if ask("h1", d.to, "GET", "/bytes/2000", "x").body != pattern(2000):
                failed.append(1)

    workers = [threading.Thread(target=work) for _ in range(4)]
    for t in workers:
        t.start()
    for t in workers:
        t.join(4 * PATIENCE)
    assert not failed
    for s in crowd:
        s.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        s.close()
    assert ask("h1", d.to, "GET", "/", "x").status == 200
