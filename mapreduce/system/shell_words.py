"""Writes names into the commands that we advise, so that a shell reads each back as the same word."""

from __future__ import annotations

import shlex
from collections.abc import Iterable

from mapreduce.system.plain_text import is_plain


def line_of(words: Iterable[str]) -> str:
    """Return a command line."""
    return " ".join(map(quoted, words))


def quoted(word: str) -> str:
    """Quote a word for a shell. Messages escape control characters, which only `$'…'` turns back."""
    if is_plain(word):
        return shlex.quote(word)
    escaped = (letter if is_plain(letter) and letter not in "\\'" else _as_bytes(letter) for letter in word)
    return f"$'{''.join(escaped)}'"


def _as_bytes(letter: str) -> str:
    return "".join(f"\\x{byte:02x}" for byte in letter.encode("utf-8", "surrogateescape"))
