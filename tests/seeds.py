"""The seeds of a generated test: the gate runs the pinned ones, and each commit brings new, slow ones.

FIRST_SEED=4711 pytest FILE    # begin there, as to replay a failure of another commit
SEEDS=1000 pytest FILE         # so many new seeds for each test, instead of its budget
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any

import pytest

FIRST_SEEDS = range(1_000, 900_000)  # fixed seeds are lower, and some generators give millions a meaning


@cache
def first_seed() -> int:
    """Return the first of this commit's seeds."""
    if "FIRST_SEED" in os.environ:
        return int(os.environ["FIRST_SEED"])
    with suppress(OSError, subprocess.CalledProcessError):  # a source distribution has no commit
        command = ["git", "-C", Path(__file__).parent, "rev-parse", "HEAD"]
        commit = subprocess.check_output(command, stderr=subprocess.DEVNULL)
        return FIRST_SEEDS[int(commit, 16) % len(FIRST_SEEDS)]
    return FIRST_SEEDS[0]


def seeds(budget: int, *, fixed: int = 0, found_bugs: Iterable[int] = (), step: int = 1) -> list[Any]:
    """Return parameters for `pytest.mark.parametrize`.

    Args:
        budget: The number of this commit's seeds.
        fixed: The one seed that shows in the gate that the test works.
        found_bugs: Seeds that have found a bug. The gate runs them all.
        step: The distance between seeds, if a case runs so many in a row.
    """
    pinned = sorted({fixed, *found_bugs})
    count = int(os.environ.get("SEEDS", budget))
    new = range(first_seed(), first_seed() + count * step, step)
    cases = [pytest.param(seed, marks=pytest.mark.pinned) for seed in pinned]
    return cases + [pytest.param(seed, marks=pytest.mark.slow) for seed in new if seed not in pinned]
