"""Remembers large containers, and all plain containers in them, at the speed of C.

Shell: reads and restores the user's objects.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import chain, compress, islice
from typing import Any

from mapreduce.tasks.state.holders import UNKNOWN, Change, Holder, refill
from mapreduce.tasks.state.plain_data import Sort, attributes_of, has_library_base, sort_of


class Large(Holder):
    """A container. A glance compares only its length."""

    def __init__(self, name: str, owner: Any) -> None:
        super().__init__(name, owner)
        self._length = len(owner)
        self._dicts: list[dict[Any, Any]] = []
        self._others: list[Any] = []  # the lists, deques and sets
        self._keys: list[Any] = []  # of all dicts in turn
        self._values: list[Any] = []
        self._items: list[Any] = []  # of all others in turn
        seen: set[int] = set()
        level = [owner]
        while level:
            level = self._take(level, seen)
        self._lengths = self._lengths_now()
        self.size = len(self._lengths) + len(self._keys) + len(self._values) + len(self._items)

    def _take(self, level: list[Any], seen: set[int]) -> list[Any]:
        """Remember these containers and objects, and return those in them."""
        fresh = dict(zip(map(id, level), level, strict=True))
        for known in fresh.keys() & seen:
            del fresh[known]
        seen.update(fresh)
        level = list(fresh.values())
        kinds = set(map(type, level))
        objects = _of_kinds(level, (one for one in kinds if sort_of(one) is Sort.OBJECT))
        dicts = [
            *_of_kinds(level, (one for one in kinds if issubclass(one, dict))),
            *map(attributes_of, objects),
        ]
        collections = {one for one in kinds if sort_of(one) is Sort.COLLECTION}
        others = list(
            _of_kinds(level, (one for one in collections if not issubclass(one, tuple | frozenset)))
        )
        tuples = _of_kinds(level, (one for one in collections if issubclass(one, tuple)))
        values, items = _values_of(dicts), _joined(others)
        self._dicts += dicts
        self._others += others
        self._keys += _joined(dicts)
        self._values += values
        self._items += items
        return [*_containers_in(values), *_containers_in(items), *_containers_in(_joined(list(tuples)))]

    def changes(self, *, is_whole: bool) -> list[Change]:
        """See `Holder`."""
        is_unchanged = len(self.owner) == self._length and (not is_whole or self._is_unchanged())
        return [] if is_unchanged else self._of_content(UNKNOWN, self._restore)

    def _lengths_now(self) -> list[int]:
        return list(map(len, chain(self._dicts, self._others)))

    def _is_unchanged(self) -> bool:
        """Lists compare their items by identity first, so this costs nanoseconds for each."""
        try:
            return (
                self._lengths_now() == self._lengths
                and _values_of(self._dicts) == self._values
                and _joined(self._dicts) == self._keys
                and _joined(self._others) == self._items
            )
        except Exception:  # an item has been replaced, as by an array, whose `==` gives no truth value
            return False

    def _restore(self) -> None:
        lengths = iter(self._lengths)
        pairs, items = zip(self._keys, self._values, strict=True), iter(self._items)
        for one in self._dicts:
            refill(one, islice(pairs, next(lengths)))
        for one in self._others:
            refill(one, islice(items, next(lengths)))
        self._items = _joined(self._others)  # a refilled set may have another order


def _of_kinds(values: list[Any], kinds: Iterable[type]) -> Iterator[Any]:
    wanted = set(kinds)
    return compress(values, map(wanted.__contains__, map(type, values))) if wanted else iter(())


def _containers_in(values: list[Any]) -> Iterator[Any]:
    return _of_kinds(values, filter(_is_looked_into, set(map(type, values))))


def _is_looked_into(kind: type) -> bool:
    sort = sort_of(kind)
    return sort in (Sort.MAPPING, Sort.COLLECTION) or (sort is Sort.OBJECT and not has_library_base(kind))


def _joined(containers: list[Any]) -> list[Any]:
    return list(containers[0] if len(containers) == 1 else chain.from_iterable(containers))


def _values_of(dicts: list[dict[Any, Any]]) -> list[Any]:
    """After `move_to_end`, `dict.values` would not have the order of the keys."""
    if not any(issubclass(kind, OrderedDict) for kind in set(map(type, dicts))):
        return _joined(list(map(dict.values, dicts)))
    return _joined([list(map(partial(dict.__getitem__, one), one)) for one in dicts])
