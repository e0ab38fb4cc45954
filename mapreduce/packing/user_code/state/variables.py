"""Lists the variables of own modules that a job reaches, and compares each with its module's source.

A variable is a global, an attribute of a class, or what a function holds. Its name is the path by which a
worker can assign it, such as `RATE`, `Config.rate` or `scale.__closure__.0.cell_contents`.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from enum import Enum
from functools import cached_property
from types import FunctionType, ModuleType
from typing import Any

from mapreduce.equality import equal_values
from mapreduce.packing.user_code.code import MAIN
from mapreduce.packing.user_code.state.definitions import (
    closed_values,
    is_imported,
    is_own,
    module_of,
    under_its_name,
)
from mapreduce.packing.user_code.state.module_sources import source_of
from mapreduce.packing.user_code.state.reach import GlobalName, Reach
from mapreduce.packing.user_code.whose_code import names_of
from mapreduce.system.exclusions import Exclusions

MAX_WRAPPERS = 100
_WRAPPED_IN = {staticmethod: "__func__", classmethod: "__func__", property: "fget", cached_property: "func"}


def variables_in(found: Reach, *, is_new: bool) -> Iterator[tuple[GlobalName, object]]:
    """Yield each variable with its value; for a job that was just loaded, none that holds code."""
    names = found.names | found.texts
    for (module, name), value in _named_variables(found, names).items():
        if name.startswith("__") or (is_new and callable(value)):
            continue
        yield (module, name), value
        is_function = callable(value) and type(value) not in _WRAPPED_IN and module_of(value) == module
        if is_function and differs_from_source(module, name, value) is False:
            for path, held in _held(name, value, names, set()):
                yield (module, path), held


def _named_variables(found: Reach, names: set[str]) -> dict[GlobalName, object]:
    never_copied = ModuleType, getattr(sys.modules.get("logging"), "Logger", ())
    variables = {
        place: value for place, value in found.places.items() if not issubclass(type(value), never_copied)
    }
    for kind in found.classes:
        if is_imported(module_of(kind)) and under_its_name(kind) is kind and not issubclass(kind, Enum):
            variables.update(_attributes(kind, names))
    for function in found.functions:  # those that were given, and are not yet listed under a global
        outermost = under_its_name(function)
        if is_imported(module_of(function)) and any(inner is function for inner in wrapped(outermost)):
            variables.setdefault((function.__module__, function.__qualname__), outermost)
    return variables


def _attributes(kind: type, names: set[str]) -> Iterator[tuple[GlobalName, object]]:
    """Yield the methods of a class, and the other attributes that the job names."""
    for name, value in list(vars(kind).items()):  # pydantic completes a model when it is asked
        if _is_written_by_user(wrapped(value)[-1]) or (name in names and _is_content(name, value)):
            yield (kind.__module__, f"{kind.__qualname__}.{name}"), value


def _held(path: str, function: Any, names: set[str], seen: set[int]) -> Iterator[tuple[str, Any]]:
    """Yield the attributes, defaults and closed variables of a function, and of those that it wraps."""
    if id(function) in seen or isinstance(function, type):
        return
    seen.add(id(function))
    attributes = getattr(function, "__dict__", {})
    is_users = _is_written_by_user(function)
    for name, value in attributes.items():
        if name == "__wrapped__":
            yield from _held(f"{path}.{name}", value, names, seen)
        elif name in names and not name.startswith("__") and (is_users or not callable(value)):
            yield f"{path}.{name}", value
    if "registry" in attributes and "dispatch" in attributes:  # `functools.singledispatch`
        cell = function.register.__code__.co_freevars.index("registry")
        registry = function.register.__closure__[cell].cell_contents
        yield f"{path}.register.__closure__.{cell}.cell_contents", registry
    if not is_users:
        return
    for name in ("__defaults__", "__kwdefaults__"):
        if getattr(function, name):
            yield f"{path}.{name}", getattr(function, name)
    for name, value in closed_values(function).items():
        inner = f"{path}.__closure__.{function.__code__.co_freevars.index(name)}.cell_contents"
        if isinstance(value, FunctionType | type) or hasattr(value, "__wrapped__"):
            yield from _held(inner, value, names, seen)
        else:
            yield inner, value


def _is_written_by_user(function: Any) -> bool:
    """Whether it is a function of the user's, unlike the methods that `dataclass` makes."""
    if not isinstance(function, FunctionType):
        return False
    module = function.__globals__.get("__name__")
    return module == MAIN or (is_imported(module or "") and not function.__code__.co_filename.startswith("<"))


def _is_content(name: str, attribute: Any) -> bool:
    """Whether an attribute of a class holds a value, unlike a slot or a column of a library."""
    kind = type(attribute)
    return not name.startswith("__") and (not hasattr(kind, "__get__") or is_own(module_of(kind)))


def wrapped(value: Any) -> list[Any]:
    """Return a function and those that it wraps, the innermost last."""
    chain = [value]
    while len(chain) < MAX_WRAPPERS:
        last = chain[-1]
        attribute = _WRAPPED_IN.get(type(last))
        inner = getattr(last, attribute) if attribute else getattr(last, "__dict__", {}).get("__wrapped__")
        if inner is None:
            break
        chain.append(inner)
    return chain


def differs_from_source(module: str, name: str, value: object, followed: tuple[str, ...] = ()) -> bool | None:
    """Whether a variable has another value than its module's source gives it; None if that cannot tell.

    `followed` holds the modules whose `from … import` has led here.
    """
    if module in followed or not is_imported(module):
        return False
    source = source_of(module)
    name_in_source = name.replace(".__wrapped__", "")
    if name_in_source in source.bindings.constants:
        overriding = source.bindings.overridden.get(name, [])
        if any(map(_is_excluded, overriding)):  # its secrets must not pass for the program's changes
            return None
        if not _is_same(value, source.bindings.constants[name_in_source]):
            source.reassigned.add(name)  # and so it stays: a warm worker may hold the other value
        if name in source.reassigned:
            return True
        return None if overriding else False  # the program may have restored the default
    if name in source.bindings.imported:
        origin, name_there = source.bindings.imported[name]
        if getattr(sys.modules.get(origin), "__dict__", {}).get(name_there) is not value:
            return None
        differs = differs_from_source(origin, name_there, value, (*followed, module))
        return None if name in source.changed and not differs else differs
    return False if _is_as_defined(module, name, value) else None


def _is_excluded(module: str) -> bool:
    file = names_of(module).get("__file__")
    return isinstance(file, str) and Exclusions().covers(file)


def _is_as_defined(module: str, name: str, value: object) -> bool:
    """Whether a variable is known to hold what the `def` or `class` of its name has made."""
    if not callable(value) and type(value) not in _WRAPPED_IN:
        return False
    source = source_of(module)
    decorators = source.bindings.decorators
    *wrappers, inner = wrapped(value)
    if name in source.changed or len(wrappers) > decorators.get(name, 0) or not callable(inner):
        return False
    is_function = isinstance(inner, FunctionType)
    if is_function and source.is_known and name not in decorators:  # an `if` may have chosen it
        return False
    defined_as = inner.__code__.co_qualname if is_function else getattr(inner, "__qualname__", "")
    defined_as = defined_as.replace("__autoreload_class__", name.rpartition(".")[0])  # IPython has patched it
    return module_of(inner) == module and defined_as == name


def _is_same(value: Any, constant: Any) -> bool:
    if type(value) is not type(constant) or not equal_values(value, constant):
        return False
    return isinstance(value, set | frozenset) or repr(value) == repr(constant)  # `[1]` equals `[1.0]`
