"""A run for each partition, encoded in memory while the mapper is still running.

Pairs that are not worth grouping need not stay objects until the task ends.  Encoded some thousands at a
time, they are still in the processor's cache, the next pairs reuse their memory, and they take less space.

The compiled core goes further: it encodes each pair as it comes, and cuts encoded blocks.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, BinaryIO, cast

from mapreduce.records import compiled
from mapreduce.records.shuffle.groups import Rows
from mapreduce.records.shuffle.partitioner import Splitter
from mapreduce.records.shuffle.run_format import PLAIN_CODEC, RunWriter, columns_of, decode_block, layout_of
from mapreduce.records.shuffle.run_ranges import RunRange, range_of, shuffle_writer
from mapreduce.records.values.keys import HASH_LIBRARY
from mapreduce.records.values.kinds import built


class _Pieces(list[bytes]):
    """A file in memory that never copies what it holds in order to grow."""

    def write(self, data: bytes) -> int:
        self.append(data)
        return len(data)


class OpenRuns:
    """Unsorted runs that grow by blocks.

    Attributes:
        size_bytes: All runs together are this long, without compression.
        largest_bytes: The longest run is this long.
    """

    def __init__(self, partitions: int, splitter: Splitter, label: str) -> None:
        self._partitions = partitions
        self._splitter = splitter
        self._label = label
        self._runs: dict[int, tuple[RunWriter, _Pieces]] = {}
        self.size_bytes = self.largest_bytes = 0
        self._scatter = None
        if compiled.core and splitter.borders is not None:
            self._scatter = compiled.core.Scatter.between(splitter.borders, splitter.isolates, built)
        elif compiled.core and splitter.hashes:
            has_rows = splitter.hashes == "rows"
            self._scatter = compiled.core.Scatter.by_hash(partitions, has_rows, HASH_LIBRARY, built)

    @property
    def takes_pairs(self) -> bool:
        """Whether `add_pairs` may be called."""
        return self._scatter is not None

    def add(self, rows: Rows) -> None:
        """Append each row to the run of its partition."""
        self._take_blocks(everything=True)  # they came first
        for index, (keys, some) in enumerate(self._splitter.cut(rows.keys, rows.rows, rows.is_distinct)):
            if keys:
                writer = self._writer(index)
                (writer.write_pairs if rows.is_single else writer.write_groups)(keys, some)
        self._measure()

    def add_pairs(
        self, pairs: Iterator[Any], count: int, size_bytes: int
    ) -> tuple[list[Any], tuple[Any, ...]]:
        """Append pairs up to a count or a size.

        Returns:
            Their keys, and the next item if that is not a small, plain pair.
        """
        assert self._scatter is not None
        keys: list[Any] = []
        declined = self._scatter.add_pairs(pairs, count, size_bytes, keys)
        self._take_blocks(everything=bool(declined))
        self._measure()
        return keys, declined

    def add_block(self, codec: int, payload: bytes) -> None:
        """Append the pairs of a block."""
        if codec == PLAIN_CODEC and self._scatter and self._scatter.add_block((payload, *layout_of(payload))):
            self._take_blocks(everything=False)
            self._measure()
            return
        keys, counts, values = decode_block(codec, payload)
        self.add(Rows(keys, columns_of(counts, values) or values, counts is None, is_distinct=False))

    def finish(self, file: BinaryIO, path: str) -> list[RunRange | None]:
        """Write all runs and start anew; return each partition's range, None where it holds nothing."""
        self._take_blocks(everything=True)
        ranges: list[RunRange | None] = [None] * self._partitions
        for index in sorted(self._runs):
            writer, pieces = self._runs.pop(index)
            offset = file.tell()
            writer.finish()
            file.writelines(pieces)
            ranges[index] = range_of(writer, path, offset)
        self.size_bytes = self.largest_bytes = 0
        return ranges

    def _writer(self, index: int) -> RunWriter:
        if index not in self._runs:
            pieces = _Pieces()
            self._runs[index] = shuffle_writer(cast(BinaryIO, pieces), f"{self._label}/{index}"), pieces
        return self._runs[index][0]

    def _take_blocks(self, *, everything: bool) -> None:
        if self._scatter is None:
            return
        for index, payload, keys, values in self._scatter.take(everything):
            writer = self._writer(index)
            writer.write_payload(PLAIN_CODEC, payload, values)
            writer.keys_written += keys

    def _measure(self) -> None:
        lengths = [writer.plain_bytes for writer, _ in self._runs.values()]
        self.size_bytes = sum(lengths) + (self._scatter.held_bytes() if self._scatter else 0)
        self.largest_bytes = max(lengths, default=0)
