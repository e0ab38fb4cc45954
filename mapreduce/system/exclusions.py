"""The setting `exclude`: patterns of the user's files that stay on this machine.

A pattern matches consecutive parts of a path, so one that matches a folder covers all below it. `*`, `?` and
`[…]` match within a part, and `**` matches any number of parts. A leading `/` or `./` ties a pattern to the
start of the path.

The patterns of `RINGREDUCE_EXCLUDE` and of the settings file add up, unlike other settings: holding back one
more file must not release the others. Nor must a change of directory, so the project's file counts too.

Shell: reads the variable and the settings file, and resolves links.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase, translate

from mapreduce.errors import UsageError
from mapreduce.system.plain_text import some_of
from mapreduce.system.settings_file import SETTINGS_FILE, read_settings
from mapreduce.system.shell_words import quoted
from mapreduce.system.warning_lines import warn

_held_projects: set[str] = set()


def hold_exclusions() -> None:
    """Keep the current directory's patterns in force, wherever this process goes."""
    _held_projects.add(os.getcwd())


class Exclusions:
    """The patterns that are set now, in the current directory and in `project`.

    Raises:
        UsageError: the setting is not a list of patterns.
    """

    def __init__(self, project: str = "") -> None:
        folders = {"", project, *_held_projects}
        self._by_folder = {folder: _patterns_in(folder) for folder in folders}
        self.patterns = sorted({pattern for patterns in self._by_folder.values() for pattern in patterns})
        last_parts = [(_parts(os.path.expanduser(pattern)) or ["*"])[-1] for pattern in self.patterns]
        self._last_parts = re.compile("|".join([*map(translate, last_parts), *map(re.escape, last_parts)]))

    def may_cover_name(self, name: str) -> bool:
        """Whether a file of this name may stay here, although it is no link and its folder travels."""
        return bool(self.patterns) and self._last_parts.fullmatch(name) is not None

    def covers(self, path: str, name: str = "") -> bool:
        """Whether a file stays here, by its path, by the target of its link, or by its `name` on workers."""
        if not self.patterns:
            return False
        places = {os.path.abspath(path), os.path.realpath(path)}
        return any(_covers(top, patterns, places, name) for top, patterns in self._by_folder.items())


def how_to_exclude(paths: Iterable[str]) -> str:
    """Return the remedy for files that a task has left behind, and that its user does not want."""
    # The next task's file mostly has another number.
    patterns = sorted({re.sub(r"\d+", "*", os.path.basename(path)) for path in paths})
    return f"for mere scratch files, set RINGREDUCE_EXCLUDE={quoted(','.join(patterns))}"


def without_excluded(paths: Iterable[str]) -> list[str]:
    """Return those of a program's files that may travel, and warn of the others."""
    exclusions = Exclusions()
    paths = list(paths)
    excluded = set(filter(exclusions.covers, paths))
    warn_of_excluded(excluded)
    return [path for path in paths if path not in excluded]


def warn_of_excluded(paths: Iterable[str]) -> None:
    """Name files that were asked for but stay here, since a result may silently lack them."""
    names = sorted(map(os.path.relpath, paths))
    if names:
        warn(f"not sent, because of the setting exclude: {some_of(names, 5)}")


def _patterns_in(folder: str) -> set[str]:
    of_file = read_settings(os.path.join(folder, SETTINGS_FILE)).get("exclude", [])
    if isinstance(of_file, str):
        of_file = of_file.split(",")
    if not isinstance(of_file, list) or not all(isinstance(pattern, str) for pattern in of_file):
        raise UsageError(f'{SETTINGS_FILE}: exclude must be a list of patterns, such as ["*.env"]')
    of_variable = os.environ.get("RINGREDUCE_EXCLUDE", "").split(",")
    patterns = {pattern.strip() for pattern in of_file + of_variable} - {""}
    for pattern in sorted(patterns):
        if pattern.startswith("!"):
            raise UsageError(f"exclude cannot make exceptions like {pattern!r}: use narrower patterns")
    return patterns


def _covers(top: str, patterns: Iterable[str], places: set[str], name: str) -> bool:
    # The folders above the project do not count: `data` must not exclude all of /data/project.
    relative = {name, *(os.path.relpath(place, top or os.curdir) for place in places)} - {""}
    for pattern in map(os.path.expanduser, patterns):
        wanted = _parts(pattern)
        if not pattern.startswith(("/", "./")):
            wanted.insert(0, "**")
        spellings = relative | places if os.path.isabs(pattern) else relative
        if any(_starts_with(_parts(spelling), wanted) for spelling in spellings):
            return True
    return False


def _parts(path: str) -> list[str]:
    return [part for part in path.split("/") if part not in ("", ".")]


def _starts_with(parts: Sequence[str], patterns: Sequence[str]) -> bool:
    if not patterns:
        return True
    if patterns[0] == "**":
        return any(_starts_with(parts[skipped:], patterns[1:]) for skipped in range(len(parts)))
    if not parts:
        return False
    # `..` is not a name, so `.*` and `*` do not match it.
    matches = parts[0] == patterns[0] or (parts[0] != os.pardir and fnmatchcase(parts[0], patterns[0]))
    return matches and _starts_with(parts[1:], patterns[1:])
