"""Gives a version to each variable in the programs of a pool with an initializer.

Workers keep the variables whose version stays (`mapreduce.packing.user_code.revised.updating`). A variable
has changed if it holds another object, or if its pickle differs. Variables that share an object form a
*group*, whose version changes with each of its members.

Finding the groups takes several times as long as packing. So that waits until a later program has a changed
variable that may share something.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import gc
import logging
import os
import pickle
import sys
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from importlib import import_module
from itertools import compress, count
from operator import itemgetter
from types import CodeType, FunctionType, ModuleType, NoneType
from typing import Any, NamedTuple

from xxhash import xxh3_128

from mapreduce.extensions.calls.pickling import CallPickler, Table, is_named
from mapreduce.packing.user_code import class_table
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.revised.revisions import Revision, key_of
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.capture import Capture
from mapreduce.packing.user_code.state.definitions import closed_values, module_of
from mapreduce.packing.user_code.state.reach import Reach, reach

_CLOUDPICKLE = "cloudpickle.cloudpickle"


class _Seen(NamedTuple):
    value: object
    digest: bytes
    version: int


class VariableVersions:
    """The versions of the variables in one pool's programs.

    Args:
        of_initializer: the definitions in its call, with itself first.
    """

    def __init__(self, of_initializer: Iterable[object]) -> None:
        self._pool = os.urandom(8).hex()
        self._of_initializer = list(of_initializer)
        self._seen: dict[str, _Seen] = {}
        self._outdating: set[str] = set()
        self._numbers = count()

    def reset(self) -> None:
        """Have workers take all variables again, except those of the initializer."""
        used = self._used_by_initializer()
        self._seen = {key: seen for key, seen in self._seen.items() if key in used}

    def revised(self, revision: Revision, capture: Capture, definitions: list[Any]) -> Revision:
        """Complete the revision of a program that has just been packed."""
        named = _named(definitions)
        values = dict(_by_value(capture.found))
        values |= {key_of(MAIN, name): definitions[index] for name, index in named.items()}
        values |= {key_of(*place): value for place, value in capture.globals.values.items()}
        plain_tables = capture.found.plain_tables
        contents = {key: _Content(value, is_plain=id(value) in plain_tables) for key, value in values.items()}
        changed = {key for key, content in contents.items() if self._has_changed(key, content)}
        number = next(self._numbers)
        if changed and number > 0:
            changed = _with_their_groups(changed, contents)
            self._outdating |= self._outdating_among({key: contents[key] for key in changed})
        versions = {key: number if key in changed else self._seen[key].version for key in sorted(contents)}
        self._seen = {key: _Seen(one.value, one.digest, versions[key]) for key, one in contents.items()}
        outdating = sorted(self._outdating & versions.keys())
        return revision._replace(pool=self._pool, versions=versions, outdating=outdating, named=named)

    def _has_changed(self, key: str, content: _Content) -> bool:
        seen = self._seen.get(key)
        return seen is None or seen.value is not content.value or seen.digest != content.digest

    def _outdating_among(self, changed: dict[str, _Content]) -> set[str]:
        """A number or text counts only if the initializer itself names it, not a method of what it makes."""
        code = getattr(self._of_initializer[0], "__code__", None) if self._of_initializer else None
        own_names = uses_of(code).names if isinstance(code, CodeType) else frozenset()
        used = self._used_by_initializer() & changed.keys()
        return {key for key in used if _name_in(key) in own_names or changed[key].objects}

    def _used_by_initializer(self) -> set[str]:
        found = reach(self._of_initializer)
        named = (key for key, _ in _by_value(found) if _name_in(key) in found.names)
        return {*named, *(key_of(*place) for place in found.places)}


def _name_in(key: str) -> str:
    return key.rpartition(":")[2].rpartition(".")[2]


def _named(definitions: list[Any]) -> dict[str, int]:
    """Return the index of each function that is a global of the script."""
    script_globals = vars(sys.modules[MAIN])
    named = {}
    for index, definition in enumerate(definitions):
        if callable(definition) and not isinstance(definition, type) and module_of(definition) == MAIN:
            name = getattr(definition, "__qualname__", "")
            if script_globals.get(name) is definition:
                named[name] = index
    return named


def _by_value(found: Reach) -> Iterator[tuple[str, object]]:
    """Yield the keys and values of the script's globals and class attributes that cloudpickle sends."""
    pickler = import_module(_CLOUDPICKLE)
    script_globals = vars(sys.modules[MAIN])
    for function in found.functions:
        if function.__globals__ is script_globals:
            names = (
                name for name in pickler._extract_code_globals(function.__code__) if name in script_globals
            )
            yield from ((key_of(MAIN, name), script_globals[name]) for name in names)
    for kind in found.classes:
        if owner := class_table.id_of(kind):
            for name, value in vars(kind).items():
                is_internal = name.startswith("_") and (name.endswith("_") or name == "_abc_impl")
                if not is_internal:
                    yield key_of(owner, name), value


class _ContentPickler(CallPickler):
    """Also enters the script's functions, since they travel with their state. Nothing opens its pickles.

    Attributes:
        functions: the ids of those that it has met.
    """

    def __init__(self, write: Callable[[bytes], None], table: Table) -> None:
        super().__init__(write, table)
        self.functions: set[int] = set()

    def reducer_override(self, value: Any) -> Any:
        if not _is_scripts_function(value):
            return super().reducer_override(value)
        self.functions.add(id(value))
        state = value.__defaults__, value.__kwdefaults__, vars(value) or None, closed_values(value) or None
        return int, (id(value.__code__),), state


class _Content:
    """What a variable holds at this moment.

    Attributes:
        functions: the ids of the script's functions in it.
    """

    def __init__(self, value: object, *, is_plain: bool) -> None:
        self.value = value
        self._is_plain = is_plain
        digest = xxh3_128()

        def write(data: bytes) -> None:
            with pickle.PickleBuffer(data).raw() as view:
                digest.update(view)

        table = Table()
        self.functions = self._pickler_after_dump(write, table).functions
        digest.update(repr(list(table)).encode())
        self.digest = digest.digest()

    @cached_property
    def objects(self) -> dict[int, object]:
        """By their ids, the objects in it whose copies would be other things."""
        held = [self.value, *_pickled_objects(self._pickler_after_dump(lambda _: None, Table()))]
        # A table has millions of objects of a few types.
        kinds = set(filter(_has_identity, set(map(type, held))))
        held = list(compress(held, map(kinds.__contains__, map(type, held))))
        objects = dict(zip(map(id, held), held, strict=True))
        for one in filter(callable, held):
            if is_named(one) and module_of(one) != MAIN:  # a worker imports it
                objects.pop(id(one), None)
        return objects

    def _pickler_after_dump(self, write: Callable[[bytes], None], table: Table) -> _ContentPickler:
        pickler = _ContentPickler(write, table)
        pickler.fast = self._is_plain  # see `mapreduce.packing.user_code.state.plain_tables`
        with suppress(Exception):  # what has been written so far is compared
            pickler.dump(self.value)
        return pickler


def _with_their_groups(changed: set[str], contents: dict[str, _Content]) -> set[str]:
    """Return the changed variables, and all that shared objects connect with them."""
    if changed == contents.keys():
        return changed
    holds_only_functions = all(contents[key].objects.keys() <= contents[key].functions for key in changed)
    functions = {function for key in changed for function in contents[key].functions}
    others = contents.keys() - changed
    if holds_only_functions and all(functions.isdisjoint(contents[key].functions) for key in others):
        return changed
    groups = _groups({key: content.objects for key, content in contents.items()})
    return {key for group in groups if group & changed for key in group}


def _pickled_objects(pickler: CallPickler) -> list[object]:
    """The copy of the memo makes a tuple for each, and collections in between would triple its time."""
    was_collecting = gc.isenabled()
    gc.disable()
    try:
        return list(map(itemgetter(1), pickler.memo.copy().values()))
    finally:
        if was_collecting:
            gc.enable()


def _is_scripts_function(value: object) -> bool:
    return type(value) is FunctionType and value.__module__ == MAIN


def _has_identity(kind: Any) -> bool:
    """An object that hashes by its value cannot change. A class or a logger exists once in a process."""
    is_unique = issubclass(kind, type | ModuleType | logging.Logger | NoneType)
    return kind.__hash__ in (None, object.__hash__) and not is_unique


def _groups(objects: dict[str, dict[int, object]]) -> Iterator[set[str]]:
    """Yield the sets of variables that shared objects connect."""
    holders: dict[int, str] = {}
    neighbours: defaultdict[str, set[str]] = defaultdict(set)
    for key, held in objects.items():
        for holder in set(map(holders.__getitem__, holders.keys() & held.keys())):
            neighbours[key].add(holder)
            neighbours[holder].add(key)
        holders.update(dict.fromkeys(held, key))
    left = set(objects)
    while left:
        group = [left.pop()]
        for key in group:  # it grows
            group += neighbours[key] & left
            left -= neighbours[key]
        yield set(group)
