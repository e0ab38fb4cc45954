"""Tells whether packing a program again would give another result, at a fraction of the cost.

A snapshot notes which object each variable holds, and a digest of each mutable one. It has two parts:

- The variables that the code names. These are compared for every call.
- All else that packing reads: the code and attributes of functions and classes, the modules, the script's
  setup. These are compared where the packer would otherwise pack.

If a value cannot be compared, the snapshot never counts as current.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import copyreg
import pickle
import sys
from abc import ABCMeta, get_cache_token
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from enum import EnumType
from functools import partial
from itertools import islice
from math import inf
from operator import attrgetter
from types import CodeType, FunctionType, ModuleType
from typing import Any, NamedTuple

import cloudpickle
from xxhash import xxh3_128

from mapreduce.extensions.calls.pickle_pieces import LARGE_BYTES
from mapreduce.extensions.calls.pickling import CallPickler, Table, is_named
from mapreduce.packing.user_code import held_sources
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.inherited.script_setup import present_setup
from mapreduce.packing.user_code.state.bytecode import uses_of
from mapreduce.packing.user_code.state.cache_contents import CacheContent
from mapreduce.packing.user_code.state.capture import Capture
from mapreduce.packing.user_code.state.definitions import is_own, module_of
from mapreduce.packing.user_code.state.heap import PLAIN
from mapreduce.packing.user_code.state.left_behind import warnings_of
from mapreduce.packing.user_code.state.library_changes import Change, assigned_values, changes_in_libraries
from mapreduce.packing.user_code.state.library_settings import changed_settings
from mapreduce.packing.user_code.state.module_sources import is_edited
from mapreduce.packing.user_code.state.script_code import running_frames
from mapreduce.packing.user_code.whose_code import is_users_module, names_of
from mapreduce.system.machine import current_directory

MAX_POSITIONS = 256
MAX_DEPTH = 2
MAX_FIELDS = 64
_IMMUTABLE = PLAIN | {CodeType}
_UNASSIGNED = object()
_IMMUTABLE_TYPE = 1 << 8
_CLASS_INTERNALS = frozenset({"__dict__", "__weakref__", "_abc_impl", "__pydantic_parent_namespace__"})
# From 3.14 on, reading `__annotations__` would evaluate them.
_ANNOTATIONS = "__annotate__" if sys.version_info >= (3, 14) else "__annotations__"


class ProgramSnapshot:
    """The state of this process that a packed program holds, as it was at the packing.

    Attributes:
        is_written: the code visibly changes some of it.
    """

    def __init__(self, capture: Capture, definitions: Iterable[object] = ()) -> None:
        found = capture.found
        self.is_written = bool(found.written)
        self._capture = capture
        self._settings = changed_settings(found.libraries, found.names)
        digested: set[int] = set()
        self._named = _Variables(found.plain_tables, digested)
        for module, path in (*found.places, *capture.library_globals):
            self._named.watch(partial(attrgetter(path), sys.modules[module]))
        for content in capture.globals.values.values():
            if type(content) is CacheContent:
                self._named.watch(partial(_size_of_cache, content.cached))
                self._named.watch_value(content.results)
        for kind in found.classes:
            self._named.watch_all(vars(kind), found.names & vars(kind).keys())
        for function in found.functions:
            self._named.watch_function(function)
        self._named.finish()

        self._others = _Variables(found.plain_tables, digested)
        self._namespaces: list[Mapping[str, Any]] = []
        self._positions = {_script_position()}
        self._is_complete = not (found.doubts or capture.globals.problems or capture.globals.losses)
        try:
            self._watch_others(definitions)
            self._others.finish()
            self._outline = _script_outline(capture, capture.library_changes)
            self._surroundings = self._present_surroundings()
        except Exception:  # any object may have a class that raises anything
            self._is_complete = False

    def is_assigned(self) -> bool:
        """Whether a variable that the code names holds another object."""
        return self._named.is_assigned()

    def is_small_changed(self) -> bool:
        """Whether a library's setting, or a small value that the code names, has changed in place."""
        found = self._capture.found
        settings = changed_settings(found.libraries, found.names)
        return settings != self._settings or self._named.is_small_changed()

    def is_large_changed(self) -> bool:
        """Whether a large value that the code names has changed in place."""
        return self._named.is_large_changed()

    def is_rest_current(self) -> bool:
        """Whether nothing can have changed beyond what the other methods compare."""
        others = self._others
        if not (self._is_complete and self._named.is_comparable and others.is_comparable):
            return False
        try:
            if self._present_surroundings() != self._surroundings or not self._is_same_script():
                return False
        except KeyError:  # a module is gone
            return False
        return not (others.is_assigned() or others.is_small_changed() or others.is_large_changed())

    def _is_same_script(self) -> bool:
        """Read the script again if it has come to a new place: a further cell may assign in a library."""
        position = _script_position()
        if position in self._positions:
            return True
        capture = self._capture
        if _script_outline(capture, changes_in_libraries(capture.found)) != self._outline:
            return False
        if len(self._positions) >= MAX_POSITIONS:
            self._positions.clear()
        self._positions.add(position)
        return True

    def _watch_others(self, definitions: Iterable[object]) -> None:
        found = self._capture.found
        for module in found.modules:
            self._others.watch_all(sys.modules, [module])
            self._others.watch_identity(partial(getattr, sys.modules[module], "__spec__"))  # new at a reload
            self._namespaces.append(vars(sys.modules[module]))
        for named in found.named:
            if named.role:
                self._others.watch_value(named.value)
        waiting = self._others.definitions  # watching one may add more
        waiting += (*definitions, *self._named.definitions, *found.functions, *found.classes)
        seen = {}
        while waiting:
            definition = waiting.pop()
            if id(definition) not in seen:
                seen[id(definition)] = definition
                self._watch_definition(definition)

    def _watch_definition(self, definition: Any) -> None:
        if isinstance(definition, ModuleType):
            if sys.modules.get(definition.__name__) is not definition:  # it travels with all its globals
                self._is_complete = False
        elif is_named(definition) and not is_own(module_of(definition)):
            return  # only its name travels
        elif isinstance(definition, FunctionType):
            self._others.watch_function(definition)
            self._others.watch_attributes(definition, "__code__", "__name__", "__doc__", _ANNOTATIONS)
        elif not isinstance(definition, type):
            self._others.watch_attributes(definition, "__class__", "__dict__")
        elif not definition.__flags__ & _IMMUTABLE_TYPE:
            self._namespaces.append(vars(definition))
            self._others.watch_all(vars(definition), vars(definition).keys() - _CLASS_INTERNALS)
            self._others.watch_attributes(definition, "__bases__", "__name__")
            if isinstance(definition, EnumType):  # a member's pickle lacks its attributes
                for member in vars(definition)["_member_map_"].values():
                    self._others.watch_value(vars(member))

    def _present_surroundings(self) -> object:
        found = self._capture.found
        if cloudpickle.list_registry_pickle_by_value():
            return object()  # equal to nothing: the walk does not enter libraries that travel by value
        return (
            present_setup(),
            current_directory(),
            list(sys.path),
            dict(copyreg.dispatch_table),
            [list(namespace) for namespace in self._namespaces],
            [type.__subclasses__(kind) for kind in found.classes],
            [is_edited(module) for module in found.modules],
            held_sources.current(),  # also a module that the code does not name may be reloaded
            list(assigned_values(self._capture.library_changes)),
        )


def _size_of_cache(cached: Any) -> int:
    return int(cached.cache_info().currsize)


def _script_position() -> object:
    lines = frozenset((frame.f_code, frame.f_lineno) for frame in running_frames())
    cell_count = len(names_of(MAIN).get("_ih", ()))
    return lines, cell_count, len(sys.modules), get_cache_token()  # `ABCMeta.register` changes the token


def _script_outline(capture: Capture, changes: Iterable[Change]) -> object:
    """Return what packing concludes from the script's code and from how far it has run."""
    abstract = [kind for kind in capture.found.classes if isinstance(kind, ABCMeta)]
    return (
        {(change.how, change.place) for change in changes},
        set(warnings_of(capture)),
        set(filter(is_users_module, list(sys.modules))),
        get_cache_token() if abstract else None,
    )


class _Content(NamedTuple):
    """The digest of a value's pickle, and the identities of the definitions in it."""

    digest: bytes
    definitions: list[object]


class _Variables:
    """Some variables, and what they held.

    Args:
        plain_tables: as in `Reach`.
        digested: the ids of values whose content is already watched.

    Attributes:
        definitions: the functions, classes and modules in the values; only their identity is watched.
        is_comparable: every value has a pickle.
    """

    def __init__(self, plain_tables: set[int], digested: set[int]) -> None:
        self.definitions: list[object] = []
        self.is_comparable = True
        self._plain_tables = plain_tables
        self._digested = digested
        self._held: list[tuple[Callable[[], object], object]] = []
        self._empty: list[object] = []  # such as most functions' `__dict__`; alone, they need no pickler
        self._small: list[object] = []
        self._small_content: _Content | None = None
        self._large: list[tuple[object, _Content | None]] = []

    def watch_function(self, function: FunctionType) -> None:
        self.watch_all(function.__globals__, {path[0] for path in uses_of(function.__code__).paths})
        self.watch_attributes(function, "__defaults__", "__kwdefaults__", "__dict__")
        for cell in function.__closure__ or ():
            self.watch_attributes(cell, "cell_contents")

    def watch_attributes(self, holder: object, *names: str) -> None:
        for name in names:
            self.watch(partial(getattr, holder, name))

    def watch_all(self, namespace: Mapping[Any, Any], names: Iterable[object], depth: int = 0) -> None:
        for name in names:
            self.watch(partial(namespace.get, name, _UNASSIGNED), depth)

    def watch(self, get: Callable[[], object], depth: int = 0) -> None:
        self.watch_value(self.watch_identity(get), depth)

    def watch_identity(self, get: Callable[[], object]) -> object:
        value = _value_of(get)
        self._held.append((get, value))
        return value

    def watch_value(self, value: object, depth: int = 0) -> None:
        """Note a value's content. The first few fields of a large one are variables in turn."""
        if type(value) in _IMMUTABLE or value is _UNASSIGNED or id(value) in self._digested:
            return
        if isinstance(value, FunctionType | ModuleType | type):
            self.definitions.append(value)
            return
        if type(value) is dict and not value:
            self._empty.append(value)
            return
        table = Table()
        content = self._content(value, table, LARGE_BYTES)
        if content is not None:
            self._digested.add(id(value))
            self._small.append(value)
        else:
            if depth == 0:
                self._digested.add(id(value))
                content = self._content(value, table)
                self._large.append((value, content))
                if content is None:
                    self.is_comparable = False
            if depth < MAX_DEPTH:
                with suppress(AttributeError, ValueError):
                    fields = value if isinstance(value, dict) else value.__dict__
                    self.watch_all(fields, list(islice(fields, MAX_FIELDS)), depth + 1)
        self.definitions += (definition for _, definition in table.values())

    def finish(self) -> None:
        """Digest the small values together, since starting a pickler costs more than most of them."""
        self._small_content = self._joint_content()

    def is_assigned(self) -> bool:
        return any(_value_of(get) is not value for get, value in self._held)

    def is_small_changed(self) -> bool:
        if any(self._empty) or self._small_content is None:
            return True
        return bool(self._small) and self._joint_content() != self._small_content

    def is_large_changed(self) -> bool:
        return any(self._content(value, Table()) != content for value, content in self._large)

    def _joint_content(self) -> _Content | None:
        """It also shows which of the values hold one another."""
        return self._content([self._empty, self._small], Table())

    def _content(self, value: object, table: Table, most_bytes: float = inf) -> _Content | None:
        """Return what can be compared of a value; None if it is too large, or has no pickle."""
        digest = xxh3_128()

        def write(data: bytes) -> None:
            nonlocal most_bytes
            with pickle.PickleBuffer(data).raw() as view:
                most_bytes -= len(view)
                if most_bytes < 0:
                    raise OverflowError
                digest.update(view)

        pickler = CallPickler(write, table)
        pickler.fast = id(value) in self._plain_tables  # see `mapreduce.packing.user_code.state.plain_tables`
        with suppress(Exception):
            pickler.dump(value)
            return _Content(digest.digest(), list(table))
        return None


def _value_of(get: Callable[[], object]) -> object:
    try:
        return get()
    except (AttributeError, ValueError):  # the second is from an empty cell
        return _UNASSIGNED
