"""The benchmark's verdict on healthy services, in simulated runs of 14 situations with 3 figures."""

import pathlib
import random
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "bench"))
from joint_verdict import Measured, judge  # noqa: E402


def slices(r, harm):
    """Skewed noise that lasts into the next slice, as that of a queue does."""
    noise = [r.expovariate(1) for _ in range(13)]
    return [harm + now + 0.3 * before for before, now in zip(noise, noise[1:])]


def runs(count, harms=()):
    r, harms = random.Random(7), [*harms, *[0] * 14][:14]
    for _ in range(count):
        yield [[Measured([slices(r, h), slices(r, 0), slices(r, 0)], 0.1) for _ in range(3)] for h in harms]


def test_an_equal_contender_fails_at_most_one_run_in_fifty():
    healthy = list(runs(200))
    assert sum(not judge(run)[1] for run in healthy) <= 4
    assert sum(any(figure.excess() > 1 for row in run for figure in row) for run in healthy) > 100


def test_much_harm_in_one_situation_fails():
    assert not any(judge(run)[1] for run in runs(10, [6]))


def test_some_harm_in_many_situations_fails():
    assert not any(judge(run)[1] for run in runs(10, [1] * 12))
