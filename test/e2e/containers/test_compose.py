"""A service of Docker Compose with the label weft.service is a service of the mesh. Compose is the real program."""

import json

import pytest
import runtimes
from conftest import APP
from fixtures.containers import identity, wait_answers
from fixtures.documents import STRICT_NAMESPACE
from mesh import wait_until

pytestmark = pytest.mark.takes_long
URL = "http://orders:8080/"
PROJECT = """services:
  api:
    image: box
    command: serve
    stop_signal: SIGKILL
    labels:
      weft.service: orders:8080
      weft.protocol: http
  worker:
    image: box
    command: serve
    stop_signal: SIGKILL
"""


@pytest.fixture(params=["nftables", "iptables"])
def m(request):
    root = runtimes.files("compose", "docker-compose")
    with runtimes.Site() as site:
        site.root = root
        site.server()
        site.host("web").service("web", 8080, protocol="http").app("web", 8080, APP).join()
        box = site.guest("box")
        box.start_docker()
        box.settings(capture=request.param, container_services="orders").join()
        box.path("/root/docker-compose.yml").write_text(PROJECT)
        site.apply(STRICT_NAMESPACE)
        yield site


def test_the_replicas_of_a_labelled_service_are_guarded_instances_until_the_project_ends(m):
    box = m["box"]

    def compose(words):
        return box.must(f"cd /root && docker-compose {words}")

    def wait_replicas(count):
        names = [container[:12] for container in compose("ps -q api").split()]  # their host names
        assert len(names) == count
        wait_answers(m, URL, *names)
        return names

    def get(service, url):
        return compose(f"exec -T {service} sh -c 'timeout 8 wget -qO- {url} || echo failed'").strip()

    compose("up -d --scale api=2")
    first = wait_replicas(2)
    assert identity(get("api", "http://web:8080/")) == "orders"
    assert identity(get("worker", "http://web:8080/")).startswith("host-")
    assert get("worker", "http://orders.mesh:8080/") in first
    assert get("worker", "http://api:8080/") in first  # Docker resolves this name to the guarded containers
    assert get("api", "http://worker:8080/") != "failed"
    assert box.container_problems() == {}

    compose("up -d --force-recreate --scale api=1")
    assert wait_replicas(1)[0] not in first
    compose("down")
    wait_until("the service is gone", lambda: "orders" not in json.dumps(box.status()["services"]))
    assert box.container_problems() == {}


def test_a_container_stays_closed_to_strangers_when_its_image_is_built_again(m):
    """containerd's store then forgets the former image. The agent has seen only one of the containers before."""
    box = m["box"]

    def build(name):
        box.must(f"cd /srv/image && touch www/{name} && docker build -t orders .", seconds=120)

    def run(name, port):
        box.must(
            f"docker run -d --name {name} --hostname {name} -l weft.service=orders:8080 -p {port}:8080 orders serve"
        )

    def open_ports():
        return {port for port in (8085, 8086) if m.control.http(f"http://{box.ip4}:{port}/", timeout=2).status}

    box.path("/srv/image/Dockerfile").write_text("FROM scratch\nCOPY bin /bin\nCOPY www /www\n")
    build("first")
    run("seen", 8085)
    wait_answers(m, URL, "seen")
    box.must("systemctl stop weft-agent")
    run("unseen", 8086)
    build("second")
    is_forgotten = box.run("docker image inspect $(docker inspect --format {{.Image}} unseen)").returncode != 0
    assert is_forgotten == bool(runtimes.VARIANT)
    wait_until("the new container serves", lambda: open_ports() == {8086})
    box.must("systemctl start weft-agent")
    wait_until("both are closed", lambda: not open_ports())
    if is_forgotten:
        wait_answers(m, URL, "seen")
        assert "unseen is not a service, and its port 8080 is closed" in box.container_problems()["container-refused"]
        box.must("docker rm -f unseen")
        run("unseen", 8086)
    wait_answers(m, URL, "seen", "unseen")
    assert box.container_problems() == {} and not open_ports()
