"""Run test programs side by side, and name the slowest.

    test/run/run_programs.py PROGRAM...

A fuzzer (fuzz_NAME) is given its corpus. The output of a program is printed in one piece when it has ended; with
--quiet, only if it has failed. The programs of test/run/slow.txt start first. Each skipped test has a
line "skipped: REASON".
"""

import argparse
import concurrent.futures
import dataclasses
import os
import pathlib
import re
import subprocess
import sys
import time

HERE = pathlib.Path(__file__).resolve().parent
CORPUS = HERE.parent / "corpus"
SLOWEST = 8


@dataclasses.dataclass
class Result:
    name: str
    code: int
    output: str
    seconds: float
    cpu_seconds: float


def name_of(program: str) -> str:
    return program.rpartition("/test/")[2]


def corpus_of(program: str) -> list[pathlib.Path]:
    file = pathlib.Path(program).name
    return sorted((CORPUS / file.removeprefix("fuzz_")).iterdir()) if file.startswith("fuzz_") else []


def run(program: str) -> Result:
    corpus = corpus_of(program)
    start = time.monotonic()
    with subprocess.Popen(
        [program, *map(str, corpus)], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as child:
        assert child.stdout
        output = child.stdout.read().decode(errors="replace")
        _, status, usage = os.wait4(child.pid, 0)
        child.returncode = os.waitstatus_to_exitcode(status)
    unexplained = len(re.findall(r"^\[  SKIPPED \] (?!\d+ test)", output.partition(" test(s) run.")[0], re.M))
    unexplained -= len(re.findall(r"^skipped: ", output, re.M))
    output += f"skipped: a test of {name_of(program)} gives no reason\n" * unexplained
    return Result(name_of(program), child.returncode, output, time.monotonic() - start, usage.ru_utime + usage.ru_stime)


def count_side_by_side(programs: list[str]) -> int:
    """Stories take thousands of ports. Without a network for each, two would listen at one and share its calls."""
    has_stories = any(name_of(program).startswith("world/") for program in programs)
    if has_stories and subprocess.run(["unshare", "--net", "true"], capture_output=True).returncode:
        return 1
    return 2 * len(os.sched_getaffinity(0))  # many tests wait more than they work


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quiet", action="store_true")
    parser.add_argument("programs", nargs="+")
    args = parser.parse_args()
    slow = (HERE / "slow.txt").read_text().split()
    programs = sorted(args.programs, key=lambda p: slow.index(name_of(p)) if name_of(p) in slow else len(slow))
    results = []
    with concurrent.futures.ThreadPoolExecutor(count_side_by_side(programs)) as pool:
        for future in concurrent.futures.as_completed([pool.submit(run, p) for p in programs]):
            results.append(r := future.result())
            if r.code or not args.quiet:
                print(r.output, end="", flush=True)
    for r in sorted(results, key=lambda r: -r.seconds)[: int(os.environ.get("SLOWEST", SLOWEST))]:
        print(f"slowest: {r.seconds:5.1f} s, {r.cpu_seconds:5.1f} s of CPU: {r.name}")
    failed = [r for r in results if r.code]
    for r in failed:
        print(f"FAILED {r.name}, with {f'signal {-r.code}' if r.code < 0 else f'status {r.code}'}")
    passed = sum(int(n) for r in results for n in re.findall(r"PASSED  \] (\d+) test", r.output))
    skipped = sum(len(re.findall(r"^skipped: ", r.output, re.M)) for r in results)
    rest = f"; {skipped} left out" * bool(skipped) + f"; {len(failed)} programs failed" * bool(failed)
    print(f"{passed} tests passed in {len(results)} programs{rest}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
