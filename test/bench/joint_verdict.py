"""One verdict for many comparisons of a contender with two controls.

Among dozens of figures, some exceed their noise by chance. So the contender is worse only in one of two cases, each of
which chance causes in less than one run in a hundred:

- One figure exceeds the controls by more than ALONE times its noise.
- A permutation test finds that the excesses of all situations together are too large. It needs no assumption about the
  distribution of the noise, because equal contenders can change places.
"""

import itertools
import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

ALONE, LEVEL = 5, 0.01


@dataclass
class Measured:
    """A figure in one situation."""

    slices: Sequence[Sequence[float]]  # what each slice of the run adds to it: for the contender, then the controls
    resolution: float  # the least noise

    def noise(self, who: int = 0) -> float:
        """The difference between the other two, or twice its standard error if that is more."""
        one, other = self.slices[who - 1], self.slices[who - 2]
        return max(abs(sum(one) - sum(other)), 2 * math.dist(one, other), self.resolution)

    def excess(self, who: int = 0) -> float:
        """By how many times their noise one of the three exceeds the mean of the other two."""
        others = (sum(self.slices[who - 1]) + sum(self.slices[who - 2])) / 2
        return (sum(self.slices[who]) - others) / self.noise(who)


def p_value(scores: list[list[int]]) -> float:
    """The probability that a random choice from each row sums to at least as much as the first column."""
    seen, chances = sum(row[0] for row in scores), {0: 1.0}
    for row in scores:
        before, chances = chances, defaultdict(float)
        for (total, chance), score in itertools.product(before.items(), row):
            chances[min(total + score, seen)] += chance / len(row)
    return chances[seen]


def judge(situations: list[list[Measured]]) -> tuple[str, bool]:
    """Returns the verdict as a sentence, and whether the contender is no worse."""
    excesses = [[max(figure.excess(who) for figure in figures) for who in range(3)] for figures in situations]
    largest = max(row[0] for row in excesses)
    p = p_value([[max(0, math.ceil(10 * (excess - 1))) for excess in row] for row in excesses])
    is_good = largest <= ALONE and p > LEVEL
    text = f"the largest excess is {largest:.1f} times its noise (limit {ALONE}), and p = {p:.3f} (limit {LEVEL})"
    return f"{'Not worse' if is_good else 'WORSE'}: {text}.", is_good
