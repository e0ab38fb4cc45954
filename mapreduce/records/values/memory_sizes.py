"""Sizes of keys and values in memory, so that buffers are bounded in bytes as well as in items.

A buffer holds some thousands of items. That bounds its size only while items are small, and documents and
pictures are not. So every item is weighed as it passes: sampling would miss the one large value among small
ones. Items below `LARGE_BYTES` weigh nothing, since their number bounds them. Larger ones end a chunk early.

A weight depends on the value alone, never on the machine or on which objects are shared. Chunks decide where
blocks and combiner rounds end, and two runs of a job must agree on those.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice
from typing import Any, Protocol

from mapreduce.records import compiled
from mapreduce.records.values.kinds import ATOMS, PLAIN_KINDS, kind_of

CHUNK_BYTES = 4 << 20
# The compiled core has the next four, too.
LARGE_BYTES = 1 << 10
ITEM_BYTES = 32  # what a container spends on one small item
MAX_DEPTH = 32
# Weighing stops here, which also ends the walk through a list that holds itself.
MAX_WEIGHT_BYTES = 64 << 20


class Chunk(Protocol):
    """The next items of an iterator, read lazily and once.

    Attributes:
        count: This many items have been read so far.
        large_bytes: The large items among them weigh this much.
    """

    count: int
    large_bytes: int

    def __iter__(self) -> Iterator[Any]: ...


def next_chunk(items: Iterator[Any], max_items: int, max_bytes: int = CHUNK_BYTES) -> Chunk:
    """Like `islice`, but also stop after the item with which the large ones reach `max_bytes`."""
    if compiled.core:
        chunk: Chunk = compiled.core.Chunk(items, max_items, max_bytes, ATOMS, weight_of)
        return chunk
    return _Chunk(items, max_items, max_bytes)


def chunks(
    items: Iterable[Any], max_items: int, collect: Callable[[Chunk], list[Any]] = list
) -> Iterator[list[Any]]:
    """Cut items into lists of at most `max_items` and about `CHUNK_BYTES`; `collect` makes each list."""
    rest = iter(items)
    while chunk := collect(next_chunk(rest, max_items)):
        yield chunk


def large_bytes(items: list[Any], max_bytes: int = 1 << 62) -> int:
    """Return the weight of the large items of a list; counting stops once it reaches `max_bytes`."""
    if compiled.core:
        return compiled.core.large_bytes(items, max_bytes, ATOMS, weight_of)
    kinds = set(map(type, items))
    if kinds <= {str, bytes} and max(map(len, items), default=0) < LARGE_BYTES:
        return 0
    if kinds <= PLAIN_KINDS - {str, bytes}:
        return 0
    chunk = _Chunk(iter(items), len(items), max_bytes)
    for _ in chunk:
        pass
    return chunk.large_bytes


class _Chunk:
    def __init__(self, items: Iterator[Any], max_items: int, max_bytes: int) -> None:
        self.count = self.large_bytes = 0
        self._items = self._weighed(islice(items, max_items), max_bytes)

    def __iter__(self) -> Iterator[Any]:
        return self._items

    def _weighed(self, items: Iterator[Any], max_bytes: int) -> Iterator[Any]:
        short = LARGE_BYTES // 2 - ITEM_BYTES
        for self.count, item in enumerate(items, 1):
            if type(item) is tuple and len(item) == 2:  # most are small pairs, which are not worth a call
                key, value = item
                if (type(key) is int or (type(key) is str and len(key) < short)) and (
                    type(value) is int or (type(value) is str and len(value) < short)
                ):
                    yield item
                    continue
            weight = weight_of(item)
            if weight >= LARGE_BYTES:
                self.large_bytes += weight
            yield item
            if self.large_bytes >= max_bytes:
                return


def weight_of(value: Any) -> int:
    """Return the lengths of all strings in a value, plus `ITEM_BYTES` for each item of a container."""
    total = 0
    level = [value]
    for _ in range(MAX_DEPTH):
        below: list[Any] = []
        for item in level:
            kind = type(item)
            if kind is str or kind is bytes:
                total += len(item)
            elif kind is tuple or kind is list:
                total += ITEM_BYTES * len(item)
                below += item
            elif kind is dict:
                total += 2 * ITEM_BYTES * len(item)
                below += chain(item, item.values())
            elif kind not in ATOMS:
                total += _other_weight(item, below)
            if total >= MAX_WEIGHT_BYTES:
                return MAX_WEIGHT_BYTES
        if not below:
            break
        level = below
    return total


def _other_weight(value: Any, below: list[Any]) -> int:
    """Return the weight of an array; of any other value, add its contents to `below`."""
    try:
        size_bytes = getattr(value, "nbytes", None)
        if isinstance(size_bytes, int):
            return size_bytes
        if isinstance(value, dict):  # also rows of readers, which are no values
            below.append(dict(value))
        elif not (kind := kind_of(type(value))).is_atom and kind.name not in ("datetime", "time"):
            below.append(kind.apart(value))
    except MemoryError:
        raise
    except Exception:  # it cannot be sent; the code that copies or encodes it says why, with its key
        pass
    return 0
