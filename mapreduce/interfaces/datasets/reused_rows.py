"""Guards the verbs that hold several rows against a function that changes an object and gives it again.

Each row is copied when it is given, as far as it consists of containers, arrays, pandas objects, tensors,
dataclasses and namespaces. Any other object may be costly to copy, or be known by its identity. So it stays
itself, unless one of its class has changed within the first few rows. If it comes again later with other
attributes, the job fails.

Shell: tells objects apart by their ids.
"""

from __future__ import annotations

import dataclasses
import sys
from array import array
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import copy
from functools import cache, lru_cache
from itertools import chain, islice
from operator import is_, methodcaller
from types import ModuleType, SimpleNamespace
from typing import Any

from mapreduce.errors import JobDefinitionError
from mapreduce.records import compiled
from mapreduce.records.readers.rows import Row
from mapreduce.records.values.csv_marks import marked_class
from mapreduce.records.values.keeping import kept_rows
from mapreduce.records.values.kinds import ATOMS
from mapreduce.tasks.calls.row_snapshots import RowSnapshot

WATCHED_ROWS = 4
MAX_DEPTH = 100  # what lies below it is not copied
_CONTAINERS = (dict, list, deque, set, bytearray, array, SimpleNamespace)
# These classes are changed in place, which their attributes do not show. Each has its module and its copier.
_ARRAYS: dict[str, tuple[str, Callable[[Any], Any]]] = {
    "ndarray": ("numpy", methodcaller("copy", "K")),
    "DataFrame": ("pandas", methodcaller("copy")),
    "Series": ("pandas", methodcaller("copy")),
    "Tensor": ("torch", methodcaller("clone")),
}


def as_given(rows: Iterator[Any], size: int | None = None) -> Iterator[Any]:
    """Return rows as they were when a function gave them. With a `size`, no row beyond a batch is read."""
    copier = _Copier()
    rows = chain(copier.watched(islice(rows, min(size or WATCHED_ROWS, WATCHED_ROWS))), rows)
    # Where CSV rows travel with a mark, `kept_rows` would turn them into plain dicts.
    return map(copier.copied_row, rows) if marked_class.get() else kept_rows(rows, copier.copied_row)


class _Copier:
    """Copies the rows of one iterator, and remembers the objects that have stayed themselves in the last."""

    __slots__ = ("_changing", "_last", "_quick_copier")

    def __init__(self) -> None:
        self._changing: set[type] = set()
        self._last: dict[int, tuple[object, dict[str, Any]]] = {}  # each with its attributes, by its id
        self._quick_copier: Callable[[Any], Any] = cache(_quick_copier)

    def watched(self, rows: Iterator[Any]) -> Iterator[Any]:
        """Yield the first rows as they were, and learn the classes of the objects that have changed."""
        snapshots = list(map(RowSnapshot, rows))
        for snapshot in snapshots:
            self._changing |= snapshot.changed_classes()
        for snapshot in snapshots:
            yield snapshot.copy() if self._changing else snapshot.row

    def copied_row(self, row: Any) -> Any:
        kind = type(row)
        if kind in ATOMS:
            return row
        if (quick := self._quick_copier(kind)) is not None and (found := quick(row)) is not None:
            return found
        if compiled.core and (found := compiled.core.kept(row, ATOMS)) is not None:
            return found
        copies: dict[int, Any] = {}
        found = self._copied(row, copies, MAX_DEPTH)
        self._last = {key: self._checked(one) for key, one in copies.items() if id(one) == key}
        return found

    def _checked(self, one: object) -> tuple[object, dict[str, Any]]:
        """Private attributes may be mere caches."""
        now = {name: value for name, value in vars(one).items() if not str(name).startswith("_")}
        _, before = self._last.get(id(one), (one, now))
        if any(now.get(name) is not value for name, value in before.items()):
            raise JobDefinitionError(
                f"a function changes a {type(one).__name__} and gives it again, while map_batches or reduce "
                "still holds it; give a new object for each row, or a dict or a dataclass"
            )
        return one, now

    def _copied(self, value: Any, copies: dict[int, Any], depth: int) -> Any:
        """Return a value's copy. `copies` has those of its row so far, by the ids of their originals."""
        kind = type(value)
        if kind in ATOMS or not depth:
            return value
        if id(value) in copies:
            return copies[id(value)]
        if (copier := _array_copier(kind)) is not None:
            return copies.setdefault(id(value), copier(value))
        if _is_frozen(kind) and _frozen_record(value) is value:
            return value
        if kind is tuple or (isinstance(value, tuple) and hasattr(kind, "_make")):
            items = [self._copied(item, copies, depth - 1) for item in value]
            return value if all(map(is_, items, value)) else tuple.__new__(kind, items)
        if not (issubclass(kind, _CONTAINERS) or _is_record(kind)):
            return self._other_object(value, copies)
        new = value
        with suppress(Exception):  # a subclass may refuse in any way
            new = copy(value)
        if new is not value:
            copies[id(value)] = new
            self._copy_contents(new, copies, depth - 1)
        return new

    def _other_object(self, value: Any, copies: dict[int, Any]) -> Any:
        kind = type(value)
        found = RowSnapshot(value).copy(self._changing) if kind in self._changing else value
        if found is not value or (kind.__dictoffset__ and not isinstance(value, type | ModuleType)):
            copies[id(value)] = found
        return found

    def _copy_contents(self, new: Any, copies: dict[int, Any], depth: int) -> None:
        """Replace what a shallow copy holds by copies, without a call of a subclass's methods."""
        if isinstance(new, dict):
            for key, item in dict.items(new):
                if type(item) not in ATOMS:
                    dict.__setitem__(new, key, self._copied(item, copies, depth))
        elif isinstance(new, list | deque):
            base: Any = list if isinstance(new, list) else deque
            for at, item in enumerate(list(base.__iter__(new))):
                if type(item) not in ATOMS:
                    base.__setitem__(new, at, self._copied(item, copies, depth))
        elif not isinstance(new, set | bytearray | array):
            kind: Any = type(new)
            for name in _field_names(kind) if _is_record(kind) else list(vars(new)):
                if type(item := getattr(new, name, None)) not in ATOMS:
                    object.__setattr__(new, name, self._copied(item, copies, depth))


def _quick_copier(kind: Any) -> Callable[[Any], Any] | None:
    """Return a function that copies the usual rows of a class at once, and gives None for the others."""
    if kind is dict or kind is Row:
        return _usual_dict
    if kind is tuple:
        return _usual_tuple
    if _is_frozen(kind):
        return _frozen_record
    if _is_record(kind) and not hasattr(kind, "__slots__") and kind.__new__ is object.__new__:
        return _usual_record
    return _array_copier(kind)


def _array_copier(kind: type) -> Callable[[Any], Any] | None:
    module, copier = _ARRAYS.get(kind.__name__, ("", None))
    return copier if copier and kind is getattr(sys.modules.get(module), kind.__name__, None) else None


def _usual_field(value: Any) -> Any:
    """Return the copy of an array or of plain containers; None for anything else."""
    if compiled.core and (found := compiled.core.kept(value, ATOMS)) is not None:
        return found
    copier = _array_copier(type(value))
    return copier and copier(value)


def _usual_dict(fields: dict[Any, Any]) -> Any:
    new = type(fields)(fields)
    for name, value in fields.items():
        if type(value) not in ATOMS:
            new[name] = found = _usual_field(value)
            if found is None:
                return None
    return new


def _usual_tuple(row: tuple[Any, ...]) -> Any:
    items = _usual_dict(dict(enumerate(row)))
    return None if items is None else tuple(items.values())


def _usual_record(record: Any) -> Any:
    if (fields := _usual_dict(record.__dict__)) is None:
        return None
    new = object.__new__(type(record))
    object.__setattr__(new, "__dict__", fields)
    return new


def _frozen_record(record: Any) -> Any:
    """One that cannot change stays itself, as a constant that is compared with `is` must."""
    kind: Any = type(record)
    for name in _field_names(kind):
        if type(getattr(record, name, None)) not in ATOMS:
            return None
    return record


@lru_cache
def _field_names(kind: Any) -> tuple[str, ...]:
    """`__dataclass_fields__` also has the constants of the class."""
    return tuple(field.name for field in dataclasses.fields(kind))


def _is_frozen(kind: Any) -> bool:
    return _is_record(kind) and kind.__dataclass_params__.frozen


def _is_record(kind: type) -> bool:
    """Whether it is a dataclass whose objects are compared by their fields."""
    return hasattr(kind, "__dataclass_params__") and kind.__eq__ is not object.__eq__  # type: ignore[comparison-overlap]
