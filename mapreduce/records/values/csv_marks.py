"""When a CSV row (`mapreduce.records.readers.rows`) travels as one, and not as a plain dict.

Where a dataset's steps end must not show, so its tasks encode a row with a mark, and decode it as a row. Any
other process decodes a plain dict. A copy stays a row only if a later function may get it, so a writer sees
plain dicts, and a job without such a function stores no marks.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from mapreduce.records import compiled

CODE = 19  # of the msgpack extension

marked_class: ContextVar[type | None] = ContextVar("travels with a mark", default=None)
copied_class: ContextVar[type | None] = ContextVar("stays in a copy", default=None)
if compiled.core:
    compiled.core.follow_csv_marks(marked_class, copied_class)


@contextmanager
def marking(row_class: type | None, *, in_copies: bool) -> Iterator[None]:
    """Within the block, rows of this class keep it when they are encoded, and perhaps in copies."""
    marked, copied = marked_class.set(row_class), copied_class.set(row_class if in_copies else None)
    try:
        yield
    finally:
        copied_class.reset(copied)
        marked_class.reset(marked)


def csv_row_of(fields: dict[Any, Any]) -> Any:
    """Return what a marked dict is decoded as."""
    row_class = marked_class.get()
    return fields if row_class is None else row_class(fields)
