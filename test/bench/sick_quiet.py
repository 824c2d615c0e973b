#!/usr/bin/python3
"""What quiet callers notice of a failing instance, beside a control with LEAST_REQUEST. It needs root and 4 minutes.

Ten hosts call a service at random times, each with its own mean interval. One of four instances then answers every call
with 500. To get enough calls, eight such services run at the same time, each with a control that gets the same calls
at the same moments.
"""

import itertools
import pathlib
import sys
import time
from dataclasses import dataclass, field

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from mesh import Mesh, wait_until  # noqa: E402
from sick import DEADLINE_S, Call, Peer, balancer_rule, error  # noqa: E402

CONTENDERS = ("default", "LEAST_REQUEST")
HOSTS = ("s1", "s2", "s3", "s4")
INTERVALS_S = {f"c{n}": seconds for n, seconds in enumerate((3, 4, 5, 6, 8, 10, 12, 15, 18, 20))}
SERVICE_COUNT = 8
LEAD_S, FAULT_S = 40, 180
PERIODS = ((-LEAD_S, 0), (0, 30), (30, 60), (60, FAULT_S), (30, FAULT_S), (0, FAULT_S))


@dataclass
class Service:
    contender: str
    number: int
    port: int
    calls: list[Call] = field(default_factory=list)

    @property
    def name(self) -> str:
        return f"svc{self.port}"


def start(mesh: Mesh, services: list[Service]) -> dict[str, Peer]:
    mesh.server()
    peers = {name: Peer(mesh.host(name)) for name in (*HOSTS, *INTERVALS_S)}
    for host in HOSTS:
        for s in services:
            peers[host].ask("serve", s.port, {"protocol": "http"})
            mesh[host].service(s.name, s.port, protocol="http")
        mesh[host].join(services=",".join(s.name for s in services))
    for host in INTERVALS_S:
        mesh[host].service(f"caller-{host}", 9).join()
    controls = [s for s in services if s.contender != "default"]
    mesh.apply("".join(balancer_rule(s.name, {"simple": s.contender}) for s in controls))
    return peers


def run(mesh: Mesh, peers: dict[str, Peer], services: list[Service]) -> None:
    addresses = {
        (host, s.port): wait_until("the name resolves", lambda: mesh[host].resolve(s.name))[0]
        for host, s in itertools.product(INTERVALS_S, services)
    }
    zero, sent = time.monotonic() + LEAD_S + 2, []
    for s in services:
        fault = error(500, begin=zero, end=zero + FAULT_S + DEADLINE_S)
        peers[HOSTS[s.number % len(HOSTS)]].ask("fault", s.port, fault)
        for host, interval_s in INTERVALS_S.items():
            to, name = (addresses[host, s.port], s.port), f"{s.name}:{s.port}"
            load = {
                "client": {"protocol": "http", "to": to, "name": name, "keep": True},
                "phases": [(zero - LEAD_S, zero + FAULT_S, 1 / interval_s)],
                "deadline": DEADLINE_S,
                "seed": f"{host} {s.number}",
            }
            sent.append((s, peers[host], peers[host].send("load", 0, load)))
    for s, peer, number in sent:
        s.calls += [Call(began - zero, took, outcome != 200) for began, took, outcome in peer.wait(number)]


def failures(services: list[Service], begin: float, end: float) -> str:
    calls = [c for s in services for c in s.calls if begin <= c.began < end]
    return f"{100 * sum(c.has_failed for c in calls) / len(calls):.1f}% of {len(calls)}"


def main() -> None:
    ports = itertools.count(8001)
    columns = [[Service(contender, n, next(ports)) for n in range(SERVICE_COUNT)] for contender in CONTENDERS]
    services = [s for column in columns for s in column]
    with Mesh() as mesh:
        run(mesh, start(mesh, services), services)
    print("The calls of quiet callers that fail.\n")
    print("| Since the fault began, s | " + " | ".join(CONTENDERS) + " |\n" + "|---" * (len(CONTENDERS) + 1) + "|")
    for begin, end in PERIODS:
        print(f"| {begin} to {end} | " + " | ".join(failures(column, begin, end) for column in columns) + " |")


if __name__ == "__main__":
    main()
