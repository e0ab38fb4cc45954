"""Adds the remaining rows of a divided task to its tape, many in one pickle. All other slots wait for this.

Only our readers make these rows, and they never change one that they have given.

Shell: reads the task's input.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import groupby, islice
from typing import Any

from mapreduce.context import task
from mapreduce.errors import BadValue
from mapreduce.tasks.division.tape_files import TapeWriter

PICKLE_BYTES = 64 << 10
MOST_ROWS = 128  # in one pickle


@dataclass(eq=False, repr=False, kw_only=True)
class RowStore:
    """Stores rows until the tape has `most_bytes`, or the row `stop` has come, and a batch is complete.

    Attributes:
        number: The next row has this number.
        place: It says where the latest row comes from.
        advance: It is called for each pickle.
        tape: It gets the rows.
        multiple: A batch has so many rows.
        most_bytes, stop: The first of them that is reached ends the storing.
    """

    tape: TapeWriter
    number: int
    multiple: int
    most_bytes: float
    stop: float
    place: Callable[[], str]
    advance: Callable[[], None]
    _wanted: int = 1  # The next pickle should have so many rows.

    def add(self, rows: Iterator[Any]) -> bool:
        """Store rows, of which the last ends a batch. Return False if the tape takes no more."""
        context = vars(task)
        for input_path, of_file in groupby(rows, lambda _: context.get("input_path", "")):
            while some := [(self.place(), row) for row in islice(of_file, self._next_count())]:
                if not self._add(input_path, some) or (self._is_full and not self.number % self.multiple):
                    self.number -= self.number % self.multiple
                    return False
        self.number += -self.number % self.multiple
        return True

    @property
    def _is_full(self) -> bool:
        return self.tape.size_bytes >= self.most_bytes or self.number >= self.stop

    def _next_count(self) -> int:
        return 1 if self._is_full else int(min(self._wanted, self.stop - self.number))

    def _add(self, input_path: str, some: list[tuple[str, Any]]) -> bool:
        before_bytes = self.tape.size_bytes
        try:
            self.tape.add_rows(self.number, input_path, *zip(*some, strict=True))
        except (BadValue, MemoryError):
            return False
        self.number += len(some)
        row_bytes = (self.tape.size_bytes - before_bytes) / len(some)
        fitting = int(min(PICKLE_BYTES, self.most_bytes - self.tape.size_bytes) / row_bytes)
        self._wanted = max(1, min(2 * self._wanted, MOST_ROWS, fitting))
        self.advance()
        return True
