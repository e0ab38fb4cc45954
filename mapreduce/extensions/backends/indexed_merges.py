"""The merges of a shuffle whose runs are listed in the store (`mapreduce.extensions.backends.run_index`).

Blocks are those of `mapreduce.extensions.backends.merge_plan`, but a merge learns its runs from the indexes
of its map tasks, and writes one index for the block. If copying does not pay, as with large runs or in a
directory, that is all it writes. If it fails, reduce tasks read the map tasks' indexes.

The driver holds an entry for each map task, each partition and each block.

Shell: downloads and uploads.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from operator import add
from typing import NamedTuple

from mapreduce.extensions.backends import merge_plan
from mapreduce.extensions.backends.run_index import IndexedOutput, RunIndex, read_runs, write_index
from mapreduce.extensions.backends.store import UrlStore, open_store


class IndexedBlock(NamedTuple):
    """What one merge reads, and whether it copies the runs too."""

    indexes: list[RunIndex]
    partitions: range
    copies: bool


class MergedIndex(NamedTuple):
    """What one merge wrote: an index, and the object with its copies, or ""."""

    stored: RunIndex
    path: str


@dataclass(slots=True)
class IndexedPlan:
    """The blocks of one shuffle; see `merge_plan.MergePlan`."""

    groups: list[list[RunIndex]]
    borders: list[int]
    copies: bool
    merged: dict[tuple[int, int], MergedIndex] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self.groups) * (len(self.borders) - 1)

    def blocks(self) -> Iterator[tuple[tuple[int, int], IndexedBlock]]:
        """Yield the blocks, each with its key in `merged`."""
        for group, indexes in enumerate(self.groups):
            for number, (first, end) in enumerate(pairwise(self.borders)):
                yield (group, number), IndexedBlock(indexes, range(first, end), self.copies)

    def indexes_of(self, partition: int) -> list[RunIndex]:
        """Return the indexes that list a partition's runs, in map task order."""
        number = bisect_right(self.borders, partition) - 1
        found: list[RunIndex] = []
        for group, of_maps in enumerate(self.groups):
            merged = self.merged.get((group, number))
            found += of_maps if merged is None else [merged.stored]
        return found


class IndexedOutputs:
    """What the driver knows of a step's map outputs."""

    def __init__(self, partitions: int) -> None:
        self.partition_bytes = [0] * partitions
        self.runs = 0
        self.indexes: dict[int, RunIndex] = {}
        self._task_bytes: dict[int, int] = {}

    def add(self, task: int, output: IndexedOutput) -> None:
        """Count the output of a map task."""
        assert task not in self.indexes, "a task has one attempt at a time, and none after its success"
        self.indexes[task] = output.stored
        self._task_bytes[task] = sum(output.partition_bytes)
        self.partition_bytes = list(map(add, self.partition_bytes, output.partition_bytes))
        self.runs += output.runs

    def plan(self, cores: int, *, may_copy: bool) -> IndexedPlan | None:
        """Cut the outputs into blocks of similar size; None if there are none."""
        tasks = sorted(self.indexes)
        if not tasks:
            return None
        rows = [self._task_bytes[task] for task in tasks]
        columns = self.partition_bytes
        copies = may_copy and bool(merge_plan.grid(len(rows), len(columns), self.runs, sum(rows), cores))
        entries = max(self.runs, len(rows) * len(columns))  # an empty slot is read too
        groups, ranges = merge_plan.shape(len(rows), len(columns), entries, sum(rows) if copies else 0, cores)
        if not copies:  # the work does not depend on the runs' bytes
            rows = [1] * len(rows)
            columns = [1] * len(columns)
        indexes = [self.indexes[task] for task in tasks]
        grouped = [indexes[first:end] for first, end in pairwise(merge_plan.even_borders(rows, groups))]
        return IndexedPlan(grouped, merge_plan.even_borders(columns, ranges), copies)


def merge_indexed(root: str, block: IndexedBlock) -> MergedIndex:
    """Write a block's index, and perhaps its runs, on a worker."""
    store = open_store(root)
    by_partition = read_runs(store, block.indexes, block.partitions)
    path = ""
    if block.copies and any(by_partition):
        spans = [(run.path, run.offset, run.offset + run.length) for runs in by_partition for run in runs]
        assert isinstance(store, UrlStore)
        path = merge_plan.copy_spans(store, spans)
        offset = 0
        for runs in by_partition:
            for at, run in enumerate(runs):
                runs[at] = run._replace(path=path, offset=offset)
                offset += run.length
    merge_plan.check_running(store)
    return MergedIndex(write_index(store, block.partitions.start, by_partition), path)
