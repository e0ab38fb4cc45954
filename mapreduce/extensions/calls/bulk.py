"""Finds the *bulk* of a call: the big objects inside its arguments, which other calls may hold too.

The search opens small *holders*, such as a tuple, a dataclass or a partial, and stops at what is big by
itself. It opens only holders whose members a pickle is sure to contain. So pickling the bulk first
(`mapreduce.extensions.calls.call_writer`) adds nothing to a call.

Sizes are estimates and identities may be reused. A wrong guess costs bytes, and never changes what a call
gets.

Shell: looks at the objects and modules of this process.
"""

from __future__ import annotations

import copyreg
import gc
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import lru_cache, partial
from itertools import chain
from types import FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from mapreduce.extensions.calls.objects.object_kinds import kind_of
from mapreduce.extensions.calls.pickle_pieces import BULK_BYTES, LARGE_BYTES
from mapreduce.extensions.calls.pickling import is_named
from mapreduce.packing.user_code.state.definitions import closed_values

MAX_MEMBERS = 64  # of a holder
MAX_DEPTH = 8
MAX_OPENED = 16  # holders on one level of one value
MAX_KNOWN = 64  # objects of one call that earlier calls have held
MAX_NEW = 16
MAX_REMEMBERED = 4096
SEARCHES_PER_CALL = 2  # of its function, and of its arguments
OBJECT_BYTES = 16  # the guess for a small object
VAIN_SEARCHES = 16  # after so many in a row, a search is the exception
PATIENCE_WITH_ARGUMENTS = 32  # so many in a row may add nothing common before a search ends
PATIENCE_WITH_ITEMS = 2

_NUMBERS = frozenset({int, float, bool, complex, type(None)})
_TEXTS = frozenset({str, bytes, bytearray})
_CONTAINERS = (tuple, list, dict, set, frozenset)
_REDUCING = ("__reduce__", "__reduce_ex__", "__getstate__")
_KEEPING_FIELDS = frozenset({"dataclasses", "attr", "pydantic"})  # their `__getstate__` drops no field
_STANDARD_HOLDERS = ("SimpleNamespace", "Namespace", "OrderedDict", "defaultdict")
_ARRAY_PACKAGES = ("numpy", "pyarrow", "torch")

_Key = tuple[int, int]
"""An object's identity and its estimated size. The size tells most objects at a reused address apart."""
_Sized = tuple[object, int]
"""An object and its estimated size."""


class _Streak(NamedTuple):
    """The numbers of the searches between which an object was found in every call."""

    first: int
    last: int


class BulkObjects(NamedTuple):
    """Big objects in the order of pickling: those that the last call has held too, and then the others."""

    common: Sequence[object] = ()
    new: Sequence[object] = ()

    @property
    def whole(self) -> list[object]:
        """All of them."""
        return [*self.common, *self.new]


class BulkFinder:
    """Finds the bulk in the calls of one executor. It keeps no object alive.

    A search costs more than the pickle of a small call. So after many calls that were too small for bulk, a
    call is searched only once its pickle has proved big. And after many big calls with nothing in common, one
    is searched for each `LARGE_BYTES` that they add up to.
    """

    def __init__(self) -> None:
        self._searches = 0
        self._small_calls = 0  # in a row
        self._unrelated_calls = 0  # big ones, since a search found something common
        self._unsearched_bytes = 0
        self._streaks: dict[_Key, _Streak] = {}
        self._excluded: set[int] = set()

    @property
    def expects_bulk(self) -> bool:
        """Whether to search the next call before its size is known."""
        is_due = self._unrelated_calls < VAIN_SEARCHES or self._unsearched_bytes >= LARGE_BYTES
        return is_due and self._small_calls < VAIN_SEARCHES

    def note_searched(self, size_bytes: int) -> None:
        """Learn the size of a call that was searched."""
        self._unsearched_bytes = 0
        if size_bytes < BULK_BYTES:
            self._small_calls += 1
        else:
            self._small_calls = 0
            self._unrelated_calls = self._unrelated_calls + 1 if size_bytes < LARGE_BYTES else 0

    def lets_pass(self, size_bytes: int) -> bool:
        """Learn the size of a call that was not searched, and return whether it may stay as it is."""
        if size_bytes < BULK_BYTES:
            return True
        self._small_calls = 0
        self._unsearched_bytes += size_bytes
        return self._unrelated_calls >= VAIN_SEARCHES and size_bytes < LARGE_BYTES

    def exclude(self, value: object) -> None:
        """Leave an object out of later results."""
        if len(self._excluded) >= MAX_REMEMBERED:
            self._excluded.clear()
        self._excluded.add(id(value))

    def of_arguments(self, values: Iterable[object]) -> BulkObjects:
        """Search the functions or the arguments of a call."""
        return self._search(values, PATIENCE_WITH_ARGUMENTS)

    def of_chunk(self, items: Sequence[object]) -> BulkObjects:
        """Search a chunk's items. Its ends come first, since neighbouring chunks share most with them."""
        return self._search(chain(items[-1:], items), PATIENCE_WITH_ITEMS)

    def _search(self, values: Iterable[object], patience: int) -> BulkObjects:
        self._searches += 1
        parts: dict[_Key, object] = {}
        known = 0
        fruitless = 0
        for value in values:
            fruitless += 1
            for part, size_bytes in _big_parts(value):
                key = id(part), size_bytes
                if id(part) in self._excluded or key in parts:
                    continue
                parts[key] = part
                if key in self._streaks:
                    known += 1
                    fruitless = 0
            # Items that take turns with many objects need a longer look to show them all.
            if fruitless > patience + 4 * max(0, known - 1) or known >= MAX_KNOWN:
                break
        if known:
            self._unrelated_calls = 0
        return self._ordered(parts) if parts else BulkObjects()

    def _ordered(self, parts: dict[_Key, object]) -> BulkObjects:
        """An object's pickle depends on those before it. So the steadiest go first, and then the biggest."""
        ranks = {}
        for key in parts:
            _, size_bytes = key
            streak = self._streaks.get(key)
            goes_on = streak is not None and streak.last >= self._searches - SEARCHES_PER_CALL
            first = streak.first if streak is not None and goes_on else self._searches
            may_wait = streak is None and size_bytes < LARGE_BYTES
            ranks[key] = first, may_wait, -size_bytes
            self._streaks[key] = _Streak(first, self._searches)
        if len(self._streaks) > MAX_REMEMBERED:
            self._streaks = {key: self._streaks[key] for key in parts}
        ordered = [parts[key] for key in sorted(parts, key=ranks.__getitem__)]
        steady = sum(first < self._searches for first, _, _ in ranks.values())
        return BulkObjects(ordered[:steady], ordered[steady : steady + MAX_NEW])


def _is_definition(value: object) -> bool:
    """Whether a call's pickle only names a value."""
    return issubclass(type(value), type | ModuleType) or (callable(value) and is_named(value))


def packages_defining(kind: type, methods: Iterable[str]) -> set[str]:
    """Return the top-level packages from which a class has some methods, unless it has those of `object`."""
    packages = set()
    for name in methods:
        owner = next((base for base in kind.__mro__ if name in vars(base)), object)
        method = vars(owner).get(name)
        if owner is not object and method is not None:
            is_added = name == "__getstate__" and isinstance(method, FunctionType)  # as by `dataclass`
            author = method if is_added else owner
            packages.add(str(author.__module__).partition(".")[0])
    return packages


def _big_parts(value: object) -> list[_Sized]:
    """Return the big objects in a value, by opening its holders level by level."""
    if type(value) in _NUMBERS or (size_bytes := _estimate(value)) < BULK_BYTES:
        return []
    parts = []
    visited = {id(value)}
    level = [(value, size_bytes)]
    for _ in range(MAX_DEPTH):
        if len(level) > MAX_OPENED:
            break
        deeper = []
        for holder in level:
            big_members, rest = _opened(holder)
            if rest is not None:
                parts.append(rest)
            deeper += big_members
        level = list(_unvisited(deeper, visited))
    return parts + level


def _opened(holder: _Sized) -> tuple[list[_Sized], _Sized | None]:
    """Return a big object's big members, and the object itself if it is big without them too."""
    value, _ = holder
    sized = [(member, _estimate(member)) for member in _members(value)]
    big_members = [(member, size_bytes) for member, size_bytes in sized if size_bytes >= BULK_BYTES]
    if not big_members:
        return [], holder
    rest_bytes = sum(size_bytes for _, size_bytes in sized if size_bytes < BULK_BYTES)
    if rest_bytes < BULK_BYTES:
        return big_members, None
    return big_members, (value, BULK_BYTES - 1)  # so it follows its big members


def _unvisited(found: Iterable[_Sized], visited: set[int]) -> Iterator[_Sized]:
    """Yield the objects whose identities are not in `visited`, and add those."""
    for one, size_bytes in found:
        if id(one) not in visited:
            visited.add(id(one))
            yield one, size_bytes


def _estimate(value: Any) -> int:
    """Guess the size of a pickle. The count ends soon after `BULK_BYTES`."""
    total_bytes = 0
    has_hidden_state = False
    found = [value]
    visited = set()
    for one in found:  # which grows
        kind: type = type(one)
        if kind in _NUMBERS:
            continue
        if kind in _TEXTS:
            total_bytes += len(one)
        elif id(one) not in visited:
            visited.add(id(one))
            if kind in _CONTAINERS:
                total_bytes += OBJECT_BYTES * (1 + len(one))
                if total_bytes < BULK_BYTES:
                    found += gc.get_referents(one)
            elif _traits(kind).is_array:
                total_bytes += OBJECT_BYTES + one.nbytes
            elif not _is_definition(one):
                has_hidden_state |= _traits(kind).hides_state
                members = _members(one) if kind is FunctionType else gc.get_referents(one)
                total_bytes += OBJECT_BYTES * (1 + len(members))
                if not members:  # it holds its data itself, as an `array.array` does
                    total_bytes += sys.getsizeof(one, 0)
                found += members
        if total_bytes >= BULK_BYTES:
            break
    return max(total_bytes, BULK_BYTES) if has_hidden_state else total_bytes


def _members(value: Any) -> Collection[object]:
    """Return what a holder holds; nothing for any other object."""
    kind: type = type(value)
    if kind is partial:
        return value.func, *value.args, *value.keywords.values()
    if kind is MethodType:
        return (value.__self__,)
    if kind is FunctionType:
        defaults = (*(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values())
        return *closed_values(value).values(), *defaults
    if kind in _TEXTS or not _traits(kind).pickles_all_members or kind in copyreg.dispatch_table:
        return ()
    if issubclass(kind, dict):
        return list(dict.values(value)) if dict.__len__(value) <= MAX_MEMBERS else ()
    if issubclass(kind, tuple | list):
        return _repeated_in_rows(value) if len(value) > MAX_MEMBERS else value
    state = object.__getstate__(value)
    tables = state if isinstance(state, tuple) else (state,)  # with slots, there are two
    fields = [field for table in tables if table for field in table.values()]
    return fields if len(fields) <= MAX_MEMBERS else ()


def _repeated_in_rows(rows: Sequence[Any]) -> Collection[object]:
    """Treat a long list whose rows repeat a big object, such as a script's own batch, as its holder."""
    first, last = rows[0], rows[-1]
    if type(first) not in (tuple, dict) or type(last) is not type(first) or len(first) > MAX_MEMBERS:
        return ()
    of_last = set(map(id, gc.get_referents(last)))
    return [one for one in _members(first) if id(one) in of_last and _estimate(one) >= BULK_BYTES]


class _Traits(NamedTuple):
    is_array: bool
    hides_state: bool  # its pickle may be big although it refers to little, like a compiled model
    pickles_all_members: bool


@lru_cache(1024)
def _traits(kind: type) -> _Traits:
    package = str(kind.__module__).partition(".")[0]
    reducers = packages_defining(kind, _REDUCING) - _KEEPING_FIELDS
    is_standard = package in sys.stdlib_module_names
    is_standard_holder = kind in (tuple, list, dict) or kind.__name__ in _STANDARD_HOLDERS
    is_plain = is_standard_holder if is_standard else not reducers
    return _Traits(
        is_array=package in _ARRAY_PACKAGES and hasattr(kind, "nbytes"),
        hides_state=not reducers.issubset(sys.stdlib_module_names) and kind_of(kind) is None,
        pickles_all_members=is_plain and kind_of(kind) is None,
    )
