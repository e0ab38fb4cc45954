"""The table of contents of a segment (`p2p.storage.segments`), in about twenty bytes of memory per entry.

An *entry* locates a whole output or a *run*: pairs that a map task has written for one partition.

Theory
------
A stage with a thousand maps and five thousand partitions has five million runs, and a peer must know the
location of each one it holds. The entries of a segment are therefore integer columns, each as wide as its
largest value. They are ordered by attempt and then by partition, so an entry is found by bisection. `Entry`
objects are created on demand. A map task that has spilled has several entries for a partition, which keep the
order in which they were given.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from operator import add, lt
from typing import Any, Final

from msgspec import Struct

WHOLE: Final = -1
"""The partition of an entry that is a whole output."""

ENTRY_FIELDS: Final = 8
DIGESTED_FIELDS: Final = 10
DIGEST_BYTES: Final = 16


class Entry(Struct, frozen=True, kw_only=True, gc=False):
    """One output, or one partition of a map task's output, within a body.

    Attributes:
        offset, length: They locate the entry's bytes in the body.
        keys, values, is_sorted, saved_bytes: They describe a run; see
            `mapreduce.records.shuffle.run_ranges.RunRange`.
        digest: It is the xxh3-128 that the producer computed of these bytes, or is empty. A run has only the
            first half of it.
    """

    task: int
    attempt: int
    partition: int
    offset: int
    length: int
    keys: int = 0
    values: int = 0
    is_sorted: bool = False
    saved_bytes: int = 0
    digest: bytes = b""


class Entries:
    """The entries of one segment.

    Args:
        columns: There is one column for each field of `Entry`, in field order. The last two may be missing.
        size: The offsets refer to a body or file of this many bytes.

    Raises:
        ValueError, TypeError: the columns are not valid entries for a body of this size.
    """

    __slots__ = (
        "_digests",
        "_keys",
        "_lengths",
        "_offsets",
        "_partitions",
        "_saved",
        "_sorted",
        "_spans",
        "_values",
    )

    def __init__(self, columns: Sequence[Sequence[Any]], size: int) -> None:
        if len(columns) < ENTRY_FIELDS or not all(map(_are_numbers, columns[: DIGESTED_FIELDS - 1])):
            raise ValueError("an entry")
        tasks, attempts, partitions, offsets, lengths, *_ = columns
        if len(tasks) and not (
            min(tasks) >= 0
            and min(partitions) >= WHOLE
            and min(offsets) >= 0
            and min(lengths) >= 0
            and max(map(add, offsets, lengths)) <= size
        ):
            raise ValueError("an entry's range")
        spans = _spans(tasks, attempts, partitions)
        if spans is None:
            order = sorted(range(len(tasks)), key=lambda row: (attempts[row], partitions[row]))
            columns = [[column[row] for row in order] for column in columns]
            tasks, attempts, partitions, offsets, lengths, *_ = columns
            spans = _spans(tasks, attempts, partitions, is_ordered=True)
            assert spans is not None
        # {attempt: (its task, where its entries begin and end)}
        self._spans = spans
        self._partitions = _packed([partition - WHOLE for partition in partitions])
        self._offsets = _packed(offsets)
        self._lengths = _packed(lengths)
        self._keys = _packed(columns[5])
        self._values = _packed(columns[6])
        self._sorted = bytes(map(bool, columns[7]))
        saved, digests = columns[ENTRY_FIELDS:] or ((), ())
        self._saved = _packed(saved) if any(saved) else None
        # They are equally long, unless user code has tampered with a report. Then none is kept.
        self._digests = b"".join(digests) if len({*map(len, digests)}) == 1 else b""

    @classmethod
    def of_rows(cls, rows: Sequence[Sequence[Any]], size: int, *, are_digested: bool = False) -> Entries:
        """Build entries from rows, ignoring fields that a later release appended.

        Raises:
            ValueError, TypeError: see the class.
        """
        columns = list(zip(*rows, strict=False)) if rows else [()] * ENTRY_FIELDS
        entries = cls(columns[: DIGESTED_FIELDS if are_digested else ENTRY_FIELDS], size)
        if are_digested and not entries._digests:
            raise ValueError("an entry's digest")
        return entries

    def __len__(self) -> int:
        return len(self._sorted)

    def __iter__(self) -> Iterator[Entry]:
        for attempt in self._spans:
            yield from self.of(attempt)

    def of(self, attempt: int) -> Iterator[Entry]:
        """Yield the entries of an attempt, in order of their partitions."""
        task, start, stop = self._spans.get(attempt, (0, 0, 0))
        yield from self._entries(task, attempt, range(start, stop))

    def find(self, attempt: int, *partitions: int) -> list[Entry]:
        """Return the entries of some partitions of an attempt, in the order asked for."""
        task, start, stop = self._spans.get(attempt, (0, 0, 0))
        column = self._partitions
        rows = []
        for partition in partitions:
            at = bisect_left(column, partition - WHOLE, start, stop)
            while at < stop and column[at] == partition - WHOLE:
                rows.append(at)
                at += 1
        return self._entries(task, attempt, rows) if rows else []

    def run_numbers(self, attempt: int, partition: int, bytes_before: int) -> list[int]:
        """Like `find`, but return the numbers that `PartitionRuns` keeps of each entry, without objects."""
        _, start, stop = self._spans.get(attempt, (0, 0, 0))
        numbers: list[int] = []
        at = bisect_left(self._partitions, partition - WHOLE, start, stop)
        while at < stop and self._partitions[at] == partition - WHOLE:
            numbers += (bytes_before + self._offsets[at], self._lengths[at], self._keys[at], self._values[at])
            numbers += (self._sorted[at], self._saved[at] if self._saved else 0)
            at += 1
        return numbers

    def spans(self, bytes_before: int) -> list[tuple[int, int, int]]:
        """Return the start, the end and the partition of each entry, in a body that follows so many bytes."""
        rows = zip(self._offsets, self._lengths, self._partitions, strict=True)
        return [(bytes_before + at, bytes_before + at + length, one + WHOLE) for at, length, one in rows]

    def digested(self, partitions: frozenset[int] | None = None) -> list[tuple[int, int, bytes]]:
        """Return the start, the end and the digest of each entry, or of those of some partitions."""
        ends = map(add, self._offsets, self._lengths)
        rows = zip(self._offsets, ends, self._digests_at(range(len(self))), strict=True)
        if partitions is None:
            return list(rows)
        return [row for row, one in zip(rows, self._partitions, strict=True) if one + WHOLE in partitions]

    def _digests_at(self, rows: Iterable[int]) -> list[bytes]:
        digests = self._digests
        width = len(digests) // max(1, len(self._sorted))
        return [digests[at * width : (at + 1) * width] for at in rows]

    def _entries(self, task: int, attempt: int, rows: Sequence[int]) -> list[Entry]:
        return [
            Entry(
                task=task,
                attempt=attempt,
                partition=self._partitions[at] + WHOLE,
                offset=self._offsets[at],
                length=self._lengths[at],
                keys=self._keys[at],
                values=self._values[at],
                is_sorted=self._sorted[at] == 1,
                saved_bytes=self._saved[at] if self._saved else 0,
                digest=digest,
            )
            for at, digest in zip(rows, self._digests_at(rows), strict=True)
        ]


def _are_numbers(column: Iterable[object]) -> bool:
    return set(map(type, column)) <= {int, bool}


def _spans(
    tasks: Sequence[int], attempts: Sequence[int], partitions: Sequence[int], *, is_ordered: bool = False
) -> dict[int, tuple[int, int, int]] | None:
    """Return where each attempt's entries are, None if they are not together or not in order."""
    count = len(attempts)
    first = dict(zip(reversed(attempts), range(count - 1, -1, -1), strict=True))
    spans: dict[int, tuple[int, int, int]] = {}
    start = 0
    for attempt, last in dict(zip(attempts, range(count), strict=True)).items():
        stop = last + 1
        if first[attempt] != start:
            return None
        if not is_ordered and stop - start > 1:
            here = partitions[start:stop]
            if not all(map(lt, here, here[1:])):
                return None
        spans[attempt] = (tasks[start], start, stop)
        start = stop
    return spans


def _packed(numbers: Sequence[int]) -> array[int]:
    """Return a column as narrow as its largest number allows.

    Raises:
        ValueError: a number is negative, or takes more than eight bytes.
    """
    most = max(numbers, default=0)
    if most < 1 << 8:
        code = "B"
    elif most < 1 << 16:
        code = "H"
    elif most < 1 << 32:
        code = "I"
    else:
        code = "Q"
    try:
        return array(code, numbers)
    except OverflowError as error:
        raise ValueError(f"an entry's numbers: {error}") from None
