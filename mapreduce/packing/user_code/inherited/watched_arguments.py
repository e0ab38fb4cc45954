"""A stand-in for `sys.argv` that reports each use."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

# Changes are among them: afterwards the list no longer shows what the task began with.
_WATCHED_METHODS = (
    *("__add__", "__contains__", "__delitem__", "__eq__", "__iadd__", "__iter__", "__len__", "__mul__"),
    *("__ne__", "__repr__", "__reversed__", "__setitem__", "append", "copy", "count", "extend", "index"),
    *("insert", "pop", "remove", "reverse", "sort"),
)


class Reads(Protocol):
    """Receives the reports."""

    def note(self, argv: list[str], *, name: bool = True, arguments: bool = True) -> None:
        """Record a read of the script's name, its arguments or both."""


class WatchedArguments(list[str]):
    """A copy of `argv` that reports to `reads`."""

    def __init__(self, argv: list[str], reads: Reads) -> None:
        super().__init__(argv)
        self.reads = reads

    def __getitem__(self, index: int | slice) -> str | list[str]:  # type: ignore[override]
        skips_name = index == slice(1, None) or (isinstance(index, int) and index > 0)
        self.reads.note(self, name=not skips_name, arguments=index != 0)
        return super().__getitem__(index)

    def __radd__(self, other: list[str]) -> list[str]:
        return other + self.copy()

    def __reduce__(self) -> tuple[object, ...]:
        return list, (self.copy(),)


def _noting(method: Callable[..., object]) -> Callable[..., object]:
    def call(argv: WatchedArguments, *arguments: object, **keywords: object) -> object:
        argv.reads.note(argv)
        return method(argv, *arguments, **keywords)

    return call


for _name in _WATCHED_METHODS:
    setattr(WatchedArguments, _name, _noting(getattr(list, _name)))
