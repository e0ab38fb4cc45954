"""What a kept task has used outside its process, and the state that each thing had.

A task's *record* is a list of uses. `mapreduce.kept.recording` makes it in the worker, it is stored with the
part, and `mapreduce.kept.checking` compares it with the present before the part is reused.

A *state* says what a thing is, and may take long to find. A *stamp* changes at least as often and is quick,
so a peer can tell it.

Shell: looks at files, variables and installed packages.
"""

from __future__ import annotations

import json
import os
import stat
import zlib
from collections.abc import Iterable, Iterator, Mapping
from itertools import islice
from threading import Thread
from typing import Any, Final, NamedTuple

from xxhash import xxh3_64_hexdigest

from mapreduce.kept.files import content_of, signature_of
from mapreduce.loading.installed import Installation

FILE: Final = "file"
LISTING: Final = "listing"
TREE: Final = "tree"
"""A folder with all its files."""
LINK: Final = "link"
STATUS: Final = "status"
"""Size, mode and times of a file, or of the files in a folder."""
APPENDED: Final = "appended"
"""A file that a task has added to. It must not have shrunk, and its stamps sort by size."""
MODULE: Final = "module"
VARIABLE: Final = "variable"
PACKAGE: Final = "package"
PARAMS: Final = "params"
DOUBT: Final = "doubt"
NOTICE: Final = "notice"
"""Of `mapreduce.system.notices`; it is told again when the task is reused."""

ABSENT: Final = ""
FOLDER: Final = "folder"
SPECIAL: Final = "special"
TOO_LARGE: Final = "too large"
ALL_VARIABLES: Final = "="
MAX_TREE_FILES = 1_000
MAX_STAMPS = 500
"""So many a peer tells at a time."""
MAX_STAMPINGS = 8
STAMPS_WAIT_S = 0.02
MAX_UNPACKED_BYTES = 64 << 20
# These describe a login or a terminal. They count only if the user's own code asks for them by name.
OF_A_LOGIN: Final = (
    *("_", "COLOR", "COLUMNS", "DBUS_", "DISPLAY", "FORCE_COLOR", "HOSTNAME", "JPY_", "LINES", "LS_COLORS"),
    *("NO_COLOR", "OLDPWD", "PATH", "PS1", "PWD", "PYTEST_", "PYTHON", "RINGREDUCE_", "SHLVL", "SLURM_"),
    *("SSH_", "TERM", "TMP", "TMUX", "VIRTUAL_ENV", "VSCODE_", "WAYLAND_", "WINDOWID", "XDG_"),
)
# The engine sets these for its workers.
OF_THE_ENGINE: Final = frozenset(
    {"ARROW_DEFAULT_MEMORY_POOL", "CUDA_VISIBLE_DEVICES", "OPENBLAS_THREAD_TIMEOUT", "PYTHONHASHSEED", "TZ"}
)
_NOT_CONTENT = frozenset({"__pycache__", ".git", ".ringreduce", ".ipynb_checkpoints"})
_PLAIN = (type(None), bool, int, float, str)

_stampings: dict[str, tuple[Thread, list[str]]] = {}


class Use(NamedTuple):
    """One thing that a task has used.

    Attributes:
        name: a path as the task gave it, or "" for a file that was sent with the job; a module's file below
            its entry of the module path; the name of a variable or a distribution; the text of a doubt.
        detail: of an absolute or a sent path: the same from the job's directory. Of a module: the
            definitions that count (`mapreduce.kept.sources`).
        stamp: of a thing that lies on a peer; None for all others.
    """

    kind: str
    name: str
    state: str = ""
    detail: str = ""
    stamp: str | None = None


def pack_uses(uses: Iterable[Use]) -> bytes:
    """Return a record as it travels and is stored; equal records have equal bytes."""
    return zlib.compress(json.dumps(sorted(uses, key=lambda use: use[:4])).encode())


def unpack_uses(packed: bytes) -> list[Use]:
    """Return what `pack_uses` has packed, or a doubt."""
    try:
        uses = [Use(*one) for one in json.loads(zlib.decompressobj().decompress(packed, MAX_UNPACKED_BYTES))]
        if all(type(field) is str for use in uses for field in (*use[:4], use.stamp or "")):
            return uses
    except (TypeError, ValueError, zlib.error):
        pass
    return [Use(DOUBT, "the record of what its tasks used is damaged")]


def short_digest(value: Any) -> str:
    """Return a digest of a plain value that is long enough to show a change."""
    return xxh3_64_hexdigest(ascii(value).encode())


def plain_params(params: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters that count only for the tasks that look at `task.params`."""
    return {name: params[name] for name in sorted(params) if type(params[name]) in _PLAIN}


def state_of(kind: str, name: str, variables: Mapping[str, str] = os.environ) -> str:
    """Return the present state of a path, variable or package on this machine."""
    if kind == VARIABLE:
        if name != ALL_VARIABLES:
            return short_digest(variables[name]) if name in variables else ABSENT
        names = (one for one in variables if not one.startswith(OF_A_LOGIN) and one not in OF_THE_ENGINE)
        return short_digest([(one, variables[one]) for one in sorted(names)])
    if kind == PACKAGE:
        return os.path.basename(one.info) if (one := Installation().get(name)) else ABSENT
    if _is_empty_log(name):
        return ABSENT
    try:
        if kind == LINK:
            return short_digest(os.readlink(name)) if os.path.islink(name) else ABSENT
        mode = os.stat(name).st_mode
        if kind == STATUS:
            paths = sorted(one.path for one in os.scandir(name)) if stat.S_ISDIR(mode) else [name]
            statuses = map(os.stat, filter(os.path.isfile, paths))
            return short_digest([(it.st_size, it.st_mode, it.st_mtime_ns, it.st_ctime_ns) for it in statuses])
        if kind == LISTING:
            entries = (one for one in os.scandir(name) if one.name not in _NOT_CONTENT)
            entries = (one for one in entries if ".ringreduce-" not in one.name)  # a staged output
            return short_digest(sorted(one.name + os.sep * one.is_dir() for one in entries))
        if not stat.S_ISDIR(mode):
            return content_of(name)[:16] if stat.S_ISREG(mode) else SPECIAL
        if kind == FILE:
            return FOLDER
        if len(files := list(islice(_files_in(name), MAX_TREE_FILES + 1))) > MAX_TREE_FILES:
            return TOO_LARGE
        return short_digest([(os.path.relpath(one, name), state_of(FILE, one)) for one in files])
    except (FileNotFoundError, NotADirectoryError, ValueError):
        return ABSENT
    except OSError:
        return "unreadable"


def stamp_of(kind: str, name: str) -> str:
    """Return the present stamp of what `state_of` takes."""
    if kind == APPENDED:
        return f"{signature_of(name)[0]:020}"
    if kind not in (FILE, TREE) or _is_empty_log(name):
        return state_of(kind, name) if kind in (LISTING, LINK, STATUS, VARIABLE, PACKAGE) else ABSENT
    if not os.path.isdir(name):
        return short_digest(signature)[:12] if any(signature := signature_of(name)) else ABSENT
    files = islice(_files_in(name), MAX_TREE_FILES + 1) if kind == TREE else ()
    return short_digest([(os.path.relpath(one, name), signature_of(one)) for one in files])


def stamps_of(packed: bytes, question: str) -> tuple[str, ...] | None:
    """Return the present stamps of the first `MAX_STAMPS` packed uses. A thread finds them, as mounts hang.

    If that takes a while, return none, so that the same `question` is asked again; None if too many hang.
    """
    if question not in _stampings:
        abandoned = [one for one, (thread, _) in _stampings.items() if not thread.is_alive()]
        if len(_stampings) >= MAX_STAMPINGS and not (abandoned and _stampings.pop(abandoned[0])):
            return None
        found: list[str] = []
        stamps = (stamp_of(use.kind, use.name) for use in unpack_uses(packed)[:MAX_STAMPS])
        _stampings[question] = (thread := Thread(target=found.extend, args=(stamps,), daemon=True)), found
        thread.start()
        thread.join(STAMPS_WAIT_S)
    return () if _stampings[question][0].is_alive() else tuple(_stampings.pop(question)[1])


def _is_empty_log(path: str) -> bool:
    """Whether it is a log of SQLite's without commits: such a one comes and goes with the readers."""
    return path.endswith("-wal") and not signature_of(path)[0]


def _files_in(folder: str) -> Iterator[str]:
    first_names: dict[str, str] = {}  # links may form a circle, so a folder is entered by one name only
    for below, folders, names in os.walk(folder, followlinks=True):
        is_first = first_names.setdefault(os.path.realpath(below), below) == below
        folders[:] = sorted(set(folders) - _NOT_CONTENT) if is_first else []
        yield from (os.path.join(below, name) for name in sorted(names))
