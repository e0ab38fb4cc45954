"""Pickles data, with an index in place of each function, class and module (`calls.programs`).

Shell: runs the `__reduce__` of objects.
"""

from __future__ import annotations

import copyreg
import sys
from collections.abc import Callable, Sequence
from operator import attrgetter
from types import FunctionType, MethodType, ModuleType, SimpleNamespace
from typing import Any

import cloudpickle

from mapreduce.extensions.calls import call_mapper
from mapreduce.packing.user_code.state.definitions import closed_values, module_of
from mapreduce.packing.user_code.state.generators import shared_reduction
from mapreduce.packing.user_code.state.shared_memory import object_reduction, read_only_reduction

_IN_EVERY_WORKER = (call_mapper.__name__, f"{__package__}.first_look", f"{__package__}.objects.handles")
_NAMES = ("__name__", "__qualname__", "__module__", "__doc__")
_ATTRIBUTES = (*_NAMES, "__defaults__", "__kwdefaults__", "__dict__")

Table = dict[object, tuple[int, Any]]
"""Each definition and its index, by its identity."""
Reductions = dict[int, tuple[object, tuple[Any, ...]]]
"""Each object and what its `__reduce__` has returned, by its identity."""


def _make_chunk_runner() -> Callable[..., object]:
    """Return a local function. It travels by value, so it also runs on peers that lack this module."""

    def run_chunk(function: Callable[..., object], chunk: Sequence[Any], is_starred: bool) -> list[object]:
        if is_starred:
            return [function(*arguments) for arguments in chunk]
        return [function(item) for item in chunk]

    return run_chunk


run_chunk = _make_chunk_runner()
"""Runs a chunk of a `Pool`. It has no state, so it is a definition as a whole."""


class _Reducers(dict[type, object]):
    """Falls back on `copyreg` as cloudpickle's `ChainMap` does, but runs no Python code for each object."""

    __missing__ = copyreg.dispatch_table.__getitem__


class CallPickler(cloudpickle.Pickler):  # type: ignore[misc]  # it has no types
    """Adds the definitions that it meets to `table`."""

    def __init__(self, write: Callable[[bytes], None], table: Table) -> None:
        self.dispatch_table: dict[type, Any] = _Reducers(cloudpickle.Pickler.dispatch_table.maps[0])
        super().__init__(SimpleNamespace(write=write), protocol=5)
        self._table = table

    def reducer_override(self, value: Any) -> Any:
        """Return how to pickle a definition, or a value that a plain copy would break."""
        if value is call_mapper.definition:  # in every call, so it skips the checks below
            return NotImplemented
        if value is run_chunk or isinstance(value, ModuleType):
            return call_mapper.definition, (self._index(id(value), value),)
        if shared := object_reduction(value):
            return shared
        if not callable(value):
            return read_only_reduction(value) or shared_reduction(value) or NotImplemented
        has_name = is_named(value)
        module = module_of(value)
        if has_name and (module in _IN_EVERY_WORKER or module.partition(".")[0] in sys.stdlib_module_names):
            return NotImplemented
        if has_name or isinstance(value, type):
            return call_mapper.definition, (self._index(id(value), value),)
        if (
            isinstance(value, MethodType)
            and getattr(value.__self__, getattr(value, "__name__", ""), 0) == value
        ):
            return value.__reduce__()  # cloudpickle would copy a class method, with its globals
        if not isinstance(value, FunctionType):
            kind = type(value)
            if is_named(kind):  # it may pickle as a name in its class's package
                self._index(id(kind), kind)
            return NotImplemented
        index = self._index((id(value.__code__), id(value.__globals__)), call_mapper.blank_copy(value))
        cells = {value.__code__.co_freevars.index(name): held for name, held in closed_values(value).items()}
        state = {name: getattr(value, name) for name in _ATTRIBUTES}, cells
        return call_mapper.new_function, (index,), state, None, None, call_mapper.fill_function

    def dump_noting(self, value: object) -> Reductions:
        """Pickle a value, and return how the objects in it were reduced. No `__reduce__` runs twice."""
        reductions: Reductions = {}

        def noted(one: Any) -> Any:
            reduction = CallPickler.reducer_override(self, one)
            if reduction is NotImplemented and not issubclass(type(one), type | FunctionType):
                try:
                    reducer = self.dispatch_table[type(one)]
                except KeyError:
                    reducer = None
                reduction = one.__reduce_ex__(5) if reducer is None else reducer(one)
            if isinstance(reduction, tuple):
                reductions[id(one)] = one, reduction
            return reduction

        self.__dict__["reducer_override"] = noted  # each `dump` looks it up
        try:
            self.dump(value)
        finally:
            del self.__dict__["reducer_override"]
        return reductions

    def _index(self, key: object, value: Any) -> int:
        return self._table.setdefault(key, (len(self._table), value))[0]


def is_named(value: Any) -> bool:
    """Whether a function or class is found under its name."""
    try:
        return attrgetter(value.__qualname__)(sys.modules[value.__module__]) is value
    except Exception:  # any object may be callable
        return False
