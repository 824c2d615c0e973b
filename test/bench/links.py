#!/usr/bin/python3
"""Calls over links with delay and loss: weft's defaults beside `multiplex = off` and beside no mesh. It needs root.

Each contender is a pair of hosts with an emulated link of its own, and all run at the same time. In each cell the
agents are started anew and called once on a perfect link, so they have to notice what the link has become. Then 16
callers fetch 100 KB at a time, each on a new TCP connection, while 4 sessions make tiny calls.
"""

import argparse
import concurrent.futures
import itertools
import multiprocessing
import pathlib
import socket
import sys
import time
from dataclasses import dataclass

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from link import Link, set_congestion  # noqa: E402
from mesh import ROOT, Mesh, wait_until  # noqa: E402

PORT = 8080
CALLERS, LARGE_BYTES = 16, 100_000
SESSIONS, TINY_BYTES, TINY_PAUSE_S = 4, 10, 0.01
TIMEOUT_S = 120
# name: the settings of both agents; None: no agents
CONTENDERS = {"default": {}, "off": {"multiplex": "off"}, "none": None}
CONTROL = {"control": {"multiplex": "off"}}
# The default against `off`.
THROUGHPUT_MIN, MEDIAN_MAX, P99_MAX = 0.9, 1.2, 1.5


@dataclass
class Result:
    mb_per_s: float
    median_ms: float
    p99_ms: float

    def ratios(self, base: "Result") -> tuple[float, float, float]:
        return self.mb_per_s / base.mb_per_s, self.median_ms / base.median_ms, self.p99_ms / base.p99_ms

    def __str__(self) -> str:
        return f"{self.mb_per_s:.1f}, {self.median_ms:.1f}, {self.p99_ms:.0f}"


def connect(address: str) -> socket.socket:
    s = socket.create_connection((address, PORT), TIMEOUT_S)
    s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return s


def fetch(s: socket.socket, size: int) -> None:
    s.sendall(f"GET /bytes/{size} HTTP/1.1\r\nHost: origin\r\n\r\n".encode())
    with s.makefile("rb") as reader:
        while reader.readline().strip():
            pass
        if len(reader.read(size)) != size:
            raise ConnectionError("the response was cut")


def call_large(address: str, end: float) -> float:
    """The bytes fetched by `end`, with its share of the call that was then under way."""
    total = 0.0
    while (began := time.monotonic()) < end:
        with connect(address) as s:
            fetch(s, LARGE_BYTES)
        total += LARGE_BYTES * min(1, (end - began) / (time.monotonic() - began))
    return total


def call_tiny(s: socket.socket, end: float) -> list[float]:
    times = []
    with s:
        while (began := time.monotonic()) < end:
            fetch(s, TINY_BYTES)
            times.append(1000 * (time.monotonic() - began))
            time.sleep(TINY_PAUSE_S)
    return times


class Pair:
    def __init__(self, mesh: Mesh, name: str, settings: dict[str, str] | None) -> None:
        self.name = name
        self.caller, self.callee = mesh.host(f"{name}-a"), mesh.host(f"{name}-b")
        self.link = Link(self.caller, seed=len(mesh.hosts))
        self.callee.start("origin", ROOT / "build/bench/origin", "-p", PORT, "-a", "0.0.0.0")
        self.members = [] if settings is None else [self.callee, self.caller]
        self.callee.service(name, PORT, protocol="tcp")
        for host in self.members:
            host.settings(**settings).join(start=False)

    def start(self, congestion: str) -> None:
        self.link.restore()
        for host in reversed(self.members):
            if host.agent:
                host.agent.stop()
        for host in (self.caller, self.callee):
            set_congestion(host, congestion)
        for host in self.members:
            host.start_agent()
        name = self.name if self.members else self.callee.ip4
        self.caller.mesh.wait_service(self.caller, f"http://{name}:{PORT}/")
        self.address = wait_until("the name resolves", lambda: self.caller.resolve(name))[0]


def run_load(pair: Pair, seconds: float) -> Result:
    sessions = [connect(pair.address) for _ in range(SESSIONS)]
    for s in sessions:
        fetch(s, TINY_BYTES)
    end = time.monotonic() + seconds
    with concurrent.futures.ThreadPoolExecutor(CALLERS + SESSIONS) as threads:
        tiny = [threads.submit(call_tiny, s, end) for s in sessions]
        large = [threads.submit(call_large, pair.address, end) for _ in range(CALLERS)]
    times = sorted(ms for session in tiny for ms in session.result())
    total = sum(caller.result() for caller in large)
    return Result(total / seconds / 1e6, times[len(times) // 2], times[len(times) * 99 // 100])


def measure(pairs: list[Pair], seconds: float) -> dict[str, Result]:
    """A process on the caller of each pair."""
    context = multiprocessing.get_context("fork")

    def work(pair: Pair, pipe: "multiprocessing.connection.Connection") -> None:
        pair.caller.enter()
        pipe.send(run_load(pair, seconds))

    jobs = {}
    for pair in pairs:
        ours, theirs = context.Pipe()
        jobs[pair.name] = ours, context.Process(target=work, args=(pair, theirs))
        jobs[pair.name][1].start()
        theirs.close()
    results = {name: pipe.recv() for name, (pipe, _) in jobs.items()}
    for _, process in jobs.values():
        process.join()
    return results


def compare(result: Result, base: Result) -> tuple[str, bool]:
    """The ratios, with those that miss their goal in bold, and whether there is one."""
    throughput, median, p99 = ratios = result.ratios(base)
    missed = throughput < THROUGHPUT_MIN, median > MEDIAN_MAX, p99 > P99_MAX
    return ", ".join(f"**{r:.2f}**" if m else f"{r:.2f}" for r, m in zip(ratios, missed)), any(missed)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rtt", type=float, nargs="+", default=[0.2, 2, 20, 100], metavar="MS")
    parser.add_argument("--loss", type=float, nargs="+", default=[0, 0.1, 1], metavar="PERCENT")
    parser.add_argument("--congestion", nargs="+", default=["cubic", "bbr"], metavar="NAME")
    parser.add_argument("--mbit", type=float, default=100, help="the rate of each link; 0: no limit")
    parser.add_argument("--seconds", type=float, default=20, help="for each cell")
    parser.add_argument("--control", action="store_true", help="also a second `off`, which shows the noise")
    a = parser.parse_args()
    contenders = CONTENDERS | (CONTROL if a.control else {})
    compared = [name for name in contenders if name in ("default", *CONTROL)]
    cells = list(itertools.product(a.congestion, a.rtt, a.loss))
    missed = dict.fromkeys(compared, 0)
    columns = ["TCP", "round trip, ms", "loss, %", *CONTENDERS, *(f"{name} / off" for name in compared)]
    print("Each cell: MB/s of the large calls, then the median and the p99 of the tiny ones in ms.\n")
    print(f"| {' | '.join(columns)} |\n{'|---' * len(columns)}|", flush=True)
    with Mesh() as mesh:
        mesh.server()
        pairs = [Pair(mesh, name, settings) for name, settings in contenders.items()]
        for congestion, rtt, loss in cells:
            for pair in pairs:
                pair.start(congestion)
            for pair in pairs:
                pair.link.set(rtt_ms=rtt, loss_percent=loss, mbit=a.mbit)
            results = measure(pairs, a.seconds)
            row = [congestion, f"{rtt:g}", f"{loss:g}", *(str(results[name]) for name in CONTENDERS)]
            for name in compared:
                text, is_missed = compare(results[name], results["off"])
                row.append(text)
                missed[name] += is_missed
            print(f"| {' | '.join(row)} |", flush=True)
    print("\n" + "; ".join(f"{name} misses a goal in {n} of {len(cells)} cells" for name, n in missed.items()))


if __name__ == "__main__":
    main()
