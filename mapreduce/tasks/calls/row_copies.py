"""Keeps the rows of the running call as they were read, since a call may change its row and then fail.

A row that is costly or impossible to copy is not kept. If its call fails, another attempt reads it again.

Shell: reads a clock, and opens its own pickles.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from datetime import date, timedelta
from time import thread_time
from typing import Any

from mapreduce.context import task
from mapreduce.errors import BadValue
from mapreduce.records.readers.rows import Row
from mapreduce.records.values.kinds import is_standard_time
from mapreduce.tasks.division.tape_values import SCALARS, opened, pickle_of_row

__all__ = ["NOT_KEPT", "Contents", "RowCopies", "contents_of", "plain_copy", "restore"]

NOT_KEPT = object()
_UNCHANGING = SCALARS | {date, timedelta}
MAX_DEPTH = 16
MAX_ITEMS = 10_000
_CONTEXT = vars(task)

Contents = list[tuple[Any, Any]]  # lists and dicts, each with a shallow copy


def plain_copy(row: Any, depth: int = 0) -> Any:
    """Return a copy of a row of built-in values, else `NOT_KEPT`. It runs no code of the user's objects."""
    kind = type(row)
    if kind in _UNCHANGING or is_standard_time(row):
        return row
    is_dict = kind is dict or kind is Row
    if not (is_dict or kind is list or kind is tuple) or depth > MAX_DEPTH or len(row) > MAX_ITEMS:
        return NOT_KEPT
    values = row.values() if is_dict else row
    if SCALARS.issuperset(map(type, values)):
        return kind(row)
    copies = []
    for value in values:
        copies.append(plain_copy(value, depth + 1))
        if copies[-1] is NOT_KEPT:
            return NOT_KEPT
    return kind(zip(row, copies, strict=True) if is_dict else copies)


def contents_of(row: Any, depth: int = 0) -> Contents | None:
    """Return what the lists and dicts of a row hold now; None for a row that `plain_copy` refuses."""
    kind = type(row)
    if kind in _UNCHANGING or is_standard_time(row):
        return []
    is_dict = kind is dict or kind is Row
    if not (is_dict or kind is list or kind is tuple) or depth > MAX_DEPTH or len(row) > MAX_ITEMS:
        return None
    contents = [] if kind is tuple else [(row, row.copy())]
    values = row.values() if is_dict else row
    if not SCALARS.issuperset(map(type, values)):
        for value in values:
            if (nested := contents_of(value, depth + 1)) is None:
                return None
            contents += nested
    return contents


def restore(contents: Contents) -> None:
    """Undo the changes to a row in place. Unlike a copy, it still shares its parts with other rows."""
    for container, before in contents:
        if type(container) is list:
            container[:] = before
        else:
            if list(container) != list(before):  # an earlier function may be looping over it
                container.clear()
            container.update(before)


class _Pickled(bytes):
    __slots__ = ()


class RowCopies:
    """The copies of one attempt.

    Attributes:
        kept: It has each row of the running call with its `task.input_path`. Clear it when the call is over.
        allowance_s: Copying may take this long beyond its budget, which no call has earned at first.
    """

    def __init__(self) -> None:
        self.kept: list[tuple[Any, str | None]] = []
        self._again: deque[tuple[Any, str | None]] = deque()
        self.allowance_s = self._pickling_s = 0.0

    def keep(self, row: Any, budget_s: float) -> None:
        """Copy a row. All nested rows together may take so long."""
        kind = type(row)
        if kind in SCALARS:
            copy = row
        elif (kind is dict or kind is Row) and SCALARS.issuperset(map(type, row.values())):
            copy = kind(row)
        else:
            copy = self._pickled(row) if self._pickling_s < self.allowance_s + budget_s else NOT_KEPT
        self.kept.append((copy, _CONTEXT.get("input_path")))

    @property
    def are_complete(self) -> bool:
        """Whether all rows of the running call are kept."""
        return all(copy is not NOT_KEPT for copy, _ in self.kept)

    def again(self) -> Iterator[Any]:
        """Yield the failed call's rows, and then those that it has not taken of an earlier try's."""
        self._again.extendleft(reversed(self.kept))
        self.kept.clear()
        while self._again:
            copy, input_path = self._again.popleft()
            if input_path is not None:
                task.input_path = input_path
            yield opened(copy) if type(copy) is _Pickled else copy

    def _pickled(self, row: object) -> object:
        began_s = thread_time()
        try:
            return _Pickled(pickle_of_row(row))
        except (BadValue, MemoryError):
            return NOT_KEPT
        finally:
            self._pickling_s += thread_time() - began_s
