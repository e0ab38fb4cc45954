"""Gives quoted CSV fields their own line ends back.

Text is parsed with "\\n" for every line end. Few rows span lines, so a batch is asked for its ends only when
one does.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from itertools import chain
from typing import Any, TypeVar

Ends = Callable[[], bytes]
"""It returns the `lines.line_end_codes` of a text. Lines without a code end with "\\n"."""

_Decoded = TypeVar("_Decoded", bound=tuple[Any, ...])
_END_OF_CODE = {0: "\r\n", ord("\r"): "\r", ord("\n"): "\n"}


class LineEnds:
    """The line ends of those batches of a file whose rows are not all parsed yet."""

    def __init__(self) -> None:
        self._batches: deque[tuple[int, int, Ends]] = deque()
        self._lines = 0

    def noted(self, decoded: _Decoded) -> _Decoded:
        """Take the file's next batch, given as (batch, text, …), and return it."""
        first, self._lines = self._lines, self._lines + decoded[1].count("\n")
        self._batches.append((first, self._lines, decoded[0].line_ends))
        return decoded

    def from_line(self, line: int) -> Ends:
        """Return the ends from a line of the file on, counted from 0, and forget those before it."""
        while self._batches and self._batches[0][1] <= line:
            self._batches.popleft()
        return partial(_codes, tuple(self._batches), line)


def _codes(batches: Sequence[tuple[int, int, Ends]], line: int) -> bytes:
    return b"".join(
        ends().ljust(stop - start, b"\n")[max(0, line - start) :] for start, stop, ends in batches
    )


def restore_ends(rows: list[list[str]], starts: list[int] | None, codes: bytes) -> None:
    """Change the fields of rows. Without `starts`, each begins in the line behind the one before it."""
    if codes.count(b"\n") == len(codes):
        return
    line = 0
    for number, row in enumerate(rows):
        if starts is not None:
            line = starts[number]
        for index, field in enumerate(row):
            if "\n" in field:
                *pieces, last = field.split("\n")
                own = chain(map(_END_OF_CODE.__getitem__, codes[line : line + len(pieces)]), "\n")
                row[index] = "".join(map(str.__add__, pieces, own)) + last
                line += len(pieces)
        line += 1
