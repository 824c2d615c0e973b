"""No crowd of slow peers kills an agent with little memory, or keeps it from serving others
(docs/explanations/edge.md#buffers)."""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import resource
import select
import signal
import socket
import ssl
import threading
import time

import pytest
from conftest import Mesh
from fixtures.certificates import authority, leaf
from fixtures.http2 import PREFACE, frame
from mesh import APPS, NETNS_ETC, PATIENCE, binary, wait_until

V1 = pathlib.Path("/sys/fs/cgroup/memory")
MEGABYTES = 64
PORTS = {"raw": 7000, "web": 7001, "other": 7002}
SIZE = 1_000_000
GATEWAY = """apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {{name: door}}
spec:
  selector: {{istio: ingressgateway}}
  servers:
  - {{port: {{number: 8080, name: http, protocol: HTTP}}, hosts: ["*"]}}
  - port: {{number: 8443, name: https, protocol: HTTPS}}
    hosts: ["*"]
    tls: {{mode: SIMPLE, serverCertificate: {folder}/door.crt, privateKey: {folder}/door.key}}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: door}}
spec:
  hosts: ["*"]
  gateways: [door]
  http: [{{route: [{{destination: {{host: web}}}}]}}]
"""
long = pytest.mark.takes_long


@contextlib.contextmanager
def limited(host, *wrapper):
    """Its agent in a control group, as with MemoryMax. `ip netns exec` would hide /sys/fs/cgroup from it."""
    group = (V1 if V1.exists() else V1.parent) / f"weft-test-{os.getpid()}-{host.name}"
    group.mkdir()
    (group / ("memory.limit_in_bytes" if V1.exists() else "memory.max")).write_text(str(MEGABYTES << 20))
    within = ["sh", "-c", 'echo $$ >"$0" && exec "$@"', str(group / "cgroup.procs")]
    within += ["nsenter", f"--net=/run/netns/{host.ns}", *wrapper]
    host.agent = host.start("agent", binary(), "agent", "run", within=within)
    try:
        host.wait_ready()
        yield
    finally:
        host.agent.kill()
        wait_until("the control group is empty", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


class World:
    """shop calls the services of db, and is a gateway to one of them. Sockets are made in shop's network."""

    def __init__(self, mesh, stack, *wrapper, of_shop=()):
        self.shop, self.db, self.stack, self.addresses = mesh["shop"], mesh["db"], stack, {}
        stack.enter_context(limited(self.db, *wrapper))
        stack.enter_context(limited(self.shop, *of_shop))
        self.inside = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1, initializer=self.shop.enter))
        for name, port in PORTS.items():
            mesh.wait_service(self.shop, f"http://{name}:{port}/1")
            self.addresses[name] = (self.shop.run("getent", "ahostsv4", name).stdout.split()[0], port)
        mesh.wait_service(self.shop, f"http://{self.shop.ip4}:8080/1")
        self.addresses |= {"door": (self.shop.ip4, 8080), "tls": (self.shop.ip4, 8443)}

    def connect(self, name):
        s = self.stack.enter_context(self.inside.submit(socket.socket).result())
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            s.setsockopt(socket.SOL_SOCKET, option, 16384)
        s.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)  # loopback would get huge buffers
        s.settimeout(PATIENCE)
        s.connect(self.addresses[name])
        return s

    def total(self, metric):
        return self.shop.metric(metric) + self.db.metric(metric)

    def problems(self):
        return self.shop.weft("status").stdout + self.db.weft("status").stdout


@pytest.fixture(scope="module")
def mesh(tmp_path_factory):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with Mesh() as m:
        m.server()
        db, shop = m.host("db"), m.host("shop")
        for name, port in PORTS.items():
            db.service(name, port, protocol="tcp" if name == "raw" else "http")
        db.app("flood", PORTS["raw"], APPS / "flood_app.py")
        shop.service("door", 0, kind="gateway", label_istio="ingressgateway")
        for h in (db, shop):
            h.settings(resolv_conf=NETNS_ETC / h.ns / "resolv.conf").join(start=False)
        leaf(authority(tmp_path_factory.mktemp("ca")), "door", "DNS:door", shop.config / "certs")
        m.apply(GATEWAY.format(folder=shop.config / "certs"), sync=False)
        yield m


@pytest.fixture
def w(mesh):
    with contextlib.ExitStack() as stack:
        yield World(mesh, stack)


def get(size):
    return b"GET /%d HTTP/1.1\r\nHost: web\r\n\r\n" % size


def read_answer(s, size):
    with s.makefile("rb") as f:
        assert f.readline().startswith(b"HTTP/1.1 200")
        while f.readline().strip():
            pass
        assert f.read(size) == bytes(size)


def ask(s, host=b"web"):
    s.sendall(get(1).replace(b"web", host))
    read_answer(s, 1)
    return s


# ---- crowds ----


def readers(w, count, name):
    """They are all connected before any asks."""
    crowd = [ask(w.connect(name)) for _ in range(count)]
    for s in crowd:
        s.sendall(get(SIZE))
    return crowd


def writers(w, count, name):
    crowd = [w.connect(name) for _ in range(count)]
    for s in crowd:
        s.sendall(b"POST / HTTP/1.1\r\nHost: web\r\nContent-Length: 9999999\r\n\r\n")
        s.setblocking(False)
    for _ in range(24):
        for s in crowd:
            with contextlib.suppress(OSError):  # full, or reset
                s.send(bytes(32768))
        time.sleep(0.05)


def streams(w, count, name):
    """Requests by HTTP/2, for which no credit is returned."""
    path = b"/%d" % SIZE
    head = b"\x82\x86\x04" + bytes([len(path)]) + path + b"\x01\x03web"
    requests = b"".join(frame(1, 5, 2 * i + 1, head) for i in range(100))
    for _ in range(count // 100):
        w.connect(name).sendall(PREFACE + frame(4, 0, 0) + requests)


def heads(w, count, name):
    for _ in range(count):
        with contextlib.suppress(OSError):
            w.connect(name).sendall(b"GET /1 HTTP/1.1\r\nHost: web\r\nCookie: " + b"x" * 30000)


def handshakes(w, count, name):
    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ssl.create_default_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="door").do_handshake()
    text = hello.read()
    first = w.connect(name)
    first.sendall(text)
    assert first.recv(1) == b"\x16"  # a ServerHello, not an alert
    for s in [w.connect(name) for _ in range(count - 1)]:
        with contextlib.suppress(OSError):
            s.sendall(text)
    wait_until("they have been reset or timed out", lambda: w.shop.metric("weft_connections") < 100)


@contextlib.contextmanager
def bystander(w):
    """Calls another service all the time, on one session and on new connections."""
    done, session, waits = threading.Event(), ask(w.connect("other"), b"other"), []

    def call():
        while not done.wait(0.05):
            began = time.monotonic()
            ask(session, b"other")
            ask(w.connect("other"), b"other").close()
            waits.append(time.monotonic() - began)

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        calls = pool.submit(call)
        try:
            yield waits
            before = len(waits)
            wait_until("it has made more calls", lambda: calls.done() or len(waits) >= before + 20, 3 * PATIENCE)
        finally:
            done.set()
        calls.result()


@pytest.mark.parametrize(
    "crowd, name",
    [
        (readers, "raw"),
        (streams, "door"),
        pytest.param(readers, "web", marks=long),
        pytest.param(readers, "door", marks=long),
        pytest.param(writers, "raw", marks=long),
        pytest.param(writers, "door", marks=long),
        pytest.param(streams, "web", marks=long),
        pytest.param(heads, "door", marks=long),
        pytest.param(handshakes, "tls", marks=long),
    ],
)
def test_2000_stalled_peers_leave_the_agents_alive_and_another_service_answering(w, crowd, name, record_property):
    with bystander(w) as waits:
        crowd(w, 2000, name)
        if crowd is not handshakes:  # they may just fit
            wait_until("stalled ones are reset", lambda: "stalled connections were reset" in w.problems())
    assert w.shop.agent.alive() and w.db.agent.alive()
    resets = w.total("weft_overload_resets_total")
    record_property("figure", f"{resets:.0f} resets; the slowest of {len(waits)} other calls took {max(waits):.2f} s")


@long
def test_readers_that_fit_the_budget_may_pause_and_lose_nothing(w):
    """Their windows together are as large as the agent's memory."""
    crowd = readers(w, 200, "raw")
    wait_until("buffers are scarce", lambda: "all connections buffer less" in w.problems())
    with bystander(w):
        pass
    for s in crowd:
        read_answer(s, SIZE)
    assert w.total("weft_overload_resets_total") == 0


@long
def test_handshakes_with_an_agent_that_hangs_do_not_fill_the_memory(w):
    earlier = w.shop.agent.text()  # the agents of other tests have written to the same log
    os.kill(w.db.agent.pid, signal.SIGSTOP)
    try:
        crowd = [w.connect("raw") for _ in range(1500)]
        with pytest.raises(ConnectionResetError):  # at the connect timeout
            crowd[0].recv(1)
    finally:
        os.kill(w.db.agent.pid, signal.SIGCONT)
    assert "memory is short" not in w.shop.agent.text().removeprefix(earlier)
    wait_until("status says so", lambda: "waited for memory for their TLS handshakes" in w.shop.weft("status").stdout)
    w.shop.mesh.wait_service(w.shop, f"http://raw:{PORTS['raw']}/1")


def test_a_small_agent_keeps_the_receive_buffers_of_its_sockets_small(w):
    s, size = ask(w.connect("raw")), 20 * SIZE
    s.sendall(get(size))
    read_answer(s, size)
    sockets = [line for line in w.db.run("ss", "-HtnmpiO").stdout.splitlines() if "weft" in line]
    bulk = [line for line in sockets if re.search(r"bytes_received:\d{8}", line)]
    assert [int(re.search(r",rb(\d+)", line)[1]) < SIZE for line in bulk] == [True]


def test_a_burst_of_connections_closes_about_as_many_idle_ones(mesh):
    with contextlib.ExitStack() as stack:
        w = World(mesh, stack, of_shop=("prlimit", "--nofile=4096:4096"))
        held = [ask(w.connect("web")) for _ in range(1650)]  # one client's share is about 1,730
        os.kill(w.shop.agent.pid, signal.SIGSTOP)
        try:
            burst = [w.connect("web") for _ in range(200)]
        finally:
            os.kill(w.shop.agent.pid, signal.SIGCONT)
        for s in burst:
            ask(s)
        ended = select.poll()
        for s in held:
            ended.register(s, select.POLLIN)
        assert 0 < len(ended.poll(0)) <= 2 * len(burst)


def test_one_service_cannot_take_all_descriptors(mesh):
    with contextlib.ExitStack() as stack:
        w, held = World(mesh, stack, "prlimit", "--nofile=1024:1024"), []
        for _ in range(5):  # until both workers refuse
            with pytest.raises(ConnectionError):
                while len(held) < 1024:
                    held.append(ask(w.connect("raw")))
        assert len(held) > 150
        for _ in range(8):
            ask(w.connect("other"), b"other")
        assert f"connections to {w.db.ip4}:7000 took most of the agent's room" in w.problems()
        for s in held:
            ask(s).close()
        wait_until("they have ended", lambda: w.db.metric("weft_tunnels") == 0)
        ask(w.connect("raw"))
