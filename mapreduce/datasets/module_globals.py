"""Sends the globals that a program has changed in its own modules along with a step.

Functions of `__main__` travel with the values of their globals. Those of other modules travel by name, and
each worker imports the module again, so it would not see what a loop has assigned since.

Sending all globals would replace what a module computes for its machine. So a global is sent only if a
function of the step uses it, it holds data, and either a function of its module declares it `global`, or
the module gives it one literal, such as `0.5` or `{}`, and it has had another value since, also by a change
in place. A name from `from module import name` is judged as it is in that module.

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
from typing import Any, NamedTuple

from mapreduce.equality import equal_values
from mapreduce.errors import BadValue
from mapreduce.loading.code import MAIN, is_users_module
from mapreduce.stored_by_name import stored_by_name
from mapreduce.values.keeping import keep

__all__ = ["ChangedGlobals", "changed_globals"]

_FILLING_METHODS = frozenset({"add", "append", "extend", "insert", "setdefault", "update"})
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
        return [value.func, *value.args, *value.keywords.values()]
    if isinstance(value, MethodType | staticmethod | classmethod):
        return [value.__func__, getattr(value, "__self__", None)]
    if isinstance(value, type):
        return [*vars(value).values(), *value.__bases__] if _is_own(value.__module__) else []
    parts = [type(value), getattr(value, "__dict__", {}).get("__wrapped__")]
    if isinstance(value, FunctionType):
        parts += [*(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values()]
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


def _is_changed(module: str, name: str, value: Any, followed: tuple[str, ...] = ()) -> bool:
    file = getattr(sys.modules.get(module), "__file__", None)
    if file is None or sys.modules[module] is sys.modules[MAIN] or module in followed or not _is_own(module):
        return False
    try:
        source = _assignments(file, sys.modules[module].__package__, os.stat(file).st_mtime_ns)
    except (OSError, SyntaxError, ValueError, ImportError):  # it has no source
        return False
    if name in source.literals:
        literal = source.literals[name]
        if type(value) is not type(literal) or not equal_values(value, literal):
            _reassigned.add((module, name))
    elif name in source.imported and _is_changed(*source.imported[name], value, (*followed, module)):
        return True
    return name in source.declared or (module, name) in _reassigned


class _Assignments(NamedTuple):
    """What the source of a module does to its globals.

    Attributes:
        declared: the names that a function declares `global`.
        literals: the values of those that get one literal, which the module's top level does not change.
        imported: (module, name) of those that it only imports from another.
    """

    declared: set[str]
    literals: dict[str, Any]
    imported: dict[str, tuple[str, str]]


@lru_cache(maxsize=256)
def _assignments(file: str, package: str | None, _version: int) -> _Assignments:
    import ast
    from importlib.util import resolve_name

    with open(file, "rb") as source:
        tree = ast.parse(source.read())
    declared = {name for node in ast.walk(tree) if isinstance(node, ast.Global) for name in node.names}
    stores: Counter[str] = Counter()
    literals: dict[str, Any] = {}
    imported: dict[str, tuple[str, str]] = {}
    for statement in tree.body:
        match statement:
            case ast.FunctionDef() | ast.ClassDef():
                continue
            case (
                ast.Assign(targets=[ast.Name(id=name)], value=value)
                | ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value)
            ):
                with suppress(ValueError, TypeError):
                    literals[name] = ast.literal_eval(value)
            case ast.ImportFrom(module=module, names=names, level=level):
                origin = resolve_name("." * level + (module or ""), package)
                imported |= {one.asname or one.name: (origin, one.name) for one in names}
        for node in ast.walk(statement):
            match node:
                case ast.Name(id=name, ctx=ast.Store()):
                    stores[name] += 1
                case ast.Subscript(value=ast.Name(id=name), ctx=ast.Store()):
                    stores[name] += 1
                case ast.Attribute(value=ast.Name(id=name), attr=method) if method in _FILLING_METHODS:
                    stores[name] += 1
    return _Assignments(
        declared,
        {name: value for name, value in literals.items() if stores[name] == 1},
        {name: origin for name, origin in imported.items() if not stores[name]},
    )
