"""One queue of end-to-end files, the longest first. groups.py fills it.

Each file runs in a pytest process of its own, so no file inherits the state of another, and its log and its
duration are complete as soon as it ends.
"""

import concurrent.futures
import dataclasses
import math
import os
import pathlib
import re
import subprocess
import time

NO_TESTS = 5  # pytest's exit code, also if it has skipped the whole file
HEAD = """# The end-to-end files, with their elapsed seconds and CPU seconds. The longest start first.
# Written by test/run/groups.py --record.
"""

Durations = dict[str, tuple[float, float]]


@dataclasses.dataclass
class Job:
    name: str  # such as tcp, tcp:asan or tcp:long
    group: str
    position: int  # in its group
    argv: list[str]
    env: dict[str, str]
    log: pathlib.Path
    has_passed: bool = False


def read_durations(path: pathlib.Path) -> Durations:
    """Of several lines with one name, the last counts."""
    rows = re.findall(r"^([\w:]+) +([\d.]+) +([\d.]+)$", path.read_text() if path.exists() else "", re.M)
    return {name: (float(seconds), float(cpu_seconds)) for name, seconds, cpu_seconds in rows}


def format_durations(durations: Durations) -> str:
    rows = sorted(durations.items(), key=lambda row: -row[1][0])
    return "".join(f"{name:32} {seconds:5.0f} {cpu_seconds:5.0f}\n" for name, (seconds, cpu_seconds) in rows)


def in_order(jobs: list[Job], durations: Durations) -> list[Job]:
    """Files without a record may be long, so they come first, from all groups in turn."""
    return sorted(jobs, key=lambda job: (-durations.get(job.name, (math.inf, 0))[0], job.position))


def run_job(job: Job, measured: pathlib.Path) -> None:
    began, has_skips = time.monotonic(), False
    with job.log.open("wb", buffering=0) as log, subprocess.Popen(
        job.argv, env=job.env, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as child:
        assert child.stdout
        for line in child.stdout:
            log.write(line)
            has_skips |= line.startswith(b"SKIPPED ")
            if line.startswith(b"failure: "):
                print(line.decode(errors="replace"), end="", flush=True)
        _, status, usage = os.wait4(child.pid, 0)
        child.returncode = os.waitstatus_to_exitcode(status)
    seconds = time.monotonic() - began
    job.has_passed = child.returncode == 0 or (child.returncode == NO_TESTS and has_skips)
    result = f"ok {seconds:4.0f} s" if job.has_passed else f"FAILED after {seconds:.0f} s: {job.log}"
    print(f"  {job.name:36}{result}\n", end="", flush=True)
    if job.has_passed:
        with measured.open("a") as out:
            out.write(format_durations({job.name: (seconds, usage.ru_utime + usage.ru_stime)}))


def run(jobs: list[Job], workers: int, measured: pathlib.Path) -> None:
    """Run the jobs, and append the durations of those that pass to `measured`.

    After Ctrl-C, which reaches the running jobs too, wait until they have removed their namespaces.
    """
    pool = concurrent.futures.ThreadPoolExecutor(workers)
    try:
        for future in [pool.submit(run_job, job, measured) for job in jobs]:
            future.result()
    finally:
        pool.shutdown(cancel_futures=True)
