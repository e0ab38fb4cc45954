"""Keeps the paths that the user has agreed to share in `ringreduce.toml`, and finds them there.

A path is inserted into the file's text, so comments and layout stay. Each possible position is tried until
the text parses to the old settings with that path, and nothing else.

Shell: reads and replaces the file.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from mapreduce.errors import UsageError
from mapreduce.system.next_command import Options
from mapreduce.system.settings_file import SETTINGS_FILE, read_settings
from mapreduce.system.sharing.paths import split_names
from mapreduce.system.sharing.readonly_paths import both_paths
from mapreduce.system.whole_files import read_bytes, renamed, write_bytes

_TABLE = "python"  # its settings replace those above the tables


def is_kept(options: Options, project: str) -> bool:
    """Whether the project's file names all these paths. A flag or a variable may have replaced them."""

    def places(paths: Sequence[str]) -> set[str]:
        return {os.path.normpath(os.path.join(project, os.path.expanduser(str(path)))) for path in paths}

    with suppress(UsageError, TypeError):
        settings = read_settings(os.path.join(project, SETTINGS_FILE))
        is_shared = places(options.share) <= places(_paths_in(settings, "share"))
        return is_shared and places(options.readonly) <= places(_paths_in(settings, "readonly"))
    return False


def keep(options: Options, project: str) -> None:
    """Add paths to the project's file, which need not exist.

    Raises:
        OSError, ValueError, UsageError: it cannot be changed, or its paths would contradict each other.
    """
    file = os.path.realpath(os.path.join(project, SETTINGS_FILE))
    exists = os.path.exists(file)
    if exists and not os.access(file, os.W_OK):
        raise ValueError("it is read-only")
    text = read_bytes(file).decode() if exists else ""
    text = with_paths(with_paths(text, "share", options.share), "readonly", options.readonly)
    settings = tomllib.loads(text)
    both_paths(_paths_in(settings, "share"), _paths_in(settings, "readonly"), project)
    with renamed(file) as draft:
        write_bytes(draft, text.encode())
        if exists:
            with suppress(OSError):  # some file systems have no modes
                shutil.copymode(file, draft)


def with_paths(text: str, key: str, paths: Sequence[str]) -> str:
    """Return a TOML text whose setting begins with these paths. Raises `ValueError` if no way is found."""
    expected = tomllib.loads(text)
    present = _paths_in(expected, key)
    new = [path for path in paths if path not in present]
    if not new:
        return text
    _holder(expected, key)[key] = [*new, *present]
    for candidate in _candidates(text, key, new, present):
        with suppress(tomllib.TOMLDecodeError):
            if tomllib.loads(candidate) == expected:
                return candidate
    raise ValueError(f"its setting {key} has an unusual form")


def _candidates(text: str, key: str, new: Sequence[str], present: Sequence[str]) -> Iterator[str]:
    start = rf"""\b{key}["']?[ \t]*=[ \t]*"""
    for array in re.finditer(rf"{start}\[(\s*\n[ \t]+)?", text):
        ending = "," + (array[1] or " ") if present else ""
        yield f"{text[: array.end()]}{_items(new)}{ending}{text[array.end() :]}"
    for string in re.finditer(rf"""{start}("[^"\n]*"|'[^'\n]*')""", text):
        yield f"{text[: string.start(1)]}[{_items([*new, *present])}]{text[string.end() :]}"
    newline = "\r\n" if "\r\n" in text else "\n"
    line = f"{key} = [{_items(new)}]{newline}"
    yield text + (newline if text and not text.endswith("\n") else "") + line
    for table in re.finditer(r"(?m)(^[ \t]*\r?\n)*(^[ \t]*#.*\n)*^[ \t]*\[", text):  # with its comment
        yield text[: table.start()] + line + text[table.start() :]


def _items(paths: Sequence[str]) -> str:
    return ", ".join(json.dumps(path, ensure_ascii=False) for path in paths)


def _holder(settings: dict[str, Any], key: str) -> dict[str, Any]:
    table = settings.get(_TABLE)
    return table if isinstance(table, dict) and key in table else settings


def _paths_in(settings: dict[str, Any], key: str) -> list[str]:
    given = _holder(settings, key).get(key, [])
    return split_names(given) if isinstance(given, str) else list(given)
