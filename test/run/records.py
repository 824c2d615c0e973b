"""Keeps the result of each job under the hash of its inputs, for make release-proof."""

import json
import pathlib

from inputs import Inputs
from scheduler import Job, Kind, State


class Records:
    def __init__(self, folder: pathlib.Path, inputs: Inputs, jobs: list[Job]) -> None:
        """Marks the jobs that have passed with these inputs."""
        folder.mkdir(parents=True, exist_ok=True)
        self.inputs = inputs
        self.paths = {job: folder / inputs.hash_of(job) for job in jobs}
        for job, path in self.paths.items():
            try:
                job.output, job.why, job.seconds, job.cpu_seconds = json.loads(path.with_suffix(".passed").read_text())
            except (FileNotFoundError, ValueError):  # or half written
                continue
            job.state = State.RECORDED

    def add(self, job: Job) -> None:
        """Fails the job if its inputs have changed. Builds have no record, because make knows what they lack."""
        if job.kind == Kind.BUILD:
            return
        if changed := self.inputs.changed_file(job):
            job.state, job.why = State.FAILED, f"{changed} has changed during the run"
            return
        failure = self.paths[job].with_suffix(".failed")
        if job.state == State.FAILED:
            failure.write_text(job.output)
            return
        if failure.exists():
            job.why = f"it has also failed with the same inputs; see {failure}"
        failure.with_suffix(".passed").write_text(json.dumps([job.output, job.why, job.seconds, job.cpu_seconds]))
