"""The reduce side of a step that only sorts: its pairs are passed on in key order, and never grouped.

The compiled core writes lines straight from the sorted blocks.  Where it meets a pair that needs Python,
such as one with a date, a few pairs are decoded and written as usual.  Other outputs get decoded pairs, a few
at a time, so that these are still in the processor's cache when they are written.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import chain, islice, repeat
from typing import TYPE_CHECKING, Any

from mapreduce.records.shuffle.gathering import drained, payloads_of, sorted_blocks, stay_encoded
from mapreduce.records.shuffle.large_partitions import KeyRange
from mapreduce.records.shuffle.run_format import decode_block
from mapreduce.records.shuffle.run_ranges import OpenFiles, RunRange
from mapreduce.records.values.keys import Pair, in_key_order

if TYPE_CHECKING:
    from mapreduce.records.compiled.interface import SortedBlocks


SLICE_PAIRS = 512
PIECE_BYTES = 256 << 10


class LineLayout(IntEnum):
    """How a pair becomes a line. A job writes pairs; a dataset writes its rows, which are the values."""

    PAIR_AS_TEXT = 0
    PAIR_AS_LINE = 1
    PAIR_AS_JSON = 2
    ROW_AS_LINE = 3
    ROW_AS_JSON = 4


def sorted_pairs(ranges: Iterable[KeyRange], files: OpenFiles, *, has_keys: bool) -> Iterator[Pair]:
    """Return the pairs in (key, run, position) order. Without `has_keys`, every key is None."""

    def slices(runs: Sequence[RunRange]) -> Iterator[list[Pair]]:
        pairs = _sorted(runs, files)
        while some := pairs.next_pairs(SLICE_PAIRS, has_keys):
            yield some

    return chain.from_iterable(chain.from_iterable(map(slices, _fitting(ranges))))


def sorted_lines(
    ranges: Iterable[KeyRange],
    files: OpenFiles,
    layout: LineLayout,
    encode: Callable[[list[Pair]], Iterable[bytes]],
) -> Iterator[bytes]:
    """Return the lines of `sorted_pairs`, some at a time. `encode` is the layout's form in Python."""

    def pieces(runs: Sequence[RunRange]) -> Iterator[bytes]:
        pairs = _sorted(runs, files)
        while True:
            if not isinstance(pairs, _DecodedPairs) and (lines := pairs.next_lines(layout, PIECE_BYTES)):
                yield lines
            elif some := pairs.next_pairs(SLICE_PAIRS, layout < LineLayout.ROW_AS_LINE):
                yield from encode(some)
            else:
                return

    return chain.from_iterable(map(pieces, _fitting(ranges)))


class _DecodedPairs:
    def __init__(self, payloads: Iterable[tuple[int, bytes]]) -> None:
        all_keys: list[Any] = []
        all_values: list[Any] = []
        for codec, payload in payloads:
            keys, counts, values = decode_block(codec, payload)
            all_keys += keys if counts is None else chain.from_iterable(map(repeat, keys, counts))
            all_values += values
        self._keys, self._values = map(iter, in_key_order(all_keys, all_values, distinct=False))

    def next_pairs(self, count: int, has_keys: bool) -> list[Pair]:
        return list(islice(zip(self._keys if has_keys else repeat(None), self._values, strict=False), count))


def _fitting(ranges: Iterable[KeyRange]) -> Iterator[Sequence[RunRange]]:
    for runs, fits in ranges:
        if fits:
            yield runs
        else:  # the pairs of one key are in order already
            yield from ([run] for run in runs)


def _sorted(runs: Sequence[RunRange], files: OpenFiles) -> SortedBlocks | _DecodedPairs:
    if not stay_encoded(runs):
        return _DecodedPairs(payloads_of(runs, files))
    payloads = deque(payloads_of(runs, files))
    blocks = sorted_blocks(payloads, finds_groups=False)
    return _DecodedPairs(drained(payloads)) if blocks is None else blocks
