"""The measuring loop of all benchmarks: the sides take turns, and each round begins with another one.

So a noisy minute on the machine does not fall on one side, and no side always follows the same other.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeVar

Side = TypeVar("Side")
Figure = TypeVar("Figure")


def in_turns(
    sides: Iterable[Side], rounds: int, measure: Callable[[Side], Figure | None], *, warm_up: int = 0
) -> dict[Side, list[Figure]]:
    """Measure each side once a round, and return its figures in order.

    Args:
        sides: who is measured; hashable.
        rounds: how many count.
        measure: runs one side; None leaves it out of all further rounds.
        warm_up: so many rounds come first and do not count.
    """
    figures: dict[Side, list[Figure]] = {side: [] for side in sides}
    left = list(figures)
    for number in range(-warm_up, rounds):
        first = number % len(left) if left else 0
        for side in left[first:] + left[:first]:
            figure = measure(side)
            if figure is None:
                left.remove(side)
            elif number >= 0:
                figures[side].append(figure)
    return figures
