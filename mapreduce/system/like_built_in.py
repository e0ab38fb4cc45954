"""The base of the objects that we put in place of functions such as `open` and `os.stat`.

A plain function would show: it becomes a method in a class, and is missing from `os.supports_fd`. Tools also
inspect the living `builtins`. pylint skips all its checks of `open` unless `inspect.isbuiltin` accepts it.

Shell: calls the function that it stands for.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import update_wrapper
from types import BuiltinFunctionType
from typing import Any


class LikeBuiltIn:
    """Passes for the function that it wraps, except with `type` and `is`. A subclass extends `__call__`."""

    def __init__(self, function: Callable[..., Any]) -> None:
        update_wrapper(self, function, updated=())
        self._function = function
        if isinstance(function, BuiltinFunctionType):
            self.__self__ = function.__self__
            self.__text_signature__ = getattr(function, "__text_signature__", None)

    def __call__(self, /, *given: Any, **named: Any) -> Any:
        return self._function(*given, **named)

    # `isinstance` asks for this. A Python function is not imitated, since picklers would take it apart.
    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return BuiltinFunctionType if isinstance(self._function, BuiltinFunctionType) else type(self)

    # For `os.stat in os.supports_fd`.
    def __eq__(self, other: object) -> bool:
        return other is self or self._function == other

    def __hash__(self) -> int:
        return hash(self._function)

    def __reduce__(self) -> str | tuple[Any, ...]:
        return self._function.__name__

    def __repr__(self) -> str:
        return repr(self._function)
