"""The order of the values under one key: a secondary sort, where a job asks for one.

Without one, values stay in (map task, sequence) order.  The order is user code, called for each value; what
it raises is told together with the key, since that says which records to look at.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import chain, islice
from typing import Any

ValueOrder = Callable[[Any], Any]
# The values of so many keys are checked at once; see `mapreduce.records.values.order_as_keys`.
CHECKED_KEYS = 64


class FailedAtKey(Exception):
    """Code of the user's raised while values were put into order; carries what it raised, and their key."""

    def __init__(self, key: Any, failure: Exception) -> None:
        super().__init__(key, failure)
        self.key = key
        self.failure = failure


def sort_values(keys: Iterable[Any], columns: Iterable[list[Any]], value_order: ValueOrder) -> None:
    """Sort each key's values in place.

    Raises:
        FailedAtKey: user code raised.
    """
    is_native = getattr(type(value_order), "__sorts_natively__", None)
    unsorted = ((key, values) for key, values in zip(keys, columns, strict=True) if len(values) > 1)
    while some := list(islice(unsorted, CHECKED_KEYS)):
        checked = chain.from_iterable(values for _, values in some)
        sort_key = None if is_native and is_native(value_order, list(checked)) else value_order
        for key, values in some:
            try:
                values.sort(key=sort_key)
            except Exception as failure:
                raise FailedAtKey(key, failure) from None
