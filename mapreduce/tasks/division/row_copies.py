"""Keeps the rows of the running call as they were read, since a call may change its row and then fail.

A row that is costly or impossible to restore is not kept. If its call fails, another attempt reads it again.

Shell: reads a clock.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from time import thread_time
from typing import Any

from mapreduce.context import task
from mapreduce.tasks.calls.exact_pickles import SCALARS
from mapreduce.tasks.calls.row_snapshots import RowSnapshot, is_flat

_NOT_KEPT = object()
_CONTEXT = vars(task)


class RowCopies:
    """The snapshots of one attempt.

    Attributes:
        kept: It has each row of the running call, what that held, and its `task.input_path`. Clear it when
            the call is over.
        allowance_s: Snapshots may take this long beyond their budget, which no call has earned at first.
    """

    def __init__(self) -> None:
        self.kept: list[tuple[Any, Any, str | None]] = []
        self._again: deque[tuple[Any, str | None]] = deque()  # A retry gets these rows, with their paths.
        self.allowance_s = self._spent_s = 0.0  # `_spent_s` is what snapshots have cost so far.

    def keep(self, row: Any, budget_s: float) -> None:
        """Keep a row. All nested rows together may take so long."""
        before: Any = None
        if type(row) in SCALARS or (type(row) is tuple and SCALARS.issuperset(map(type, row))):
            pass  # it cannot change
        elif is_flat(row):
            before = dict(row)
        elif self._spent_s < self.allowance_s + budget_s:
            began_s = thread_time()
            before = RowSnapshot(row)
            before = before if before.is_complete else _NOT_KEPT
            self._spent_s += thread_time() - began_s
        else:
            before = _NOT_KEPT
        self.kept.append((row, before, _CONTEXT.get("input_path")))

    @property
    def are_complete(self) -> bool:
        """Whether all rows of the running call are kept."""
        return all(before is not _NOT_KEPT for _, before, _ in self.kept)

    def again(self) -> Iterator[Any]:
        """Yield the failed call's rows, and then those that it has not taken of an earlier try's."""
        for row, before, input_path in reversed(self.kept):  # of shared objects, the first row's copy wins
            if type(before) is dict:
                row.clear()
                row.update(before)
            self._again.appendleft((before.restored() if type(before) is RowSnapshot else row, input_path))
        self.kept.clear()
        while self._again:
            row, input_path = self._again.popleft()
            if input_path is not None:
                task.input_path = input_path
            yield row
