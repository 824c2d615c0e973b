"""Builds the scenes of rows at both sizes, and measures their jobs in turns."""

import contextlib
import pathlib
from collections.abc import Iterator

import usage
from features.row import FACTOR, Job, Row
from features.scene import Scene
from features.verdict import Cost, Failure, Measured, Result
from mesh import Failed


def measure(scene: Scene, job: Job) -> Cost:
    if job.prepare:
        job.prepare()
        scene.rest()
    scene.commands.clear()
    before = {daemon.pid: usage.cpu_ms(daemon.pid) for daemon in job.daemons}
    for pid in before:
        pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")  # resets the peak
    job.work()
    scene.check_daemons()
    costs = list(scene.commands)
    for daemon in job.daemons:  # with those that the work has started
        peak_kb = max(usage.number(usage.read(f"/proc/{pid}/status"), "VmHWM") for pid in usage.family(daemon.pid))
        costs.append(Cost(usage.cpu_ms(daemon.pid) - before.get(daemon.pid, 0), peak_kb / 1024))
    return Cost(sum(cost.cpu_ms for cost in costs) / job.units, max(cost.memory_mb for cost in costs))


def measure_row(row: Row, small: Scene, large: Scene) -> Measured:
    makers = [(small, row.job), (large, row.job), *([(large, row.control.job)] if row.control else [])]
    jobs = []
    for scene, make in makers:
        scene.begin(row)
        jobs.append((scene, make(scene)))
    small.rest(large)
    rounds = [[measure(scene, job) for scene, job in jobs] for _ in range(jobs[0][1].rounds)]
    return Measured(row, *(min(costs[i] for costs in rounds) for i in range(len(jobs))))


def measure_rows(kind: type[Scene], waiting: list[Row], seed: int) -> Iterator[Result]:
    """Takes each row off the list once it has a result. Raises if the scenes cannot be used any more."""
    with contextlib.ExitStack() as stack:
        scenes = [kind(stack, seed, scale) for scale in (1, FACTOR)]
        while waiting:
            try:
                result: Result = measure_row(waiting[0], *scenes)
            except Failed as e:
                result = Failure(waiting[0], str(e))
            for scene in scenes:
                scene.check_daemons()
                scene.undo.close()
            del waiting[0]
            yield result


def run(rows: list[Row], seed: int) -> Iterator[Result]:
    for kind in dict.fromkeys(row.scene for row in rows):
        waiting = [row for row in rows if row.scene is kind]
        while waiting:
            try:
                yield from measure_rows(kind, waiting, seed)
            except Exception as e:
                yield Failure(waiting.pop(0), f"{type(e).__name__}: {e}")
