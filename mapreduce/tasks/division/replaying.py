"""Gives a task the results on its tapes, in step with its rows, instead of calling the function.

Shell: reads tapes, and opens the pickles of its own job.
"""

from __future__ import annotations

import pickle
from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Any

from mapreduce.context import task
from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.shuffle.run_format import DamagedRun
from mapreduce.tasks.division.tape_files import TapeReader


class Replay:
    """The tapes of one attempt, in order. `multiple` is the size of the function's batches.

    `advance` is called for each row.

    Attributes:
        stop: They cover the rows before this one.
        is_complete: Those are known to be all rows of the task.
        function_s: Their calls have taken this long.
        summaries: Each tape has one.
    """

    def __init__(self, tapes: Sequence[Split], multiple: int, advance: Callable[[], None]) -> None:
        readers = list(map(TapeReader, tapes))
        self.summaries = [reader.summary for reader in readers]
        self.stop = 0
        for summary in self.summaries:
            if summary.start != self.stop:
                raise DamagedRun(f"a tape begins at row {summary.start:,} instead of {self.stop:,}")
            self.stop = summary.stop
        self.is_complete = any(0 < summary.input_rows == self.stop for summary in self.summaries)
        self.function_s = sum(summary.function_s for summary in self.summaries)
        self._advance = advance  # It renews the time limit.
        self._multiple = multiple  # A batch has so many rows.
        self._number = 0  # The next row has this number.
        self._entries = chain.from_iterable(reader.entries() for reader in readers)  # These follow `_entry`.
        self._entry = next(self._entries, None)  # It is the next one to give; None after the last.

    @property
    def is_over(self) -> bool:
        """Whether all covered rows have come."""
        return self._number >= self.stop

    def results(self, rows: Iterator[Any]) -> Iterator[Any]:
        """Yield the results of these rows, as far as the tapes go."""
        for _ in rows:
            self._number += 1
            self._advance()
            while self._entry is not None and self._entry[0] <= self._number:
                _, content = self._entry
                self._entry = next(self._entries, None)
                if isinstance(content, list):
                    yield content[0]
                elif isinstance(content, str):
                    task.report_skipped(content)
                else:
                    yield pickle.loads(content)
            if self.is_over:
                break
        self._number += -self._number % self._multiple
        if self.is_over:
            for summary in self.summaries:
                task.counters.update(summary.counters)

    def check_end(self, name: str) -> None:
        """Raise `InputError` if the input had fewer rows than before."""
        if not self.is_over or self._entry is not None:
            raise InputError(f"{name} has changed while the job read it; run the job again")
