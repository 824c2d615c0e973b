"""Open connections outlast outages and restarts, and what was sent arrives
(docs/explanations/agent-connections.md#outages)."""

import concurrent.futures
import contextlib
import copy
import os
import random
import socket
import struct
import threading
import time

import pytest
import releases
import streams
from conftest import APP, Mesh
from fixtures.http2 import PREFACE, frame
from link import Link
from mesh import binary, wait_until
from streams import Route

PORT = 7000
PATHS = {
    "perfect": {},
    "long": {"rtt_ms": 40, "jitter_ms": 5},
    "lossy": {"rtt_ms": 4, "loss_percent": 1},
    "narrow": {"rtt_ms": 2, "mbit": 20},
}
long = pytest.mark.takes_long


class World:
    """shop calls db through the mesh, and far calls near without one. Each caller is behind a link."""

    def __init__(self, mesh):
        self.mesh = mesh
        mesh.server()
        self.shop, self.db, far, near = (mesh.host(name) for name in ("shop", "db", "far", "near"))
        self.link, self.control_link = Link(self.shop), Link(far)
        self.meshed, self.control = Route(self.shop, self.db, PORT), Route(far, near, PORT)
        self.db.service("db", PORT, protocol="tcp").service("web", 8080, protocol="http")
        self.db.app("web", 8080, APP, NAME="web").join()
        self.shop.join()
        mesh.wait_service(self.shop, "http://web:8080/")
        self.meshed.to = (self.shop.run("getent", "ahostsv4", "db").stdout.split()[0], PORT)
        self.restarts = 0

    def set_path(self, **settings):
        for link in (self.link, self.control_link):
            link.restore()
            if settings:
                link.set(**settings)

    def restart(self, host, program=None):
        """Returns the process that served until now."""
        old, self.restarts = host.agent, self.restarts + 1
        host.agent = host.start(f"agent-{self.restarts}", program or binary(), "agent", "run", "--replace")
        wait_until("the new agent has taken over", lambda: "took over from the agent" in host.agent.text())
        return old


@pytest.fixture(scope="module")
def world():
    with Mesh() as mesh:
        yield World(mesh)


@pytest.fixture
def w(world):
    yield world
    world.set_path()


def talk(near, far):
    for one, other in ((near, far), (far, near)):
        one.sendall(b"x")
        assert other.recv(1) == b"x"


# ---- the same streams with and without the mesh ----


def play_round(w, r, path, fault, outage_s):
    plans, resume = [streams.draw(r) for _ in range(10)], threading.Event()
    direction = r.choice([(True, True), (True, False), (False, True)])
    w.set_path(**PATHS[path])
    with concurrent.futures.ThreadPoolExecutor(4 * len(plans)) as pool:
        try:
            runs = [route.start(pool, plans, resume) for route in (w.meshed, w.control)]
            if fault == "outage":
                with w.link.outage(*direction), w.control_link.outage(*direction):
                    resume.set()
                    time.sleep(outage_s)
            for host in (w.shop, w.db):
                if host.name in fault:
                    w.restart(host)
        finally:
            resume.set()
        meshed, control = ([streams.outcome(future) for future in run] for run in runs)
    assert control == [streams.expected(*sides) for plan in plans for sides in (plan, plan[::-1])]
    sides = [side for plan in plans for side in plan]
    assert [(side, saw, due) for side, saw, due in zip(sides, meshed, control) if saw != due] == [], (path, fault)


def test_streams_end_as_they_do_without_the_mesh(w):
    r = random.Random(1)
    for path, fault in (("perfect", "outage"), ("lossy", "restart db"), ("narrow", "restart shop"), ("long", "none")):
        play_round(w, r, path, fault, 6)


@long
@pytest.mark.parametrize("seed", map(int, os.environ.get("SEEDS", "2 3").split()))
def test_streams_end_as_they_do_without_the_mesh_whatever_happens(w, seed):
    r = random.Random(seed)
    w.restart(w.shop)  # it forgets what it knows of the path, and shares again
    play_round(w, r, "perfect", "outage", 30)
    for _ in range(12):
        fault = r.choice(["none", "outage", "restart shop", "restart db", "restart shop and db"])
        play_round(w, r, r.choice(list(PATHS)), fault, r.uniform(0.5, 6))


# ---- ends ----


def test_an_answer_arrives_although_its_sender_closes_with_unread_input(w):
    for _ in range(50):
        near, far = w.meshed.open()
        with near, far:
            near.sendall(bytes(3000))
            far.recv(1)
            far.sendall(b"too large")
            far.close()
            assert near.recv(100) == b"too large"
            with pytest.raises(ConnectionResetError):
                near.recv(1)


def test_an_old_process_delivers_the_end_of_an_upload_before_it_exits(w):
    w.restart(w.shop)
    near, far = w.meshed.open()
    with near, far:
        far.shutdown(socket.SHUT_WR)
        assert near.recv(1) == b""
        old = w.restart(w.shop)
        w.restart(w.db)  # so the stream cannot leave the shared connection
        w.set_path(rtt_ms=50, mbit=0.6, queue_ms=1000)
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            received = pool.submit(far.makefile("rb").read)
            near.sendall(bytes(250_000))
            near.shutdown(socket.SHUT_WR)
            assert len(received.result()) == 250_000
    wait_until("the old process has ended", lambda: not old.alive())


def last_request(version, size):
    """(a request after which the server closes, something that the client may still send)"""
    path = b"/bytes/%d" % size
    if version == 1:
        return b"GET %s HTTP/1.1\r\nHost: web\r\nConnection: close\r\n\r\n" % path, b"\r\n"
    window = (1 << 20).to_bytes(4, "big")
    head = b"\x82\x86\x04" + bytes([len(path)]) + path + b"\x01\x03web"
    frames = frame(4, 0, 0, b"\x00\x04" + window) + frame(8, 0, 0, window) + frame(1, 5, 1, head)
    return PREFACE + frames + frame(7, 0, 0, bytes(8)), frame(8, 0, 0, window)


@long
@pytest.mark.parametrize("version", [1, 2])
def test_the_last_response_arrives_over_a_slow_link(w, version):
    """Input to a closed socket would make the kernel drop what it has not sent."""
    request, more = last_request(version, 60_000)
    w.set_path(rtt_ms=20, mbit=0.07, queue_ms=9000)
    with streams.socket_in(w.mesh["far"]) as s:
        s.connect((w.db.ip4, 8080))
        s.sendall(request)
        count = 0
        while part := s.recv(65536):
            count += len(part)
            s.sendall(more)
    assert count > 60_000


def test_an_upload_that_is_lost_is_not_logged_as_a_success(w):
    def lines():
        return [line for line in w.shop.access_log.read_text().splitlines() if " 4322 " in line]

    near, far = w.meshed.open()
    with near, far:
        far.shutdown(socket.SHUT_WR)
        assert near.recv(1) == b""
        with w.link.outage():
            near.sendall(bytes(4321))
            near.shutdown(socket.SHUT_WR)
            wait_until("the agent has it", lambda: not streams.unacknowledged(near))
            w.db.agent.kill()
        w.db.start_agent()
        assert " UC " in wait_until("it is logged", lines)[0]
    w.mesh.wait_service(w.shop, "http://web:8080/")


def test_an_upload_that_the_called_agent_cuts_at_its_stop_is_not_logged_as_a_success(w):
    def lines():
        return [line for line in w.db.access_log.read_text().splitlines() if " 5433 0 " in line]

    near, far = w.meshed.open()
    with near, far:
        near.sendall(bytes(5432))
        assert far.recv(1)
        w.db.agent.stop()
    w.db.start_agent()
    assert " LR " in wait_until("it is logged", lines)[0]
    w.mesh.wait_service(w.shop, "http://web:8080/")


# ---- outages ----


@long
def test_a_request_that_cannot_go_elsewhere_waits_for_the_link(w):
    w.shop.many("http://web:8080/", 20)  # so that every worker has a connection
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        with w.link.outage():
            answer = pool.submit(w.shop.http, "http://web:8080/", "POST", body="abc", timeout=30)
            time.sleep(10)
        assert answer.result().status == 200


@long
def test_data_before_a_reset_waits_for_its_retransmission_after_an_outage(w):
    """TCP retransmits after about 6 s and 13 s. In between, the other end is heard again."""
    by_address = copy.copy(w.meshed)  # such a call has a connection of its own
    by_address.to = (w.db.ip4, PORT)
    near, far = by_address.open()
    with near, far:
        talk(near, far)
        with w.link.outage():
            near.sendall(b"last words")
            wait_until("the agent has it", lambda: not streams.unacknowledged(near))
            near.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            near.close()
            time.sleep(8)
        far.sendall(b"x")
        assert far.recv(100) == b"last words"
        with pytest.raises(ConnectionResetError):
            far.recv(1)


def test_a_rule_shortens_the_wait(w):
    w.mesh.apply(
        "apiVersion: networking.istio.io/v1\nkind: DestinationRule\nmetadata: {name: db}\nspec: {host: db, "
        "trafficPolicy: {connectionPool: {tcp: {tcpKeepalive: {time: 1s, interval: 1s, probes: 1}}}}}\n"
    )
    near, far = w.meshed.open()
    with near, far, w.link.outage(), pytest.raises(ConnectionResetError):
        near.settimeout(30)
        near.sendall(b"x")  # the kernel does not probe while data is unacknowledged
        near.recv(1)
    w.mesh.clear()


# ---- going back ----


@long
def test_the_previous_release_takes_over_without_loss_on_hosts_that_have_run_it(monkeypatch):
    new, old = binary(), releases.program_of(releases.LAST)
    monkeypatch.setenv("WEFT_BIN", str(old))
    with Mesh() as mesh:
        w = World(mesh)
        near, far = w.meshed.open()
        with near, far:
            for program in (new, old, new):
                for host in (w.db, w.shop):
                    w.restart(host, program)
                    talk(near, far)
                    mesh.wait_synced()
                    talk(*w.meshed.open())
                    assert " ERROR " not in host.agent.text()


@long
def test_connections_to_a_host_that_is_gone_are_reset(w):
    """It comes last, for db does not return."""
    near, far = w.meshed.open()
    with near, far, contextlib.suppress(ConnectionResetError):
        began = time.monotonic()
        assert w.mesh.lan.run("ip", "link", "set", "dev", "db", "down").returncode == 0
        pytest.fail(f"it read {near.recv(1)}")
    assert time.monotonic() - began > 60
