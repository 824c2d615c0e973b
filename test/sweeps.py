#!/usr/bin/python3 -B
"""Chooses the points of a sweep by SWEEP_SEED. Without it, or with SWEEP_SEED=all, a sweep has all its points.

test/run/groups.py draws the seed for the long groups. No case of CI may depend on it.

    sweeps.py COUNT WORD...    prints so many of the words
"""

import collections
import os
import random
import sys
from collections.abc import Hashable, Mapping, Sequence
from typing import TypeVar

VARIABLE, ALL = "SWEEP_SEED", "all"
Point = TypeVar("Point")
Case = TypeVar("Case", bound=Hashable)


def seed() -> str:
    return os.environ.get(VARIABLE) or ALL


def size(few: Point, every: Point) -> Point:
    """For a sweep whose points are rounds or seconds."""
    return every if seed() == ALL else few


def some(points: Sequence[Point], count: int, sweep: str, by: str = "") -> list[Point]:
    """So many of the points, in their order. The name of the sweep makes its choice independent of the others."""
    by = by or seed()
    if by == ALL or count >= len(points):
        return list(points)
    return [points[n] for n in sorted(random.Random(f"{by} {sweep}").sample(range(len(points)), count))]


def left_out(cases: Mapping[Case, tuple[str, Mapping[str, object]]], counts: dict[str, int], sweep: str) -> set[Case]:
    """The cases of a file that do not run. Each is given with its test and its parameters.

    Of each parameter in `counts`, a test keeps that many values, so no test loses all its cases. The tests prefer the
    same values, so that they still share their fixtures.
    """
    kept = dict(cases)
    for name, count in counts.items():
        values = [given[name] for _, given in cases.values() if name in given]
        if not values:
            raise ValueError(f"{sweep} has no long case with the parameter {name}")
        if seed() == ALL:
            continue
        order = [value for n, value in enumerate(values) if values.index(value) == n]
        random.Random(f"{seed()} {sweep} {name}").shuffle(order)
        tests: dict[str, dict[Case, int]] = collections.defaultdict(dict)
        for case, (test, given) in kept.items():
            if name in given:
                tests[test][case] = order.index(given[name])
        for ranks in tests.values():
            first = sorted(set(ranks.values()))[:count]
            kept = {case: row for case, row in kept.items() if case not in ranks or ranks[case] in first}
    return set(cases) - set(kept)


if __name__ == "__main__":
    print(*some(sorted(sys.argv[2:]), int(sys.argv[1]), "words"))
