"""Tells from a function's bytecode whether it can return anything but None.

Calls cannot show that: a function that drops some groups may have met only those. An instruction that is not
known here counts as a value, so a new version of Python can hide a mistake, but cannot invent one.
"""

from __future__ import annotations

import dis
import inspect
from functools import lru_cache, partial
from itertools import pairwise
from types import CodeType, FunctionType, MethodType
from typing import Any

_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR


def can_only_return_none(function: Any) -> bool:
    """Whether a callable returns, and only ever None. A class stands for its instances."""
    while isinstance(function, partial | MethodType):
        function = function.func if isinstance(function, partial) else function.__func__
    if not isinstance(function, FunctionType):
        function = (function if isinstance(function, type) else type(function)).__call__
    return isinstance(function, FunctionType) and _returns_only_none(function.__code__)


@lru_cache(maxsize=256)
def _returns_only_none(code: CodeType) -> bool:
    if code.co_flags & _RESUMABLE:
        return False
    pairs = pairwise(dis.get_instructions(code))
    returns = [_gives_none(before, one) for before, one in pairs if one.opname.startswith("RETURN_")]
    return bool(returns) and all(returns)


def _gives_none(before: dis.Instruction, returning: dis.Instruction) -> bool:
    if returning.opname == "RETURN_CONST":  # Python 3.12 and 3.13
        return returning.argval is None
    if returning.opname != "RETURN_VALUE" or returning.is_jump_target:  # as in `return table or None`
        return False
    return before.opname in ("LOAD_CONST", "LOAD_COMMON_CONSTANT") and before.argrepr == "None"
