"""Guards the verbs that hold several rows against a function that changes an object and gives it again.

Each row gets a snapshot, and waits for a few more. If one has changed by then, all are passed on as they
were. Snapshots cost more than a quick function does. So they end once they have cost their share, unless a
row has changed.

Shell: reads the clock.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import chain
from time import monotonic
from typing import Any

from mapreduce.tasks.calls.row_snapshots import RowSnapshot
from mapreduce.tasks.division.pace import COST_SHARE, VALUE_COST_S

__all__ = ["as_given"]

WAITING_ROWS = 8
LEAST_ROWS = 64  # they are watched however busy the machine is
ALLOWANCE_S = 0.002


def as_given(rows: Iterator[Any], size: int | None = None) -> Iterator[Any]:
    """Return rows as they were when a function gave them. With a `size`, no row beyond a batch is read."""
    return chain(_watched(rows, size), rows)


def _watched(rows: Iterator[Any], size: int | None) -> Iterator[Any]:
    waiting: deque[RowSnapshot] = deque()
    is_reused = False
    began_at, cost_s = monotonic(), 0.0

    def passed_on(keep: int) -> Iterator[Any]:
        nonlocal is_reused
        while len(waiting) > keep:
            snapshot = waiting.popleft()
            is_reused = is_reused or snapshot.has_changed
            yield snapshot.copy() if is_reused else snapshot.row

    for count, row in enumerate(rows):
        copying_at = monotonic()
        waiting.append(RowSnapshot(row))
        cost_s += VALUE_COST_S + 2 * (monotonic() - copying_at)  # comparing costs as much
        if size is None or len(waiting) == size:
            yield from passed_on(0 if size else WAITING_ROWS)
            is_costly = cost_s > ALLOWANCE_S + COST_SHARE * (monotonic() - began_at)
            if is_costly and count >= LEAST_ROWS and not is_reused:
                break
    yield from passed_on(0)
