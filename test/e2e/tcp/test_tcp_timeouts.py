"""An application's own TCP timeouts expire when the other host is silent, as they do without the mesh
(docs/explanations/agent-connections.md#timeouts-of-applications)."""

import concurrent.futures
import copy
import socket
import struct
import time

import pytest
import streams
from conftest import APP, Mesh
from link import Link
from mesh import wait_until
from streams import Route

TCP, HTTP, LISTENED = 7000, 7001, 7002
TIMEOUT_S = 4
NOTICE_S = 17 + 5  # the longest that the agent takes, and some more for a busy machine
REQUEST = b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 0\r\n\r\n"


class World:
    """shop calls db through the mesh, and far calls near without one. bare calls store, and their agents have no
    capture and so no capability. Each caller is behind a link."""

    def __init__(self, mesh):
        mesh.server()
        shop, db, far, near = (mesh.host(name) for name in ("shop", "db", "far", "near"))
        self.hosts = shop, db, far, near
        self.links = [Link(shop), Link(far)]
        by_address, self.web = Route(shop, db, TCP), Route(shop, db, HTTP)
        db.service("db", TCP, protocol="tcp").service("web", HTTP, protocol="http")
        db.service("ready", 8080, protocol="http").app("ready", 8080, APP, NAME="ready").join()
        shop.join()
        mesh.wait_service(shop, "http://ready:8080/")
        mesh.wait_synced()
        by_name = copy.copy(by_address)
        by_name.to = (shop.run("getent", "ahostsv4", "db").stdout.split()[0], TCP)
        self.web.to = (shop.run("getent", "ahostsv4", "web").stdout.split()[0], HTTP)
        self.routes = {"control": Route(far, near, TCP), "by name": by_name, "by address": by_address}
        self.add_hosts_without_capture(mesh)

    def add_hosts_without_capture(self, mesh):
        bare, store = (mesh.host(name).settings(capture="off", dns="off") for name in ("bare", "store"))
        self.hosts += bare, store
        self.links.append(Link(bare))
        store.service("store", TCP, protocol="tcp", listen=f"{store.ip4}:{LISTENED}").join()
        for name, at in ("four", "127.0.0.1"), ("six", "[::1]"):
            bare.service(name, None, kind="listener", bind=f"{at}:{TCP}", service="store")
        bare.offered = []
        bare.join().settle()
        mesh.wait_synced()
        four = self.routes["without capture"] = Route(bare, store, TCP)
        six = self.routes["without capture, IPv6"] = copy.copy(four)
        four.to, six.to = ("127.0.0.1", TCP), ("::1", TCP)

    def open_request(self):
        """Both ends of a request that waits for its response."""
        near = streams.socket_in(self.web.client)
        near.connect(self.web.to)
        near.sendall(REQUEST)
        while not (far := self.web.listener.accept()[0]).recv(9999):
            far.close()
        return near, far

    def is_acknowledged(self):
        """Whether no session has sent bytes that await their acknowledgement."""
        sessions = ("state", "established", f"( sport = :{TCP} or dport = :{TCP} )")
        listed = "".join(host.run("ss", "-Htn", *sessions).stdout for host in self.hosts)
        return all(line.split()[1] == "0" for line in listed.splitlines())

    def set_down(self, is_down):
        for link in self.links:
            link.set(down_from_host=is_down, down_to_host=is_down)


@pytest.fixture(scope="module")
def world():
    with Mesh() as mesh:
        yield World(mesh)


@pytest.fixture
def w(world):
    yield world
    world.set_down(False)


def keep_alive(s, probes=TIMEOUT_S - 1):
    s.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in ((socket.TCP_KEEPIDLE, 1), (socket.TCP_KEEPINTVL, 1), (socket.TCP_KEEPCNT, probes)):
        s.setsockopt(socket.IPPROTO_TCP, option, value)


def wait_with_probes(s):
    keep_alive(s)
    s.settimeout(TIMEOUT_S + NOTICE_S)
    s.recv(1)


def write_with_user_timeout(s):
    s.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, 1000 * TIMEOUT_S)
    for _ in range(2 * (TIMEOUT_S + NOTICE_S)):
        s.sendall(b"x")
        time.sleep(0.5)


def time_to_fail(use, s):
    """None unless the kernel reports a failure."""
    began = time.monotonic()
    try:
        use(s)
    except OSError as e:
        return round(time.monotonic() - began, 1) if e.errno else None
    return None


def talk(near, far):
    for one, other in ((near, far), (far, near)):
        one.sendall(b"x")
        assert other.recv(1) == b"x"


def test_a_short_outage_costs_neither_sessions_nor_time(w):
    """The outage is long enough for the agents to fall silent, and the sessions' probes allow it."""
    pairs = [route.open() for route in w.routes.values() for _ in range(2)]
    for pair in pairs[::2]:
        for s in pair:
            keep_alive(s, probes=20)
    for pair in pairs:
        talk(*pair)
    wait_until("the sessions are idle", w.is_acknowledged)  # or retransmissions would back off in the outage
    w.set_down(True)
    time.sleep(19)
    assert w.is_acknowledged()  # the agents have added nothing that the sessions would have to wait for
    is_bare = [name.startswith("without capture") for name in w.routes for _ in range(2)]
    w.set_down(False)
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(len(pairs)) as pool:
        # Without capture, each may wait for one retransmission. The others share the limit.
        waiting = [pool.submit(talk, *pair) for pair, bare in zip(pairs, is_bare, strict=True) if bare]
        for pair, bare in zip(pairs, is_bare, strict=True):
            if not bare:
                talk(*pair)
        for future in waiting:
            future.result()
    assert time.monotonic() - began < 2
    for near, far in pairs:
        near.close()
        far.close()


def test_timeouts_expire_at_both_ends_and_sessions_without_one_stay(w):
    uses = (wait_with_probes, write_with_user_timeout)
    pairs = {(name, use): route.open() for name, route in w.routes.items() for use in uses}
    pairs["HTTP", wait_with_probes] = w.open_request()
    patient = [route.open() for route in w.routes.values()]
    w.set_down(True)
    with concurrent.futures.ThreadPoolExecutor(2 * len(pairs)) as pool:
        futures = {
            (name, use.__name__, side): pool.submit(time_to_fail, use, s)
            for (name, use), pair in pairs.items()
            for side, s in zip(("client", "server"), pair, strict=True)
        }
    w.set_down(False)
    seconds = {key: future.result() for key, future in futures.items()}
    assert [key for key, s in seconds.items() if s is None or s < TIMEOUT_S - 1] == []
    for pair in patient:
        talk(*pair)
    for near, far in (*patient, *pairs.values()):
        near.close()
        far.close()


def test_data_an_end_and_a_reset_from_the_outage_arrive_afterwards(w):
    cases = [[route.open() for _ in range(4)] for name, route in w.routes.items() if name != "control"]
    wait_until("the sessions are idle", w.is_acknowledged)
    w.set_down(True)
    probing = [pairs[0][0] for pairs in cases]
    for s in probing:
        keep_alive(s)
    for s in probing:
        assert time_to_fail(lambda s: s.recv(1), s) is not None  # so its agent has stopped answering
    for _, (writes, _), (ends, _), (resets, _) in cases:
        writes.sendall(b"x")
        ends.shutdown(socket.SHUT_WR)
        resets.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        resets.close()
        for s in writes, ends:
            wait_until("the agent has taken it", lambda s=s: streams.unacknowledged(s) == 0)
    w.set_down(False)
    for pairs in cases:
        _, written, ended, reset = (far for _, far in pairs)
        assert written.recv(1) == b"x" and ended.recv(1) == b""
        with pytest.raises(ConnectionResetError):
            reset.recv(1)
        for near, far in pairs:
            near.close()
            far.close()


@pytest.mark.takes_long
def test_a_peer_that_does_not_read_is_not_silent(w):
    pairs = [route.open() for route in w.routes.values()]
    idle = [route.open() for route in w.routes.values()]
    for near, far in (*pairs, *idle):
        keep_alive(near)
        keep_alive(far)
    size = 30 << 20
    with concurrent.futures.ThreadPoolExecutor(len(pairs)) as pool:
        sent = [pool.submit(near.sendall, bytes(size)) for near, _ in pairs]
        time.sleep(40)
        assert [len(far.makefile("rb").read(size)) for _, far in pairs] == [size] * len(pairs)
    assert [future.exception() for future in sent] == [None] * len(pairs)
    for near, far in (*pairs, *idle):
        with near, far:
            talk(near, far)
