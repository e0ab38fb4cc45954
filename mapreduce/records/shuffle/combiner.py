"""Runs a job's combiner over a map task's grouped pairs, so that fewer values are shuffled.

A combiner is called for the keys that have several values; the others' one value stands for itself.  What it
gives must stay under the key it was called with.  Most combiners give one pair per key, and then no list is
made for each key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice, repeat
from operator import is_, itemgetter
from typing import Any, NamedTuple

from mapreduce.errors import JobDefinitionError
from mapreduce.records.shuffle.groups import Groups, Pile, Rows
from mapreduce.records.shuffle.piling import GroupsOrPile
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.keys import Pair, is_one_key
from mapreduce.records.values.value_order import ValueOrder, sort_values


class OnePairEach(NamedTuple):
    """The pairs of a combiner that is known to give one for each key, under that key."""

    pairs: list[Pair]


Combined = list[list[Pair]] | OnePairEach
# Takes keys and each one's values; gives for each key the pairs that the combiner makes of it.
Combine = Callable[[list[Any], Iterable[Iterable[Any]]], Combined]


def combined(combine: Combine, groups: Groups | GroupsOrPile | Pile) -> Rows:
    """Run a combiner over the keys that have several values; empties the groups.

    Raises:
        JobDefinitionError: it gave something that is no pair, or a pair under another key.
    """
    assert isinstance(groups, Groups)
    return _combined(combine, *groups.take_to_combine())


def recombined(
    groups: Iterator[tuple[Any, Iterable[Any]]], combine: Combine, value_order: ValueOrder | None
) -> Iterator[tuple[Any, Iterable[Any]]]:
    """Combine once more what was combined in parts: the groups of merged spills, one key at a time.

    Args:
        groups: Each is (key, its values), and they come in key order.
        value_order: If given, it sorts each key's values after they are combined.

    Yields:
        (key, its values); none for a key of which the combiner leaves nothing.
    """
    for key, values in groups:
        rest = iter(values)
        head = list(islice(rest, 2))
        several, streams = ([0], [chain(head, rest)]) if len(head) > 1 else ([], [])
        keys, rows, is_single, _ = _combined(combine, [key], head[:1], several, streams)
        columns = [[row] for row in rows] if is_single else rows
        if value_order is not None:
            sort_values(keys, columns, value_order)
        yield from zip(keys, columns, strict=True)


def _combined(
    combine: Combine, keys: list[Any], values: list[Any], several: list[int], columns: list[Any]
) -> Rows:
    some = [keys[index] for index in several]
    # Hand each key's values over by removing them from the list. So they are freed right after their use,
    # while they are still in the processor's cache. This `map` calls `columns.pop()` for each key, in C.
    columns.reverse()
    values_of_each_key = map(list.pop, repeat(columns, len(columns)))
    given = combine(some, values_of_each_key)
    if not isinstance(given, OnePairEach) and set(map(len, given)) <= {1}:
        pairs = list(chain.from_iterable(given))
        _check_pairs(pairs)
        if all(map(is_, some, map(itemgetter(0), pairs))):
            given = OnePairEach(pairs)
    if isinstance(given, OnePairEach):
        for index, pair in zip(several, given.pairs, strict=True):
            values[index] = pair[1]
        return Rows(keys, values, is_single=True)
    rows = [[value] for value in values]
    for index, pairs in zip(several, given, strict=True):
        _check_pairs(pairs)
        rows[index] = [_under(keys[index], pair) for pair in pairs]
    kept = [index for index, row in enumerate(rows) if row]
    return Rows([keys[index] for index in kept], [rows[index] for index in kept], is_single=False)


def _check_pairs(pairs: list[Pair]) -> None:
    if not (set(map(type, pairs)) <= {tuple, list} and set(map(len, pairs)) <= {2}):
        for pair in pairs:
            if not (isinstance(pair, (tuple, list)) and len(pair) == 2):
                raise JobDefinitionError(
                    f"the combiner gave {short_repr(pair)} (a {type(pair).__name__}); "
                    "it must yield pairs, (key, value)"
                )


def _under(key: Any, pair: Pair) -> Any:
    """Return the value of a pair that a combiner gave for a key.

    Raises:
        JobDefinitionError: it gave another key.  That key may belong to another partition, and its order
            among the others is lost, so the output would depend on whether the task spilled.
    """
    if not is_one_key(pair[0], key):
        raise JobDefinitionError(
            f"the combiner was called with key {short_repr(key)} and gave key {short_repr(pair[0])}; "
            "a combiner keeps the key and shortens its values"
        )
    return pair[1]
