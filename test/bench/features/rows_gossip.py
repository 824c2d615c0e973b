"""Hosts of a zone that watch each other. The times are those of one agent."""

import time

from features.row import FLAT, SMALL_CHANGE, Job, Rows, Size
from features.scene import Scene
from mesh import Failed, Host, ip, wait_until

HOSTS: Size = (3, "hosts")
ZONE = "eu-west/a"
PROBE_SECONDS = 5  # an agent has other work at this interval, of which each round must have the same
WATCHED = 2  # agents whose time counts


def away(host: Host) -> list[str]:
    return [member["address"] for member in host.status()["gossip"]["away"]]


class Zone(Scene):
    def build(self) -> None:
        names = self.words(self.scaled(HOSTS))
        self.hosts = [self.mesh.host(name).settings(workers=1, locality=ZONE).join() for name in names]
        self.weft(f"gossip enable {ZONE}")
        self.wait_all_alive()

    def wait_all_alive(self) -> None:
        for host in self.hosts:
            wait_until(f"{host.name} sees all", lambda: (host.status()["gossip"] or {}).get("alive") == len(self.hosts))


def probes(z: Zone) -> Job:
    """For each second. The same number of agents counts at both sizes, so that both have the same noise."""
    agents = [host.agent for host in z.hosts[:WATCHED]]

    def work() -> None:
        time.sleep(PROBE_SECONDS)
        if any("does not answer its neighbours" in agent.text() for agent in agents):
            raise Failed("a live host counts as dead")

    return Job(work, agents, WATCHED * PROBE_SECONDS, z.wait_all_alive, rounds=2)


def failure(z: Zone) -> Job:
    dead, *others = z.random.sample(z.hosts, len(z.hosts))

    def work() -> None:
        ip("-n", z.mesh.lan.ns, "link", "set", "dev", dead.name, "down")
        for host in others:
            wait_until(f"{host.name} misses it", lambda: f"used last host={dead.name}" in host.agent.text(), 60)
            if away(host) != [dead.ip4]:
                raise Failed(f"{host.name} misses {away(host)}, and not only {dead.ip4}")

    z.undo.callback(ip, "-n", z.mesh.lan.ns, "link", "set", "dev", dead.name, "up")
    return Job(work, [host.agent for host in others[:WATCHED]], WATCHED, rounds=1)


rows = Rows(Zone)
add = rows.add
add("daemon/gossip-probes", FLAT, HOSTS, probes)
add("change/gossip-failure", SMALL_CHANGE, HOSTS, failure)
