"""Cuts a partition that does not fit in memory into ranges of keys that do.

One pass over the runs samples their keys, and picks borders.  A second pass deals their blocks to the ranges,
in a temporary file; the compiled core decodes no value for that.  Each range is then gathered like a small
partition.  Blocks are dealt in order, so a key's values stay in (run, position) order.

Each border key has a range of its own.  So a frequent key ends up alone, and a range that is still too large
has fewer keys than before, and can be cut again.  A single key that does not fit is streamed.

A block whose values are all equal stores this *constant* once, but each range gets a copy.  So a large
constant allows only a few borders, and a batch also ends by the bytes that the ranges really hold.

Where the borders fall depends on the memory, and cannot be seen in the order of keys or values.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import accumulate, chain, groupby
from random import Random
from typing import Any, NamedTuple

from mapreduce.records.shuffle.gathering import payloads_of
from mapreduce.records.shuffle.merging import fan_in_for, merge_runs
from mapreduce.records.shuffle.open_runs import OpenRuns
from mapreduce.records.shuffle.partitioner import split_by_borders
from mapreduce.records.shuffle.run_format import PLAIN_CODEC, decode_block, decode_keys, layout_of
from mapreduce.records.shuffle.run_ranges import OpenFiles, RunRange, memory_needed
from mapreduce.records.values.columns import CONSTANT
from mapreduce.records.values.keys import order_key
from mapreduce.records.values.memory_sizes import large_bytes
from mapreduce.records.values.value_order import ValueOrder

# More would make the blocks of each range small. Ranges that stay too large are cut again.
MAX_BORDERS = 255
SAMPLES_PER_RANGE = 32
# So many keys are drawn from one block, so that most blocks need not be decoded.
SAMPLES_AT_ONCE = 8
# A range is meant to take one of so many shares of the memory: the sample and the estimate are rough.
SHARES = 4
# About the header and footer of a run, which are most of a tiny one.
FRAME_BYTES = 128


class KeyRange(NamedTuple):
    """The runs of some neighbouring keys. Unless they fit in memory, they have one key, and each run fits."""

    runs: Sequence[RunRange]
    fits: bool


def key_ranges(runs: Sequence[RunRange], files: OpenFiles, memory_bytes: int) -> Iterator[KeyRange]:
    """Yield the ranges of a partition in key order. Each can be read until the next one is asked for."""
    if memory_needed(runs) <= memory_bytes:
        yield KeyRange(runs, fits=True)
        return
    borders = _borders(runs, files, max(1, memory_bytes // SHARES))
    path, ranges = _dealt(runs, files, borders, memory_bytes // 2)
    for index, some in enumerate(ranges):
        if not some:
            continue
        if index % 2 == 1:  # it has one key
            yield KeyRange(some, fits=memory_needed(some) <= memory_bytes)
        else:
            yield from key_ranges(some, files, memory_bytes)
    files.remove(path)


def streamed_group(
    runs: Sequence[RunRange], files: OpenFiles, value_order: ValueOrder | None, memory_bytes: int
) -> Iterator[tuple[Any, Iterable[Any]]]:
    """Yield the one key of a range that does not fit, with an iterator over its values."""
    if value_order is not None:
        yield from merge_runs(runs, files, value_order, fan_in_for(memory_bytes))
        return
    key = decode_keys(*next(payloads_of(runs, files)))[0][0]
    yield key, chain.from_iterable(decode_block(*block)[2] for block in payloads_of(runs, files))


def _weighed_blocks(runs: Sequence[RunRange], files: OpenFiles) -> Iterator[tuple[int, bytes, float]]:
    """Yield each block's codec, its payload, and its part of `memory_needed`."""
    for run in runs:
        needed_bytes = memory_needed([run])
        for codec, payload in payloads_of([run], files):
            yield codec, payload, needed_bytes * min(1, (len(payload) + FRAME_BYTES) / run.plain_bytes)


def _borders(runs: Sequence[RunRange], files: OpenFiles, share_bytes: int) -> list[Any]:
    """Return distinct keys of the runs in key order, with about one share of memory between neighbours."""
    total_bytes = memory_needed(runs)
    count = min(MAX_BORDERS, total_bytes // share_bytes) + 1
    sample, constant_bytes = _sample(runs, files, total_bytes / (count * SAMPLES_PER_RANGE), share_bytes)
    if constant_bytes:  # each border adds two ranges
        count = min(count, max(2, share_bytes // (2 * constant_bytes)))
    sample.sort(key=order_key)
    picked = [sample[index * len(sample) // count] for index in range(1, count) if sample]
    return [next(equal) for _, equal in groupby(picked, order_key)]


def _sample(
    runs: Sequence[RunRange], files: OpenFiles, step_bytes: float, most_bytes: int
) -> tuple[list[Any], int]:
    """Draw a key for each `step_bytes` of memory, and at least one; fewer if they exceed `most_bytes`.

    Returns:
        The keys, and the size of the largest constant.
    """
    rng = Random(0)
    sample: list[Any] = []
    due: float = SAMPLES_AT_ONCE
    held_bytes = constant_bytes = 0
    for codec, payload, weight_bytes in _weighed_blocks(runs, files):
        constant_bytes = max(constant_bytes, _constant_bytes(codec, payload))
        due += weight_bytes / step_bytes
        if due < SAMPLES_AT_ONCE:
            continue
        keys, counts = decode_keys(codec, payload)
        if not keys:
            continue
        drawn = rng.choices(keys, cum_weights=counts and list(accumulate(counts)), k=int(due))
        due -= len(drawn)
        sample += drawn
        held_bytes += large_bytes(drawn)
        while held_bytes > most_bytes and len(sample) > 1:
            sample = sample[::2]
            step_bytes *= 2
            held_bytes = large_bytes(sample)
    return sample, constant_bytes


def _constant_bytes(codec: int, payload: bytes) -> int:
    if codec != PLAIN_CODEC:
        return 0
    _, _, values_at, end, _, value_form = layout_of(payload)
    return end - values_at if value_form & CONSTANT else 0


def _dealt(
    runs: Sequence[RunRange], files: OpenFiles, borders: list[Any], batch_bytes: int
) -> tuple[str, list[list[RunRange]]]:
    """Write the ranges into a new file, a batch at a time; return it, and each range's runs."""
    ranges: list[list[RunRange]] = [[] for _ in range(2 * len(borders) + 1)]
    held = OpenRuns(len(ranges), split_by_borders(borders, len(ranges), isolates=True), "range")
    path, file = files.create()

    def write_held() -> None:
        for some, run in zip(ranges, held.finish(file, path), strict=True):
            if run is not None:
                some.append(run)

    with file:
        held_bytes = 0.0
        for codec, payload, weight_bytes in _weighed_blocks(runs, files):
            held.add_block(codec, payload)
            held_bytes += weight_bytes
            if max(held_bytes, held.size_bytes) >= batch_bytes:
                write_held()
                held_bytes = 0
        write_held()
    return path, ranges
