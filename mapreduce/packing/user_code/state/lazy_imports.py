"""A `lazy import`, which Python has since 3.15, counts as an import.

Such a statement binds a placeholder, which the first use of the name replaces. The globals of a module show
the placeholder, and it tells nothing of the code and data behind it. So all that reads a function's globals
first *resolves* those that the function names, as a call would. Other lazy imports stay as they are.

An import that fails here may be one that no call reaches, or that works on peers. Its placeholder stays, and
travels as its statement.

Shell: imports modules.
"""

from __future__ import annotations

import gc
import sys
import types
from collections.abc import Mapping
from types import FunctionType, ModuleType
from typing import Any, cast

from mapreduce.packing.user_code.state.bytecode import Path, uses_of

_PLACEHOLDER: type | None = getattr(types, "LazyImportType", None)

_failed: set[object] = set()  # each attempt would run the module's code again


def is_lazy(value: object) -> bool:
    """Whether a value is the placeholder of a lazy import."""
    return type(value) is _PLACEHOLDER


def resolved_globals(function: FunctionType) -> dict[str, Any]:
    """Return the globals of a function, after resolving those that it names."""
    if _PLACEHOLDER is not None:
        for path in uses_of(function.__code__).paths:
            resolve(function.__globals__, path)
    return function.__globals__


def resolve(namespace: Mapping[str, Any], path: Path) -> None:
    """Perform the lazy imports on the way from a global through modules."""
    if _PLACEHOLDER is None:
        return
    value = _resolved(namespace, path[0])
    for name in path[1:]:
        if type(value) is not ModuleType:
            return
        if name not in vars(value):
            _resolve_submodule(value, name)
        value = _resolved(vars(value), name)


def _resolve_submodule(package: ModuleType, name: str) -> None:
    """After `lazy import a.b.c`, the package has no placeholder for `b`; only a list of Python's names it."""
    prefix = f"{vars(package).get('__name__')}.{name}."
    pending = list(vars(sys)["lazy_modules"])
    if prefix not in _failed and any(f"{module}.".startswith(prefix) for module in pending):
        try:
            getattr(package, name)
        except (Exception, SystemExit):
            _failed.add(prefix)


def _resolved(namespace: Mapping[str, Any], name: str) -> Any:
    value: Any = namespace.get(name)
    if not is_lazy(value) or value in _failed:
        return value
    try:
        imported = value.resolve()
    except (Exception, SystemExit):  # a call that uses the name gets the error
        _failed.add(value)
        return value
    if namespace.get(name) is value:
        cast("dict[str, Any]", namespace)[name] = imported
    return imported


def module_behind(lazy: object) -> str:
    """Return the module that the statement of a placeholder names."""
    return _import_of(lazy)[0]


def statement_of(lazy: object) -> str:
    """Return a statement that makes an equal placeholder."""
    module, taken, is_from = _import_of(lazy)
    if is_from:
        return f"lazy from {module} import {taken}"
    return f"lazy import {module} as {taken}" if taken else f"lazy import {module}"


def _import_of(lazy: object) -> tuple[str, str, bool]:
    """Return the module of a placeholder, the name taken from it or "", and whether `from` takes that.

    Only the garbage collector sees these parts. A placeholder holds a module's name and the list after
    `import`, or else another placeholder and an attribute of that.
    """
    parts = gc.get_referents(lazy)
    name = next(part for part in parts if type(part) is str)
    for parent in filter(is_lazy, parts):
        module, _, is_from = _import_of(parent)
        return module, name, is_from
    return name, "", tuple in map(type, parts)


def placeholder(statement: str, module: str) -> object:  # noqa: ARG001
    """Return what a lazy import binds. `module` is there for `imported_names`, which reads the pickle."""
    names: dict[str, object] = {}
    exec(statement, names)
    return next(filter(is_lazy, names.values()))
