"""Numbers the lines of a split, for messages and for the places that a slow task notes of its rows.

Shell: may count the lines before the first batch.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cached_property

from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.inputs.names import PIECES, is_url, shown
from mapreduce.records.readers import batches
from mapreduce.records.readers.batches import line_ends

COUNTED_BYTES = 32 << 20  # a task reads this much again, although nothing has failed

_in_use: ContextVar[LineNumbers | None] = ContextVar("line numbers", default=None)


class LineNumbers:
    """Remembers the latest batch of one attempt, so that the next one needs no reading."""

    def __init__(self) -> None:
        self._path = ""
        self._offset = 0
        self._data = b""
        self._line = 0  # of that batch; 0: unknown

    @contextmanager
    def in_places(self) -> Iterator[None]:
        """Within the block, `record_places` names lines where it can."""
        token = _in_use.set(self)
        try:
            yield
        finally:
            _in_use.reset(token)

    def advance(self, split: Split, offset: int, data: bytes) -> int:
        """Take the batch that begins at this byte, and return its first line's number; 0 if unknown."""
        if split.path != self._path:
            self._line = _counted(split, offset)
        elif self._line and 0 <= offset - self._offset <= len(self._data):
            before = self._data[: offset - self._offset]
            self._line += before.count(b"\n") + before.count(b"\r") - before.count(b"\r\n")
        else:
            self._line = 0
        self._path, self._offset, self._data = split.path, offset, data
        return self._line


class LineOrigin:
    """Names the lines of a split that begins at a line's start. It counts earlier ones when first asked."""

    def __init__(self, split: Split) -> None:
        self._split = split
        self._name = shown(split.name)

    def locate(self, line: int) -> str:
        """Name the split's line with this number, from 1, by its number in the file."""
        return f"{self._name}, line {self._lines_before + line:,}"

    def place(self, line: int) -> str:
        """Like `locate`, but far into a file it counts nothing, since no error has occurred."""
        if self._split.start > batches.COUNTED_BYTES:
            return f"{self._name}, line {line:,} from byte {self._split.start:,} on"
        return self.locate(line)

    @cached_property
    def _lines_before(self) -> int:
        return line_ends(self._split.path, self._split.start) if self._split.start else 0


def first_line(split: Split, offset: int, data: bytes) -> int:
    """See `LineNumbers.advance`. It is 0 outside `in_places`."""
    numbers = _in_use.get()
    return 0 if numbers is None else numbers.advance(split, offset, data)


def _counted(split: Split, offset: int) -> int:
    if not offset:
        return 1
    needs_network = is_url(split.path) or (split.start > 0 and split.path.startswith(PIECES))
    if offset <= COUNTED_BYTES and not needs_network:
        with suppress(InputError):
            return 1 + line_ends(split.path, offset)
    return 0
