"""Gateway servers on unix sockets: `bind: unix:///path`, with curl as the client."""

import os
import socket
import subprocess

import pytest
from fixtures.standalone import Edge
from mesh import wait_until


def documents(*binds):
    servers = "".join(
        f"  - {{port: {{number: 0, name: s{i}, protocol: HTTP}}, bind: '{bind}', hosts: ['*']}}\n"
        for i, bind in enumerate(binds)
    )
    return f"""apiVersion: networking.istio.io/v1
kind: Gateway
metadata: {{name: door}}
spec:
  selector: {{istio: ingressgateway}}
  servers:
{servers}---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {{name: door}}
spec:
  hosts: ['*']
  gateways: [door]
  http: [{{directResponse: {{status: 200, body: {{string: here}}}}}}]
"""


@pytest.fixture
def edge(tmp_path):
    e = Edge(tmp_path, f"access_log = {tmp_path / 'access.log'}\n")
    (e.dir / "services.d" / "door.ini").write_text("[gateway door]\nlabel.istio = ingressgateway\n")
    yield e
    e.stop()


def curl(*flags):
    return subprocess.run(
        ["curl", "-sS", "--max-time", "10", *map(str, flags), "http://door/"], capture_output=True, text=True
    ).stdout


def test_clients_come_by_path_and_by_abstract_name(edge, tmp_path):
    name = f"weft-test-{os.getpid()}"
    edge.write("door.yaml", documents(f"unix://{tmp_path}/door.sock", f"unix://@{name}"))
    edge.start()
    assert curl("--unix-socket", tmp_path / "door.sock") == "here"
    assert curl("--abstract-unix-socket", name) == "here"
    assert (tmp_path / "door.sock").stat().st_mode & 0o777 == 0o666  # for programs of every user
    wait_until("the access log has both", lambda: (tmp_path / "access.log").read_text().count('" 200 ') == 2)


def test_a_file_that_was_left_behind_makes_room(edge, tmp_path):
    edge.write("door.yaml", documents(f"unix://{tmp_path}/door.sock"))
    edge.start()
    edge.process.kill()
    edge.process.wait()
    assert (tmp_path / "door.sock").exists()
    edge.start()
    assert curl("--unix-socket", tmp_path / "door.sock") == "here"


def test_the_socket_file_is_removed_with_its_gateway(edge, tmp_path):
    edge.write("door.yaml", documents(f"unix://{tmp_path}/a.sock", f"unix://{tmp_path}/b.sock"))
    edge.start()
    edge.write("door.yaml", documents(f"unix://{tmp_path}/b.sock"))
    wait_until("a.sock is gone", lambda: not (tmp_path / "a.sock").exists())
    assert curl("--unix-socket", tmp_path / "b.sock") == "here"


def test_sockets_and_files_of_others_stay(edge, tmp_path):
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(str(tmp_path / "other.sock"))
        other.listen()
        (tmp_path / "file").write_text("precious")
        edge.write(
            "door.yaml",
            documents(f"unix://{tmp_path}/other.sock", f"unix://{tmp_path}/file", f"unix://{tmp_path}/door.sock"),
        )
        edge.start()
        assert curl("--unix-socket", tmp_path / "door.sock") == "here"  # the others are left out
        assert f"cannot listen on {tmp_path}/other.sock: Address already in use" in edge.log.read_text()
        assert (tmp_path / "file").read_text() == "precious"
        other.settimeout(1)
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(str(tmp_path / "other.sock"))
            other.accept()[0].close()
