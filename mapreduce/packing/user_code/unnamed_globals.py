"""The globals of a script that its functions can find only by `globals()`.

A script's function travels with the globals that it names, and a constant key of `globals()` names one too.
Of a computed key nothing is known. Then the script's code and its small, plain values travel. The others may
hold secrets, or take long to send. An `Unsent` stands for each, and fails the task that uses it.

Shell: runs the `__reduce__` of objects.
"""

from __future__ import annotations

import dis
import re
from contextvars import ContextVar
from types import CodeType, FunctionType, ModuleType
from typing import Any, NoReturn

from mapreduce.errors import JobDefinitionError
from mapreduce.packing.user_code.state.bytecode import Uses, nested, uses_of
from mapreduce.packing.user_code.state.definitions import module_of
from mapreduce.packing.user_code.state.reach import Walk
from mapreduce.packing.user_code.state.script_code import running_frames
from mapreduce.packing.user_code.trial_pickles import is_small_and_public, small_pickle
from mapreduce.system.masks import secrets_among

MAX_UNNAMED_BYTES = 256 << 10
# Plain values consist of these modules' objects, and so do functions and classes.
_OF_PLAIN = {"builtins", "collections", "datetime", "decimal", "pathlib", "re"}
_OF_CODE = {"_abc", "abc", "dataclasses", "enum", "functools", "typing"}
# In `_outline`, G is `globals()`, K a constant, I `in`, S a subscript, W a write to one, and C a call.
_LETTERS = {"LOAD_CONST": "K", "CONTAINS_OP": "I", "BINARY_SUBSCR": "S", "STORE_SUBSCR": "W", "CALL": "C"}
_WITH_CONSTANT = re.compile(r"KGCI|GCK[SW]|GCgK{1,2}C")

_is_trying = ContextVar("one global is being pickled on trial", default=False)


class Unsent:
    """Stands for a global that has stayed with the script."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __getattr__(self, attribute: str) -> Any:
        if attribute.startswith("_"):  # pickle and the watch of state ask for such names
            raise AttributeError(attribute)
        self._refuse()

    def _refuse(self, *_: object, **__: object) -> NoReturn:
        raise JobDefinitionError(
            f"globals() has found {self._name!r}, which was not sent, since it is no small, plain value, "
            "or holds a secret: name it in your function, or move it into a module"
        )

    __bool__ = __bytes__ = __call__ = __contains__ = __enter__ = __eq__ = __float__ = __format__ = _refuse
    __fspath__ = __getitem__ = __index__ = __iter__ = __len__ = __repr__ = __setitem__ = _refuse
    __hash__ = object.__hash__


class _ByNames(Walk):
    """Follows only what code names, as its pickle does."""

    def uses(self, code: CodeType) -> Uses:
        uses = uses_of(code)
        return uses._replace(paths=tuple(path for path in uses.paths if path != ("globals",)))


def unnamed_globals(function: FunctionType) -> tuple[dict[str, Any], list[Unsent]]:
    """Return the globals that travel with a function which calls `globals()`, and what stands for others."""
    script = function.__globals__
    outline = " ".join(map(_outline, nested(function.__code__)))
    loads_lazily = "GCI" in outline and "W" in outline  # it assigns what it misses
    if loads_lazily or _is_trying.get():
        return {}, []
    named = uses_of(function.__code__).texts
    has_computed_keys = "G" in _WITH_CONSTANT.sub("", outline)
    names = [name for name in script if name in named or (has_computed_keys and not name.startswith("__"))]
    trying = _is_trying.set(True)
    try:
        sent = {
            name: script[name]
            for name in names
            if _is_plain(name, script[name]) or (not has_computed_keys and small_pickle(script[name]))
        }
    finally:
        _is_trying.reset(trying)
    return sent, [Unsent(name) for name in names if name not in sent]


def _outline(code: CodeType) -> str:
    """Return a letter for each instruction that matters; g is the method `get`."""
    letters = []
    for step in dis.get_instructions(code):
        if step.opname in ("LOAD_GLOBAL", "LOAD_METHOD", "LOAD_ATTR") and step.argval in ("globals", "get"):
            letters.append("G" if step.argval == "globals" else "g")
        elif step.opname not in ("EXTENDED_ARG", "PRECALL", "PUSH_NULL"):
            is_subscript = (step.opname, step.argrepr) == ("BINARY_OP", "[]")  # since Python 3.14
            letters.append("S" if is_subscript else _LETTERS.get(step.opname, "."))
    return "".join(letters)


def _is_plain(name: str, value: object) -> bool:
    """Whether a global, and all that it leads to, is code or a small, plain value without a secret."""
    is_running = type(value) is FunctionType and any(
        frame.f_code is value.__code__ for frame in running_frames()
    )
    if isinstance(value, ModuleType) or is_running or not is_small_and_public(value, MAX_UNNAMED_BYTES):
        return False
    found = _ByNames().run([("", value)])
    if secrets_among({name: value} | {one.name: one.value for one in found.named if one.name}):
        return False
    kinds = (kind for kind in found.copied_types if not issubclass(kind, type))
    return all(module_of(kind).partition(".")[0] in _OF_PLAIN | _OF_CODE for kind in kinds)
