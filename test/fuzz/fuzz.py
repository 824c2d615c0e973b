#!/usr/bin/python3 -B
"""Run fuzzers that are built with libFuzzer, and keep what they discover.

    fuzz.py run [--seconds N] PROGRAM...    fuzz, and add new inputs to build/fuzz/found/NAME
    fuzz.py keep PROGRAM...                 merge those into test/corpus/NAME/merged.tar.gz

Both print the edges of the control flow graph that each fuzzer covers, before and after. A fuzzer that fails does not
stop the others. Its log and the input are left in build/fuzz.
"""

import argparse
import concurrent.futures
import dataclasses
import gzip
import io
import os
import pathlib
import re
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Iterable

ROOT = pathlib.Path(__file__).resolve().parents[2]
CORPUS = ROOT / "test/corpus"
WORK = ROOT / "build/fuzz"
ARCHIVE = "merged.tar.gz"
CORPUS_BYTES_MAX = 5_000_000
# An input has room for the largest head of HTTP, and for a length of two bytes.
# Leaks are searched once, at the exit. A search after single inputs takes half of the time of a fuzzer with a server.
FLAGS = ["-max_len=70000", "-timeout=120", "-detect_leaks=0"]


class Finding(Exception):
    """A fuzzer has failed."""


def pack(inputs: Iterable[bytes]) -> bytes:
    """The same inputs always give the same archive. Sorting puts similar ones together."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=tarfile.USTAR_FORMAT) as archive:
        for number, data in enumerate(sorted(inputs)):
            member = tarfile.TarInfo(str(number))
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return gzip.compress(out.getvalue(), mtime=0)


def unpack(path: pathlib.Path) -> set[bytes]:
    if not path.exists():
        return set()
    with tarfile.open(path) as archive:
        return {file.read() for file in map(archive.extractfile, archive) if file}


def read_folder(folder: pathlib.Path) -> set[bytes]:
    return {path.read_bytes() for path in folder.glob("*") if path.name != ARCHIVE}


def write_folder(parent: str, inputs: Iterable[bytes]) -> pathlib.Path:
    folder = pathlib.Path(tempfile.mkdtemp(dir=parent))
    for number, data in enumerate(inputs):
        (folder / str(number)).write_bytes(data)
    return folder


def corpus_bytes(replacements: dict[pathlib.Path, bytes]) -> int:
    others = [path for path in CORPUS.glob("*/*") if path not in replacements]
    return sum(path.stat().st_size for path in others) + sum(map(len, replacements.values()))


@dataclasses.dataclass
class Outcome:
    edges_before: int
    edges_after: int
    inputs: int  # tried or kept
    archive: bytes = b""  # to be stored


class Fuzzer:
    def __init__(self, program: str) -> None:
        self.program = pathlib.Path(program).resolve()
        self.name = self.program.name.removeprefix("fuzz_")
        self.archive = CORPUS / self.name / ARCHIVE
        self.found = WORK / "found" / self.name
        self.log = WORK / f"{self.name}.log"
        self.cpu_seconds = 0.0

    def call(self, *arguments: str | pathlib.Path) -> str:
        """Run the program, and return its output."""
        command = [str(self.program), *FLAGS, f"-artifact_prefix={WORK}/{self.name}-", *map(str, arguments)]
        with tempfile.TemporaryFile() as log, subprocess.Popen(command, stdout=log, stderr=log) as child:
            _, status, usage = os.wait4(child.pid, 0)
            child.returncode = os.waitstatus_to_exitcode(status)
            log.seek(0)
            output = log.read().decode(errors="replace")
        self.cpu_seconds += usage.ru_utime + usage.ru_stime
        self.log.write_text(output)
        if child.returncode or "==ERROR: " in output or "== ERROR: " in output:  # a merge goes on after a crash
            raise Finding("\n".join(line[:200] for line in output.splitlines()[-60:] if not line.startswith("#")))
        return output

    def measure(self, *arguments: str | pathlib.Path) -> Outcome:
        rows = re.findall(r"^#(\d+)\s+(?:INITED|DONE)\s+cov: (\d+)", self.call(*arguments), re.M)
        if len(rows) != 2:
            raise Finding("The fuzzer has reported no coverage.")
        return Outcome(int(rows[0][1]), int(rows[1][1]), int(rows[1][0]))

    def run(self, scratch: str, seconds: int) -> Outcome:
        stored = write_folder(scratch, read_folder(self.archive.parent) | unpack(self.archive))
        flags = [f"-max_total_time={seconds}", "-entropic_scale_per_exec_time=1", "-print_funcs=0", "-reload=0"]
        return self.measure(*flags, self.found, stored)

    def keep(self, scratch: str) -> Outcome:
        """Choose few inputs that cover all edges. The named ones stay, and so does an archive that lacks no edge."""
        named, old = read_folder(self.archive.parent), unpack(self.archive)
        before = self.measure("-runs=0", write_folder(scratch, named | old)).edges_after
        merged = write_folder(scratch, named)
        self.call("-merge=1", "-use_counters=0", merged, write_folder(scratch, old), self.found)
        after, new = self.measure("-runs=0", merged).edges_after, read_folder(merged) - named
        return Outcome(before, after, len(new), pack(new)) if after > before else Outcome(before, before, len(old))


def perform(fuzzer: Fuzzer, args: argparse.Namespace) -> Outcome | None:
    fuzzer.found.mkdir(parents=True, exist_ok=True)
    try:
        with tempfile.TemporaryDirectory() as scratch:
            outcome = fuzzer.run(scratch, args.seconds) if args.action == "run" else fuzzer.keep(scratch)
    except Finding as finding:
        print(f"{finding}\nFAILED {fuzzer.name}, after {fuzzer.cpu_seconds:.0f} CPU seconds: {fuzzer.log}", flush=True)
        return None
    edges = f"{outcome.edges_before:6} -> {outcome.edges_after:6} edges"
    print(f"figure: {fuzzer.name:18} {edges} {outcome.inputs:9} inputs {fuzzer.cpu_seconds:5.0f} CPU s", flush=True)
    return outcome


def store(archives: dict[pathlib.Path, bytes]) -> None:
    total = corpus_bytes(archives)
    if total > CORPUS_BYTES_MAX:
        sys.exit(f"Nothing was stored: test/corpus would have {total} bytes, and the limit is {CORPUS_BYTES_MAX}.")
    for path, archive in archives.items():
        path.write_bytes(archive)
    print(f"{len(archives)} archives have changed; test/corpus has {total} of {CORPUS_BYTES_MAX} bytes")


def main(argv: list[str]) -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    actions = parser.add_subparsers(dest="action", required=True)
    run, keep = actions.add_parser("run"), actions.add_parser("keep")
    run.add_argument("--seconds", type=int, default=20)
    for action in run, keep:
        action.add_argument("fuzzers", nargs="+", type=Fuzzer, metavar="PROGRAM")
    args = parser.parse_args(argv)
    if args.action == "run" and args.seconds < 1:
        parser.error("--seconds must be at least 1")
    with concurrent.futures.ThreadPoolExecutor(len(os.sched_getaffinity(0))) as pool:
        outcomes = dict(zip(args.fuzzers, pool.map(lambda fuzzer: perform(fuzzer, args), args.fuzzers)))
    if args.action == "keep":
        store({fuzzer.archive: outcome.archive for fuzzer, outcome in outcomes.items() if outcome and outcome.archive})
    return 0 if all(outcomes.values()) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
