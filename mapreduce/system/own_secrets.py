"""The secrets that this process has, and the mask that hides them (`mapreduce.system.masks`).

Shell: reads the variables, arguments and script of this process.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from itertools import pairwise

from mapreduce.system.masks import MOST_CHARS, MOST_ITEMS, Mask, secrets_among
from mapreduce.system.secret_names import holds_secret, looks_issued

__all__ = ["hidden", "hiding", "own_mask", "own_secrets"]

_SCRIPTS = ("__main__", "__ringreduce_job__")

_blocks_of_hiding: list[tuple[tuple[str, ...], tuple[str, ...]]] = []


def own_secrets() -> list[str]:
    """Return the secrets of this process: in its variables, its arguments and its script's globals."""
    found = secrets_among(os.environ)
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


def own_mask(variables: Mapping[str, str] | None = None, secrets: Iterable[str] = ()) -> Mask:
    """Return the mask of this process's secrets, and of a job's `--env` and secrets."""
    values = list((variables or {}).values())
    found = [*own_secrets(), *secrets_among(variables or {}), *secrets]
    for more_values, more_secrets in list(_blocks_of_hiding):
        values += more_values
        found += more_secrets
    return _mask_of(frozenset(values), frozenset(found))


def hidden(text: str) -> str:
    """Return a text as `own_mask` leaves it."""
    return own_mask().text(text)


@lru_cache(maxsize=8)
def _mask_of(variables: frozenset[str], secrets: frozenset[str]) -> Mask:
    return Mask(variables, secrets)
