"""Counts the lines of Python that something runs: a cost that no other process and no clock disturbs."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any

import mapreduce

PRODUCT = str(Path(mapreduce.__file__).parent)


def lines_run(act: Callable[[], object]) -> Counter[str]:
    """Return how many lines each function of `mapreduce` has run, each turn of a loop included."""
    counts: Counter[Any] = Counter()

    def count(frame: FrameType, _event: str, _value: object) -> Any:
        counts[frame.f_code] += 1
        return count

    before = sys.gettrace()
    sys.settrace(lambda frame, *_: count if frame.f_code.co_filename.startswith(PRODUCT) else None)
    try:
        act()
    finally:
        sys.settrace(before)
    by_name: Counter[str] = Counter()
    for code, lines in counts.items():
        by_name[f"{Path(code.co_filename).relative_to(PRODUCT)} {code.co_qualname}"] += lines
    return by_name


def outgrowing(small: Counter[str], large: Counter[str], times: int) -> dict[str, tuple[int, int]]:
    """Return the functions whose lines grow much faster than the work, which is so many `times` larger."""
    noise = large.total() / 1_000
    return {
        name: (small[name], lines) for name, lines in large.items() if lines > 2 * times * small[name] + noise
    }
