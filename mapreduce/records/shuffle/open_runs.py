"""A run for each partition, encoded in memory while the mapper is still running.

Pairs that are not worth grouping need not stay objects until the task ends.  Encoded some thousands at a
time, they are still in the processor's cache, the next pairs reuse their memory, and they take less space.
"""

from __future__ import annotations

from typing import BinaryIO, cast

from mapreduce.records.shuffle.groups import Rows
from mapreduce.records.shuffle.partitioner import Splitter
from mapreduce.records.shuffle.run_format import RunWriter
from mapreduce.records.shuffle.run_ranges import RunRange, range_of, shuffle_writer

__all__ = ["OpenRuns"]


class _Pieces(list[bytes]):
    """A file in memory that never copies what it holds in order to grow."""

    def write(self, data: bytes) -> int:
        self.append(data)
        return len(data)


class OpenRuns:
    """Unsorted runs that grow by blocks.

    Attributes:
        size_bytes: the length of all runs, without compression.
        largest_bytes: the length of the longest.
    """

    def __init__(self, partitions: int, splitter: Splitter, label: str) -> None:
        self._partitions = partitions
        self._splitter = splitter
        self._label = label
        self._runs: dict[int, tuple[RunWriter, _Pieces]] = {}
        self.size_bytes = self.largest_bytes = 0

    def add(self, rows: Rows) -> None:
        """Append each row to the run of its partition."""
        for index, (keys, some) in enumerate(self._splitter.cut(rows.keys, rows.rows, rows.is_distinct)):
            if not keys:
                continue
            if index not in self._runs:
                pieces = _Pieces()
                self._runs[index] = shuffle_writer(cast(BinaryIO, pieces), f"{self._label}/{index}"), pieces
            writer, _ = self._runs[index]
            (writer.write_pairs if rows.is_single else writer.write_groups)(keys, some)
        lengths = [writer.plain_bytes for writer, _ in self._runs.values()]
        self.size_bytes = sum(lengths)
        self.largest_bytes = max(lengths, default=0)

    def finish(self, file: BinaryIO, path: str) -> list[RunRange | None]:
        """Write all runs and start anew; return each partition's range, None where it holds nothing."""
        ranges: list[RunRange | None] = [None] * self._partitions
        for index in sorted(self._runs):
            writer, pieces = self._runs.pop(index)
            offset = file.tell()
            writer.finish()
            file.writelines(pieces)
            ranges[index] = range_of(writer, path, offset)
        self.size_bytes = self.largest_bytes = 0
        return ranges
