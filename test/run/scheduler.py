"""The queue of builds, lint and tests. It starts a job when the cores that the job is expected to use are free.

Each job is a process group of its own, and writes to a log of its own. A failure stops only the jobs that need the
failed one. After SIGINT, SIGTERM or SIGHUP, the running jobs get SIGINT and the time to remove their namespaces.
"""

import contextlib
import dataclasses
import enum
import math
import os
import pathlib
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator

from durations import Durations

CORES_MAX = 6  # more would be limited by memory, and by the kernel's lock of network devices
SHARE_MIN = 1 / 3  # of a core; even a test that mostly waits has bursts
SHARE_MIN_LONG = 1 / 6  # in a run with long groups, whose cases wait for minutes
SHARE_UNKNOWN = 1 / 2  # of a file without a record
HUNG_SECONDS = 3 * 3600
CLEANUP_SECONDS = 60
POLL_SECONDS = 0.05
LOWEST_PRIORITY = 19
CPU_FILE = "JOB_CPU_FILE"  # a job appends the CPU seconds of processes for which it could not wait
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


class Kind(enum.IntEnum):
    """In the order of the queue. The first three mostly run in series, so they must begin early."""

    BUILD = enum.auto()
    STEP = enum.auto()
    BACKGROUND = enum.auto()
    FILE = enum.auto()


class State(enum.Enum):
    PASSED = "passed"
    RECORDED = "passed earlier"
    FAILED = "failed"
    NOT_RUN = "not run"


@dataclasses.dataclass(eq=False)
class Job:
    name: str
    group: str
    kind: Kind
    command: str
    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    needs: list["Job"] = dataclasses.field(default_factory=list)  # all of them, also the indirect ones
    lock: str = ""  # jobs with the same lock run one at a time
    cores: float = 0  # reserved, whatever the record says
    source: str = ""  # the path of an end-to-end file
    is_c_only: bool = False  # uses nothing of the end-to-end tests

    state: State = State.NOT_RUN
    why: str = ""
    output: str = ""
    seconds: float = 0
    cpu_seconds: float = 0

    @property
    def is_background(self) -> bool:
        return self.kind in (Kind.BUILD, Kind.BACKGROUND)

    def log_in(self, folder: pathlib.Path) -> pathlib.Path:
        return folder / self.group / (re.sub(r"\W+", "-", self.name).strip("-")[:150] + ".log")


def with_needs(jobs: list[Job]) -> list[Job]:
    return list(dict.fromkeys(one for job in jobs for one in (*job.needs, job)))


class Process:
    """A job that runs."""

    def __init__(self, job: Job, env: dict[str, str], log: pathlib.Path) -> None:
        self.job, self.began = job, time.monotonic()
        self.deadline, self.stopped_because = self.began + HUNG_SECONDS, ""
        log.parent.mkdir(parents=True, exist_ok=True)
        self.cpu_file = log.with_suffix(".cpu").resolve()
        self.cpu_file.write_text("")
        with log.open("w") as out:
            argv, env = ["bash", "-c", job.command], env | job.variables | {CPU_FILE: str(self.cpu_file)}
            self.child = subprocess.Popen(
                argv, env=env, stdin=subprocess.DEVNULL, stdout=out, stderr=out, preexec_fn=self.prepare
            )
        self.log, self.partial_line = log.open("rb"), b""

    def prepare(self) -> None:
        os.setpgid(0, 0)  # not a new session, because Linux may compare priorities only within one
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        if self.job.is_background:
            os.nice(LOWEST_PRIORITY)

    def stop(self, why: str) -> None:
        if not self.stopped_because:
            self.deadline, self.stopped_because = time.monotonic() + CLEANUP_SECONDS, why
            os.killpg(self.child.pid, signal.SIGINT)

    def print_failures(self) -> None:
        *lines, self.partial_line = (self.partial_line + self.log.read()).split(b"\n")
        for line in lines:
            if line.startswith(b"failure: "):
                print(line.decode(errors="replace"), flush=True)

    def poll(self) -> int | None:
        """The exit code, if the job has ended. It then has its output and its durations."""
        if time.monotonic() > self.deadline:
            if self.stopped_because:
                os.killpg(self.child.pid, signal.SIGKILL)
            self.stop(f"it did not end in {HUNG_SECONDS} s")
        pid, status, usage = os.wait4(self.child.pid, os.WNOHANG)
        self.print_failures()
        if not pid:
            return None
        self.child.returncode = code = os.waitstatus_to_exitcode(status)
        self.job.seconds, self.job.cpu_seconds = time.monotonic() - self.began, usage.ru_utime + usage.ru_stime
        self.job.cpu_seconds += sum(map(float, self.cpu_file.read_text().split()))
        with self.log:
            self.log.seek(0)
            self.job.output = self.log.read().decode(errors="replace")
        return code


@dataclasses.dataclass
class Queue:
    durations: Durations
    env: dict[str, str]
    logs: pathlib.Path
    judge: Callable[[Job, int], str]  # why a job with this exit code has failed, or the empty string
    cores: float = min(len(os.sched_getaffinity(0)), CORES_MAX)
    share_min: float = SHARE_MIN
    is_interrupted: bool = False

    def share_of(self, job: Job) -> float:
        """The cores that the job counts for. In the background it also takes whatever the tests leave.

        A record claims at most half of the cores, or the queue would have to run empty for it.
        """
        if job.cores:
            return min(job.cores, self.cores)
        if job.is_background:
            return self.share_min
        unknown = SHARE_UNKNOWN if job.kind == Kind.FILE else self.cores
        seconds, cpu_seconds = self.durations.get(job.name, (1, unknown))
        return max(self.share_min, min(cpu_seconds / max(seconds, 1), self.cores / 2))

    def in_order(self, jobs: list[Job]) -> list[Job]:
        """The most needed builds and the longest tests come first. A test without a record may be long."""

        def rank(job: Job) -> tuple[bool, Kind, int, float]:
            waiting = sum(job in other.needs for other in jobs)
            return job.cores >= self.cores, job.kind, -waiting, -self.durations.get(job.name, (math.inf, 0))[0]

        return sorted(jobs, key=rank)

    def next_job(self, waiting: list[Job], running: list[Job]) -> Job | None:
        """The first job that is ready, if it fits. Smaller ones do not pass it, or it would never fit."""
        locks = {job.lock for job in running if job.lock}
        for job in waiting:
            if job.lock not in locks and all(need.state == State.PASSED for need in job.needs):
                return job if round(sum(map(self.share_of, [*running, job])), 6) <= self.cores else None
        return None

    @contextlib.contextmanager
    def noting_signals(self) -> Iterator[None]:
        def note(*_: object) -> None:
            self.is_interrupted = True

        before = {n: signal.signal(n, note) for n in STOP_SIGNALS if signal.getsignal(n) != signal.SIG_IGN}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def run(self, jobs: list[Job], on_end: Callable[[Job], None]) -> None:
        """Run those that have not run yet. on_end gets each that has passed or failed."""
        waiting = self.in_order([job for job in jobs if job.state == State.NOT_RUN])
        running: dict[Job, Process] = {}
        with self.noting_signals():
            try:
                while True:
                    while not self.is_interrupted and (job := self.next_job(waiting, list(running))):
                        waiting.remove(job)
                        running[job] = Process(job, self.env, job.log_in(self.logs))
                    if not running:
                        break
                    process, code = self.wait(list(running.values()))
                    del running[job := process.job]
                    if not self.is_interrupted:
                        job.why = process.stopped_because or self.judge(job, code)
                        job.state = State.FAILED if job.why else State.PASSED
                        on_end(job)
            finally:
                for process in running.values():
                    process.stop("the queue has failed")
        for job in jobs:
            if job.state == State.NOT_RUN:
                failed = (f"it needs {need.name}" for need in job.needs if need.state == State.FAILED)
                job.why = next(failed, "interrupted")

    def wait(self, processes: list[Process]) -> tuple[Process, int]:
        while True:
            for process in processes:
                if self.is_interrupted:
                    process.stop("interrupted")
                if (code := process.poll()) is not None:
                    return process, code
            time.sleep(POLL_SECONDS)
