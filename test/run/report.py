"""Reads the output of jobs, and prints their results."""

import collections
import os
import pathlib
import re
import sys

from scheduler import Job, Kind, State

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1]))
import probe  # noqa: E402

FAILURE = re.compile(
    r"^(failure: +evidence|FAILED|ERROR|E  +|\[  (FAILED|ERROR) |replay: )|: (fatal )?error: |ERROR: .*Sanitizer"
)
PASSED = re.compile(r"^(?:(\d+) tests passed in \d+ programs|(?:\d+ failed, )?(\d+) passed\b.* in \d+\.\d+s)", re.M)
SKIPPED = re.compile(r"^(?:skipped: |SKIPPED \[(\d+)\] .*?: )(.*)", re.M)
ALWAYS_ALLOWED = ("no corpus", "no engine under ThreadSanitizer", "no Istio")  # reasons to skip a test
NO_TESTS = 5  # pytest's exit code, also if it has skipped the whole file
NAMES_MAX = 5  # in a line of the jobs that have not run


def left_out(jobs: list[Job]) -> collections.Counter[str]:
    """The number of skipped tests, by reason."""
    skips = [skip for job in jobs for skip in SKIPPED.findall(job.output)]
    return collections.Counter(reason for count, reason in skips for _ in range(int(count or 1)))


def count_passed(jobs: list[Job]) -> int:
    return sum(int(unit or e2e) for job in jobs for unit, e2e in PASSED.findall(job.output))


def may_leave_out(reason: str) -> bool:
    """A group installs the programs that it needs, so only a right or a feature of the kernel may be lacking."""
    is_complete = os.environ.get("CI") == "true" and probe.has_all_rights()
    return reason.startswith(ALWAYS_ALLOWED) or (reason.startswith("needs ") and not is_complete)


def judge(job: Job, code: int) -> str:
    """Why the job has failed, or the empty string."""
    reasons = left_out([job])
    if code and not (job.kind == Kind.FILE and code == NO_TESTS and reasons):
        return f"signal {-code}" if code < 0 else f"exit code {code}"
    return next((f"a test was skipped: {reason}" for reason in reasons if not may_leave_out(reason)), "")


def print_end(job: Job, logs: pathlib.Path) -> None:
    result = "ok" if job.state == State.PASSED else f"FAILED ({job.why}): {job.log_in(logs)}"
    print(f"  {job.name:55} {job.seconds:4.0f} s {job.cpu_seconds:4.0f} s of CPU  {result}")
    print("".join(f"    {line}\n" for line in re.findall(r"^figure: .*", job.output, re.M)), end="", flush=True)


def print_failure(job: Job, logs: pathlib.Path) -> None:
    lines = [line for line in job.output.splitlines() if not re.match(r"  (CC|TIDY) ", line)]
    print(f"\n==== {job.name}", *(line[:400] for line in lines[-200:]), sep="\n")
    print("\nWhat failed, in short:", *[line[:300] for line in lines if FAILURE.search(line)][-40:], sep="\n")
    print(f"\nThe whole output is in {job.log_in(logs)}")


def print_table(groups: dict[str, list[Job]]) -> None:
    titles = [*(state.value for state in State), "tests", "seconds", "CPU seconds"]
    print(f"\n{'jobs of':24}", *titles, sep="  ")
    for name, jobs in groups.items():
        counts = [sum(job.state == state for job in jobs) for state in State]
        row = [*counts, count_passed(jobs), sum(job.seconds for job in jobs), sum(job.cpu_seconds for job in jobs)]
        print(f"{name:24}", *(f"{value:{len(title)}.0f}" for title, value in zip(titles, row)), sep="  ")


def print_reasons(jobs: list[Job]) -> None:
    not_run = collections.defaultdict(list)
    for job in jobs:
        if job.state == State.NOT_RUN:
            not_run[job.why].append(job.name)
        elif job.why:
            print(f"{job.state.value}: {job.name}: {job.why}")
    for why, names in not_run.items():
        rest = f" and {len(names) - NAMES_MAX} more" * (len(names) > NAMES_MAX)
        print(f"not run: {', '.join(names[:NAMES_MAX])}{rest}: {why}")


def print_results(jobs: list[Job], logs: pathlib.Path, seconds: float) -> bool:
    """Returns whether all have passed. In the last line, any other job counts as at least one failure."""
    groups = collections.defaultdict(list)
    for job in jobs:
        groups[job.group].append(job)
        if job.state == State.FAILED:
            print_failure(job, logs)
    print_table({**groups, "all": jobs})
    print_reasons(jobs)
    for name, members in groups.items():
        for reason, count in left_out(members).most_common():
            print(f"{name}: left out {count:4}: {reason}")
    print(f"elapsed: {seconds:.0f} s")
    if bad := [job for job in jobs if job.state in (State.FAILED, State.NOT_RUN)]:
        print("FAILED:", *dict.fromkeys(job.group for job in bad))
    failed = sum(len(re.findall(r"^(FAILED|ERROR) ", job.output, re.M)) or 1 for job in bad)
    skipped = sum(left_out(jobs).values())
    print(f"{count_passed(jobs)} passed, {failed} failed" + f", {skipped} left out" * bool(skipped))
    return not bad
