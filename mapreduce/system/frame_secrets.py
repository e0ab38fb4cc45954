"""Finds the secrets that code had at hand when it raised an error, which may quote them.

A key reaches a function in many ways that no variable of the process shows: as an argument, from a file, in a
module of settings. But the frames of the error hold it under a name, if only as the header `Authorization`.

Shell: reads frames. It runs none of the user's code.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from itertools import islice
from types import FrameType, ModuleType

from mapreduce.system.masks import MOST_CHARS
from mapreduce.system.secret_names import MERE_KEY, holds_secret, is_marked, looks_issued

MOST_ERRORS = 8  # of a chain
MOST_FRAMES = 64  # of each error
MOST_ENTRIES = 64  # of a dict, which may be a large table
DICT_LEVELS = 2
_OURS = ("mapreduce.", "p2p.")
_CO_OPTIMIZED = 1
_UNSHARED_REFERENCES = 3  # with more, the code has stored its `locals()`


def secrets_at(error: BaseException) -> list[str]:
    """Return the secrets in the locals of an error's frames, and in the globals that their code names."""
    if isinstance(error, MemoryError):
        return []
    return [
        secret
        for frame in _frames(error)
        if not str(frame.f_globals.get("__name__")).startswith(_OURS)
        for name, value in _named_in(frame)
        for secret in _secrets(name, value, DICT_LEVELS)
    ]


def _frames(error: BaseException | None) -> Iterator[FrameType]:
    for _ in range(MOST_ERRORS):
        if error is None:
            return
        trace = error.__traceback__
        for _ in range(MOST_FRAMES):
            if trace is None:
                break
            yield trace.tb_frame
            trace = trace.tb_next
        error = error.__context__ if error.__cause__ is None else error.__cause__


def _named_in(frame: FrameType) -> list[tuple[str, object]]:
    names = frame.f_code.co_names
    named = [(name, frame.f_globals.get(name)) for name in names]
    if frame.f_code.co_flags & _CO_OPTIMIZED:
        own = frame.f_locals
        named += own.items()
        # Before Python 3.13 this is a copy, which would keep the values after `frame.clear()`.
        if type(own) is dict and sys.getrefcount(own) <= _UNSHARED_REFERENCES:
            own.clear()
    modules = [vars(value) for _, value in named if type(value) is ModuleType]
    return named + [(name, module[name]) for module in modules for name in names if name in module]


def _secrets(name: object, value: object, levels: int) -> Iterator[str]:
    if type(value) is dict and levels:
        for entry in list(islice(value.items(), MOST_ENTRIES)):
            yield from _secrets(*entry, levels - 1)
    if type(name) is not str or type(value) is not str or len(value) > MOST_CHARS or not is_marked(name):
        return
    if re.search(MERE_KEY, name) and not name.isupper():  # a row's key may be an id, or a hash
        return
    if holds_secret(name, value):
        yield from [value] if "passw" in name.lower() else filter(looks_issued, value.split())
