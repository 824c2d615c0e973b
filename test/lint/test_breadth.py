"""The rows of test/bench/breadth.py are well-formed, and their costs are judged by the goals."""

import collections
import contextlib
import pathlib
import random
import re
import sys

import pytest

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TESTS / "harness"), str(TESTS / "bench")]
from features import runner  # noqa: E402
from features.catalog import ROWS, SUBJECTS  # noqa: E402
from features.row import FLAT, GROWS, INTERFACES, Control, Job, Row  # noqa: E402
from features.scene import Scene, expect  # noqa: E402
from features.verdict import Cost, Failure, Measured, table  # noqa: E402

PEER, OTHER_FORM = Control("nginx", None), Control("without", None, is_peer=False)


class Unbuilt(Scene):
    """It has no mesh, and its commands cost what the job says."""

    def __init__(self, stack, seed, scale):
        self.seed, self.scale, self.commands, self.undo = seed, scale, [], contextlib.ExitStack()
        self.random = random.Random(seed)

    def daemons(self):
        return []

    def rest(self, *others):
        pass


def row(name="api/a", goal=FLAT, job=None, control=None, since=Row.since):
    return Row(name, Unbuilt, goal, (5, "sites"), job, control, since)


def test_each_row_has_its_own_name_and_each_interface_has_rows():
    names = collections.Counter(row.name for row in ROWS)
    assert [name for name, count in names.items() if count > 1 or not re.fullmatch(r"[a-z]+/[a-z0-9-]+", name)] == []
    assert {name.split("/")[0] for name in names} == set(INTERFACES)


def test_each_file_of_rows_is_in_the_catalog():
    files = (TESTS / "bench/features").glob("rows_*.py")
    assert {file.stem.removeprefix("rows_") for file in files} == set(SUBJECTS.split())


@pytest.mark.parametrize(
    "goal, large, control, control_ms, is_met",
    [
        (FLAT, Cost(1.4, 10), None, 0, True),
        (FLAT, Cost(1.6, 10), None, 0, False),
        (GROWS, Cost(14, 140), None, 0, True),
        (GROWS, Cost(16, 10), None, 0, False),
        (GROWS, Cost(1, 160), None, 0, False),
        (GROWS, Cost(11, 10), PEER, 10, True),
        (GROWS, Cost(13, 10), PEER, 10, False),
        (GROWS, Cost(13, 10), OTHER_FORM, 1, True),
    ],
)
def test_a_missed_goal_is_marked(goal, large, control, control_ms, is_met):
    result = Measured(row(goal=goal, control=control), Cost(1, 10), large, control and Cost(control_ms, 1))
    assert (result.excess <= 1, "**" not in result.line()) == (is_met, is_met)


def test_the_worst_row_comes_first():
    results = [
        Measured(row("api/met", GROWS), Cost(1, 1), Cost(10, 1)),
        Measured(row("api/missed", GROWS), Cost(1, 1), Cost(20, 1)),
        Measured(row("api/worse", FLAT), Cost(1, 1), Cost(3, 1)),
        Failure(row("api/failed"), "wrong"),
    ]
    assert re.findall(r"api/(\w+)", table(results)) == ["failed", "worse", "missed", "met"]
    assert table(results).endswith("1 of 4 rows meet their goals.")


def test_a_wrong_answer_fails_its_row_only():
    def square(scene):
        return Job(lambda: scene.commands.append(Cost(scene.size**2, 1)), units=5)

    def wrong(scene):
        return Job(lambda: (scene.commands.append(Cost(1, 1)), expect("403", "200")))

    failed, measured = runner.run([row(job=wrong), row(job=square)], seed=1)
    assert isinstance(failed, Failure) and "'200' is not in '403'" in failed.reason
    assert (measured.small.cpu_ms, measured.large.cpu_ms) == (5, 500)


def test_the_inputs_follow_the_seed():
    def words(seed):
        scene = Unbuilt(None, seed, 1)
        scene.begin(row())
        return scene.words(5)

    assert words(1) == words(1) != words(2)


def test_a_release_leaves_out_later_features():
    assert [row(since="0.9.0").is_in(version) for version in ("0.8.0", "0.9.0", "0.10.0")] == [False, True, True]
