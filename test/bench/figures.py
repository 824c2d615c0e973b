#!/usr/bin/python3
"""Draws the chart, and fills the tables of README.md and performance.md, from one run of the benchmark.

    figures.py FOLDER     reads the results of `make bench BENCH_ONLY=manual`, and keeps them as runs/manual.json
    figures.py            uses runs/manual.json

It also prints the tables.
"""

import argparse
import dataclasses
import json
import pathlib
import re
import sys
from collections.abc import Iterable, Sequence
from typing import NamedTuple

sys.dont_write_bytecode = True
import outputs  # noqa: E402
from outputs import Json  # noqa: E402

ROOT = pathlib.Path(__file__).resolve().parents[2]
RUN = ROOT / "test/bench/runs/manual.json"
CHART = ROOT / "docs/pictures/cpu.svg"
PAGES = ROOT / "README.md", ROOT / "docs/explanations/performance.md"
BLOCK = re.compile(r"^(<!-- test/bench/figures.py: ([\w-]+) -->\n).*?^(<!-- end -->)$", re.M | re.S)
IDLE_CORES = 0.2  # a machine is idle if fewer are busy before the first row
CHANCE = 1.05  # two builds of the same code can differ by this factor

# A column has the best figure of these contenders.
PEERS = {
    "Envoy as Istio's sidecar": ("envoy-istio",),
    "Envoy, tuned": ("envoy-tuned", "envoy-istio"),
    "HAProxy, tuned": ("haproxy-tuned", "haproxy"),
    "HAProxy with weft's headers": ("haproxy-headers",),
    "The same with a firewall": ("haproxy-firewall",),
}
UNCAPTURED = "weft without capture"
COLUMNS = PEERS | {UNCAPTURED: ("no-capture",)}
SUMMARY_COLUMNS = UNCAPTURED, "Envoy as Istio's sidecar", "Envoy, tuned", "HAProxy, tuned"
COLOURS = {"weft": "#1f5fd1", UNCAPTURED: "#8fb4f0", "Envoy, tuned": "#b0559c", "HAProxy, tuned": "#7d8798"}
LOADS = {
    "http": "HTTP/1.1 request",
    "h2": "HTTP/2 request",
    "tcp": "Request over TCP",
    "call": "Single HTTP/1.1 call",
    "http-new": "New HTTP connection",
    "tcp-new": "New TCP connection",
    "tcp-bulk": "Megabyte over TCP",
}
OUTSIDE_LOADS = {"outside": "HTTP request", "outside-new": "New HTTP connection", "outside-udp": "UDP round trip"}
CPU = "cpu_hops_ms/1k"
# The row, the case and the metric of each line.
GATEWAY = {
    "CPU time of an HTTP/1.1 request, µs": ("edge", "h1 c64", CPU),
    "CPU time of an HTTP/2 request, µs": ("edge", "h2 c8m16", CPU),
    "CPU time of a new connection, µs": ("edge", "new", CPU),
    "The same with an RSA key of 2,048 bits, µs": ("edge-rsa", "new", CPU),
    "Memory with 10,000 routes, MB": ("scale", "routes=10000", "rss_MB"),
    "Time to change 10,000 routes, s": ("scale", "routes=10000", "reload_s"),
}
OPENSSL_GATEWAY = {
    "h1 c64": "HTTP/1.1 request at a gateway",
    "new": "New connection to a gateway",
    "resumed": "Resumed session at a gateway",
}
EXTENSIONS = {"lua": "A script in Lua", "wasm": "A WebAssembly module in C"}
CHANGES = {
    "a policy of one host": "A policy of one host",
    "a rule of one service that 20 others call": "A rule of a service that 20 others call",
    "an endpoint of that service": "An endpoint of that service",
    "a new service": "A new service",
    "a rule that every agent sees": "A rule that every agent sees",
}


class Line(NamedTuple):
    title: str
    row: str
    measure: str


TABLES = {
    "summary": [
        Line("CPU time of an HTTP/1.1 request", "http", "cpu_us"),
        Line("CPU time of an HTTP/2 request", "h2", "cpu_us"),
        Line("CPU time of a request over TCP", "tcp", "cpu_us"),
        Line("Time added to a single call", "call", "added_p50_us"),
        Line("New HTTP connections (more is better)", "http-new", "per_s"),
        Line("Memory with 5,000 HTTP connections", "memory-http", "pss_MB"),
    ],
    "cpu": [Line(title, row, "cpu_us") for row, title in LOADS.items()],
    "machine": [Line(title, row, "machine_us") for row, title in LOADS.items()],
    "rate": [Line(title, row, "per_s") for row, title in LOADS.items() if row != "call"],
    "latency": [Line("Median", "call", "added_p50_us"), Line("99th percentile", "call", "added_p99_us")],
    "memory": [
        Line("Idle", "memory-idle", "pss_MB"),
        Line("5,000 idle HTTP connections", "memory-http", "pss_MB"),
        Line("5,000 idle TCP connections", "memory-tcp", "pss_MB"),
    ],
}


@dataclasses.dataclass
class Figures:
    run: Json

    def measure(self, row: str, name: str) -> Json:
        found: Json = self.run["joined"]["rows"][row]["measures"].get(name, {})
        return found

    def multiple(self, line: Line, column: str) -> float | None:
        """The column's figure as a multiple of weft's."""
        ratios = self.measure(line.row, line.measure).get("ratios", {})
        found = [1 / ratios[name][0] for name in COLUMNS[column] if name in ratios]
        return (max if line.measure == "per_s" else min)(found, default=None)

    def cell(self, line: Line, column: str) -> str:
        multiple = self.multiple(line, column)
        if multiple is None:
            return ""
        is_better = multiple > CHANCE if line.measure == "per_s" else multiple < 1 / CHANCE
        return f"**{times(multiple)}**" if is_better and column in PEERS else times(multiple)

    def beside(self, lines: list[Line], columns: Iterable[str]) -> str:
        shown = [column for column in columns if any(self.multiple(line, column) for line in lines)]
        rows = []
        for line in lines:
            own = self.measure(line.row, line.measure)["values"]["weft"]
            unit = {"us": "µs", "s": "a second", "MB": "MB"}[line.measure.rpartition("_")[2]]
            rows.append([line.title, f"{own:,.0f} {unit}", *(self.cell(line, column) for column in shown)])
        return table(["", "weft", *shown], rows)

    def capture(self) -> str:
        rows = []
        for row, title in LOADS.items():
            proxies, machine = self.measure(row, "cpu_us"), self.measure(row, "machine_us")
            multiples = [measure["ratios"]["no-capture"][0] for measure in (proxies, machine)]
            haproxy = 1 / proxies["ratios_without_capture"]["haproxy-headers"][0]
            rows.append([title, *map(times, [*multiples, haproxy])])
        return table(["", "With capture: proxies", "With capture: whole machine", "HAProxy with weft's headers"], rows)

    def outside(self) -> str:
        rows = []
        for row, title in OUTSIDE_LOADS.items():
            ratios = self.measure(row, "chain_us")["ratios"]
            weft = ratios["no rules"][0]
            rows.append([title, times(weft / ratios["firewall"][0]), times(weft)])
        return table(["Load", "Firewall", "weft"], rows)

    def quiet(self) -> str:
        rows = [["No rules" if host == "bare" else host, *figures] for host, figures in self.run["quiet"].items()]
        return table(["Host", "Wakeups a second", "CPU time, ms a minute", "Memory, MB"], rows)

    def gateway(self) -> str:
        rows = []
        for title, (row, case, metric) in GATEWAY.items():
            figures = [self.run[row][case][name][metric] for name in ("weft", "haproxy", "nginx")]
            rows.append([title, *(f"{figure:,.{2 if metric == 'reload_s' else 0}f}" for figure in figures)])
        return table(["Case", "weft", "HAProxy", "nginx"], rows)

    def openssl(self) -> str:
        rows = [[title, times(1 / self.measure(row, "cpu_us")["ratios"]["OpenSSL"][0])] for row, title in LOADS.items()]
        for case, title in OPENSSL_GATEWAY.items():
            builds = self.run["openssl-edge"][case]
            rows.append([title, times(builds["weft@openssl"][CPU] / builds["weft"][CPU])])
        return table(["Load", "CPU time"], rows)

    def extensions(self) -> str:
        rows = []
        for row, title in EXTENSIONS.items():
            extended, plain = (self.run[row]["c64"][name][CPU] for name in (f"weft@{row}", "weft"))
            rows.append([title, f"{extended:.0f}", times(extended / plain)])
        return table(["Extension", "CPU time of a request, µs", "Multiple of that without it"], rows)

    def server(self) -> str:
        load = self.run["load"]
        head = ["Change", "Agents notified", "CPU time of the server, ms", "Until the last agent has it, ms"]
        rows = [[title, *(f"{figure:.0f}" for figure in load["changes"][name])] for name, title in CHANGES.items()]
        return (
            f"{table(head, rows)}\nThe agents join in {load['join_s']} s, and all have reconnected {load['back_s']} s "
            f"after the server stops for a restart.\nThe server then uses {load['memory_MB']} MB of memory.\n"
        )

    def caveats(self) -> str:
        is_busy: bool = self.run["joined"]["busy_cores"] >= IDLE_CORES
        return "The machine was busy with other work, so these figures are provisional.\n" * is_busy

    def version(self) -> str:
        """Until the next release, a build reports the version of the last one."""
        builds = self.run["joined"]["builds"]
        own, last = (re.findall(r"weft (\S+) \(commit (\w+)", builds[name])[0] for name in ("weft", "before"))
        is_between_releases = own[0] == last[0] and own[1] != last[1]
        return f"the development version after {own[0]} (commit {own[1]})" if is_between_releases else f"weft {own[0]}"

    def method(self) -> str:
        run = self.run["joined"]
        peers = dict.fromkeys(re.findall(r"^(?:Envoy|HAProxy) [\d.]+", "\n".join(run["checked"]), re.M))
        rounds = min(run["rows"][row]["rounds"] for row in LOADS)
        return (
            f"All timings on this page are from one run of {self.version()}.\n"
            f"The peers were {', '.join(peers)}, and a load of `joined` had at least {rounds} rounds.\n"
            f"The machine had {run['cores']} cores of this processor: {run['processor']}.\n{self.caveats()}"
        )

    def blocks(self) -> dict[str, str]:
        summary = self.beside(TABLES["summary"], SUMMARY_COLUMNS)
        others = self.capture, self.outside, self.quiet, self.gateway, self.openssl, self.extensions, self.server
        return {
            **{name: self.beside(lines, PEERS) for name, lines in TABLES.items()},
            "summary": f"{summary}\nThese figures are of {self.version()}.\n{self.caveats()}",
            **{block.__name__: block() for block in (*others, self.method)},
        }

    def chart(self) -> str:
        """It has a white ground of its own, like the manual's diagrams, so it also reads on a dark page."""
        groups = {
            line.title: {peer: 1 if peer == "weft" else self.multiple(line, peer) for peer in COLOURS}
            for line in TABLES["cpu"]
        }
        scale = 420 / max(multiple or 0 for bars in groups.values() for multiple in bars.values())
        title = "CPU time of both proxies, as a multiple of weft's. Shorter is better."
        parts, y = [f'<text x="16" y="28" font-size="15">{title}</text>'], 48
        for load, bars in groups.items():
            parts.append(f'<text x="16" y="{y + 11}" font-weight="bold">{load}</text>')
            for peer, multiple in bars.items():
                if multiple:
                    width, label = round(multiple * scale), "" if peer == "weft" else times(multiple)
                    parts.append(f'<text x="304" y="{y + 11}" text-anchor="end">{peer}</text>')
                    parts.append(f'<rect x="312" y="{y}" width="{width}" height="13" fill="{COLOURS[peer]}"/>')
                    parts += [f'<text x="{318 + width}" y="{y + 11}">{label}</text>'] if label else []
                    y += 16
            y += 14
        for line in self.caveats().splitlines():
            parts.append(f'<text x="16" y="{y + 4}" font-size="12">{line}</text>')
            y += 18
        head = f'<svg xmlns="http://www.w3.org/2000/svg" width="800" height="{y}" viewBox="0 0 800 {y}" '
        head += 'font-family="sans-serif" font-size="13" fill="#1c2330">'
        return "\n".join([head, f'<rect width="800" height="{y}" fill="#fff"/>', *parts, "</svg>\n"])

    def files(self) -> dict[pathlib.Path, str]:
        """What each file should contain."""
        blocks = self.blocks()
        pages = {page: BLOCK.sub(lambda m: f"{m[1]}\n{blocks[m[2]]}\n{m[3]}", page.read_text()) for page in PAGES}
        return pages | {CHART: self.chart()}


def times(multiple: float) -> str:
    return f"{multiple:.{2 if multiple < 2 else 1}f}×"


def table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    first, *body = (f"| {' | '.join(row)} |\n".replace("|  ", "| ").replace("|  ", "| ") for row in (head, *rows))
    return first + "|---|" + "--:|" * (len(head) - 1) + "\n" + "".join(body)


def figures_of(run: Json) -> Figures:
    """Raises ValueError unless the row joined is complete."""
    joined = run["joined"]
    if joined["errors"]:
        raise ValueError(f"the run had errors: {'; '.join(joined['errors'])}")
    if missing := {*OUTSIDE_LOADS, *(line.row for lines in TABLES.values() for line in lines)} - set(joined["rows"]):
        raise ValueError(f"the run lacks these rows: {' '.join(sorted(missing))}")
    measured = joined["rows"]["http"]["measures"]["cpu_us"]["ratios"]
    if missing := {"before", "OpenSSL", *(names[0] for names in COLUMNS.values())} - set(measured):
        raise ValueError(f"the run lacks these contenders: {' '.join(sorted(missing))}")
    return Figures(run)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", nargs="?", type=pathlib.Path)
    folder = parser.parse_args().folder
    try:
        figures = figures_of(outputs.read(folder) if folder else json.loads(RUN.read_text()))
    except (OSError, ValueError) as error:
        sys.exit(f"{folder or RUN}: {error}")
    for path, text in {**figures.files(), RUN: json.dumps(figures.run) + "\n"}.items():
        path.write_text(text)
    print(*(f"{name}\n\n{text}" for name, text in figures.blocks().items()), sep="\n")


if __name__ == "__main__":
    main()
