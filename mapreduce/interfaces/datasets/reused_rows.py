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
from time import monotonic, thread_time
from typing import Any

from mapreduce.tasks.calls.row_snapshots import RowSnapshot
from mapreduce.tasks.division.pace import COST_FRACTION, VALUE_COST_S

__all__ = ["as_given"]

WAITING_ROWS = 8
ALLOWANCE_S = 0.002
# The first rows have a larger allowance, which only large ones use up.
LEAST_ROWS = 64
FIRST_ALLOWANCE_S = 0.05


def as_given(rows: Iterator[Any], size: int | None = None) -> Iterator[Any]:
    """Return rows as they were when a function gave them. With a `size`, no row beyond a batch is read."""
    return chain(_watched(rows, size), rows)


def _watched(rows: Iterator[Any], size: int | None) -> Iterator[Any]:
    waiting: deque[RowSnapshot] = deque()
    changing: set[int] = set()  # the ids of the parts that have ever changed
    began_at, cost_s = monotonic(), 0.0

    def passed_on(keep: int) -> Iterator[Any]:
        while len(waiting) > keep:
            snapshot = waiting.popleft()
            changing.update(snapshot.changed_ids())
            yield snapshot.copy(changing) if changing else snapshot.row

    for count, row in enumerate(rows, 1):
        copying_at = thread_time()  # it does not count a wait for a core
        waiting.append(RowSnapshot(row))
        cost_s += VALUE_COST_S + 2 * (thread_time() - copying_at)  # comparing costs as much
        allowance_s = ALLOWANCE_S if count > LEAST_ROWS else FIRST_ALLOWANCE_S
        is_costly = cost_s > allowance_s + COST_FRACTION * (monotonic() - began_at)
        if is_costly and count > 1 and not changing:
            changing.update(*(snapshot.changed_ids() for snapshot in waiting))
            if not changing:
                break
        if size is None or len(waiting) == size:
            yield from passed_on(0 if size else WAITING_ROWS)
    yield from passed_on(0)
