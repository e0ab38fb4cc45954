"""Merges map outputs in a store at a URL, so that a shuffle takes a few large reads, not many small ones.

Theory
------
Without it, each of P reduce tasks asks for its run of each of M map outputs: M x P requests. Think of the
runs as a table, with a row for each map task. It is cut into G groups of rows and R ranges of columns. A
*merge* takes one block. It reads its part of each row with one request for each of that task's spills, and
writes the block column by column as one object. A reduce task then reads its part of each group with one
request.

That makes M x R + G x P reads. The number of blocks, G x R, follows from `BLOCK_BYTES`, and the sum is least
where both terms are equal: 2 x sqrt(M x P x blocks).

Runs are copied, never decoded. A reduce task gets the same runs in the same order, so the output cannot
change, and it verifies their checksums as always. Merging is only a saving: if a merge fails, reduce tasks
read that block from the map outputs.

Shell: downloads and uploads.
"""

from __future__ import annotations

import os
from array import array
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from math import ceil, sqrt

from mapreduce.errors import EnvironmentFailed
from mapreduce.extensions.backends.driver_messages import HEARTBEAT
from mapreduce.extensions.backends.store import CHUNK_BYTES, Store, UrlStore
from mapreduce.extensions.backends.transfers import download_ranges, output_path
from mapreduce.records.shuffle.run_ranges import RunRange
from mapreduce.records.shuffle.run_table import RunTable
from mapreduce.system.work_directory import WorkDirectory

MIN_RUNS = 2_000
# From this size on, a run's request costs less than copying it once more.
SMALL_RUN_BYTES = 1 << 20
BLOCK_BYTES = 512 << 20
MAX_BLOCK_RUNS = 250_000
# To use idle cores, a block is cut further while it keeps this many runs.
MIN_BLOCK_RUNS = 10_000
LEAST_SAVING = 3


@dataclass(frozen=True, slots=True)
class Block:
    """What one merge reads: (path, partitions, offsets, lengths) of some runs of each map output."""

    rows: tuple[tuple[str, Sequence[int], Sequence[int], Sequence[int]], ...]


@dataclass(frozen=True, slots=True)
class Merged:
    """What one merge wrote: its object, and the offset of each partition's first run."""

    path: str
    starts: dict[int, int]


@dataclass(slots=True)
class MergePlan:
    """The blocks of one shuffle.

    Attributes:
        groups: Each group consists of consecutive map outputs.
        borders: They are the first partition of each range, and the end of the last range.
        merged: It holds the finished merges by the numbers of their group and range.
    """

    groups: list[Sequence[RunTable]]
    borders: list[int]
    merged: dict[tuple[int, int], Merged] = field(default_factory=dict)
    _group_of: dict[str, int] = field(init=False)

    def __post_init__(self) -> None:
        self._group_of = {table.path: at for at, group in enumerate(self.groups) for table in group}

    def __len__(self) -> int:
        return len(self.groups) * (len(self.borders) - 1)

    def blocks(self) -> Iterator[tuple[tuple[int, int], Block]]:
        """Yield the blocks that hold runs, each with its key in `merged`."""
        for group, tables in enumerate(self.groups):
            rows: list[list[tuple[str, Sequence[int], Sequence[int], Sequence[int]]]]
            rows = [[] for _ in self.borders[1:]]
            for table in tables:
                chosen: dict[int, list[int]] = {}
                for at, partition in enumerate(table.partitions):
                    chosen.setdefault(self._range_of(partition), []).append(at)
                for number, indexes in chosen.items():
                    columns = [array("q", [column[at] for at in indexes]) for column in table.columns[:3]]
                    rows[number].append((table.path, columns[0], columns[1], columns[2]))
            yield from (((group, at), Block(tuple(some))) for at, some in enumerate(rows) if some)

    def relocated(self, partition: int, runs: Iterable[RunRange]) -> tuple[RunRange, ...]:
        """Return all runs of a partition, given in map task order, where the merges have put them."""
        number = self._range_of(partition)
        ends: dict[int, int] = {}
        found = []
        for run in runs:
            group = self._group_of.get(run.path, -1)
            if (merged := self.merged.get((group, number))) is not None:
                offset = ends.get(group, merged.starts[partition])
                ends[group] = offset + run.length
                run = RunRange(merged.path, offset, *run[2:])
            found.append(run)
        return tuple(found)

    def _range_of(self, partition: int) -> int:
        return bisect_right(self.borders, partition) - 1


def grid(maps: int, partitions: int, runs: int, size_bytes: int, cores: int) -> tuple[int, int] | None:
    """Return into how many groups and ranges to cut a shuffle; None if merging does not pay."""
    if runs < MIN_RUNS or size_bytes >= runs * SMALL_RUN_BYTES:
        return None
    groups, ranges = shape(maps, partitions, runs, size_bytes, cores)
    return (groups, ranges) if LEAST_SAVING * (maps * ranges + groups * partitions) <= runs else None


def shape(maps: int, partitions: int, runs: int, size_bytes: int, cores: int) -> tuple[int, int]:
    """Return the numbers of groups and ranges that take the fewest reads."""
    for_cores = min(cores, runs // MIN_BLOCK_RUNS)
    blocks = max(ceil(size_bytes / BLOCK_BYTES), ceil(runs / MAX_BLOCK_RUNS), for_cores)
    groups = max(1, min(maps, blocks, round(sqrt(blocks * maps / partitions))))
    return groups, min(partitions, ceil(blocks / groups))


def plan_merges(tables: Sequence[RunTable], cores: int) -> MergePlan | None:
    """Cut the map outputs, in task order, into blocks of similar size; None if merging does not pay."""
    tables = [table for table in tables if table]
    sizes = [sum(table.lengths) for table in tables]
    partitions = max((max(table.partitions) + 1 for table in tables), default=0)
    counts = grid(len(tables), partitions, sum(map(len, tables)), sum(sizes), cores)
    if counts is None:
        return None
    columns = [0] * partitions
    for table in tables:
        for partition, length in zip(table.partitions, table.lengths, strict=True):
            columns[partition] += length
    groups = [tables[first:end] for first, end in pairwise(even_borders(sizes, counts[0]))]
    return MergePlan(list(groups), even_borders(columns, counts[1]))


def even_borders(sizes: Sequence[int], count: int) -> list[int]:
    """Cut a sequence into at most `count` pieces of similar size; return where they begin, and its end."""
    borders = [0]
    before = 0
    total = sum(sizes)
    for at, size in enumerate(sizes):
        if at and len(borders) < count and before * count >= len(borders) * total:
            borders.append(at)
        before += size
    return [*borders, len(sizes)]


def merge(root: str, block: Block) -> Merged:
    """Write a block's runs by partition, on a worker."""
    runs = [
        (path, *run)
        for path, partitions, offsets, lengths in block.rows
        for run in zip(partitions, offsets, lengths, strict=True)
    ]
    runs.sort(key=lambda run: run[1])  # stable, so in map task order
    starts: dict[int, int] = {}
    size_bytes = 0
    for _, partition, _, length in runs:
        starts.setdefault(partition, size_bytes)
        size_bytes += length
    spans = [(path, offset, offset + length) for path, _, offset, length in runs]
    return Merged(copy_spans(UrlStore(root), spans), starts)


def copy_spans(store: UrlStore, spans: Sequence[tuple[str, int, int]]) -> str:
    """Copy (path, start, end) of outputs into a new object, in order; return its path."""
    as_stored = sorted(spans)  # neighbours share a request
    with WorkDirectory() as directory:
        by_map = os.path.join(directory, "rows")
        by_partition = os.path.join(directory, "columns")
        places = dict(zip(as_stored, download_ranges(store, as_stored, by_map), strict=True))
        with open(by_map, "rb", buffering=0) as source, open(by_partition, "wb") as target:
            for path, start, end in spans:
                first = places[path, start, end]
                stop = first + end - start
                for at in range(first, stop, CHUNK_BYTES):
                    target.write(os.pread(source.fileno(), min(CHUNK_BYTES, stop - at), at))
        os.unlink(by_map)
        check_running(store)
        path = output_path(store, 0)
        store.upload(by_partition, path, 0, os.path.getsize(by_partition))
    return path


def check_running(store: Store) -> None:
    """Raise `EnvironmentFailed` if the run has ended, since nobody would remove a new object."""
    if store.read(HEARTBEAT) is None:
        raise EnvironmentFailed("the run has ended")
