"""The order of `sort_values=True`: values are ordered as keys are, and lists count as tuples.

A sort key for each value costs several times as much as the sort. So values are first checked column by
column. If each position holds one plain type, Python's own comparison gives the same order.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import date, datetime, timedelta, timezone
from math import isnan
from operator import attrgetter, itemgetter
from typing import Any

from mapreduce.errors import BadKey, BadValue
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.keys import normal_key, order_key

_ALWAYS_ALIKE = frozenset({str, bytes, int, bool, date, timedelta})


class OrderAsKeys:
    """Makes the sort keys of one task's values."""

    def __call__(self, value: Any) -> Any:
        try:
            key = normal_key(tuple(value) if type(value) is list else value)
        except BadKey:
            raise BadValue(
                f"value {short_repr(value)} cannot be sorted: sort_values=True sorts what could be keys; "
                "give it a function that makes a sort key of a value"
            ) from None
        return order_key(key)

    def __sorts_natively__(self, values: Sequence[Any]) -> bool:
        """Whether these values get the same order without sort keys."""
        return _compare_alike(values, (tuple, list))


def _compare_alike(values: Sequence[Any], sequences: tuple[type, ...] = (tuple,)) -> bool:
    """Whether all values have one layout, which Python compares as `order_key` does."""
    kinds = set(map(type, values))
    if len(kinds) != 1:
        return False
    (kind,) = kinds
    if kind in sequences:
        columns = (list(map(itemgetter(at), values)) for at in range(len(values[0])))
        return len(set(map(len, values))) == 1 and all(map(_compare_alike, columns))
    if kind is float:  # NaN is refused
        return not any(map(isnan, values))
    if kind is datetime:  # within a zone whose offset changes, Python compares clocks and not instants
        return set(map(type, map(attrgetter("tzinfo"), values))) in ({type(None)}, {timezone})
    return kind in _ALWAYS_ALIKE
