#!/usr/bin/python3
"""What a call costs as users run it, with weft and with the proxies that it replaces. It needs root.

    client -> proxy ==mutual TLS==> proxy with one policy on the caller's identity -> origin

README.md describes the rows, the contenders and the measures. The last line of the output is JSON, for figures.py.
A contender with an error has no figure in that row, and the exit code is then 1.
"""

import argparse
import contextlib
import dataclasses
import json
import math
import os
import pathlib
import re
import resource
import shutil
import subprocess
import sys
import tempfile
import time

sys.dont_write_bytecode = True
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "harness"))
from mesh import ROOT, Failed, binary  # noqa: E402
from pairs import certificates, checks, memory, outside  # noqa: E402
from pairs.contenders import PEERS, RELAYS, Contenders, enlist  # noqa: E402
from pairs.loads import ROWS, Row  # noqa: E402
from pairs.measure import measure  # noqa: E402
from pairs.pair import PORTS, Pair, new_mesh  # noqa: E402
from pairs.results import NO_CAPTURE, Result, show  # noqa: E402
from releases import guided_program_of  # noqa: E402

TIMED = ROWS | outside.TRACKED | outside.UNTRACKED
MANUAL_ROWS = [*ROWS, "outside", "outside-new", "outside-udp", "memory"]
CLEANUP_S = 15  # what --seconds leaves for removing the namespaces


@dataclasses.dataclass
class Run:
    options: argparse.Namespace
    stack: contextlib.ExitStack
    contenders: Contenders
    until: float
    pairs: dict[str, Pair] = dataclasses.field(default_factory=dict)  # by setting; all have passed their checks
    results: dict[str, Result] = dataclasses.field(default_factory=dict)
    errors: list[str] = dataclasses.field(default_factory=list)

    def start_pairs(self) -> None:
        """Each pair serves only the protocols of the chosen rows. The direct path is the control of the checks."""
        needed = {ROWS[row].protocol for row in self.options.rows if row in ROWS}
        wanted: dict[str, set[str]] = {}
        for name, settings in self.contenders.items():
            is_build = name in self.options.builds and set(self.options.rows) & set(TIMED)
            for setting in settings:
                protocols = needed & set(setting.protocols) or ({"http"} if is_build or name == "direct" else set())
                wanted.setdefault(setting.name, set()).update(protocols)
        for setting in {s.name: s for settings in self.contenders.values() for s in settings}.values():
            if not wanted[setting.name]:
                continue
            try:
                pair = setting.start(
                    self.stack.enter_context(new_mesh()), [p for p in PORTS if p in wanted[setting.name]]
                )
                checks.check_protection(pair, setting.is_protected)
                if setting.has_weft_headers:
                    if "weft" not in self.pairs:
                        raise Failed("its headers cannot be compared with weft's")
                    checks.check_headers(pair, self.pairs["weft"])
                self.pairs[setting.name] = pair
            except Failed as error:
                self.errors.append(f"{setting.name}: {error}")

    def add(self, name: str, result: Result) -> None:
        self.results[name] = result
        show(name, result)

    def measure_row(self, name: str, row: Row, able: dict[str, list[str]], pairs: dict[str, Pair]) -> None:
        left, now = len(set(self.options.rows) & set(TIMED) - set(self.results)), time.monotonic()
        errors: list[str] = []
        self.add(name, measure(row, able, pairs, self.options.rounds, now + (self.until - now) / left, errors))
        self.errors += [f"{name}, {error}" for error in errors]

    def measure_inside(self) -> None:
        for name, row in ROWS.items():
            if name in self.options.rows:
                able = {
                    contender: [s.name for s in settings if s.name in self.pairs and row.protocol in s.protocols]
                    for contender, settings in self.contenders.items()
                }
                self.measure_row(name, row, able, self.pairs)

    def measure_outside(self) -> None:
        """The build with OpenSSL is left out, because it has the same rules."""
        builds = {name: p for name, p in self.pairs.items() if name in self.options.builds and name != "OpenSSL"}
        pairs = {name: outside.start(pair.caller, pair.web) for name, pair in builds.items()}
        for name, rules in outside.CONTROLS.items():
            pairs[name] = outside.start_control(self.stack.enter_context(new_mesh()), rules)
        for table in outside.TRACKED, outside.UNTRACKED:
            rows = [name for name in table if name in self.options.rows]
            for pair in builds.values() if rows and table is outside.UNTRACKED else ():
                outside.stop_tracking(pair)
            for name in rows:
                self.measure_row(name, table[name], {contender: [contender] for contender in pairs}, pairs)


def parse_options() -> argparse.Namespace:
    rows = [*TIMED, "memory"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"{' '.join(rows)}; manual is those of figures.py")
    parser.add_argument("--rounds", type=int, default=100, help="of each row (default: 100)")
    parser.add_argument("--seconds", type=float, default=math.inf, help="of the whole run; the rows get fewer rounds")
    parser.add_argument("--release", help="also tune the HAProxy of this release of Debian, such as trixie")
    before = parser.add_mutually_exclusive_group()
    before.add_argument("--before", metavar="WEFT", help="also another build of weft")
    before.add_argument("--before-commit", metavar="COMMIT", help="the same with a guided build of this commit")
    parser.add_argument("--openssl", metavar="WEFT", help="also the build with OpenSSL")
    only = parser.add_mutually_exclusive_group()
    only.add_argument("--only-weft", action="store_true", help="only the builds of weft, and its copy")
    others = [NO_CAPTURE, *PEERS, *RELAYS]
    only.add_argument("--only", metavar="NAME,...", help=f"beside the builds, only: copy {' '.join(others)}")
    options = parser.parse_args()
    options.rows = [row for word in options.rows or rows for row in (MANUAL_ROWS if word == "manual" else [word])]
    if set(options.rows) - set(rows) or options.rounds < 1:
        parser.error(f"the rows are {' '.join(rows)} and manual, and there is at least one round")
    if options.before_commit:
        options.before = guided_program_of(options.before_commit)
    builds = {"weft": binary(), "copy": binary(), "before": options.before, "OpenSSL": options.openssl}
    options.builds = {name: os.path.abspath(program) for name, program in builds.items() if program}
    peers = [name for name in others if os.environ.get("ZTUNNEL_BIN") or not name.startswith("ztunnel")]
    chosen = options.only.split(",") if options.only else ["copy", *([] if options.only_weft else peers)]
    if unknown := set(chosen) - {*options.builds, *peers}:
        parser.error(f"no contender is named {' '.join(unknown)}; ztunnel needs ZTUNNEL_BIN, and before needs --before")
    options.names = {*chosen, *(name for name in options.builds if name != "copy")}
    programs = [*options.builds.values(), *(os.environ.get(name) for name in ("ENVOY_BIN", "ZTUNNEL_BIN"))]
    programs += ["haproxy"] * any(name.startswith(("haproxy", "relay")) for name in chosen)
    if missing := [program for program in programs if program and not shutil.which(program)]:
        parser.error(f"these programs are missing: {' '.join(missing)}")
    return options


def busy_cores() -> float:
    def idle_seconds() -> float:
        idle, waiting = pathlib.Path("/proc/stat").read_text().split()[4:6]
        return (int(idle) + int(waiting)) / os.sysconf("SC_CLK_TCK")

    before, began = idle_seconds(), time.monotonic()
    time.sleep(2)
    return round(max((os.cpu_count() or 1) - (idle_seconds() - before) / (time.monotonic() - began), 0), 2)


def version_of(program: str) -> str:
    """Such as "weft 0.7.0 (0313798...)"."""
    return subprocess.run([program, "version"], capture_output=True, text=True, check=True).stdout.splitlines()[0]


def main() -> int:
    options = parse_options()
    until = time.monotonic() + options.seconds - CLEANUP_S
    descriptors = min(resource.getrlimit(resource.RLIMIT_NOFILE)[1], 65536)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors, descriptors))
    subprocess.run(["make", "-s", "-C", ROOT / "test/bench"], check=True)
    print("A cell has the contender's figure, and then weft's ratio to it.", flush=True)
    with contextlib.ExitStack() as stack:
        keys = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory()))
        certificates.make(keys)
        run = Run(options, stack, enlist(options.names, options.builds, keys, options.release), until)
        for name, result in memory.measure(run.contenders, run.errors).items() if "memory" in options.rows else ():
            run.add(name, result)
        run.start_pairs()
        busy = busy_cores()
        print(f"\nPassed their checks: {'; '.join(run.pairs)}")
        print(f"Cores that are busy without a load: {busy}", *run.errors, sep="\n", flush=True)
        run.measure_inside()
        if set(options.rows) & set(TIMED) - set(ROWS):
            run.measure_outside()
    print("", *(f"ERROR {error}" for error in run.errors), sep="\n")
    models = re.findall(r"^model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text(), re.M)
    versions = {name: version_of(program) for name, program in options.builds.items()}
    machine = {"cores": os.cpu_count(), "processor": (models or [os.uname().machine])[0], "busy_cores": busy}
    about = {"builds": versions, **machine, "checked": list(run.pairs)}
    print(json.dumps({**about, "errors": run.errors, "rows": run.results}))
    return 1 if run.errors else 0


if __name__ == "__main__":
    sys.exit(main())
