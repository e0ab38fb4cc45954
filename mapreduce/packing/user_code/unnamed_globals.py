"""The globals of a script that its functions can find only by `globals()`.

A script's function travels with the globals that it names. If it calls `globals()`, the others travel too.
But nothing shows that it needs them, so one that is large, holds a secret or cannot be pickled must neither
be sent nor refuse the job. An `Unsent` takes its place, and fails the task that uses it.

Shell: runs the `__reduce__` of objects.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from typing import Any, NoReturn

from mapreduce.errors import JobDefinitionError
from mapreduce.packing.user_code.state.definitions import module_of
from mapreduce.packing.user_code.trial_pickles import is_small_and_public
from mapreduce.packing.user_code.whose_code import OUR_PACKAGES
from mapreduce.system.masks import secrets_among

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
            f"globals() has found {self._name!r}, which was not sent, since it is large, holds a secret or "
            "cannot be pickled: name it in your function, or move it into a module"
        )

    __bool__ = __bytes__ = __call__ = __contains__ = __enter__ = __eq__ = __float__ = __format__ = _refuse
    __fspath__ = __getitem__ = __index__ = __iter__ = __len__ = __repr__ = __setitem__ = _refuse
    __hash__ = object.__hash__


def unnamed_globals(script: Mapping[str, Any]) -> tuple[dict[str, Any], list[Unsent]]:
    """Return those of a script's globals that travel, and what stands for the others."""
    if _is_trying.get():
        return {}, []
    trying = _is_trying.set(True)
    try:
        own = {name: value for name, value in script.items() if not name.startswith("__")}
        sent = {name: value for name, value in own.items() if _can_travel(name, value)}
    finally:
        _is_trying.reset(trying)
    return sent, [Unsent(name) for name in own if name not in sent]


def _can_travel(name: str, value: object) -> bool:
    is_ours = module_of(type(value)).partition(".")[0] in OUR_PACKAGES  # a dataset or a session
    return not (is_ours or secrets_among({name: value})) and is_small_and_public(value)
