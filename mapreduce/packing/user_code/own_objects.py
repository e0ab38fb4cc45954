"""Objects of user modules that functions of a job are bound to, as `seen` in `setup=seen.clear`.

A pickle would give the other process a copy that nothing else there refers to.  So the object travels with
the names under which user modules hold it, and replaces what these modules have made there.

Shell: looks through the modules of this process, and changes those of a child process.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from types import BuiltinMethodType, FunctionType, MethodType, ModuleType
from typing import Any

from mapreduce.packing.user_code.code import MAIN, namespace
from mapreduce.packing.user_code.pickles import Deferred
from mapreduce.packing.user_code.state.generators import is_shared
from mapreduce.packing.user_code.whose_code import is_users_module

# A module, a global, and that global's attribute or key (None for the global itself).
Binding = tuple[str, str, Any]
_NOT_HELD = (ModuleType, type, type(None), bool, int, float, str, bytes, FunctionType)
MAX_ITEMS = 10_000


def bound_reduction(value: Any) -> tuple[Any, ...] | None:
    """Return how to pickle a method that is bound to an object of a user module; None for all else."""
    if type(value) not in (BuiltinMethodType, MethodType) or isinstance(value.__self__, _NOT_HELD):
        return None
    held = value.__self__
    name = value.__name__
    if getattr(held, name, None) != value or is_shared(held):
        return None
    bindings = list(_bindings_of(held))
    if not bindings:
        return None
    return getattr, (Deferred(_put, held, bindings), name)


def _bindings_of(held: Any) -> Iterator[Binding]:
    script = sys.modules.get(MAIN)
    for module_name, module in list(sys.modules.items()):
        is_alias_of_script = module is script and module_name != MAIN  # a worker's import would run it
        if is_alias_of_script or not is_users_module(module_name):
            continue
        for name, value in list(vars(module).items()):
            if value is held:
                yield module_name, name, None
            elif isinstance(value, dict) and len(value) <= MAX_ITEMS and not name.startswith("__"):
                yield from ((module_name, name, key) for key, item in value.items() if item is held)
            elif getattr(type(value), "__module__", "") == module_name or (
                isinstance(value, type) and value.__module__ == module_name
            ):
                attributes = getattr(value, "__dict__", {})
                yield from ((module_name, name, key) for key, item in attributes.items() if item is held)


def _put(held: Any, bindings: list[Binding]) -> Any:
    for module_name, name, key in bindings:
        try:
            names = namespace(module_name)
            if key is None:
                names[name] = held
            elif isinstance(names[name], dict):
                names[name][key] = held
            else:
                setattr(names[name], key, held)
        except (ImportError, KeyError, AttributeError):
            continue  # a module that did not travel: nobody here holds it
    return held
