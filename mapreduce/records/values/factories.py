"""Factories of defaultdicts that have no name, such as `lambda: [0, 0]` or `partial(defaultdict, int)`.

Code never travels with data.  But a factory that uses only literals and standard containers returns an equal
value at every call.  That value travels instead, and the new factory returns copies of it.
"""

from __future__ import annotations

import collections
from dataclasses import dataclass
from functools import partial
from types import CodeType, FunctionType
from typing import Any, cast

from mapreduce.records.values.keeping import keep
from mapreduce.records.values.kinds import FACTORIES, PLAIN_KINDS

_CONTAINERS = (*FACTORIES.values(), collections.defaultdict, collections.deque)


@dataclass(frozen=True)
class Copies:
    """A factory that returns copies of one value."""

    value: Any

    def __call__(self) -> Any:
        """Return a new copy."""
        return keep(self.value)


def constant_of(factory: Any) -> list[Any]:
    """Return [the value] that a factory always returns; [] if it may vary or cannot be sent."""
    if not _is_constant(factory):
        return []
    try:
        return [keep(factory())]
    except Exception:  # the job may never call this factory, so it must not fail here
        return []


def _is_constant(thing: Any) -> bool:
    kind = type(thing)
    if kind is partial:
        return all(map(_is_constant, (thing.func, *thing.args, *thing.keywords.values())))
    if kind is FunctionType:
        if thing.__closure__ or thing.__defaults__ or thing.__kwdefaults__:
            return False
        return all(_names_container(name, thing) for name in _names_in(thing.__code__))
    return kind is Copies or kind in PLAIN_KINDS or _is_container(thing)


def _names_in(code: CodeType) -> set[str]:
    """Return the global names and attributes that code uses, nested functions included."""
    return set(code.co_names).union(
        *(_names_in(inner) for inner in code.co_consts if type(inner) is CodeType)
    )


def _names_container(name: str, function: FunctionType) -> bool:
    for scope in (function.__globals__, cast("Any", function).__builtins__, vars(collections)):
        if name in scope:
            return scope[name] is collections or _is_container(scope[name])
    return False


def _is_container(thing: Any) -> bool:
    return type(thing) is type and thing in _CONTAINERS
