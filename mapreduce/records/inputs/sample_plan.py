"""Which splits a sort samples, and how many keys each of them gives.

A sort chooses the borders between its parts from a sample of keys. A *spot* is a position in the input from
which the sample takes a few neighbouring records.

Theory of operation
-------------------
Neighbouring records of an ordered file have nearly the same key. So the number of spots that a sample reads
decides how even the parts are, more than its number of keys. The input is divided into equal ranges, with one
spot at a seeded random offset in each (stratified sampling). Equal ranges suit sorted and reversed inputs,
and random offsets cannot fall in step with a periodic one. At worst the spots are independent. With 32 for
each part, about one part in 100,000 then gets twice the mean.

That happens in two rounds. This module chooses files and splits by their size, and gives each a `Quota`. A
task then chooses the spots within them (`mapreduce.records.readers.spots`). Both use only sizes and order,
since names and paths differ between engines, and only `Random.random`, which is the same in every Python.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import accumulate, pairwise
from random import Random
from typing import NamedTuple

from mapreduce.plan import GROWN_TASKS, SAMPLE_SPLIT_BYTES, SAMPLE_SPLITS, sampled
from mapreduce.records.inputs.names import is_remote

SPOTS_PER_PART = 32
LEAST_SPOTS = 128


class Quota(NamedTuple):
    """One file's or split's share of a sample.

    Attributes:
        keys: It contributes this many keys. That is also their total weight among the keys of all tasks.
        size_bytes: The mapper gets at most about this many stored bytes, even if they yield fewer keys.
    """

    keys: int
    size_bytes: int


def spot_count(partitions: int, keys: int) -> int:
    """Return how many spots of the input a sample of so many keys reads."""
    return min(keys, max(LEAST_SPOTS, SPOTS_PER_PART * partitions))


def is_downloaded(name: str) -> bool:
    """Whether the user's name of an input is that of a file on a server."""
    return is_remote(name) and not name.startswith("file://")


def chosen_splits(stretches: Sequence[tuple[int, int]], most: int) -> dict[int, int]:
    """Choose at most so many splits, and return the weight of each by its number.

    Args:
        stretches: Each describes a series of equal splits as (number of splits, bytes of one).
        most: It is capped at `GROWN_TASKS`, since each chosen split may become a task.
    """
    most = min(most, GROWN_TASKS)
    stretches = [(count, max(1, size_bytes)) for count, size_bytes in stretches]  # 0 may mean unknown
    firsts = list(accumulate((count for count, _ in stretches), initial=0))
    if firsts[-1] <= most:
        return dict(enumerate(size_bytes for count, size_bytes in stretches for _ in range(count)))
    starts = list(accumulate((count * size_bytes for count, size_bytes in stretches), initial=0))
    chance = Random(0)
    hits: Counter[int] = Counter()
    for number in range(most):
        offset = int((number + chance.random()) / most * (starts[-1] - 1))
        at = bisect_right(starts, offset) - 1
        hits[firsts[at] + (offset - starts[at]) // stretches[at][1]] += 1
    return dict(hits)


def quotas_of(weights: dict[int, int], keys: int, size_bytes: int) -> dict[int, Quota]:
    """Divide a sample's keys and bytes among splits by weight. Those without a key are left out."""
    total = sum(weights.values())
    ends = [keys * before // total for before in accumulate(weights.values())]
    return {
        number: Quota(end - start, -(-size_bytes * (end - start) // keys))
        for number, (start, end) in zip(weights, pairwise([0, *ends]), strict=True)
        if end > start
    }


def quotas_of_pieces(piece_bytes: Iterable[int], partitions: int, keys: int) -> dict[int, Quota]:
    """Return the sampled pieces of earlier steps' parts by their number, given the sizes of all."""
    sizes = list(piece_bytes)
    # Each piece takes a task. In a small sort, more tasks would cost more than uneven parts.
    most = min(spot_count(partitions, keys), max(SAMPLE_SPLITS, sum(sizes) // SAMPLE_SPLIT_BYTES))
    weights = chosen_splits([(1, size_bytes) for size_bytes in sizes], most)
    return quotas_of(weights, keys, sum(sampled(sizes)))
