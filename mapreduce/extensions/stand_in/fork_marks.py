"""Remembers the user's globals as forked workers have them, to notice what the script changes afterwards.

A mark holds no large value alive, and runs none of the user's code. It looks one level deep.

Shell: looks at the modules of this process.
"""

from __future__ import annotations

import sys
from contextlib import suppress
from itertools import islice
from types import FunctionType, ModuleType, NoneType
from typing import Any

from mapreduce.packing.user_code.state.lazy_imports import is_lazy
from mapreduce.packing.user_code.whose_code import is_users_module, names_of

MAX_MARKED_ITEMS = 1_000
_WITHOUT_ITEMS = frozenset({FunctionType, ModuleType, NoneType, float, int, str, type})  # most globals


class ForkMarks:
    """The marks of the globals in the script and the user's modules, as of now."""

    def __init__(self) -> None:
        modules = filter(is_users_module, list(sys.modules))
        values = {
            (module, name): value for module in modules for name, value in names_of(module).copy().items()
        }
        distinct = {id(value): value for value in values.values()}  # each module holds the built-ins
        # A lazy import has no value yet, and its first use is no change.
        marks = {key: _mark(value) for key, value in distinct.items() if not is_lazy(value)}
        self._marks = {place: marks.get(id(value)) for place, value in values.items()}

    def has_changed(self, module: str, name: str) -> bool:
        """Whether a global that existed then is different now."""
        before = self._marks.get((module, name))
        return before is not None and before != _mark(names_of(module).get(name))


def _mark(value: Any) -> tuple[object, ...]:
    kind = type(value)
    if type(kind) is type and kind in _WITHOUT_ITEMS:  # a metaclass may have its own `__hash__`
        return (_identity(value),)
    content = value
    is_record = kind.__module__ in ("argparse", "types") or is_users_module(str(kind.__module__))
    with suppress(AttributeError, RuntimeError):  # it has only slots, or another thread changes it
        if is_record and not issubclass(kind, type | ModuleType | dict | list | set | tuple):
            content = object.__getattribute__(value, "__dict__")
        for base, items_of in _ITEMS.items():
            if issubclass(type(content), base):
                first = islice(items_of(content), MAX_MARKED_ITEMS)
                return base.__len__(content), hash(tuple(map(_identity, first)))
    return (_identity(value),)


def _identity(value: object) -> object:
    if type(value) in (int, float, complex):
        return (value,)  # a tuple equals itself even if it holds NaN
    return hash(value) if type(value) in (str, bytes) else id(value)


_ITEMS: dict[Any, Any] = {dict: dict.values, list: list.__iter__, set: set.__iter__, tuple: tuple.__iter__}
