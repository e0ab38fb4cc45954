"""Sends the globals that a program has changed in its own modules along with a step.

Functions of `__main__` travel with the values of their globals. Those of other modules travel by name, and
each worker imports the module again, so it would not see what a loop has assigned since.

Sending all globals would replace what a module computes for its machine. So a global is sent only if a
function of the step uses it, it holds data, and either a function of its module declares it `global`, or
the module gives it one constant and it has had another value.

Shell: reads the source of modules, and sets their globals.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from functools import lru_cache, partial
from importlib import import_module
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any

from mapreduce.errors import BadValue
from mapreduce.loading.code import MAIN, is_users_module
from mapreduce.stored_by_name import stored_by_name
from mapreduce.values.keeping import keep

__all__ = ["ChangedGlobals", "changed_globals"]

# Once changed, always sent: a warm worker may hold the other value.
_reassigned: set[tuple[str, str]] = set()


@stored_by_name()
@dataclass(frozen=True, slots=True)
class ChangedGlobals:
    """A step's `setup`. It sets each (module, name, value) once, so that tasks may fill caches there."""

    values: tuple[tuple[str, str, Any], ...]
    done: list[int] = field(default_factory=list, compare=False)

    def __call__(self) -> None:
        if os.getpid() not in self.done:
            for module, name, value in self.values:
                setattr(import_module(module), name, value)
            self.done.append(os.getpid())


def changed_globals(functions: Iterable[Any]) -> ChangedGlobals | None:
    """Return the changed globals that these functions can reach; None if there are none."""
    found: dict[tuple[str, str], Any] = {}
    waiting = list(functions)
    seen: dict[int, Any] = {}
    while waiting:
        if id(one := waiting.pop()) in seen:
            continue
        seen[id(one)] = one
        waiting += _parts(one)
        for module, name, value in _globals_of(one) if isinstance(one, FunctionType) else ():
            waiting.append(value)
            if _is_changed(module, name, value):
                with suppress(BadValue, RecursionError):  # no data: a model that workers load themselves
                    keep(value)
                    found[module, name] = value
    return ChangedGlobals(tuple((*place, found[place]) for place in sorted(found))) if found else None


def _is_own(module: Any) -> bool:
    return isinstance(module, str) and (module == MAIN or _is_users(module))


_is_users = lru_cache(maxsize=1024)(is_users_module)


def _parts(value: Any) -> list[Any]:
    """Return the functions and classes that calling a value may lead to."""
    if isinstance(value, partial):
        return [value.func]
    if isinstance(value, MethodType | staticmethod | classmethod):
        return [value.__func__, getattr(value, "__self__", None)]
    if isinstance(value, type):
        return [*vars(value).values(), *value.__bases__] if _is_own(value.__module__) else []
    parts = [type(value), getattr(value, "__dict__", {}).get("__wrapped__")]
    for cell in value.__closure__ or () if isinstance(value, FunctionType) else ():
        with suppress(ValueError):  # not assigned yet
            parts.append(cell.cell_contents)
    return parts


def _globals_of(function: FunctionType) -> Iterator[tuple[str, str, Any]]:
    """Yield (module, name, value) of the globals that a user's function names, also as `module.name`."""
    if not _is_own(function.__globals__.get("__name__")):
        return
    names, spaces = list(_names(function.__code__)), [function.__globals__]
    for space in spaces:
        for name in filter(space.__contains__, names):
            value = space[name]
            if not isinstance(value, ModuleType):
                yield space["__name__"], name, value
            elif _is_own(value.__name__) and not any(vars(value) is known for known in spaces):
                spaces.append(vars(value))


def _names(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names(constant)


def _is_changed(module: str, name: str, value: Any) -> bool:
    file = getattr(sys.modules.get(module), "__file__", None)
    if file is None or sys.modules[module] is sys.modules[MAIN]:
        return False
    try:
        declared, constants = _assignments(file, os.stat(file).st_mtime_ns)
    except (OSError, SyntaxError, ValueError):  # it has no source
        return False
    if name in constants and (type(value) is not type(constants[name]) or value != constants[name]):
        _reassigned.add((module, name))
    return name in declared or (module, name) in _reassigned


@lru_cache(maxsize=256)
def _assignments(file: str, _version: int) -> tuple[set[str], dict[str, Any]]:
    """Return the names that a module declares `global`, and those to which it only assigns a constant."""
    import ast

    with open(file, "rb") as source:
        tree = ast.parse(source.read())
    declared = {name for node in ast.walk(tree) if isinstance(node, ast.Global) for name in node.names}
    stores: Counter[str] = Counter()
    constants = {}
    for statement in tree.body:
        match statement:
            case ast.FunctionDef() | ast.ClassDef():
                continue
            case (
                ast.Assign(targets=[ast.Name(id=name)], value=ast.Constant(value=value))
                | ast.AnnAssign(target=ast.Name(id=name), value=ast.Constant(value=value))
            ):
                constants[name] = value
        stores.update(
            node.id
            for node in ast.walk(statement)
            if isinstance(node, ast.Name) and type(node.ctx) is ast.Store
        )
    return declared, {name: value for name, value in constants.items() if stores[name] == 1}
