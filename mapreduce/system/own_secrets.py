"""The secrets that this process has, and the mask that hides them (`mapreduce.system.masks`).

Shell: reads the variables, arguments and script of this process.
"""

from __future__ import annotations

import os
import sys
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from itertools import pairwise

from mapreduce.system.frame_secrets import secrets_at
from mapreduce.system.masks import MOST_CHARS, MOST_ITEMS, Mask, secrets_among
from mapreduce.system.secret_names import holds_secret, looks_issued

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
