"""Compares the costs of rows with their goals, and writes the table."""

import dataclasses
import math

from features.row import FACTOR, GROWS, PEER, Row

HEAD = """| Row | Sizes | CPU time | Ten times | Ratio | Goal | Memory, MB | Control | Ratio to it |
|---|---|--:|--:|--:|--:|--:|---|--:|"""


@dataclasses.dataclass(frozen=True, order=True)
class Cost:
    cpu_ms: float
    memory_mb: float  # the peak of the largest process


def duration(ms: float) -> str:
    value, unit = (ms * 1000, "µs") if ms < 1 else (ms, "ms")
    return f"{value:,.{int(value < 100)}f} {unit}"


def multiple(ratio: float, goal: float) -> str:
    return f"**{ratio:.2f}**" if ratio > goal else f"{ratio:.2f}"


@dataclasses.dataclass
class Failure:
    row: Row
    reason: str
    excess = math.inf

    def line(self) -> str:
        return f"| {self.row.name} | **failed**: {' '.join(self.reason.replace('|', '/').split())[:300]} |"


@dataclasses.dataclass
class Measured:
    row: Row
    small: Cost
    large: Cost
    control: Cost | None = None

    @property
    def control_goal(self) -> float:
        return PEER if self.row.control and self.row.control.is_peer else math.inf

    @property
    def excess(self) -> float:
        """The worst of its ratios, as a multiple of the goal."""
        return max(
            self.large.cpu_ms / self.small.cpu_ms / self.row.goal,
            self.large.memory_mb / self.small.memory_mb / GROWS,
            self.large.cpu_ms / self.control.cpu_ms / self.control_goal if self.control else 0,
        )

    def line(self) -> str:
        row, small, large = self.row, self.small, self.large
        memory = f"{small.memory_mb:.0f}, {large.memory_mb:.0f}"
        cells = [row.name, f"{row.size[0]:,}, {FACTOR * row.size[0]:,} {row.size[1]}"]
        cells += [duration(small.cpu_ms), duration(large.cpu_ms), multiple(large.cpu_ms / small.cpu_ms, row.goal)]
        cells += [f"{row.goal:g}", f"**{memory}**" if large.memory_mb > GROWS * small.memory_mb else memory]
        if row.control and self.control:
            cells += [f"{row.control.name}: {duration(self.control.cpu_ms)}"]
            cells += [multiple(large.cpu_ms / self.control.cpu_ms, self.control_goal)]
        else:
            cells += ["", ""]
        return f"| {' | '.join(cells)} |"


Result = Measured | Failure


def table(results: list[Result]) -> str:
    lines = [result.line() for result in sorted(results, key=lambda result: -result.excess)]
    met = sum(result.excess <= 1 for result in results)
    return "\n".join([HEAD, *lines, "", f"{met} of {len(results)} rows meet their goals."])
