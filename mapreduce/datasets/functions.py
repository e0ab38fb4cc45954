"""A user's function in a dataset: how it is called, and where it was written.

Functions read their globals and closures when the dataset runs, as Python's own do. That is what a loop over
changing parameters needs. It is wrong when one lambda is defined several times with a loop variable, as all
copies would see the last value, so `Definition` refuses that.

Shell: looks at the caller's frames.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from types import CodeType, FunctionType
from typing import Any, ClassVar
from weakref import WeakValueDictionary

from mapreduce.equality import equal_values
from mapreduce.errors import JobDefinitionError
from mapreduce.instances import instance_of, is_mapper_class
from mapreduce.job import batch_kind
from mapreduce.loading.user_frames import begins_users, near_path
from mapreduce.stored_by_name import stored_by_name
from mapreduce.values.columns import short_repr

__all__ = ["Call", "Definition", "caller"]


def caller() -> str:
    """Return the user's line that is running, such as "clean.py, line 12"."""
    frame = sys._getframe(1)
    while frame.f_back is not None and not begins_users(frame.f_code.co_filename):
        frame = frame.f_back
    return f"{near_path(frame.f_code.co_filename)}, line {frame.f_lineno}"


@stored_by_name()
@dataclass(frozen=True, slots=True)
class Call:
    """A function, and the method of `Dataset` that it was given to.

    Attributes:
        method: such as "flat_map".
        function: or a class of callables, which is built once in each process.
        arguments: 1, or the length of the tuples that it gets unpacked.
        where: the user's line that called the method.
    """

    method: str
    function: Callable[..., Any]
    arguments: int = 1
    where: str = ""

    __not_fingerprinted__: ClassVar[tuple[str, ...]] = ("where",)

    @classmethod
    def of(cls, method: str, function: Any, *, unpacks: bool = True) -> Call:
        """Check a function, or raise `JobDefinitionError`."""
        if not callable(function):
            raise JobDefinitionError(f"{method}({short_repr(function)}): expected a function")
        if inspect.iscoroutinefunction(function):
            raise JobDefinitionError(f"{method}: the function is async; call it with asyncio.run in another")
        if unpacks and batch_kind(function) is not None:
            raise JobDefinitionError(f"{method} passes single rows; give a @batch function to map_batches")
        count = _required_arguments(function)
        if count is None or (count > 1 and not unpacks):
            shape = "a row, or one argument for each part of a tuple" if unpacks else "one argument"
            raise JobDefinitionError(f"{method}: {getattr(function, '__name__', function)} must take {shape}")
        return cls(method, function, count, caller())

    def __str__(self) -> str:
        return f"{self.method}({getattr(self.function, '__name__', type(self.function).__name__)})"

    @property
    def place(self) -> str:
        """What errors call it."""
        return f"{self} at {self.where}"

    def prepared(self) -> Callable[[Any], Any]:
        """Return a function of one argument. Call this in the task."""
        function: Callable[..., Any] = instance_of(self.function)
        count = self.arguments
        if count == 1:
            return function

        def unpacking(row: Any) -> Any:
            # A string or a dict of that length would be unpacked too.
            if not isinstance(row, (tuple, list)) or len(row) != count:
                raise JobDefinitionError(
                    f"{self.place} takes {count} arguments, but the row is {short_repr(row)}"
                )
            return function(*row)

        return unpacking


def _required_arguments(function: Callable[..., Any]) -> int | None:
    """Return the fewest positional arguments, at least 1, that a function accepts; None if it takes none."""
    if is_mapper_class(function):
        is_method = isinstance(inspect.getattr_static(function, "__call__"), FunctionType)
        function = partial(function.__call__, None) if is_method else function.__call__  # type: ignore[operator]
    try:
        signature = inspect.signature(function)
    except (TypeError, ValueError):  # a builtin without a signature
        return 1
    for count in range(1, len(signature.parameters) + 1):
        with suppress(TypeError):
            signature.bind(*[None] * count)
            return count
    return None


class Definition:
    """The values of a function's free variables when it was given to a dataset."""

    _latest: ClassVar[WeakValueDictionary[int, Definition]] = WeakValueDictionary()

    def __init__(self, function: Any, place: str) -> None:
        self._function = function
        self._place = place
        self._values = _free_values(function)
        if self._values:
            self._latest[id(function.__code__)] = self

    def check(self) -> None:
        """Raise `JobDefinitionError` if a variable has changed, and the function was used again since."""
        latest = self._latest.get(id(self._function.__code__)) if self._values else None
        if latest is None or latest is self:
            return
        now = _free_values(self._function)
        for name, then in self._values.items():
            if _differ(then, now.get(name, then)) and _differ(then, latest._values.get(name, then)):
                raise JobDefinitionError(
                    f"{self._place} was used several times while {name!r} changed. Functions read variables "
                    f"when the dataset runs, so each use would see the last value. Bind it, as in "
                    f"lambda row, {name}={name}: …"
                )


def _differ(one: Any, other: Any) -> bool:
    return one is not other and not equal_values(one, other)


def _free_values(function: Any) -> dict[str, Any]:
    if not isinstance(function, FunctionType):
        return {}
    names = function.__globals__
    values = {name: names[name] for name in _global_names(function.__code__) if name in names}
    for name, cell in zip(function.__code__.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # not assigned yet
            values[name] = cell.cell_contents
    return values


def _global_names(code: CodeType) -> Iterator[str]:
    import dis

    yield from (one.argval for one in dis.get_instructions(code) if one.opname == "LOAD_GLOBAL")
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _global_names(constant)
