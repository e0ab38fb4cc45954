"""What a task does for its slice: it skips the records of others, and packs its output for the join.

Output travels as pickles, because a shuffle would convert some types before the writer or combiner sees them.

Shell: reads batches, and opens the pickles of its own job.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, nullcontext

from mapreduce.context import task
from mapreduce.errors import BadValue, InputError, SlicesNotJoined
from mapreduce.packing.user_code.pickles import opened
from mapreduce.plan import Split
from mapreduce.records.readers.batches import Batch, DerivedBatch
from mapreduce.records.readers.border_digests import check_border
from mapreduce.slices import Slice
from mapreduce.tasks.attempts.unstorable_results import check_output, pickle_and_copy

BATCH_BYTES = 64 << 10


class _Excerpt(DerivedBatch[Batch]):
    """A range of a batch's records, given all that its `each` yields."""

    def __init__(self, source: Batch, records: list[object], wanted: slice) -> None:
        super().__init__(source)
        self._records = records[wanted]
        self._wanted = wanted
        self.size_bytes = source.size_bytes * len(self._records) // len(records)

    @property
    def records(self) -> list[object]:
        for record in self._records:
            if isinstance(record, InputError):
                _ = self.source.records  # raises with the line's number, which `each` does not count
                raise record
        return self._records

    def each(self) -> Iterator[object]:
        return iter(self._records)

    def locate(self, index: int) -> str:
        return self.source.locate(self._wanted.start + index)

    def record_places(self) -> list[str]:
        with _uncounted():
            return self.source.record_places()[self._wanted]


def sliced_batches(batches: Iterable[Batch], chosen: Slice) -> Iterator[Batch]:
    """Yield a slice of records, given the batches of its split. Bad records count, so each is met once."""
    passed = 0
    remaining = iter(batches)
    while True:
        start = max(0, chosen.start - passed)
        stop = sys.maxsize if chosen.stop is None else chosen.stop - passed
        # Readers count too, such as empty rows. The last slice reads the whole split, and counts for all.
        with nullcontext() if chosen.stop is None else _uncounted():
            batch = next(remaining, None)
            if batch is None:
                return
            records = list(batch.each_for(range(start, stop)))
        if start < len(records):
            yield _Excerpt(batch, records, slice(start, stop))
        passed += len(records)
        if chosen.stop is not None and passed >= chosen.stop:
            return


def whole_batches(file: Split, batches: Iterable[Batch], chosen: Slice) -> Iterator[Batch]:
    """Yield the batches that begin in a slice. Earlier ones are decompressed, but become no records."""
    check_border(file)
    passed_bytes = 0
    remaining = iter(batches)
    while chosen.stop is None or passed_bytes < chosen.stop:
        is_own = passed_bytes >= chosen.start
        with nullcontext() if is_own else _uncounted():
            batch = next(remaining, None)
        if batch is None:
            return
        passed_bytes += batch.size_bytes
        if is_own:
            yield batch


def numbered_rows(file: Split, batches: Iterable[Batch], chosen: Slice) -> Iterator[Batch]:
    """Yield a slice of a Parquet file's rows. Peers may cut it into different batches."""
    from mapreduce.records.columns.table_reading import TableBatch

    check_border(file)
    stop = sys.maxsize if chosen.stop is None else chosen.stop
    for batch in batches:
        assert isinstance(batch, TableBatch)
        if not len(batch.table):
            if not chosen.start:
                yield batch
        elif batch.row_of(0) >= stop:
            return
        elif batch.row_of(len(batch.table) - 1) >= chosen.start:
            yield batch.between(chosen.start, stop)


@contextmanager
def _uncounted() -> Iterator[None]:
    counters = task.counters
    task.counters = Counter()
    try:
        yield
    finally:
        task.counters = counters


def packed(output: Iterable[object], split: int, gives: str) -> Iterator[tuple[int, list[bytes]]]:
    """Yield (the split's number, pickles). Each value is pickled at once, as user code may reuse it.

    Raises:
        SlicesNotJoined: a value cannot travel, but a whole split might store it; `gives` is its `Chain`'s.
    """
    pickles: list[bytes] = []
    size_bytes = 0
    for value in output:
        try:
            data, copy = pickle_and_copy(value)
        except BadValue as error:
            check_output(value, gives)
            raise SlicesNotJoined(str(error)) from None
        if not pickles:  # a sample, since a copy of each would slow quick functions
            check_output(copy, gives)
        pickles.append(data)
        size_bytes += len(data)
        if size_bytes >= BATCH_BYTES:
            yield split, pickles
            pickles = []
            size_bytes = 0
    if pickles:
        yield split, pickles


def unpacked(batches: Iterable[list[bytes]]) -> Iterator[object]:
    """A fold that undoes `packed`."""
    for pickles in batches:
        for data in pickles:
            try:
                value = opened(data)
            except MemoryError:
                raise
            except Exception as error:  # a user's class may fail in any way
                raise SlicesNotJoined(f"a row cannot be unpickled: {error}") from None
            yield value
