"""A partition that fits in memory: its groups in key order, decoded when they are needed.

The compiled core sorts the blocks of all runs while they are still encoded, and decodes a range of groups
on request.  The reducer then finds its objects in the processor's cache, and the next range reuses their
memory.  Without the core, or for data that it declines, all blocks are decoded, grouped by hash and sorted.

Either way a key's values come in (run, position) order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Protocol

from mapreduce.records import compiled
from mapreduce.records.shuffle.groups import Groups
from mapreduce.records.shuffle.run_format import (
    PLAIN_CODEC,
    decode_block,
    layout_of,
    read_payloads,
)
from mapreduce.records.shuffle.run_ranges import OpenFiles, RunRange
from mapreduce.records.values.kinds import built
from mapreduce.records.values.memory_sizes import LARGE_BYTES
from mapreduce.records.values.value_order import ValueOrder, sort_values

__all__ = ["GroupLists", "SortedGroups", "gather", "gather_decoded"]

# Keys, and a list of values for each.
Lists = tuple[list[Any], list[list[Any]]]


class SortedGroups(Protocol):
    """Distinct keys in key order, each with its values."""

    def __len__(self) -> int: ...

    def take(self, start: int, stop: int, /) -> Lists:
        """Return the keys at these positions, and a list of values for each."""


class GroupLists:
    """`SortedGroups` that are decoded already."""

    def __init__(self, keys: list[Any], columns: list[list[Any]]) -> None:
        self._keys = keys
        self._columns = columns

    def __len__(self) -> int:
        return len(self._keys)

    def take(self, start: int, stop: int, /) -> Lists:
        """See `SortedGroups`."""
        return self._keys[start:stop], self._columns[start:stop]


def gather(runs: Sequence[RunRange], files: OpenFiles, value_order: ValueOrder | None) -> SortedGroups:
    """Read runs into memory, where they may be both encoded and decoded for a while.

    A `value_order` is user code, so it runs now and not between the calls of the reducer.
    """
    are_small = sum(run.plain_bytes for run in runs) < LARGE_BYTES * sum(run.values for run in runs)
    if not (compiled.core and are_small):  # large values gain nothing from the cache
        return GroupLists(*gather_decoded(runs, files, value_order))
    groups = _sorted_encoded(deque(_payloads(runs, files)))
    if value_order is None:
        return groups
    keys, columns = groups.take(0, len(groups))
    sort_values(keys, columns, value_order)
    return GroupLists(keys, columns)


def gather_decoded(runs: Sequence[RunRange], files: OpenFiles, value_order: ValueOrder | None) -> Lists:
    """Return all groups of some runs in key order. Only one block at a time is held encoded."""
    keys, columns = _sorted_decoded(_payloads(runs, files))
    if value_order is not None:
        sort_values(keys, columns, value_order)
    return keys, columns


def _payloads(runs: Sequence[RunRange], files: OpenFiles) -> Iterator[tuple[int, bytes]]:
    for run in runs:
        yield from read_payloads(files.open(run.path), run.offset, run.length)


def _sorted_encoded(payloads: deque[tuple[int, bytes]]) -> SortedGroups:
    assert compiled.core
    if all(codec == PLAIN_CODEC for codec, _ in payloads):
        blocks = tuple((data, *layout_of(data)) for _, data in payloads)
        groups = compiled.core.SortedBlocks.sort(blocks, built)
        if groups is not None:
            return groups
    return GroupLists(*_sorted_decoded(payloads.popleft() for _ in range(len(payloads))))


def _sorted_decoded(payloads: Iterable[tuple[int, bytes]]) -> Lists:
    groups = Groups()
    for codec, payload in payloads:
        groups.add_block(*decode_block(codec, payload))
    return groups.take_in_key_order()
