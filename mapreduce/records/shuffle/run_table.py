"""The runs that one map attempt wrote, or that one reduce attempt reads, in columns.

A map task may write a run for each of thousands of partitions, and an engine hears of all of them at once.
As columns they are read, checked and passed on without an object for each; iterating makes these.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from mapreduce.records.shuffle.run_ranges import RunRange

_NUMBERS = 6  # the fields of a `RunRange` between its path and its digest


@dataclass(frozen=True, slots=True, eq=False)
class RunTable(Sequence[tuple[int, RunRange]]):
    """(partition, run) for each run, by partition; all runs are stored in one file. See `Spills` for several.

    Attributes:
        offsets, lengths, keys, values, is_sorted, saved_bytes, digests: Each is a column of `RunRange`
            fields.

    Raises:
        ValueError: these are no columns of runs.
    """

    path: str
    partitions: Sequence[int] = ()
    offsets: Sequence[int] = ()
    lengths: Sequence[int] = ()
    keys: Sequence[int] = ()
    values: Sequence[int] = ()
    is_sorted: Sequence[bool] = ()
    saved_bytes: Sequence[int] = ()
    digests: Sequence[bytes] = ()

    def __post_init__(self) -> None:
        numbers = (self.partitions, self.offsets, self.lengths, self.keys, self.values, self.saved_bytes)
        if type(self.path) is not str or {*map(type, self.is_sorted)} - {bool}:
            raise ValueError("a run's path or order")
        if len(self.digests) != len(self) or {*map(type, self.digests)} - {bytes}:
            raise ValueError("a run's digest")
        for column in numbers:
            if len(column) != len(self) or {*map(type, column)} - {int} or min(column, default=0) < 0:
                raise ValueError("a run's numbers")

    @classmethod
    def of(cls, runs: Sequence[tuple[int, RunRange]]) -> RunTable:
        """Return the columns of (partition, run)."""
        if type(runs) is RunTable:
            return runs
        if not runs:
            return NO_RUNS
        partitions, ranges = zip(*runs, strict=True)
        paths, *columns = zip(*ranges, strict=True)
        assert len(set(paths)) == 1, "an attempt's runs are in one file"
        return cls(paths[0], partitions, *columns)

    @property
    def columns(self) -> tuple[Sequence[Any], ...]:
        """All but the path."""
        ranges = self.partitions, self.offsets, self.lengths
        return (*ranges, self.keys, self.values, self.is_sorted, self.saved_bytes, self.digests)

    def __len__(self) -> int:
        return len(self.is_sorted)

    def __getitem__(self, at: Any) -> Any:
        if isinstance(at, slice):
            return [self[index] for index in range(*at.indices(len(self)))]
        fields: list[Any] = [column[at] for column in self.columns]
        return fields[0], RunRange(self.path, *fields[1:])

    def __iter__(self) -> Iterator[tuple[int, RunRange]]:
        return map(self.__getitem__, range(len(self)))

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Sequence) and list(self) == list(other)

    __hash__ = None  # type: ignore[assignment]


NO_RUNS = RunTable("")


class PartitionRuns(Sequence[RunRange]):
    """The stored runs that a peer orders a reduce task to read. The task gets them as a tuple.

    Attributes:
        checksums: By path, these are the bytes with which each file's head must end.
    """

    def __init__(self) -> None:
        self.checksums: dict[str, bytes] = {}
        self._paths: list[str] = []
        self._numbers = array("Q")

    def add(self, path: str, checksum: bytes, numbers: list[int]) -> None:
        """Append runs of one file: for each, the fields of a `RunRange` from `offset` to `saved_bytes`."""
        self.checksums[path] = checksum
        self._paths += [path] * (len(numbers) // _NUMBERS)
        self._numbers.fromlist(numbers)

    def __len__(self) -> int:
        return len(self._paths)

    def __getitem__(self, at: Any) -> Any:
        return _ranges(self._paths, self._numbers)[at]

    def __iter__(self) -> Iterator[RunRange]:
        return iter(_ranges(self._paths, self._numbers))

    def __reduce__(self) -> tuple[Any, ...]:
        return _ranges, (self._paths, self._numbers)


def _ranges(paths: list[str], numbers: Sequence[int]) -> tuple[RunRange, ...]:
    offsets, lengths, keys, values, is_sorted, saved = (numbers[at::_NUMBERS] for at in range(_NUMBERS))
    return tuple(map(RunRange, paths, offsets, lengths, keys, values, map(bool, is_sorted), saved))
