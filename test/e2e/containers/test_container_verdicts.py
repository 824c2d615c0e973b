"""A container keeps the verdict on its labels when its image can no longer be read. Without one, it is closed.

The watcher and the agent are real. Docker's socket is a stand-in, in a folder that both see as /run.
"""

import http.server
import json
import socket
import socketserver
import threading

import pytest
from conftest import APP
from fixtures.documents import STRICT
from mesh import Mesh, binary, wait_until

LABELS = {"weft.service": "orders:8080"}


class Runtime(socketserver.ThreadingUnixStreamServer):
    daemon_threads = True

    def __init__(self, folder, address):
        super().__init__(str(folder / "docker.sock"), Requests)
        (folder / "docker.pid").touch()
        self.address, self.ids, self.image = address, [], (200, {})

    def respond(self, path):
        if path.startswith("/images/"):
            return self.image
        container = {
            "Names": ["/orders"],
            "State": "running",
            "ImageID": "sha256:1",
            "Labels": LABELS,
            "Ports": [{"Type": "tcp", "PrivatePort": 8080, "PublicPort": 8085, "IP": "0.0.0.0"}],
            "NetworkSettings": {"Networks": {"bridge": {"IPAddress": self.address}}},
        }
        return 200, [{**container, "Id": x * 64} for x in self.ids if path.startswith("/containers/json")]


class Requests(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        status, body = self.server.respond(self.path)
        self.wfile.write(f"HTTP/1.0 {status} \r\n\r\n{json.dumps(body)}".encode())


@pytest.fixture
def m():
    with Mesh() as mesh:
        mesh.server()
        mesh.apply(STRICT)
        box, inside = mesh.host("box"), mesh.host("inside").app("orders", 8080, APP)
        run = box.dir / "run"
        run.mkdir()
        box.as_service = ["sh", "-c", f'mount --bind {run} /run && exec "$@"', "sh"]
        box.app("docker-proxy", 8085, APP).settings(container_services="orders").join(services="orders", start=False)
        with Runtime(run, inside.ip4) as mesh.runtime, socket.socket(socket.AF_UNIX) as mesh.feed:
            mesh.feed.bind(str(run / "weft-containers.socket"))
            mesh.feed.listen()
            threading.Thread(target=mesh.runtime.serve_forever).start()
            try:
                yield mesh
            finally:
                mesh.runtime.shutdown()


def restart(m, ids):
    """As systemd does, restart the watcher with the agent. Returns when the agent has its list."""
    box = m["box"]
    for process in [p for p in box.processes if p.name in ("agent", "watcher")]:
        process.stop()
    m.runtime.ids = ids
    passes_socket = ["sh", "-c", 'LISTEN_FDS=1 exec "$@" 3<&0', "sh"]
    saved = box.dir / "agent.sock.containers"
    box.start_agent()
    box.start("watcher", *box.as_service, *passes_socket, binary(), "agent", "containers", stdin=m.feed)
    wait_until(
        "the agent has the list", lambda: [c["id"][0] for c in json.loads(saved.read_text())["containers"]] == ids
    )
    box.settle()


def is_service(m):
    return "container-refused" not in m["box"].status()["problemCodes"]


def is_published_port_closed(m):
    answer = m.control.http(f"http://{m['box'].ip4}:8085/", timeout=2)
    assert answer.is_refused or answer.status == 200, answer.error
    return answer.is_refused


@pytest.mark.parametrize("status", [404, 500])
def test_an_accepted_container_stays_a_guarded_service(m, status):
    box = m["box"]

    def check():
        m.wait_service(box, "http://orders:8080/")
        assert is_service(m) and is_published_port_closed(m)

    restart(m, ["a"])
    check()
    m.runtime.image = status, {}
    restart(m, [])
    restart(m, ["a"])
    check()


def test_the_list_of_an_earlier_release_counts_as_a_verdict(m):
    restart(m, ["a"])
    (m["box"].state / "agent/container-verdicts.json").unlink()
    m.runtime.image = 404, {}
    restart(m, [])
    restart(m, ["a"])
    assert is_service(m)


def test_a_container_that_was_refused_stays_so_and_one_that_was_never_judged_is_closed(m):
    box, direct = m["box"], f"http://{m['inside'].ip4}:8080/"

    def check(is_closed):
        assert not is_service(m) and box.status()["services"] == []
        assert is_published_port_closed(m) == box.http(direct, timeout=2).is_refused == is_closed
        problems = " ".join(box.status()["problems"])
        assert ("its port 8080 is closed" in problems) == is_closed and "start it" in problems, problems

    m.runtime.image = 404, {}
    restart(m, ["a"])
    check(is_closed=True)
    m.runtime.image = 200, {"Config": {"Labels": LABELS}}
    restart(m, ["b"])
    check(is_closed=False)
    m.runtime.image = 404, {}
    for name in "cb":
        restart(m, [name])
        check(is_closed=name == "c")


def test_the_port_of_an_unjudged_container_keeps_the_rules_of_a_service_of_a_file(m):
    box = m["box"].service("orders", 8085, protocol="http")
    m.runtime.image = 404, {}
    restart(m, ["a"])
    m.wait_service(box, "http://orders:8085/")
    assert not is_service(m) and "is closed" not in " ".join(box.status()["problems"])
    assert box.http(f"http://{m['inside'].ip4}:8080/").status == 200  # as docker-proxy calls it
