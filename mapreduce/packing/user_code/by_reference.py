"""Pickles a value for workers: by reference if they can import all its code, else by value.

Plain pickle is tried first, because importing cloudpickle costs a tenth of a small job. cloudpickle carries
only what has no importable name: functions of `__main__`, lambdas and closures.

Shell: runs the `__reduce__` of objects.
"""

from __future__ import annotations

import pickle
from collections.abc import Mapping
from functools import cache
from types import BuiltinMethodType, FunctionType, MethodType
from typing import Any

from mapreduce.packing.user_code.code import MAIN, job_module_name
from mapreduce.packing.user_code.pickles import PickleStream, new_stream
from mapreduce.packing.user_code.state.generators import shared_reduction

_CODE = (FunctionType, type)
_METHODS = (BuiltinMethodType, MethodType)
_CACHED = type(cache(len))
_NAMES_MAIN = pickle.SHORT_BINUNICODE + bytes([len(MAIN)]) + MAIN.encode()


class _ReferencePickler(pickle.Pickler):
    """A pickler that gives up at the first thing that lives in `__main__`: there is another one elsewhere."""

    def __init__(self, stream: PickleStream, met: list[Any] | None, named: Mapping[int, Any]) -> None:
        super().__init__(stream, protocol=5)
        self._named = named
        self._met = [] if met is None else met

    def reducer_override(self, value: Any) -> Any:
        """Refuse functions and classes of `__main__`, keep methods of global objects bound to these."""
        if isinstance(value, _CODE):
            if value.__module__ == MAIN:
                raise pickle.PicklingError
            self._met.append(value)
        elif isinstance(value, _METHODS):
            from mapreduce.packing.user_code.own_objects import bound_reduction

            return bound_reduction(value) or NotImplemented
        elif type(value) is _CACHED:  # it pickles as its name
            self._met.append(value)
        return self._named.get(id(value)) or shared_reduction(value) or NotImplemented


def packed_value(value: Any, met: list[Any] | None = None, named: Mapping[int, Any] | None = None) -> bytes:
    """Pickle what belongs to a job, for processes that run user code.

    Args:
        met: The functions, classes and modules in the value are appended to this list.
        named: It says how to pickle some objects that the other process already has. Its keys are their ids.

    Raises:
        Exception: it cannot be pickled; of many kinds, the user's own among them.
    """
    stream = new_stream.get()()
    try:
        _ReferencePickler(stream, met, named or {}).dump(value)
        if _NAMES_MAIN not in (pickled := stream.getvalue()):  # any object may pickle as its name
            return pickled
    except Exception:
        pass  # lambdas, open files, locks: each its own kind; what cannot go by value either is refused below
    from mapreduce.packing.user_code.by_value import pickled_by_value

    return pickled_by_value(value, job_module_name(), met, named)
