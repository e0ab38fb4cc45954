"""Lets a combiner or reducer of ours handle many groups in one loop.

Where keys have few values, a call for each key costs more than the user's function. Such a function may
therefore come with a *loop*, which takes `(key, values)` groups and yields the pairs of all these calls. It
takes a group only when it needs it, so that an error names the right key. The loop of a combiner yields one
pair for each group.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from types import FunctionType, MethodType
from typing import Any, TypeVar

from mapreduce.records.values.keys import Pair

F = TypeVar("F", bound=Callable[..., object])
Groups = Iterable[tuple[Any, Iterable[Any]]]

_LOOPS: dict[object, Callable[..., Iterator[Pair]]] = {}


def with_loop(loop: Callable[..., Iterator[Pair]]) -> Callable[[F], F]:
    """Give a function its loop. The loop of a method is a method too."""

    def note(function: F) -> F:
        _LOOPS[function] = loop
        return function

    return note


def loop_of(function: object) -> Callable[[Groups], Iterator[Pair]] | None:
    """Return the loop of a combiner or reducer, if it has one."""
    if type(function) is MethodType:
        loop = loop_of(function.__func__)
        return None if loop is None else MethodType(loop, function.__self__)
    return _LOOPS.get(function) if type(function) is FunctionType else None


def only_adds(combiner: object) -> bool:
    """Whether it is the combiner of `reduce_by_key(operator.add)`, which runs no user code on numbers."""
    return getattr(getattr(loop_of(combiner), "__self__", None), "only_adds", False)
