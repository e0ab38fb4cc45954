"""Which paths `.` and the patterns of `share` take.

A pattern starts at the project, as in a shell. `*`, `?` and `[…]` match within a name, and `**` matches any
number of folders. A folder that matches is taken with its content, so `.` is the pattern without any part.
A hidden name is taken only by a part that begins with a dot. But an empty hidden file, a *marker*, has
nothing to hide, and goes with its folder. So does the `.DS_Store` that the Finder leaves everywhere: a script
that lists the folder passes its name to the calls.

A key file (`mapreduce.system.key_files`) is taken only by a part that spells its name, or a name of keys such
as `*.env` or `*.pem`. Its content does not show in `matches`; see `SharedPaths.leaves_out`.

Shell: some tests of a location read the disk. Matching goes by spelling, so all machines agree.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Sequence
from fnmatch import fnmatchcase

from mapreduce.system.key_files import KEY_ENDINGS, is_key_name

FINDERS_FILE = ".DS_Store"
_ONLY_BY_NAME = ("__pycache__", "keys.json")  # the second may hold a ring's keys
_NEVER_NEEDED = (FINDERS_FILE, ".*_cache", ".ringreduce*", "__pycache__")
_OF_TOOLS = (*_NEVER_NEEDED, ".git?*", "._*", ".ipynb_checkpoints", ".*.sw?")
# What marks a virtual environment, one of conda, and a peer's data directory.
_MARKS = (("pyvenv.cfg",), ("conda-meta",), ("node.json", "jobs"))


def matches(pattern: str, path: str) -> bool:
    """Whether a pattern takes a normalised relative path."""
    return _matches(_parts(pattern), _parts(path), may_go_on=False)


def may_match_below(pattern: str, folder: str) -> bool:
    """Whether a pattern could take something in a folder."""
    return _matches(_parts(pattern), _parts(folder), may_go_on=True)


def names_key_file(pattern: str, path: str) -> bool:
    """Whether a pattern takes a file even if it holds a key."""
    part = (_parts(pattern) or ["*"])[-1]
    name = os.path.basename(path)
    return (part == name or _asks_for_keys(part)) and matches(pattern, path)


def is_usual_name(name: str) -> bool:
    """Whether a file of this name goes with its folder, unless it holds a key."""
    return name[0] != "." and name not in _ONLY_BY_NAME and not is_key_name(name)


def is_machines_own(location: str) -> bool:
    """Whether a folder is an environment or a peer's data, or is hidden by macOS, as ~/Library is."""
    try:
        status = os.stat(location)
    except OSError:
        return False
    if not stat.S_ISDIR(status.st_mode):
        return False
    if getattr(status, "st_flags", 0) & stat.UF_HIDDEN:
        return True
    return any(all(os.path.exists(os.path.join(location, name)) for name in names) for names in _MARKS)


def is_marker(location: str) -> bool:
    """Whether a path is an empty hidden file, such as `.done`, and none of ours."""
    name = os.path.basename(location)
    if not name.startswith(".") or name.startswith(".ringreduce"):
        return False
    try:
        status = os.lstat(location)
    except OSError:
        return False
    return stat.S_ISREG(status.st_mode) and not status.st_size


def up_to_hidden(path: str) -> str:
    """Cut a normalised relative path behind its topmost hidden name; "" if it has none."""
    names = path.split(os.sep)
    hidden = (name.startswith(".") and name not in (os.curdir, os.pardir) for name in names)
    depth = next((depth for depth, is_hidden in enumerate(hidden, 1) if is_hidden), 0)
    return os.sep.join(names[:depth])


def is_of_tool(name: str) -> bool:
    """Whether a name is one that editors and other tools leave around."""
    return any(fnmatchcase(name, pattern) for pattern in _OF_TOOLS)


def may_be_data(location: str) -> bool:
    """Whether a left-out path is worth a warning before any call has asked for it, as a repository is."""
    return not is_of_tool(os.path.basename(location)) and may_be_needed(location)


def may_be_needed(location: str) -> bool:
    """Whether it matters that a call has asked for a path in vain. A linter may well check `.gitignore`."""
    name = os.path.basename(location)
    return (
        not any(fnmatchcase(name, pattern) for pattern in _NEVER_NEEDED)
        and os.path.lexists(location)
        and not is_machines_own(location)
    )


def _parts(path: str) -> list[str]:
    return [] if path == os.curdir else path.split(os.sep)


def _matches(parts: Sequence[str], names: Sequence[str], *, may_go_on: bool) -> bool:
    if not parts:
        return all(_fits("*", name) or name == FINDERS_FILE for name in names)
    is_any_depth = parts[0] == "**"
    if is_any_depth and _matches(parts[1:], names, may_go_on=may_go_on):
        return True
    if not names:
        return may_go_on
    further = parts if is_any_depth else parts[1:]
    return _fits(parts[0], names[0]) and _matches(further, names[1:], may_go_on=may_go_on)


def _fits(part: str, name: str) -> bool:
    if part == name:
        return True
    if name in _ONLY_BY_NAME or (name.startswith(".") and not part.startswith(".")):
        return False
    if is_key_name(name) and not _asks_for_keys(part):
        return False
    return fnmatchcase(name, part)


def _asks_for_keys(part: str) -> bool:
    return part.startswith(".") or is_key_name(part) or part.endswith(KEY_ENDINGS)
