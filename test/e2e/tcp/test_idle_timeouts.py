"""Silent connections, dead clients, drains after a restart, and what only looks like HTTP."""

import itertools
import subprocess

import pytest
from clocks import Clock
from conftest import APP
from mesh import PYTHON, Mesh, binary, wait_until

NUMBERS = itertools.count()
HOLD = r"""
import socket, sys
s = socket.create_connection((sys.argv[1], int(sys.argv[2])), 30)
while True:
    try:
        s.sendall(b"\0"); alive = s.recv(1)
    except OSError:
        alive = False
    print("answered" if alive else "closed", flush=True)
    sys.stdin.readline()
"""
NEVER = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: db}
spec: {host: db, trafficPolicy: {connectionPool: {tcp: {idleTimeout: 0s}}}}
"""


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.clock = Clock(mesh.dir)
        db = mesh.host("db").service("db", 5432).app("db", 5432, APP, MODE="echo")
        db.service("other", 5433).app("other", 5433, APP, MODE="echo")
        db.service("web", 8080, protocol="http").app("web", 8080, APP)
        for host in (db, mesh.host("shop")):
            host.join(start=False).start_agent(env=mesh.clock.env)
        mesh.host("outside")
        mesh.wait_service(mesh["shop"], "http://web:8080/")
        yield mesh


class Held:
    """An open connection, which sends a byte when it is asked."""

    def __init__(self, host, to, port):
        self.process = host.start(f"held{next(NUMBERS)}", PYTHON, "-c", HOLD, to, str(port), stdin=subprocess.PIPE)
        wait_until("it is open", lambda: self.process.text() == "answered\n")

    def is_open(self):
        before = len(self.process.text().split())
        self.process.popen.stdin.write(b"\n")
        self.process.popen.stdin.flush()
        return wait_until("it has tried", lambda: self.process.text().split()[before:]) == ["answered"]


@pytest.mark.parametrize("first", ['CONNECT {"echo":true}\r\n', "GET counter\r\n", "OPTIONS sip:pbx SIP/2.0\r\n\r\n"])
def test_what_is_not_http_passes_as_bytes(m, first):
    for to in ("db", m["db"].ip4):
        assert m["shop"].tcp(f"{to}:5432", send=first, until=first)["got"] == first


def test_a_call_by_address_ends_cleanly_and_is_no_failure(m):
    shop, at = m["shop"], m["db"].ip4
    wait_until("earlier calls have ended", lambda: shop.metric("weft_tunnels") == 0)
    assert shop.curl("-f", f"http://{at}:8080/").returncode == 0
    half_close = (
        f"import socket; s = socket.create_connection(('{at}', 8080), 30)\n"
        "s.sendall(b'HEAD / HTTP/1.1\\r\\nHost: web\\r\\n\\r\\n'); got = b''\n"
        "while not got.endswith(b'\\r\\n\\r\\n'): got += s.recv(1)\n"
        "s.shutdown(socket.SHUT_WR); print(s.recv(1))"
    )
    assert shop.run(PYTHON, "-c", half_close).stdout == "b''\n"
    wait_until("they have ended", lambda: shop.metric("weft_tunnels") == 0)
    assert f"{at}:8080" not in shop.weft("failures").stdout


def test_without_an_idle_timeout_a_connection_stays(m):
    m.apply(NEVER)
    kept = [Held(m[h], to, 5432) for h, to in (("shop", "db"), ("shop", m["db"].ip4), ("outside", m["db"].ip4))]
    limited = Held(m["shop"], m["db"].ip4, 5433)
    m.clock.pass_time(hours=2)
    wait_until(
        "the hour of the other service is over",
        lambda: m["db"].metric("weft_tunnels") <= 3 and m["shop"].metric("weft_tunnels") <= 2,
    )
    assert [c.is_open() for c in (*kept, limited)] == [True, True, True, False]
    for c in kept:
        c.process.stop()
    m.clear()


def test_an_agent_probes_its_clients_as_the_mesh_says(m):
    def is_probed_soon(client):
        """The kernel shows the time until the next probe."""
        lines = m["db"].run("ss", "-Htno", f"src {m['db'].ip4}:5433 and dst {client.ip4}").stdout.splitlines()
        assert any("keepalive" in line for line in lines), lines
        return all("min" not in line for line in lines if "keepalive" in line)

    def held_is_probed_soon(client):
        held = Held(client, m["db"].ip4, 5433)
        sockets = "ss -Htno state established sport = :5433"  # the agent's self-test leaves half-open ones
        wait_until("all is acknowledged", lambda: "timer:(on" not in m["db"].run(sockets).stdout)
        is_soon = is_probed_soon(client)
        held.process.stop()
        wait_until("it has ended", lambda: m["db"].metric("weft_tunnels") == 0)
        return is_soon

    assert held_is_probed_soon(m["shop"]) and not held_is_probed_soon(m["outside"])
    m.apply(
        "apiVersion: mesh.istio.io/v1alpha1\nkind: MeshConfig\nmetadata: {name: default, namespace: istio-system}\n"
        "spec: {tcpKeepalive: {time: 30s, interval: 1s, probes: 3}}\n"
    )
    assert held_is_probed_soon(m["outside"])
    m.clear()


def test_a_drain_reaches_the_agent_from_before_a_restart(m):
    db = m["db"]
    drained, other = Held(m["shop"], "db", 5432), Held(m["shop"], "other", 5433)
    db.start_agent("--replace", env=m.clock.env)
    wait_until("the new agent has taken over", lambda: "took over from" in db.agent.text())
    m.wait_synced()
    assert db.weft("drain", "db", "--force", "--deadline", "1s").returncode == 0
    wait_until("its connection is closed", lambda: not drained.is_open())
    assert other.is_open()

    db.start("drain", binary(), "drain", "other", "--force", "--deadline", "2s")
    wait_until("it has begun", lambda: "draining service name=default/other" in db.agent.text())
    db.start_agent("--replace", env=m.clock.env)
    wait_until("the next agent finishes the drain", lambda: not other.is_open())
