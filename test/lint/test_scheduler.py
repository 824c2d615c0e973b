"""Which jobs the queue starts together, and how it runs them."""

import math
import os
import pathlib
import sys

import pytest

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "run"))
import report  # noqa: E402
import scheduler  # noqa: E402
from scheduler import Job, Kind, Queue, State  # noqa: E402

RECORDED = {"idle": (100, 1), "busy": (10, 9), "parallel": (200, 800)}
MEMBERS = {
    "build": {"kind": Kind.BUILD, "lock": "make"},
    "lint": {"kind": Kind.BACKGROUND, "lock": "make"},
    "guest": {"cores": 1},
    "alone": {"cores": math.inf},
}


def job_of(name, command=""):
    return Job(name, "group", command=command, **{"kind": Kind.FILE, **MEMBERS.get(name, {})})


@pytest.mark.parametrize(
    "cores, names, started",
    [
        (2, "idle " * 9, "idle " * 6),
        (2, "unknown " * 9, "unknown " * 4),
        (2, "busy busy busy", "busy busy"),
        (2, "idle idle idle idle parallel", "parallel idle idle idle"),
        (2, "idle unknown parallel parallel", "unknown parallel"),
        (2, "idle guest guest", "guest guest"),
        (2, "alone idle", "idle"),
        (2, "alone alone", "alone"),
        (2, "idle lint build build", "build idle"),
        (1, "parallel", "parallel"),
    ],
)
def test_jobs_are_admitted_by_their_share_of_a_core(tmp_path, cores, names, started):
    queue = Queue(RECORDED, {}, tmp_path, report.judge, cores)
    waiting, running = queue.in_order([job_of(name) for name in names.split()]), []
    while job := queue.next_job(waiting, running):
        waiting.remove(job)
        running.append(job)
    assert [job.name for job in running] == started.split()


def run(folder, *jobs):
    Queue(RECORDED, dict(os.environ), folder, report.judge, 2).run(list(jobs), lambda job: None)


def test_a_build_runs_beside_a_test_at_the_lowest_priority(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    os.mkfifo("meeting")
    build, test = job_of("build", "timeout 100 sh -c 'nice >meeting'"), job_of("idle", "timeout 100 cat meeting; nice")
    run(tmp_path, build, test)
    assert test.output.split() == ["19", str(os.nice(0))]


def test_the_time_that_a_job_reports_counts_as_its_own(tmp_path):
    run(tmp_path, job := job_of("idle", 'cd /; echo 100 >>"$JOB_CPU_FILE"; echo 20.5 >>"$JOB_CPU_FILE"'))
    assert 120.5 <= job.cpu_seconds < 130


@pytest.mark.parametrize("action", ["exit 0", ""])
def test_a_job_that_hangs_is_ended_and_fails(tmp_path, monkeypatch, action):
    monkeypatch.setattr(scheduler, "HUNG_SECONDS", 0.1)
    monkeypatch.setattr(scheduler, "CLEANUP_SECONDS", 0.1)
    run(tmp_path, job := job_of("idle", f"trap '{action}' INT; sleep 100"))
    assert job.state == State.FAILED and "did not end" in job.why
