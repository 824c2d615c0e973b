"""grpc-java and grpcio, and in the long form grpc-go, follow docs/guides/grpc.md and call without a proxy."""

import contextlib
import os
import shutil
import subprocess

import grpc_peers
import pytest
from conftest import IS_LONG
from fixtures.documents import STRICT
from grpc_peers import Client, Server
from mesh import PATIENCE, Mesh, binary, wait_until

USER = 52011
CALLERS = ["java", "python", "go"] if IS_LONG else ["java", "python"]


def readable_program(library, folder):
    """The tree may be in a folder that the program's user cannot enter."""
    argv = grpc_peers.go("xds") if library == "go" else grpc_peers.program(library)
    built = grpc_peers.BUILT / ("go-xds" if library == "go" else library)
    shutil.copytree(built, folder / library)
    return [str(word).replace(str(built), str(folder / library)) for word in argv]


@pytest.fixture(scope="module")
def m():
    with Mesh() as mesh:
        os.chmod(mesh.dir, 0o711)
        mesh.server()
        db = mesh.host("db").service("stock", 9000, protocol="grpc")
        mesh.stock = Server(db, "go", 9000).wait()
        db.join()
        mesh.apply(STRICT)
        shop = mesh.host("shop").service("checkout", None, run_as=USER, direct_grpc="true").join().settle()
        os.chmod(shop.dir, 0o711)
        assert shop.weft("grpc-bootstrap", "checkout", "-o", "xds.json").returncode == 0
        as_user = ["setpriv", f"--reuid={USER}", f"--regid={USER}", "--clear-groups"]
        env = {"GRPC_XDS_BOOTSTRAP": str(shop.dir / "xds.json")}
        mesh.clients = [Client(shop, name, as_user + readable_program(name, shop.dir), **env) for name in CALLERS]
        mesh.channels = [client.open("xds:///stock:9000") for client in mesh.clients]
        for client, channel in zip(mesh.clients, mesh.channels):  # a JVM that starts may miss its first handshake
            wait_until(f"{client.process.name} calls", lambda: client.call(channel)["code"] == 0, 4 * PATIENCE, 0.5)
        yield mesh


def call_with_each(m):
    results = [client.call(channel, deadline_ms=50000) for client, channel in zip(m.clients, m.channels)]
    assert [(r["code"], r["message"]) for r in results] == [(0, "")] * len(CALLERS)
    return [r["id"] for r in results]


@pytest.mark.parametrize("caller", ["java", "python", pytest.param("go", marks=pytest.mark.takes_long)])
def test_it_calls_with_its_own_certificate(m, caller):
    (run,) = m.stock.wait_runs(call_with_each(m))[CALLERS.index(caller)]
    assert "/sa/checkout" in dict(run["metadata"])["x-forwarded-client-cert"]
    assert m["shop"].metric("istio_requests_total") == 0


@pytest.mark.also_long
def test_no_call_fails_while_the_root_is_replaced(m):
    call_with_each(m)
    rotation = m.control.start("rotate", binary(), "ca", "rotate", "--root", "--wait")
    while rotation.alive():
        call_with_each(m)
        with contextlib.suppress(subprocess.TimeoutExpired):
            rotation.popen.wait(0.2)
    assert rotation.popen.returncode == 0, rotation.text()
    # The server's agent ends the connections of the old root, and the programs make new ones.
    for _ in range(20):
        call_with_each(m)
    m.channels = [client.open("xds:///stock:9000") for client in m.clients]
    call_with_each(m)
