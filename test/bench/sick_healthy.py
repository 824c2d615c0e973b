#!/usr/bin/python3
"""The default balancer on healthy services, beside two controls with LEAST_REQUEST. It needs root and a JDK.

The three contenders run at the same time, and get the same calls at the same moments. A run takes seven minutes.

Their order is random. joint_verdict.py judges all figures together. The exit code is 1 if it finds the default worse,
or if the default misses a goal.

"Avoided" counts how often a caller began to avoid an instance, which agents log at most once a minute for each. If it
is 0, the default has chosen by the same rule as the controls.
"""

import argparse
import itertools
import pathlib
import random
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from joint_verdict import Measured, judge  # noqa: E402
from mesh import Mesh, Process, wait_until  # noqa: E402
from sick import CALLERS, SLOW_S, Call, Peer, Phases, balancer_rule  # noqa: E402

CONTENDERS = ("default", "control", "second control")
HOSTS = ("s1", "s2", "s3", "s4")
LEAD_S, SLICE_S, RESTART_GAP_S = 10, 5, 15
JAVA = ("java", "-Xmx48m", "-XX:+UseSerialGC", "-XX:-UsePerfData")


@dataclass
class Situation:
    name: str
    rate: float
    app: dict[str, Any] = field(default_factory=dict)  # see Instance in sick_peer.py
    mix: dict[str, Any] = field(default_factory=dict)  # see Mix there
    instances: int = 4
    callers: int = 3
    seconds: float = 60
    deadline_s: float = 3
    phases: Phases | None = None
    slowdowns: tuple[float, ...] = ()  # of the first instances
    restarts: int = 0  # instances that restart together, every RESTART_GAP_S
    added: int = 0  # the last so many instances are registered at 0
    is_pooled: bool = False  # TCP with kept connections
    is_jvm: bool = False
    policy: dict[str, Any] = field(default_factory=dict)  # of loadBalancer
    goal: str = ""  # a key of GOALS


COLD: dict[str, Any] = {"ms": 40, "slots": 2, "cold": (10, 60)}
UNEVEN: dict[str, Any] = {"spread": 0.3}
ROLLING: dict[str, Any] = {"restarts": 1, "callers": 1, "deadline_s": 1}
# Four instances manage 50 calls a second.
ADDED: dict[str, Any] = {"app": {"ms": 160, "slots": 2, "cold": (5, 100)}, "instances": 6, "added": 2, "seconds": 90}
BURST: Phases = [(0, 5, 80), (5, 30, 30), (30, 35, 80), (35, 60, 30)]

# The situations of a round run at the same time.
ROUNDS = [
    [
        Situation("four restart in turn, and warm up", 30, COLD, goal="restart", **ROLLING),
        Situation("two restart in turn", 15, COLD, instances=2, **ROLLING),
        Situation("short calls among long ones", 15, {"ms": 10, "slots": 1}, {"jobs": 0.027, "long_s": 2}, callers=1),
        Situation("long polls", 20, {"slots": 2}, {"polls": 0.2, "long_s": 8}),
        Situation("pools of TCP connections", 30, {"slots": 2}, {"clump": 5, **UNEVEN}, is_pooled=True),
    ],
    [
        Situation("two are added at 80% load", 40, goal="added", **ADDED),
        Situation("the same, with warmup", 40, policy={"warmup": {"duration": "30s"}}, goal="added", **ADDED),
        Situation("caches that expire", 30, {"ms": 2, "cache": (20, 200)}, {"keys": 25}, seconds=90),
    ],
    [
        Situation("two at 70% load", 20, {"ms": 66, "slots": 1}, UNEVEN, instances=2),
        Situation("unequal machines", 30, {"ms": 30, "slots": 2}, UNEVEN, slowdowns=(5, 3, 2)),
        Situation("calls in batches of 20", 30, {"slots": 2}, {"clump": 20}),
        Situation("bursts above the capacity", 30, {"ms": 64, "slots": 1}, phases=BURST),
    ],
    [Situation("thirty restart, eight at a time", 120, COLD, UNEVEN, instances=30, restarts=8)],
    [Situation("four JVMs restart in turn", 20, restarts=1, is_jvm=True)],
]


@dataclass
class Cell:
    """A situation with one contender: a service, whose port is that of its first instance."""

    situation: Situation
    contender: str
    places: list[tuple[str, int]]  # host and port of each instance
    calls: list[Call] = field(default_factory=list)
    seen: list[list[float]] = field(default_factory=list)  # when each instance received its calls
    avoided_count: int = 0

    @property
    def port(self) -> int:
        return self.places[0][1]

    @property
    def service(self) -> str:
        return f"svc{self.port}"

    def shares(self, begin: float, end: float) -> list[float]:
        counts = [sum(begin <= t < end for t in times) for times in self.seen]
        return [100 * count / sum(counts) for count in counts]

    def median_ms(self, begin: float, end: float) -> float:
        return 1000 * statistics.median(c.seconds for c in self.calls if begin <= c.began < end)


@dataclass
class Figure:
    """The mean of a value over all calls."""

    name: str
    value: Callable[[Call], float]
    resolution: Callable[[Cell], float]  # the least noise

    def slices(self, cell: Cell) -> list[float]:
        """What each slice of the run adds to the figure."""
        parts = [0.0] * (int(cell.situation.seconds // SLICE_S) + 1)
        for call in cell.calls:
            parts[min(int(call.began // SLICE_S), len(parts) - 1)] += self.value(call) / len(cell.calls)
        return parts

    def measure(self, cells: list[Cell]) -> Measured:
        return Measured([self.slices(cell) for cell in cells], self.resolution(cells[0]))


def two_calls(cell: Cell) -> float:
    return 200 / len(cell.calls)


FIGURES = [
    Figure("mean, ms", lambda call: 1000 * call.seconds, lambda cell: 1),
    Figure("slow, %", lambda call: 100 * (call.seconds > SLOW_S), two_calls),
    Figure("failed, %", lambda call: 100 * call.has_failed, two_calls),
]


def restart_goal(default: Cell, control: Cell) -> tuple[str, bool]:
    last = 3 * RESTART_GAP_S
    share = default.shares(last - 8, last)[-1]
    median, usual = default.median_ms(last, last + 8), control.median_ms(last, last + 8)
    text = f"the last warm one has {share:.0f}%, then the median is {median:.0f} ms ({usual:.0f})"
    return text, share <= 50 and median <= 1.3 * usual


def added_goal(default: Cell, control: Cell) -> tuple[str, bool]:
    s = default.situation
    share, usual = (sum(c.shares(s.seconds - 10, s.seconds)[-s.added :]) for c in (default, control))
    return f"at the end they have {share:.0f}% ({usual:.0f})", share >= 0.8 * 100 * s.added / s.instances


GOALS = {"restart": restart_goal, "added": added_goal}


def print_row(cells: list[Cell], figures: list[Measured]) -> bool:
    """Returns whether the default has met the goal of the situation."""
    s = cells[0].situation
    goal, is_met = GOALS[s.goal](cells[0], cells[1]) if s.goal else ("", True)
    texts = ["{:.1f} ({:.1f}, {:.1f} ± {:.1f})".format(*map(sum, f.slices), f.noise()) for f in figures]
    row = [s.name, *texts, str(cells[0].avoided_count), goal if is_met else f"MISSED: {goal}"]
    print("| " + " | ".join(row) + " |", flush=True)
    return is_met


def destination_rule(cell: Cell) -> str:
    balancer = cell.situation.policy | ({} if cell.contender == "default" else {"simple": "LEAST_REQUEST"})
    return balancer_rule(cell.service, balancer) if balancer else ""


def protocol(cell: Cell) -> str:
    return "tcp" if cell.situation.is_pooled else "http"


def sleep_until(moment: float) -> None:
    time.sleep(max(0, moment - time.monotonic()))


class Lab:
    def __init__(self, mesh: Mesh, cells: list[Cell]) -> None:
        self.mesh = mesh
        self.jvms: dict[tuple[str, int], Process] = {}
        mesh.server()
        self.peers = {name: Peer(mesh.host(name)) for name in CALLERS + HOSTS}
        for cell in cells:
            for n in range(cell.situation.instances):
                self.serve(cell, n)
            for n in range(cell.situation.instances - cell.situation.added):
                self.register(cell, n)
        for name in HOSTS:
            mesh[name].join(services=",".join(cell.service for cell in cells))
        for name in CALLERS:
            mesh[name].service(f"caller-{name}", 9).join()
        mesh.apply("".join(map(destination_rule, cells)))
        if any(cell.situation.is_jvm for cell in cells):
            subprocess.run(["javac", "-d", mesh.dir, pathlib.Path(__file__).with_name("sick_jvm.java")], check=True)

    def serve(self, cell: Cell, n: int) -> None:
        s, (host, port) = cell.situation, cell.places[n]
        app = {"protocol": protocol(cell), **s.app}
        if n < len(s.slowdowns):
            app["ms"] *= s.slowdowns[n]
        if not s.is_jvm:
            self.peers[host].ask("serve", port, app)

    def register(self, cell: Cell, n: int) -> None:
        host, port = cell.places[n]
        keys = {"instance": f"i{n}", "service_port": cell.port, "protocol": protocol(cell)}
        self.mesh[host].service(cell.service, port, file=f"p{port}", **keys)

    def stop_jvms(self, places: list[tuple[str, int]]) -> None:
        stopping = [self.jvms.pop(place) for place in places if place in self.jvms]
        for jvm in stopping:
            jvm.popen.terminate()
        for jvm in stopping:
            jvm.stop()

    def start_jvms(self, places: list[tuple[str, int]]) -> None:
        for host, port in places:
            self.jvms[host, port] = self.mesh[host].start(f"jvm{port}", *JAVA, "-cp", self.mesh.dir, "Report", port)
        for host, port in places:
            wait_until("the JVM listens", lambda: self.mesh[host].listens(port), 60, every=0.2)

    def start_load(self, cell: Cell, phases: Phases) -> Callable[[], list[Any]]:
        """Returns a function that waits for the calls."""
        s, sent = cell.situation, {}
        for host in CALLERS[: s.callers]:
            address = wait_until("the name resolves", lambda: self.mesh[host].resolve(cell.service))[0]
            client = {"protocol": protocol(cell), "to": (address, cell.port), "name": f"{cell.service}:{cell.port}"}
            client |= {"keep": True, "renewed": 0.05 * s.is_pooled}
            own = [(begin, end, rate / s.callers) for begin, end, rate in phases]
            load = {"client": client, "phases": own, "deadline": s.deadline_s, "seed": host + s.name, **s.mix}
            sent[host] = self.peers[host].send("load", 0, load)
        return lambda: [call for host, number in sent.items() for call in self.peers[host].wait(number)]

    def add_instances(self, cells: list[Cell]) -> None:
        hosts = set()
        for cell in cells:
            for n in range(cell.situation.instances - cell.situation.added, cell.situation.instances):
                host, port = cell.places[n]
                self.peers[host].ask("renew", port)
                self.register(cell, n)
                hosts.add(host)
        for host in hosts:
            self.mesh[host].agent.popen.send_signal(signal.SIGHUP)

    def restart_instances(self, cells: list[Cell], turn: int) -> None:
        jvms = []
        for cell in cells:
            count = cell.situation.restarts
            for host, port in cell.places[turn * count : (turn + 1) * count]:
                if cell.situation.is_jvm:
                    jvms.append((host, port))
                else:
                    self.peers[host].ask("renew", port)
        self.stop_jvms(jvms)
        self.start_jvms(jvms)

    def run(self, cells: list[Cell]) -> None:
        jvms = [place for cell in cells if cell.situation.is_jvm for place in cell.places]
        self.start_jvms(jvms)
        lead_s = LEAD_S * (3 if jvms else 1)  # they begin cold
        zero, loads = time.monotonic() + lead_s + 2, []
        for cell in cells:
            s = cell.situation
            phases = [(-lead_s, 0, s.rate), *(s.phases or [(0, s.seconds, s.rate)])]
            loads.append(self.start_load(cell, [(zero + begin, zero + end, rate) for begin, end, rate in phases]))
        sleep_until(zero)
        self.add_instances(cells)
        for turn in range(4):
            sleep_until(zero + turn * RESTART_GAP_S)
            self.restart_instances(cells, turn)
        for cell, finish in zip(cells, loads):
            cell.calls = [Call(at - zero, took, outcome != 200) for at, took, outcome in finish() if at >= zero]
            logged = f"endpoint is avoided cluster=outbound|{cell.port}|"
            cell.avoided_count = sum(self.mesh[host].agent.text().count(logged) for host in CALLERS)
            if cell.situation.goal:
                cell.seen = [[t - zero for t in self.peers[host].ask("seen", port)] for host, port in cell.places]
        self.stop_jvms(jvms)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("words", nargs="*", help="only the situations whose name has one of these")
    words, ports = parser.parse_args().words or [""], itertools.count(8001)

    def row(s: Situation) -> list[Cell]:
        return [Cell(s, c, [(HOSTS[n % len(HOSTS)], next(ports)) for n in range(s.instances)]) for c in CONTENDERS]

    chosen = [[row(s) for s in situations if any(word in s.name for word in words)] for situations in ROUNDS]
    rounds = [rows for rows in chosen if rows]
    if not rounds:
        parser.error("no situation has such a name")
    print(f"The default (the two controls ± their noise). A slow call takes more than {1000 * SLOW_S:.0f} ms.\n")
    head = ["Situation", *(f.name for f in FIGURES), "Avoided", "Goal"]
    print("| " + " | ".join(head) + " |\n" + "|---" * len(head) + "|")
    goals, measured = [], []
    with Mesh() as mesh:
        lab = Lab(mesh, [cell for rows in rounds for cells in rows for cell in cells])
        for rows in rounds:
            lab.run([cell for cells in rows for cell in random.sample(cells, len(cells))])
            for cells in rows:
                measured.append([figure.measure(cells) for figure in FIGURES])
                goals.append(print_row(cells, measured[-1]))
                if statistics.fmean(call.has_failed for cell in cells[1:] for call in cell.calls) > 0.05:
                    sys.exit("The controls fail too, so there is nothing to compare with. Is the machine busy?")
    verdict, is_good = judge(measured)
    print(f"\n{verdict}")
    return 0 if is_good and all(goals) else 1


if __name__ == "__main__":
    sys.exit(main())
