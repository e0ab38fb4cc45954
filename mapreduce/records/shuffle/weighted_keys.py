"""The borders between the parts of a sort, from sampled keys that each have a weight."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate, compress
from operator import itemgetter, ne
from typing import Any

from mapreduce.records.values.keys import in_key_order, order_key, sorts_by_itself

Weighted = tuple[Any, float]


def weighted_borders(sample: Sequence[Weighted], partitions: int) -> list[Any]:
    """Return at most `partitions - 1` distinct keys in key order, which cut a sample into equal weights.

    A key cannot be divided. A cut that falls into one moves to its nearer end, so a frequent key shares its
    part with few others.
    """
    keys, ends = _accumulated(sample)
    cuts = set()
    for number in range(1, partitions if keys else 0):
        weight = ends[-1] * number / partitions
        at = bisect_left(ends, weight)
        is_nearer_start = at > 0 and weight - ends[at - 1] < ends[at] - weight
        cuts.add(at - 1 if is_nearer_start else at)
    return [keys[at] for at in sorted(cuts)]


def thinned(sample: Sequence[Weighted], count: int, offset: float) -> list[Weighted]:
    """Return so many quantiles of a sample. `offset`, from 0 to 1, keeps those of similar samples apart."""
    keys, ends = _accumulated(sample)
    weight = ends[-1] / count
    return [
        (keys[bisect_left(ends, (at + offset) * weight, hi=len(ends) - 1)], weight) for at in range(count)
    ]


def _accumulated(sample: Sequence[Weighted]) -> tuple[list[Any], list[float]]:
    """Return the distinct keys in key order, and for each the weight of all up to it."""
    keys = list(map(itemgetter(0), sample))
    keys, weights = in_key_order(keys, list(map(itemgetter(1), sample)), distinct=False)
    totals = accumulate(weights)  # `sum` rounds differently from Python 3.12 on
    compared = keys if sorts_by_itself(keys) else list(map(order_key, keys))
    is_last = [*map(ne, compared, compared[1:]), True]
    return list(compress(keys, is_last)), list(compress(totals, is_last))
