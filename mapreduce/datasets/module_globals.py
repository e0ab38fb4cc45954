"""Sends the globals that a program has changed in its own modules along with a step.

Functions of `__main__` travel with the values of their globals. Those of other modules travel by name, and
each worker imports the module again, so it would not see what a loop has assigned since.

Sending all globals would replace what a module computes for its machine. So a global, or an attribute of a
class, is sent only if a function of the step names it and the program has changed it, also in place:

=================================================  ========================================================
it holds data, and a function declares it          changed
`global`
the module gives it one literal, such as `{}`      changed once it has had another value
it is what a `def`, `class` or `import` made       unchanged; `from module import name` is judged there
it holds no data, and the step assigns it itself   not sent: a model that each worker loads
anything else                                      compared with a new import
                                                   (`mapreduce.datasets.imported_values`)
=================================================  ========================================================

A changed value that cannot be sent gets a warning.

Shell: reads the source of modules, and sets their globals.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum
from functools import lru_cache, partial, reduce
from importlib import import_module
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from mapreduce.equality import equal_values
from mapreduce.errors import BadValue
from mapreduce.loading.code import MAIN, is_users_module, packed_value
from mapreduce.stored_by_name import stored_by_name
from mapreduce.values.keeping import keep

__all__ = ["ChangedGlobals", "changed_globals", "reached"]

Place = tuple[str, str]

MAX_OBJECT_BYTES = 16 << 20  # of a value that is no data, such as a model
MAX_SEARCHED_ITEMS = 1_000  # of a container that may hold functions
_FILLING_METHODS = frozenset({"add", "append", "extend", "insert", "setdefault", "update"})
# Once changed, always sent: a warm worker may hold the other value.
_reassigned: set[Place] = set()  # differing from their literal
_differing: set[Place] = set()  # from a new import
_warned: set[str] = set()


@stored_by_name()
@dataclass(frozen=True, slots=True)
class ChangedGlobals:
    """A step's `setup`. It sets each (module, name, value) once, so that tasks may fill caches there."""

    values: tuple[tuple[str, str, Any], ...]
    done: list[int] = field(default_factory=list, compare=False)

    def __call__(self) -> None:
        if os.getpid() not in self.done:
            for module, name, value in self.values:
                *holders, last = name.split(".")
                setattr(reduce(getattr, holders, import_module(module)), last, value)
            self.done.append(os.getpid())


def changed_globals(functions: Iterable[Any], tell: Callable[[str], object] | None) -> ChangedGlobals | None:
    """Return the changed globals that these functions can reach; None if there are none.

    Args:
        functions: of one step.
        tell: gets warnings. None: judge by the source alone, because tasks run here or repeat the program.
    """
    own, values = reached(functions)
    found: dict[Place, Any] = {}
    doubtful: dict[Place, Any] = {}
    for place, value in values.items():
        is_changed = _is_changed(*place, value)
        if is_changed and _is_data(value):
            found[place] = value
        elif is_changed is not False and not (is_changed and _assigns(own, place)):
            doubtful[place] = value
    if doubtful and tell is not None:
        from mapreduce.datasets.imported_values import changed_since_import

        warn = partial(_warn, tell)
        _differing.update(changed_since_import(doubtful, warn))
        for place in sorted(_differing.intersection(doubtful)):
            if problem := _why_not_sent(doubtful[place]):
                warn(place, f"was changed, but workers do not see that: {problem}")
            else:
                found[place] = doubtful[place]
    return ChangedGlobals(tuple((*place, found[place]) for place in sorted(found))) if found else None


def reached(functions: Iterable[Any]) -> tuple[list[FunctionType], dict[Place, Any]]:
    """Return the functions that calling these may lead to, and what the user's among them name in modules."""
    values: dict[Place, Any] = {}
    waiting = list(functions)
    seen: dict[int, Any] = {}
    while waiting:
        if id(one := waiting.pop()) in seen:
            continue
        seen[id(one)] = one
        waiting += _parts(one)
        for module, name, value in _globals_of(one) if isinstance(one, FunctionType) else ():
            waiting.append(value)
            values[module, name] = value
    found = [one for one in seen.values() if isinstance(one, FunctionType)]
    names = {name for one in found for name in _names(one.__code__) if not name.startswith("__")}
    for kind in seen.values():
        if isinstance(kind, type) and _is_own(kind.__module__) and _is_found_by_name(kind):
            for name in () if issubclass(kind, Enum) else names.intersection(vars(kind)):
                if isinstance(value := vars(kind)[name], FunctionType) or not hasattr(type(value), "__get__"):
                    values[kind.__module__, f"{kind.__qualname__}.{name}"] = value
    return found, values


def _is_found_by_name(kind: type) -> bool:
    """Whether a worker can find a class. It cannot after `Row = namedtuple("Record", ...)`, for example."""
    found: Any = sys.modules.get(kind.__module__)
    for name in kind.__qualname__.split("."):
        found = getattr(found, "__dict__", {}).get(name)
    return found is kind


def _is_data(value: Any) -> bool:
    try:
        keep(value)
    except (BadValue, RecursionError):
        return False
    return True


def _why_not_sent(value: Any) -> str:
    try:
        if _is_data(value) or len(packed_value(value)) <= MAX_OBJECT_BYTES:
            return ""
    except Exception as error:  # whatever the object's own code raises
        return str(error)
    return f"it is larger than {MAX_OBJECT_BYTES >> 20} MiB"


def _assigns(functions: Iterable[FunctionType], place: Place) -> bool:
    import dis

    return any(
        (step.opname, step.argval) == ("STORE_GLOBAL", place[1])
        for function in functions
        if function.__globals__.get("__name__") == place[0]
        for step in dis.get_instructions(function)
    )


def _warn(tell: Callable[[str], object], place: Place, problem: str) -> None:
    if (text := f"{'.'.join(place)} {problem}") not in _warned:
        _warned.add(text)
        tell(f"warning: {text}; if they need this program's value, pass it as an argument")


def _is_own(module: Any) -> bool:
    return isinstance(module, str) and (module == MAIN or _is_users(module))


@lru_cache(maxsize=1024)
def _is_users(module: str) -> bool:
    return module.partition(".")[0] not in sys.stdlib_module_names and is_users_module(module)


def _parts(value: Any) -> list[Any]:
    """Return the functions and classes that calling a value may lead to."""
    if isinstance(value, partial):
        return [value.func, *value.args, *value.keywords.values()]
    if isinstance(value, MethodType | staticmethod | classmethod):
        return [value.__func__, getattr(value, "__self__", None)]
    if isinstance(value, type):
        return [*vars(value).values(), *value.__bases__] if _is_own(value.__module__) else []
    if isinstance(value, property):
        return [value.fget]
    parts = [type(value), getattr(value, "__dict__", {}).get("__wrapped__")]
    held = getattr(value, "__dict__", ()) if _is_own(type(value).__module__) else value
    if isinstance(held, dict | list | tuple) and len(held) <= MAX_SEARCHED_ITEMS:
        items = held.values() if isinstance(held, dict) else held
        parts += [item for item in items if callable(item) or _is_own(type(item).__module__)]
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
    # The modules that it may import itself.
    spaces += [vars(sys.modules[name]) for name in names if name in sys.modules and _is_users(name)]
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


def _is_changed(module: str, name: str, value: Any, followed: tuple[str, ...] = ()) -> bool | None:
    """Return what the source of the module tells; None if it cannot."""
    file = getattr(sys.modules.get(module), "__file__", None)
    if file is None or sys.modules[module] is sys.modules[MAIN] or module in followed or not _is_own(module):
        return False
    try:
        source = _assignments(file, sys.modules[module].__package__, os.stat(file).st_mtime_ns)
    except (OSError, SyntaxError, ValueError, ImportError):  # it has no source
        return None
    if name in source.literals:
        literal = source.literals[name]
        if type(value) is not type(literal) or not equal_values(value, literal):
            _reassigned.add((module, name))
    if name in source.declared or (module, name) in _reassigned:
        return True
    if name in source.literals or name.startswith("__"):
        return False
    if name in source.imported:
        origin, there = source.imported[name]
        is_same = getattr(sys.modules.get(origin), there, None) is value
        return _is_changed(origin, there, value, (*followed, module)) if is_same else None
    is_defined = callable(value) and getattr(value, "__qualname__", "") == name
    return False if is_defined and getattr(value, "__module__", "") == module else None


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
            case ast.FunctionDef():
                continue
            case ast.ClassDef(name=kind, body=body):
                for name, value in filter(None, map(_literal, body)):
                    literals[f"{kind}.{name}"] = value
                    stores[f"{kind}.{name}"] += 1
                continue
            case ast.Assign() | ast.AnnAssign():
                literals.update(filter(None, [_literal(statement)]))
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
                case ast.Attribute(value=ast.Name(id=name), attr=attribute):
                    stores[f"{name}.{attribute}"] += 1
    return _Assignments(
        declared,
        {name: value for name, value in literals.items() if stores[name] == 1},
        {name: origin for name, origin in imported.items() if not stores[name]},
    )


def _literal(statement: Any) -> tuple[str, Any] | None:
    """Return the name and the value if a statement assigns a literal."""
    import ast

    match statement:
        case (
            ast.Assign(targets=[ast.Name(id=name)], value=value)
            | ast.AnnAssign(target=ast.Name(id=name), value=ast.expr() as value)
        ):
            with suppress(ValueError, TypeError):
                return name, ast.literal_eval(value)
    return None
