"""Finds the files and folders that strings name, since compiled code may read those unseen.

Shell: lists folders.
"""

from __future__ import annotations

import gc
import os
import re
from collections.abc import Collection, Iterable, Iterator
from glob import has_magic, iglob
from itertools import islice
from typing import Any

from mapreduce.system.optional_files import names_in

__all__ = ["matched_files", "named_files", "strings_in"]

MAX_PATH_CHARS = 1_024
MAX_QUERY_CHARS = 64 << 10
MAX_FIELDS = 64
MAX_DEPTH = 3
MAX_FOLDERS = 256
_CONTAINERS = (dict, frozenset, list, set, tuple)
_QUOTED = re.compile(r"""['"]([^'"\n]+)(?=['"])""")  # as in SQL
_UNQUOTED = re.compile(r"(?i)(?:\b(?:describe|from|join|pivot|summarize|table|unpivot)\s|,)\s*(\w+\.[\w.]+)")
_PATTERN = re.compile(r"/[^/]*[*?{%].*")

# `*.csv`, and in SQL also `'d/*.csv'`, `'d/a*'` and the `'d/` with which an f-string begins. Outside SQL,
# `d/*.csv` and `**/*.csv` are left to `mapreduce.kept.recording`, which knows the task's inputs.
# The bound is for `fnmatch`, which takes quadratic time.
_WILDCARDS = r"[\w./~=-]*[*?[][\w./*?[\]=-]{0,255}\.\??\w[\w*?]*|[\w./~=-]*[\w=-][./]?\*(?='|$)"
_GLOB = rf"""(?:^(?!.*/)|^(?=\w[^/]*[*?]|\w.*\[)|['"])({_WILDCARDS})|['"]([\w./~-]*\w/[\w.-]*)$"""
# A space or a comma may end a pattern, or be part of it.
_GLOBS = re.compile(_GLOB), re.compile(_GLOB.replace(r"[\w.", r"[\w ,()+&@#."))


def strings_in(values: Iterable[Any], depth: int = MAX_DEPTH, chars: int = MAX_PATH_CHARS) -> Iterator[str]:
    """Yield the strings and paths of up to `chars` characters among some values and in their first fields."""
    for value in values:
        if isinstance(value, (str, bytes, os.PathLike)):
            if len(os.fspath(value)) <= chars:
                yield os.fsdecode(value)
        elif depth and type(value) not in (int, float):
            fields = value if isinstance(value, _CONTAINERS) else getattr(value, "__dict__", None)
            if fields is None and hasattr(value, "__slots__"):
                fields = gc.get_referents(value)
            if isinstance(fields, _CONTAINERS):
                inner = fields.values() if isinstance(fields, dict) else fields
                yield from strings_in(islice(inner, MAX_FIELDS), depth - 1, chars)


def matched_files(strings: Collection[str], limit: int) -> Iterator[str]:
    """Yield what patterns in some strings match, up to `limit` for each.

    Also yield the folders in which a new name could add a match; only these end with a slash.
    """
    # The working directory is never watched whole, so `./*.csv` must count as `*.csv`.
    near = [os.path.relpath(it) for it in strings if it.startswith((".", "/")) and has_magic(it)]
    matches = (match for text in (*strings, *near) for one in _GLOBS for match in one.findall(text))
    for pattern in {_at_home(it or f"{start}*") for it, start in matches if len(it) <= MAX_PATH_CHARS}:
        yield from (found := list(islice(iglob(pattern, recursive=True), limit)))
        while found and has_magic(pattern):
            pattern = os.path.dirname(pattern)
            yield from islice(iglob(f"{pattern or '.'}/", recursive=True), limit)


def named_files(strings: Collection[str], bases: list[str], *, in_code: bool = False) -> set[str]:
    """Return the paths that exist, from one of the `bases`; "" is the working directory.

    Code also composes paths, so `in_code` looks in the folders that it finds.
    """
    inside = (name for one in (_QUOTED, _UNQUOTED) for name in one.findall("\n".join(strings)))
    texts = {*strings, *(name for name in inside if in_code or "." in name)}  # data quotes many words
    if in_code:
        texts = {_at_home(_PATTERN.sub("", text)) for text in texts}
    texts = {text for text in texts if text.strip("./") and len(text) <= MAX_PATH_CHARS and "\0" not in text}
    found = {text for text in texts if text.startswith("/") and os.path.exists(text)}
    by_first: dict[str, list[str]] = {}
    for text in texts if in_code else texts - found:
        by_first.setdefault(text.lstrip("/").partition("/")[0], []).append(text.lstrip("/"))
    folders = [*bases, *(sorted(filter(os.path.isdir, found)) if in_code else ())]
    for folder in islice(folders, MAX_FOLDERS):  # grows
        entries = {*names_in(folder or "."), *([".", ".."] if folder in bases else [])}
        for first in sorted(by_first.keys() & entries):
            paths = {os.path.join(folder, text) for text in by_first[first]} - found
            found.update(new := sorted(filter(os.path.exists, paths)))
            folders += filter(os.path.isdir, new if in_code else ())
    return found


def _at_home(text: str) -> str:
    return os.path.expanduser("~") + text[1:] if text.startswith("~/") else text
