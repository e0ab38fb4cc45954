"""Merges sorted runs block by block: the spills of a map task, and the sorted values of one huge key.

Runs are merged in (key, run, position) order.  A run that is not sorted must fit in memory, and is sorted
first.  More runs than can be open at once are first merged into fewer.

Each pair passes through Python here.  So a reduce task merges no keys: it gathers them
(`mapreduce.records.shuffle.gathering`), if need be a range at a time
(`mapreduce.records.shuffle.large_partitions`).
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, groupby
from operator import itemgetter
from typing import Any

from mapreduce.records.shuffle.gathering import gather_decoded
from mapreduce.records.shuffle.groups import Rows
from mapreduce.records.shuffle.run_format import BLOCK_BYTES, columns_of, largest_block, read_blocks
from mapreduce.records.shuffle.run_ranges import OpenFiles, RunRange, write_merged, write_rows
from mapreduce.records.values.keys import order_key
from mapreduce.records.values.value_order import FailedAtKey, ValueOrder

# A decoded block takes about so many times its encoded size.
DECODED_FACTOR = 8
# A run of large values holds so many times its largest block: as read, decoded, and the value before.
LARGE_BLOCK_FACTOR = 3
MIN_FAN_IN = 4
MAX_FAN_IN = 128

Merged = Iterator[tuple[Any, Iterable[Any]]]
Merge = Callable[[Sequence[RunRange]], Merged]


def fan_in_for(memory_bytes: int) -> int:
    """Return how many runs may be merged at once within so much memory: each holds one decoded block."""
    return max(MIN_FAN_IN, min(MAX_FAN_IN, memory_bytes // (DECODED_FACTOR * BLOCK_BYTES)))


def merge_runs(
    runs: Sequence[RunRange], files: OpenFiles, value_order: ValueOrder | None, fan_in: int = MAX_FAN_IN
) -> Merged:
    """Merge runs block by block.

    Args:
        runs: They must be in the order of their map tasks.
        files: It opens the runs, and stores intermediate ones if there are more than `fan_in`.
        value_order: If given, each key's values are sorted by it.
        fan_in: This many runs are open at once, or fewer if their blocks are unusually large.

    Yields:
        (key, its values): the values are an iterator that is good until the next group is asked for.
    """
    runs = [run if run.is_sorted else _sorted_run(run, files, value_order) for run in runs]
    yield from _in_passes(runs, files, fan_in, lambda some: _merge_groups(some, files, value_order))


def merge_pairs(runs: Sequence[RunRange], files: OpenFiles, fan_in: int) -> Merged:
    """Like `merge_runs` for sorted runs, but without grouping: the values of 1.0 do not come under 1."""

    def merge(some: Sequence[RunRange]) -> Merged:
        entries = heapq.merge(*(_entries(run, files) for run in some), key=itemgetter(0))
        return map(itemgetter(1, 2), entries)

    return _in_passes(runs, files, fan_in, merge)


def _in_passes(runs: Sequence[RunRange], files: OpenFiles, fan_in: int, merge: Merge) -> Merged:
    fan_in = _fitting_fan_in(runs, files, fan_in)
    while len(runs) > fan_in:
        # Neighbours are merged with neighbours, so that map task order survives.
        merged = (_stored(merge(runs[at : at + fan_in]), files) for at in range(0, len(runs), fan_in))
        runs = list(filter(None, merged))
    return merge(runs)


def _fitting_fan_in(runs: Sequence[RunRange], files: OpenFiles, fan_in: int) -> int:
    """Return how many of these runs fit into the memory that `fan_in` runs of usual blocks take."""
    usual_bytes = DECODED_FACTOR * BLOCK_BYTES
    long_runs = (run for run in runs if LARGE_BLOCK_FACTOR * run.plain_bytes > usual_bytes)
    largest = max(
        (largest_block(files.open(run.path), run.offset, run.length) for run in long_runs), default=0
    )
    return max(2, fan_in * usual_bytes // max(usual_bytes, LARGE_BLOCK_FACTOR * largest))


def _sorted_run(run: RunRange, files: OpenFiles, value_order: ValueOrder | None) -> RunRange:
    """Write a run anew in key order."""
    rows = Rows(*gather_decoded([run], files, value_order), is_single=False)
    path, file = files.create()
    with file:
        return write_rows(file, path, "sorted", rows, True)


def _stored(merged: Merged, files: OpenFiles) -> RunRange | None:
    path, file = files.create()
    with file:
        return write_merged(merged, file, path, "merged")


def _merge_groups(runs: Sequence[RunRange], files: OpenFiles, value_order: ValueOrder | None) -> Merged:
    merged: Iterator[tuple[Any, ...]]
    if value_order is None:
        merged = heapq.merge(*(_entries(run, files) for run in runs), key=itemgetter(0))
    else:
        streams = (_sorted_entries(run, files, value_order) for run in runs)
        merged = heapq.merge(*streams, key=itemgetter(0, 3))
    for _, entries in groupby(merged, key=itemgetter(0)):
        head = next(entries)
        columns = chain((head[2],), map(itemgetter(2), entries))  # noqa: B031 - the rest, after its head
        yield head[1], chain.from_iterable(columns)


def _entries(run: RunRange, files: OpenFiles) -> Iterator[tuple[Any, ...]]:
    """Yield (order, key, values) of one run."""
    for keys, counts, values in read_blocks(files.open(run.path), run.offset, run.length):
        columns = columns_of(counts, values)
        yield from zip(map(order_key, keys), keys, zip(values) if columns is None else columns, strict=True)


def _sorted_entries(run: RunRange, files: OpenFiles, value_order: ValueOrder) -> Iterator[tuple[Any, ...]]:
    """Yield (order, key, (value,), (value's order,)) of one run whose values are sorted within each key.

    Each key begins with an entry without values, which sorts first. So the key of the first run stands for
    the group, and not that of the least value.
    """
    last = None
    for order, key, values in _entries(run, files):
        if order != last:
            yield order, key, (), ()
            last = order
        for value in values:
            try:
                place = value_order(value)
            except Exception as failure:
                raise FailedAtKey(key, failure) from None
            yield order, key, (value,), (place,)
