"""Labelled containers that start and stop. The times are those of the agent and of its watcher of containers."""

import socket
import time

from features.docker_api import Docker
from features.documents import strict
from features.row import GROWS, SMALL_CHANGE, Job, Rows, Size
from features.rows_changes import SAVE_SECONDS
from features.scene import FIRST_PORT, Scene
from mesh import binary, ip, wait_until

CONTAINERS: Size = (10, "containers")
BRIDGE = """link add docker0 type bridge
address add 172.17.0.1/16 dev docker0
link set docker0 up
link add veth0 type veth peer name eth1 netns {inside}
link set veth0 master docker0 up
"""
ROUTE = "link set eth0 down\nroute add default via 172.17.0.1\n"
LABELS = {"weft.protocol": "http", "weft.check_interval": "1h"}  # or a row would time the health checks of all
PASSES_SOCKET = ("sh", "-c", 'LISTEN_FDS=1 exec "$@" 3<&0', "sh")  # as systemd does


class Containers(Scene):
    """One namespace has the addresses of all containers, and one application answers for them."""

    def build(self) -> None:
        m = self.mesh
        self.box, inside = m.host("box"), m.host("inside")
        self.free = [f"172.17.{1 + i // 250}.{1 + i % 250}" for i in range(2 * self.scaled(CONTAINERS))]
        self.random.shuffle(self.free)
        ip("-n", self.box.ns, "-batch", "-", text=BRIDGE.format(inside=inside.ns))
        addresses = "".join(f"address add {address}/16 dev eth1\n" for address in self.free)
        ip("-n", inside.ns, "-batch", "-", text=f"{addresses}link set eth1 up\n{ROUTE}")
        self.start_app(inside, 1)
        (run := self.box.dir / "run").mkdir()
        self.docker = Docker(run)
        m.cleanups.append(self.docker.close)
        self.box.as_service = ["sh", "-c", f'mount --bind {run} /run && exec "$@"', "sh"]
        with socket.socket(socket.AF_UNIX) as feed:
            feed.bind(str(run / "weft-containers.socket"))
            feed.listen()
            self.box.settings(workers=1, container_services="*").join(services="default/*")
            watcher = (*self.box.as_service, *PASSES_SOCKET, binary(), "agent", "containers")
            self.watcher = self.box.start("watcher", *watcher, stdin=feed)
        wait_until("the watcher follows the events", lambda: self.docker.followers)
        self.apply(strict())
        self.start(self.words(self.scaled(CONTAINERS)))
        del self.free[: len(self.docker.running)]

    def start(self, names: list[str]) -> None:
        for name, address in zip(names, self.free):
            self.docker.start(name, address, {"weft.service": f"{name}:{FIRST_PORT}", **LABELS})
        self.wait_services()
        self.mesh.wait_service(self.box, f"http://{names[-1]}:{FIRST_PORT}/")

    def wait_services(self) -> None:
        """The server is asked, because its time does not count."""

        def services() -> set[str]:
            items = self.mesh.api("GET", "/v1/endpoints?limit=5000")[1]["items"]
            return {
                item["service"].rpartition("/")[2].partition(".")[0]
                for item in items
                if item["endpoints"].get("workloads")
            }

        wait_until("each container is a service", lambda: services() == set(self.docker.running), every=0.3)
        time.sleep(SAVE_SECONDS)
        self.rest()


def start_and_stop(c: Containers, count: int, rounds: int) -> Job:
    def work() -> None:
        c.start(names := c.words(count))
        for name in names:
            c.docker.remove(name)
        c.wait_services()

    return Job(work, [c.box.agent, c.watcher], rounds=rounds)


rows = Rows(Containers)
add = rows.add
add("change/container", SMALL_CHANGE, CONTAINERS, lambda c: start_and_stop(c, 1, rounds=2))
add("daemon/containers", GROWS, CONTAINERS, lambda c: start_and_stop(c, c.size, rounds=1))
