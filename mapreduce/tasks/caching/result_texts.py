"""Shows a stored result as text, without importing or calling anything that its pickle names.

Each class or function of the pickle becomes a `_StandIn`, which only collects what it is given.
"""

from __future__ import annotations

import io
import pickle
from reprlib import Repr
from typing import Any

__all__ = ["text_of"]

MAX_CHARS = 400
_PICKLE_START = pickle.PROTO + bytes([5])


def text_of(pickled: bytes) -> str:
    """Return the shortened `repr` of a result. That of `flat_map` is a list of pickles."""
    try:
        result = _Unpickler(io.BytesIO(pickled)).load()
        if type(result) is list and all(
            type(one) is bytes and one.startswith(_PICKLE_START) for one in result
        ):
            result = [_Unpickler(io.BytesIO(one)).load() for one in result]
        text = _Brief().repr(result)
    except Exception:  # a `_StandIn` lacks something of its class
        return f"<{len(pickled):,} bytes>"
    return text if len(text) <= MAX_CHARS else text[: MAX_CHARS - 1] + "…"


class _StandIn:
    """Subclasses bear the name of what they stand for."""

    parts: list[Any]

    def __new__(cls, *given: Any, **named: Any) -> _StandIn:
        made = super().__new__(cls)
        made.parts = [*given, named] if named else list(given)
        return made

    def __setstate__(self, state: Any) -> None:
        self.parts.append(
            state.get("__dict__", state) if type(state) is dict else state
        )  # as pydantic has it

    def __setitem__(self, key: Any, value: Any) -> None:
        self.parts.append((key, value))

    def extend(self, items: Any) -> None:
        self.parts += items


class _Unpickler(pickle.Unpickler):
    def find_class(self, _module_name: str, global_name: str, /) -> Any:
        return type(global_name.rpartition(".")[2], (_StandIn,), {})

    def persistent_load(self, pid: str) -> Any:
        return self.find_class("", pid)


class _Brief(Repr):
    def __init__(self) -> None:
        super().__init__()
        self.maxstring = self.maxother = MAX_CHARS  # `Repr` cuts single values at this length.
        # It shows so many items and levels of containers.
        self.maxlist = self.maxtuple = self.maxdict = self.maxset = self.maxlevel = 10

    def repr1(self, x: Any, level: int) -> str:
        if isinstance(x, _StandIn):
            return f"{type(x).__name__}({super().repr1(x.parts, level)[1:-1]})"
        return x.__name__ if isinstance(x, type) else super().repr1(x, level)
