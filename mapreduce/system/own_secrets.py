"""The secrets that this process has, and the mask that hides them (`mapreduce.system.masks`).

Shell: reads the variables, arguments and script of this process.
"""

from __future__ import annotations

import os
import re
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from itertools import islice, pairwise
from types import FrameType, ModuleType

from mapreduce.system.masks import MOST_CHARS, MOST_ITEMS, Mask, secrets_among
from mapreduce.system.secret_names import MERE_KEY, holds_secret, is_marked, looks_issued

_SCRIPTS = ("__main__", "__ringreduce_job__")

_blocks_of_hiding: list[tuple[tuple[str, ...], tuple[str, ...]]] = []
_noted: deque[str] = deque(maxlen=16)


def own_secrets() -> list[str]:
    """Return the secrets of this process: in its variables, its arguments, its script, and from `hiding`."""
    found = secrets_among(os.environ)
    found += (secret for _, secrets in list(_blocks_of_hiding) for secret in secrets)
    arguments = [word for word in sys.argv if isinstance(word, str)]
    for word, following in pairwise([*arguments[1 : MOST_ITEMS + 1], ""]):
        name, equals, value = word.partition("=")
        if equals or (name.startswith("--") and not following.startswith("-")):
            found += secrets_among({name: value if equals else following})
    for script in _SCRIPTS:
        for name, value in list(getattr(sys.modules.get(script), "__dict__", {}).items()):
            # In a program, `token` is as often a word of the data.
            is_text = type(name) is str and type(value) is str and len(value) <= MOST_CHARS
            if is_text and holds_secret(name, value) and (looks_issued(value) or "passw" in name.lower()):
                found.append(value)
    return found


@contextmanager
def hiding(variables: Iterable[str] = (), secrets: Iterable[str] = ()) -> Iterator[None]:
    """Within the block, `own_mask` hides these values too, in all threads."""
    block = tuple(variables), tuple(secrets)
    _blocks_of_hiding.append(block)
    try:
        yield
    finally:
        _blocks_of_hiding.remove(block)


def note_secrets(error: BaseException) -> None:
    """Let `own_mask` hide the secrets in an error's frames, which are about to be cleared."""
    _noted.extend(set(secrets_at(error)).difference(_noted.copy()))


def own_mask(variables: Mapping[str, str] | None = None, secrets: Iterable[str] = ()) -> Mask:
    """Return the mask of this process's secrets, and of a job's `--env` and secrets."""
    values = list((variables or {}).values())
    found = [*own_secrets(), *secrets_among(variables or {}), *secrets, *_noted.copy()]
    values += (value for more, _ in list(_blocks_of_hiding) for value in more)
    return _mask_of(frozenset(values), frozenset(found))


def hidden(text: str, error: BaseException | None = None) -> str:
    """Return a text as `own_mask` leaves it. If it describes an error, hide the secrets in its frames too."""
    return own_mask(secrets=() if error is None else secrets_at(error)).text(text)


@lru_cache(maxsize=8)
def _mask_of(variables: frozenset[str], secrets: frozenset[str]) -> Mask:
    return Mask(variables, secrets)


# -- frame secrets --------------------------------------------------------------------------------------
#
# Finds the secrets that code had at hand when it raised an error, which may quote them.
#
# A key reaches a function in many ways that no variable of the process shows: as an argument, from a file, in
# a module of settings. But the frames of the error hold it under a name, if only as the header
# `Authorization`.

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
