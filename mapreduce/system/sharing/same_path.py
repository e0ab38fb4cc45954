"""The option `same_path`: a worker sees its working folder at the client's path of the root.

The mount hides what the host has at each of `SharedPaths.places`. That may be its home folder, or on the
client's machine the project itself. So these folders are *exempt*, and stay the host's:

- What the worker cannot do without: its Python, this program, and the peer's data. If shared files are in
  one of them, nothing is mounted.
- Folders of modules and programs, and the caches and settings in its home folder, unless shared files are
  there.

A call that clears or rewrites its project reaches them too, and no trash covers them. So only the peer's
data, TMPDIR and those caches and settings stay writable. If `*` would lead to the peer's data, nothing is
mounted.

A wide folder becomes the worker's `/`, and all that the host has beside the ancestors is exempt too. So the
paths are on one mount: a call can move a file between them, and can create, replace or remove a named path.

A worker serves one share, and the peer ends it with the folder. So it mounts once, before it loads a job.

Shell: looks at this process, and makes folders.
"""

from __future__ import annotations

import fcntl
import os
import sys
from collections.abc import Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import NamedTuple

from mapreduce.system.sharing.host_note import HostNote
from mapreduce.system.sharing.outside import is_system_folder
from mapreduce.system.sharing.paths import (
    SharedPaths,
    is_below,
    outermost,
    relative_to,
    split_pattern,
    with_parents,
)
from mapreduce.system.sharing.patterns import matches
from mapreduce.system.sharing.worker_files import NOTES, is_workers_folder, mark_file, mark_folder

MAX_EXEMPT_ENTRIES = 2_000  # of one ancestor, besides those that the worker needs; each is a mount
_OUR_PACKAGES = ("mapreduce", "membership", "p2p", "ringreduce")
_OF_HOME = ("~/.cache", "~/.config", "~/.local")


class FolderView(NamedTuple):
    """Where a process sees its working folder.

    Attributes:
        exempt: At these names, the process sees the host's own files.
        obstacle: It says why `path` is not the client's path, although `same_path` asks for that.
    """

    path: str
    exempt: frozenset[str] = frozenset()
    obstacle: str = ""


def present_view(folder: str, shared: SharedPaths) -> FolderView:
    """Return the view that this process has, which it may have inherited."""
    target = os.path.realpath(shared.root)
    with suppress(OSError):
        if shared.same_path and os.path.samefile(folder, target):
            names = os.fsdecode(Path(folder, NOTES, _record_name()).read_bytes()).split("\0")
            return FolderView(target, frozenset(filter(None, names)))
    return FolderView(folder, obstacle=HostNote.read(folder).obstacle)


def vital_names(shared: SharedPaths, peers_data: str) -> set[str]:
    """Return the names of the host's folders that a worker cannot do without."""
    program = Path(__file__).parents[3]
    vital = [peers_data, sys.prefix, sys.base_prefix, *(str(program / name) for name in _OUR_PACKAGES)]
    return _names_below(os.path.realpath(shared.root), vital)


def mounted_view(folder: str, shared: SharedPaths, peers_data: str, directory: str = "") -> FolderView:
    """Mount the folder if that is asked for and possible. Raises `OSError`.

    Args:
        directory: The first job begins in this directory, which is given as the client's path.
    """
    view = present_view(folder, shared)
    if not shared.same_path or view.path != folder or view.obstacle:
        return view
    from mapreduce.system.sharing.mounting import MountRefused, show_at

    target = os.path.realpath(shared.root)
    vital = vital_names(shared, peers_data)
    needed = set(filter(shared.holds, vital))
    exposed = {name for name in _names_below(target, [peers_data]) if _is_exposed(name, shared)}
    for name in sorted(needed):
        is_shared = name in shared.places or shared.names(name) or shared.without_alias(name) != name
        if is_shared or name in exposed or _is_taken(folder, name):
            return FolderView(folder, obstacle=f"it needs its own {Path(target, name)}")
    for name in filter(shared.is_readonly, outermost(needed)):
        if not os.path.isdir(os.path.join(folder, name)):  # only the peer can put a mount point there
            return FolderView(folder, obstacle=f"it needs its own {Path(target, name)}")
    cache = os.path.realpath(os.path.expanduser("~/.cache"))
    if is_below(cache, target):  # otherwise a library would make it in the working folder
        with suppress(OSError):
            os.mkdir(cache, 0o700)
    written = [peers_data, os.environ.get("TMPDIR", ""), *map(os.path.expanduser, _OF_HOME)]
    useful = _names_below(target, [*sys.path, *os.get_exec_path(), *written])
    for name in filter(shared.holds, useful.difference(shared.places)):
        if not _may_hold_shared(name, shared) and not _is_taken(folder, name):
            needed.add(name)
    exempt = {name: bool(_names_below(os.path.join(target, name), written)) for name in outermost(needed)}
    scratch = os.path.normpath(os.path.join(folder, NOTES, "replica"))
    os.makedirs(scratch, exist_ok=True)
    beside = _beside_ancestors(shared, directory, useful | vital) if shared.is_wide else set()
    for name in exempt:
        _make_folder(folder, name)
    with open(os.path.join(folder, NOTES, "lock"), "ab") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        for name in beside:
            _make_counterpart(folder, name)
    mounts = exempt | {name: True for name in beside if not os.path.islink(os.path.join(folder, name))}
    try:
        show_at(folder, target, mounts, scratch)
    except MountRefused as refusal:
        return FolderView(folder, obstacle=str(refusal))
    Path(folder, NOTES, _record_name()).write_bytes(os.fsencode("\0".join({*exempt, *beside})))
    return present_view(folder, shared)


def _beside_ancestors(shared: SharedPaths, directory: str, needed: Iterable[str]) -> set[str]:
    """Return the names of the host's entries in the root and the ancestors, except ancestors and `places`."""
    ancestors = {"", *shared.ancestors}
    if shared.name_of(directory) is None and not is_system_folder(directory):
        ancestors.update(with_parents(directory.lstrip(os.sep)))
    # A folder that cannot be listed still leads to these.
    names = {part for name in needed for part in with_parents(name) if os.path.dirname(part) in ancestors}
    for ancestor in ancestors:
        with suppress(OSError), os.scandir(os.sep + ancestor) as entries:
            names.update(os.path.join(ancestor, entry.name) for entry in islice(entries, MAX_EXEMPT_ENTRIES))
    return {name for name in names - ancestors if not shared.holds(name)}


def _make_counterpart(folder: str, name: str) -> None:
    """Give a wide folder a copy of one of the host's links, or else something to mount the host's path on."""
    original = os.sep + name
    counterpart = os.path.join(folder, name)
    if os.path.lexists(counterpart):  # another worker was first
        return
    _make_folder(folder, os.path.dirname(name))
    if os.path.islink(original):
        os.symlink(os.path.realpath(original), counterpart)
    elif os.path.isdir(original):
        _make_folder(folder, name)
    else:
        unfinished = Path(folder, NOTES, "placeholder")
        unfinished.touch(0o000)  # without the mount, it must not pass for an empty file
        mark_file(folder, name, unfinished.stat().st_mtime_ns)
        unfinished.rename(counterpart)


def _make_folder(folder: str, name: str) -> None:
    mark_folder(folder, name)
    os.makedirs(os.path.join(folder, name), exist_ok=True)


def _is_exposed(name: str, shared: SharedPaths) -> bool:
    """Whether `*` in one of `shared.places` would lead to a name."""
    rests = (relative_to(name, place) for place in shared.places)
    return any(rest is not None and matches(os.curdir, rest or os.curdir) for rest in rests)


def _record_name() -> str:
    """Return the name of the note that lists what is exempt in this process's namespace."""
    return f"spared-{os.stat('/proc/self/ns/mnt').st_ino}"


def _names_below(target: str, folders: Iterable[str]) -> set[str]:
    existing = [os.path.normpath(one) for one in folders if os.path.isabs(one) and os.path.isdir(one)]
    names = (relative_to(one, target) for one in (*existing, *map(os.path.realpath, existing)))
    return {name for name in names if name is not None}


def _may_hold_shared(name: str, shared: SharedPaths) -> bool:
    patterns = (os.path.join(*split_pattern(pattern)) for pattern in shared.patterns)
    holds_named = any(is_below(given, name) for given in (*shared.paths, *patterns))
    return holds_named or shared.covers(name) or shared.without_alias(name) != name


def _is_taken(folder: str, name: str) -> bool:
    """Whether more exists at a name than another worker's empty mount point."""
    location = os.path.join(folder, name)
    if not os.path.lexists(location):
        return False
    return not (is_workers_folder(folder, name) and os.path.isdir(location) and not os.listdir(location))
