"""What callers see when an application stops: gRPC streams by grpc-js and python3-grpcio, and uploads."""

import contextlib
import http.client
import signal
import subprocess

import pytest
import streams
from conftest import APP
from mesh import APPS, PYTHON, Mesh, wait_until
from npm import ENV, npm_modules  # noqa: F401

UNAVAILABLE = 14
LIBRARIES = {"grpc-js": ("node", APPS / "grpc_watch.js"), "grpcio": (PYTHON, APPS / "grpc_watch.py")}


@pytest.fixture(scope="module")
def m(npm_modules):  # noqa: F811
    with Mesh() as mesh:
        mesh.server()
        mesh.host("plain")
        mesh.host("feed").service("feed", 9000, protocol="grpc").join()
        mesh.host("shop").join()
        mesh.wait_synced()
        yield mesh


def serve(host, library):
    server = host.start("feed", *LIBRARIES[library], "serve", 9000, env=ENV)
    wait_until("it listens", lambda: host.listens(9000))
    return server


def watch(caller, to):
    """A client of each library that has had its first message."""
    clients = {
        name: caller.start(f"watch-{name}", *program, "watch", to, env=ENV, stdout=subprocess.PIPE).popen
        for name, program in LIBRARIES.items()
    }
    assert [client.stdout.readline() for client in clients.values()] == [b"message\n"] * len(clients)
    return clients


def statuses(clients):
    return {name: int(client.communicate(timeout=100)[0]) for name, client in clients.items()}


@pytest.mark.parametrize("library", LIBRARIES)
@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["killed", "stopped"])
def test_a_stream_ends_as_without_the_mesh_when_its_server_does(m, library, how):
    servers = [serve(m[name], library) for name in ("plain", "feed")]
    control, meshed = watch(m.lan, f"{m['plain'].ip4}:9000"), watch(m["shop"], "feed:9000")
    for server in servers:
        server.popen.send_signal(how)
        server.popen.wait(20)
    assert statuses(meshed) == statuses(control) == dict.fromkeys(LIBRARIES, UNAVAILABLE)


@pytest.mark.parametrize("how", ["kill", "stop"])
def test_a_stream_is_unavailable_when_the_agent_of_its_server_ends(m, how):
    server = serve(m["feed"], "grpcio")
    clients = watch(m["shop"], "feed:9000")
    getattr(m["feed"].agent, how)()
    seen = statuses(clients)
    server.kill()
    m["feed"].start_agent()
    m.wait_synced()
    assert seen == dict.fromkeys(LIBRARIES, UNAVAILABLE)


def post(client, size):
    client.request("POST", "/", bytes(size))
    response = client.getresponse()
    response.read()
    return response.status


@pytest.mark.parametrize("size", [100_000, 4 << 20])
def test_an_upload_that_meets_a_stopped_instance_goes_to_another(m, size):
    """Kept connections reach the agent of the stopped instance, which reports that it cannot deliver."""
    hosts = [m.host(f"store{size}{x}").service("store", 8080, protocol="http") for x in "ab"]
    for h in hosts:
        h.app("store", 8080, APP, NAME="store").join(services="store")
    m.wait_service(m["shop"], "http://store:8080/")
    m.wait_synced()
    client = http.client.HTTPConnection("store", 8080)
    client.sock = streams.socket_in(m["shop"])
    client.sock.connect((m["shop"].run("getent", "ahostsv4", "store").stdout.split()[0], 8080))
    with contextlib.closing(client):
        assert [post(client, 1) for _ in range(20)] == [200] * 20
        hosts[0].apps["store"].kill()
        assert [post(client, size) for _ in range(12)] == [200] * 12
    for h in hosts:
        h.agent.stop()


@pytest.mark.takes_long
def test_a_stream_is_unavailable_when_the_host_of_its_server_is_gone(m):
    """It comes last, for feed does not return."""
    serve(m["feed"], "grpcio")
    clients = watch(m["shop"], "feed:9000")
    assert m.lan.run("ip", "link", "set", "dev", "feed", "down").returncode == 0
    assert statuses(clients) == dict.fromkeys(LIBRARIES, UNAVAILABLE)
