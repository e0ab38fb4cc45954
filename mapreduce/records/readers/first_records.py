"""A reader that stops after so many records, for `--limit`.

Shell: reads files, through the reader that it stands before.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from itertools import islice
from typing import Any, AnyStr

from mapreduce.errors import InputError
from mapreduce.job import batch_kind
from mapreduce.plan import Split
from mapreduce.planned import PlannedJob
from mapreduce.records.readers import Text
from mapreduce.records.readers.batches import Batch, DerivedBatch

# Where a mapper takes text or bytes, records can be told apart only if each is a line: else it gets up to so
# many bytes more than was asked for.
WHOLE_BATCH_BYTES = 4 << 10


class FirstRecords:
    """Reads the first records of a task's splits.

    Args:
        kind: It is the `mapreduce.job.batch_kind` of the step's mapper.
        skipped: So many first records count as taken, but are left out.

    Attributes:
        taken: This many records have been read so far.
    """

    def __init__(self, reader: Any, limit: int, kind: str | None, skipped: int = 0) -> None:
        self.reader = reader
        self._limit = limit
        self._skipped = skipped
        self._is_whole = kind in ("text", "bytes")
        self.taken = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self.reader, name)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield the batches that hold the first records of this and all earlier splits, the last one cut."""
        if self._is_whole:
            batch_bytes = min(batch_bytes, WHOLE_BATCH_BYTES)
        if self.taken == self._limit:  # by earlier files of the same task
            return
        for batch in self.reader.batches(split, batch_bytes):
            records = list(islice(batch.each(), self._limit - self.taken))
            start = max(0, self._skipped - self.taken)
            self.taken += len(records)
            if not start or start < len(records):
                yield _Beginning(batch, records[start:], start)
            if self.taken == self._limit:
                return


class _Beginning(DerivedBatch[Batch]):
    """The first records of a batch, from the index `start` on."""

    def __init__(self, source: Batch, records: list[Any], start: int) -> None:
        super().__init__(source)
        self._records = records
        self.start = start

    def locate(self, index: int) -> str:
        return self.source.locate(self.start + index)

    @property
    def records(self) -> list[Any]:
        for record in self._records:
            if isinstance(record, InputError):
                raise record
        return list(self._records)

    @property
    def text(self) -> str:
        return "".join(f"{line}\n" for line in self._first(self.source.text.split("\n")[:-1]))

    @property
    def raw(self) -> bytes:
        return b"".join(self._first(self.source.raw.splitlines(keepends=True)))

    def _first(self, lines: list[AnyStr]) -> list[AnyStr]:
        """Return the lines of its records if each record is a line, else all."""
        return lines[: len(self._records)] if len(lines) == sum(1 for _ in self.source.each()) else lines

    def each(self) -> Iterator[Any]:
        return iter(self._records)


def whole_batch(batch: Batch) -> Batch:
    """Return a batch as its reader gave it, before any limit."""
    return batch.source if isinstance(batch, _Beginning) else batch


def wanted_rows(batch: Batch, table: Any) -> Any:
    """Return the rows of a batch, given the table of its `whole_batch`."""
    return table.slice(batch.start, len(batch.records)) if isinstance(batch, _Beginning) else table


def limited(job: PlannedJob, step: str, limit: int) -> tuple[PlannedJob, FirstRecords]:
    """Return a job of which one step reads only so many records of a split, and what counts them."""
    asked = job.steps[step]
    kind = batch_kind(asked.mapper) if asked.mapper is not None else None
    skipped = max(0, limit - asked.new_records) if asked.new_records else 0
    reader = FirstRecords(asked.reader or Text(), limit, kind, skipped)
    return replace(job, steps={**job.steps, step: replace(asked, reader=reader)}), reader
