"""The error for a coroutine that stands where a result should.

It comes from a plain function that calls an async one, such as `lambda url: fetch(url, session)`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import chain, islice
from types import CoroutineType
from typing import Any

from mapreduce.errors import BadValue

SEARCHED_LEVELS = 4
SEARCHED_ITEMS = 10_000  # of each level
_HOLDERS: dict[type, Callable[[Any], Iterable[object]]] = {
    dict: dict.values,
    list: list.__iter__,
    tuple: tuple.__iter__,
}


def refuse_held_coroutine(value: object) -> None:
    """Raise `BadValue` if a value is a coroutine, or has one in its lists, tuples and dicts."""
    level = [value]
    for _ in range(SEARCHED_LEVELS):
        for item in level:
            if type(item) is CoroutineType:
                item.close()  # or Python would warn too
                raise _error(item.__name__) from None
        level = list(islice(chain.from_iterable(map(_items_of, level)), SEARCHED_ITEMS))


def _items_of(value: Any) -> Iterable[object]:
    """No method of a subclass runs: a count must not change a row, or fail for it."""
    for base, items in _HOLDERS.items():
        if issubclass(type(value), base):
            return items(value)
    return ()


def _error(name: str) -> BadValue:
    error = BadValue(
        "a function has returned a coroutine, which nothing awaits; give a dataset's map, flat_map, filter "
        f"or map_batches a function that is async itself, as in async def each(row): return await {name}(row)"
    )
    vars(error)["is_of_job"] = True  # no bad record
    return error
