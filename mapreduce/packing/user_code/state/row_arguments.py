"""Which arguments of the user's functions get a row, or the parts that it is unpacked into.

A task fills the required positional arguments of the function that it was given. Any other caller may pass
anything, so a function that the user's code also names has no such arguments.

Shell: looks at the user's functions.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from inspect import getattr_static
from types import FunctionType, MethodType

from mapreduce.instances import is_mapper_class
from mapreduce.packing.user_code.state.reach import Reach


def row_arguments(given: Iterable[object], found: Reach) -> dict[FunctionType, set[str]]:
    """Return those arguments for each function behind the callables that a task was given."""
    # The given callables have no role, and `__call__` is an attribute of its class.
    named = [one.value for one in found.named if one.role and not one.name.endswith(".__call__")]
    called_by_user = {function for function, _ in filter(None, map(_called, named))}
    arguments: dict[FunctionType, set[str]] = {}
    for function, names in filter(None, map(_called, given)):
        if function not in called_by_user:
            arguments[function] = arguments.get(function, set(names)).intersection(names)
    return arguments


def _called(value: object) -> tuple[FunctionType, list[str]] | None:
    """Return the function that a call of a value runs, and the arguments that the caller must fill."""
    kind = type(value)
    if kind is FunctionType:
        assert isinstance(value, FunctionType)
        code = value.__code__
        return value, list(code.co_varnames[: code.co_argcount - len(value.__defaults__ or ())])
    if issubclass(kind, partial):
        assert isinstance(value, partial)
        if is_mapper_class(value.func):  # the arguments are those of its constructor
            return _called(value.func)
        return _without(_called(value.func), len(value.args), value.keywords)
    if kind is MethodType:
        assert isinstance(value, MethodType)
        return _without(_called(value.__func__), 1)
    method = getattr_static(value if issubclass(kind, type) else kind, "__call__", None)
    return _without(_called(method), 1) if type(method) is FunctionType else None


def _without(
    called: tuple[FunctionType, list[str]] | None, count: int, keywords: Iterable[str] = ()
) -> tuple[FunctionType, list[str]] | None:
    """Leave out the arguments that are bound: the first `count`, and the keywords."""
    if called is None:
        return None
    function, names = called
    return function, [name for name in names[count:] if name not in keywords]
