"""Assigns each key of a map task's output to a partition, and so to a reduce task.

By default, the hash of the encoded key decides. A job may have its own partitioner, whose results are
checked. For a total order over all parts, *border* keys are drawn from a sample of the input (as in O'Malley,
*TeraByte Sort on Apache Hadoop*, 2008). Whole columns are cut at a time: one call per key would cost as much
as the grouping.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Sequence
from itertools import groupby, pairwise
from typing import Any, Literal, NamedTuple

from mapreduce.errors import JobDefinitionError
from mapreduce.records import compiled
from mapreduce.records.shuffle.weighted_keys import weighted_borders
from mapreduce.records.values.keys import Partitions, cuts_at, in_key_order, order_key, sort_keys

# Keys and beside each a row: a list of values, or one value.
Part = tuple[list[Any], list[Any]]


class Splitter(NamedTuple):
    """Cuts rows into partitions.

    Attributes:
        cut: It takes keys, rows and whether the keys are distinct, and returns each partition's rows.
        sorts: Each partition comes out in key order. Otherwise the rows keep their order.
        borders, isolates: If `split_by_borders` made this splitter, these were its arguments.
        hashes: It is "keys" if `cut` works like `split_by_hash`. It is "rows" if it does so for tuples,
            except that a tuple of one item goes where that item would.
    """

    cut: Callable[[list[Any], list[Any], bool], list[Part]]
    sorts: bool
    borders: tuple[Any, ...] | None = None
    isolates: bool = False
    hashes: Literal["", "keys", "rows"] = ""


def split_by_hash(count: int) -> Splitter:
    """Return what cuts rows into partitions by the hash of their keys."""
    return split_by_index(Partitions(count).of, count)._replace(hashes="keys")


def split_by_function(function: Callable[[Any, int], int], count: int) -> Splitter:
    """Return what cuts rows by a job's own partitioner, its results checked."""

    def partition(keys: Sequence[Any]) -> list[int]:
        found = [function(key, count) for key in keys]
        for key, index in zip(keys, found, strict=True):
            if type(index) is not int or not 0 <= index < count:
                raise JobDefinitionError(
                    f"the partitioner returned {index!r} for key {key!r}; "
                    f"it must return an int, 0 to {count - 1}"
                )
        return found

    return split_by_index(partition, count)


def split_by_borders(borders: Sequence[Any], count: int, *, isolates: bool = False) -> Splitter:
    """Return what cuts rows at border keys: partition i holds the keys in (border i-1, border i].

    With `isolates`, partition 2i holds those below border i, and partition 2i+1 the border itself.
    """

    def cut(keys: list[Any], rows: list[Any], distinct: bool) -> list[Part]:
        # Sorted first, they are cut without a look at each key.
        keys, rows = in_key_order(keys, rows, distinct=distinct)
        ends = cuts_at(borders, keys)
        if isolates:
            starts = [bisect_left(keys, order_key(border), key=order_key) for border in borders]
            ends = sorted(starts + ends)
        parts = [(keys[start:end], rows[start:end]) for start, end in pairwise((0, *ends, len(keys)))]
        return parts + [([], []) for _ in range(count - len(parts))]

    return Splitter(cut=cut, sorts=True, borders=tuple(borders), isolates=isolates)


def split_by_index(partition: Callable[[Sequence[Any]], list[int]], count: int) -> Splitter:
    """Return what cuts rows by a function that gives the partition of each key in a column."""

    def cut(keys: list[Any], rows: list[Any], _distinct: bool) -> list[Part]:
        indexes = partition(keys)
        return [(keys, rows)] if count == 1 else _divided(indexes, keys, rows, count)

    return Splitter(cut=cut, sorts=False)


def _divided(indexes: list[int], keys: list[Any], rows: list[Any], count: int) -> list[Part]:
    """Put each key and its row into the part that its index names; their order stays."""
    divided = compiled.core.divided if compiled.core else _divided_column
    return list(zip(divided(indexes, keys, count), divided(indexes, rows, count), strict=True))


def _divided_column(indexes: list[int], column: list[Any], count: int) -> list[list[Any]]:
    parts: list[list[Any]] = [[] for _ in range(count)]
    deque(map(list.append, map(parts.__getitem__, indexes), column), 0)
    return parts


def borders_of(sample: list[Any], partitions: int) -> list[Any]:
    """Return the keys that cut a sample of keys into parts of about equal size.

    Args:
        sample: It holds keys, with repetitions. A spread sample holds lists of [key, weight] instead, which
            is unambiguous because no key is a list.

    Returns:
        At most `partitions - 1` distinct keys in key order.
    """
    if sample and type(sample[0]) is list:
        return weighted_borders(sample, partitions)
    ordered = list(sample)
    sort_keys(ordered)
    borders = [ordered[index * len(ordered) // partitions] for index in range(1, partitions) if ordered]
    return [key for key, _ in groupby(borders)]
