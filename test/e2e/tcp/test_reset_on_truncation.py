"""A stream that weft cuts never looks complete to the application that reads it."""

import subprocess

import pytest
from fixtures.wasm import plugin, require_engine
from mesh import PYTHON, Mesh, wait_until

# Answers each connection without end. The head makes it a response that only the close delimits.
SOURCE = r"""
import os, socket, threading, time
def serve(s):
    pause = 0.05 if b"/slow" in s.recv(4096) else 0
    s.sendall(b"HTTP/1.0 200 OK\r\n\r\n")
    while True:
        s.sendall(bytes(30000))
        time.sleep(pause)
listener = socket.create_server(("", int(os.environ["PORT"])))
while True:
    threading.Thread(target=serve, args=(listener.accept()[0],)).start()
"""
READER = r"""
import socket, sys
s = socket.create_connection((sys.argv[1], int(sys.argv[2])), 30)
s.sendall(f"GET {sys.argv[3]} HTTP/1.0\r\nHost: {sys.argv[1]}\r\n\r\n".encode())
print(s.recv(12).decode()[9:], flush=True)
if sys.argv[3] == "/stalled":
    sys.stdin.readline()
try:
    while s.recv(1 << 20):
        pass
    print("end")
except ConnectionResetError:
    print("reset")
"""
LIMIT = """
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: raw}
spec: {host: raw, trafficPolicy: {connectionPool: {tcp: {%s: 1s}}}}
"""
PORTS = {"raw": 9000, "web": 9001}


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        mesh.server()
        source = mesh.host("source")
        for name, protocol in (("raw", "tcp"), ("web", "http")):
            source.service(name, PORTS[name], protocol=protocol).app(name, PORTS[name], "-c", SOURCE)
        source.join()
        mesh.host("member").join(services="raw,web")
        mesh.host("outsider")
        yield mesh


def start_reading(m, caller, service, path):
    to = service if caller == "member" else m["source"].ip4

    def begin():
        name = f"reader{len(m[caller].processes)}"
        reader = m[caller].start(name, PYTHON, "-c", READER, to, PORTS[service], path, stdin=subprocess.PIPE)
        return wait_until("it has an answer", reader.text).startswith("200\n") and reader

    return wait_until(f"{service} answers", begin)


def how_it_ends(reader):
    return wait_until("the stream ends", lambda: reader.text().split()[1:])[0]


def test_the_idle_timeout_resets_a_stream_with_undelivered_data(clean):
    reader = start_reading(clean, "member", "raw", "/stalled")
    clean.apply(LIMIT % "idleTimeout")
    wait_until("the agent has cut it", lambda: clean["member"].metric("weft_tunnels") == 0)
    reader.popen.stdin.close()
    assert how_it_ends(reader) == "reset"


def test_the_greatest_age_resets_a_stream(clean):
    reader = start_reading(clean, "member", "raw", "/slow")
    clean.apply(LIMIT % "maxConnectionDuration")
    assert how_it_ends(reader) == "reset"


@pytest.mark.parametrize("caller,agent", [("member", "member"), ("outsider", "source")])
def test_a_killed_agent_resets_the_streams_of_its_neighbours(m, caller, agent):
    readers = [start_reading(m, caller, service, "/slow") for service in PORTS]
    m[agent].agent.kill()
    try:
        assert [how_it_ends(reader) for reader in readers] == ["reset", "reset"]
    finally:
        m[agent].start_agent()


def test_a_killed_agent_resets_a_stream_behind_a_network_filter(clean):
    require_engine()
    clean.apply(plugin(type="NETWORK", match=[{"mode": "SERVER"}]))
    test_a_killed_agent_resets_the_streams_of_its_neighbours(clean, "outsider", "source")
