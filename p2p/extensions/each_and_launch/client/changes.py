"""Records which files a detached script has changed, as output rows of its task.

A *life* is one attempt to run the script on a peer. The *start* is the set of files that the user sent.

Theory
------
The record compares the life's folder with the files of the start. So it does not depend on how many lives
there were. Each change names its *base*, the state of the path at the start (`p2p.messages.shares`), by which
`p2p.extensions.each_and_launch.client.copying_back` tells the script's changes from the user's.

==========================  ==================================================================
rows, in this order         hold
==========================  ==================================================================
`("changes", bytes)` …      some `Change`s, sorted by path
`bytes` …                   the content of each file among them, in pieces of `PIECE_BYTES`
==========================  ==================================================================

A path is relative to the project, so one outside it begins with `../`. The record has all that has changed,
whether it is shared or not: the client decides what may be copied back. A moved file has its content too,
since the client may lack the old name.

Moves are recognised by content and time, because a file that is restored from a checkpoint has a new inode.

Shell: reads files.
"""

from __future__ import annotations

import fcntl
import os
import stat
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Literal

from msgspec import Struct, msgpack
from msgspec.structs import replace

from mapreduce.plan import DEFAULT_KEEP_IN
from mapreduce.records.inputs.names import shown
from mapreduce.system.sharing.copying import digest_of
from mapreduce.system.sharing.paths import relative_to, with_parents
from membership.bounds import UInt
from p2p.messages.shares import ABSENT, FOLDER, Link, Mode, RelativePath

PIECE_BYTES = 1 << 20
CHANGES_PER_ROW = 1_000
# Results of 0.7 to 0.14 have this row before their changes.
_UPGRADE_ROW = ("failed", b"attach", "only ringreduce 0.7 or later brings the script's files home")
_FS_IOC_GETVERSION = 0x80087601


class Change(Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """One path that differs from the start.

    Attributes:
        state, base: They describe what is at the path now, and what was there at the start.
        link: If the link is rooted, its target is relative to the project.
        is_edit: The file or folder is still the one of the start, and not a new one under its name.
        other_name: This path is a hard link to the same file. It comes earlier, or has not changed.
        moved_from: The file was at this path at the start.
        moved_to: If the path is a folder that is gone, all its files are now there.
        is_emptied: The path is a folder that is gone. It had files, and none of them was moved.
    """

    path: RelativePath
    kind: Literal["file", "folder", "link", "removed"]
    state: str = ABSENT
    base: str = ABSENT
    mode: Mode = 0
    base_mode: Mode = 0
    mtime_ns: int = 0
    size_bytes: UInt = 0
    link: Link | None = None
    is_edit: bool = False
    other_name: bytes = b""
    moved_from: bytes = b""
    moved_to: bytes = b""
    is_emptied: bool = False

    @property
    def pieces(self) -> int:
        """How many rows hold its content."""
        return -(-self.size_bytes // PIECE_BYTES)


def without_upgrade_row(rows: Iterator[Any]) -> Iterator[Any]:
    """Return a result's rows without the false failure that earlier releases have stored."""
    return (row for row in rows if not (isinstance(row, list | tuple) and tuple(row) == _UPGRADE_ROW))


def changes_in(data: bytes) -> list[Change]:
    """Decode one row; raises `msgspec.DecodeError`."""
    return msgpack.decode(data, type=list[Change])


@dataclass(frozen=True, slots=True)
class _Original:
    state: str
    status: os.stat_result
    generation: bytes


class Start:
    """The files of a life's folder, before a checkpoint is restored and the script runs.

    Args:
        top: It is the path of the folder. A *name* is relative to it.
        project: The script works in this directory, which is at or below `top`.
        states: It maps names to their states on the user's machine. Other files are read to find their
            states.
        ignores: It tells whether to ignore a name. All that is below an ignored folder is ignored too.
    """

    def __init__(
        self,
        top: str,
        project: str,
        states: Mapping[str, str] | None = None,
        ignores: Callable[[str], bool] = lambda _name: False,
    ) -> None:
        self._top = os.path.realpath(top)
        self._project = os.path.realpath(project)
        self._kept = os.path.relpath(os.path.join(self._project, DEFAULT_KEEP_IN), self._top)
        self._ignores = ignores
        self._originals: dict[str, _Original] = {}
        for name, status in self._walk(unlocks=False).items():
            state = (states or {}).get(name) or self._state_of(name, status)
            self._originals[name] = _Original(state, status, self._generation_of(name, status))

    def rows(self) -> Iterator[Any]:
        """Yield the record. The script has ended: what it has made unreadable is made readable."""
        now = self._walk(unlocks=True)
        for name in [name for name, status in now.items() if _kind_of(status) is None]:
            del now[name]
            yield "warning", f"{shown(os.fsdecode(self._path_of(name)))} is a special file, and stays behind"
        found = {name: self._change_of(name, now.get(name)) for name in sorted({*now, *self._originals})}
        changes = {name: change for name, change in found.items() if change is not None}
        self._note_hard_links(changes, now)
        self._note_moves(changes)
        listed = list(changes.values())
        for first in range(0, len(listed), CHANGES_PER_ROW):
            yield "changes", msgpack.encode(listed[first : first + CHANGES_PER_ROW])
        for name, change in changes.items():
            if change.pieces:
                with open(self._location(name), "rb") as file:
                    yield from (file.read(PIECE_BYTES) for _ in range(change.pieces))

    def _location(self, name: str) -> str:
        return os.path.join(self._top, name)

    def _path_of(self, name: str) -> bytes:
        return os.fsencode(os.path.relpath(self._location(name), self._project))

    def _walk(self, *, unlocks: bool) -> dict[str, os.stat_result]:
        found = {}
        folders = [""]
        while folders:
            folder = folders.pop()
            for name in (os.path.join(folder, one) for one in os.listdir(self._location(folder))):
                if name == self._kept or self._ignores(name):
                    continue
                status = found[name] = os.lstat(self._location(name))
                needed = {"folder": 0o500, "file": 0o400}.get(_kind_of(status) or "", 0)
                if unlocks and status.st_mode & needed != needed:
                    os.chmod(self._location(name), status.st_mode | needed)
                if stat.S_ISDIR(status.st_mode):
                    folders.append(name)
        return found

    def _state_of(self, name: str, status: os.stat_result) -> str:
        match _kind_of(status):
            case "file":
                return digest_of(self._location(name))
            case "link":
                return self._link_at(name).digest
            case "folder":
                return FOLDER
            case _:
                return ABSENT

    def _link_at(self, name: str) -> Link:
        text = os.readlink(self._location(name))
        if relative_to(text, self._top) is None:
            return Link(os.fsencode(text))
        return Link(os.fsencode(os.path.relpath(text, self._project)), is_rooted=True)

    def _generation_of(self, name: str, status: os.stat_result) -> bytes:
        """Tell a file from a later one with its inode's number, where the file system can."""
        if sys.platform == "linux" and stat.S_ISREG(status.st_mode):
            with suppress(OSError), open(self._location(name), "rb", buffering=0) as file:
                return fcntl.ioctl(file, _FS_IOC_GETVERSION, bytes(8))
        return b""

    def _change_of(self, name: str, status: os.stat_result | None) -> Change | None:
        original = self._originals.get(name)
        if original is not None and status is not None and _stamp_of(original.status) == _stamp_of(status):
            return None
        change = Change(path=self._path_of(name), kind="removed")
        if original is not None:
            change = replace(change, base=original.state, base_mode=original.status.st_mode & 0o777)
        kind = None if status is None else _kind_of(status)
        if status is None or kind is None:
            return change
        change = replace(change, kind=kind, state=self._state_of(name, status), mode=status.st_mode & 0o777)
        if kind == "link":
            change = replace(change, link=self._link_at(name))
        elif kind == "file":
            change = replace(change, mtime_ns=status.st_mtime_ns, size_bytes=status.st_size)
        if original is None:
            return change
        is_same_inode = os.path.samestat(original.status, status) and _kind_of(original.status) == kind
        is_edit = (
            is_same_inode and kind != "link" and original.generation == self._generation_of(name, status)
        )
        has_same_time = kind != "file" or original.status.st_mtime_ns == status.st_mtime_ns
        is_as_before = (change.state, change.mode) == (change.base, change.base_mode) and has_same_time
        has_become_hard_link = kind == "file" and not is_edit and status.st_nlink > 1
        return None if is_as_before and not has_become_hard_link else replace(change, is_edit=is_edit)

    def _note_hard_links(self, changes: dict[str, Change], now: dict[str, os.stat_result]) -> None:
        linked = [name for name, status in now.items() if _kind_of(status) == "file" and status.st_nlink > 1]

        def arrival_order(name: str) -> tuple[bool, bool, str]:
            return name in changes, name in changes and not changes[name].is_edit, name

        first_names: dict[int, str] = {}
        for name in sorted(linked, key=arrival_order):
            first = first_names.setdefault(now[name].st_ino, name)
            if first != name and name in changes:
                changes[name] = replace(changes[name], other_name=self._path_of(first))

    def _note_moves(self, changes: dict[str, Change]) -> None:
        displaced: dict[tuple[str, int, int], list[str]] = defaultdict(list)
        for name, change in reversed(changes.items()):
            original = self._originals.get(name)
            if original is not None and _kind_of(original.status) == "file" and change.state != change.base:
                displaced[change.base, change.base_mode, original.status.st_mtime_ns].append(name)
        new_names = {}
        for name, change in changes.items():
            sources = displaced.get((change.state, change.mode, change.mtime_ns))
            if sources and change.state != change.base:
                source = sources.pop()
                new_names[source] = name
                changes[name] = replace(change, moved_from=self._path_of(source))
        self._note_ended_folders(changes, new_names)

    def _note_ended_folders(self, changes: dict[str, Change], new_names: dict[str, str]) -> None:
        """The user's folder may have hidden files, which share its fate if that is beyond doubt."""
        gone = {name for name, change in changes.items() if change.base == FOLDER != change.state}
        fates: dict[str, set[str | None]] = defaultdict(set)  # None: a file was removed
        for name, original in self._originals.items() if gone else ():
            if _kind_of(original.status) != "file":
                continue
            new_name = new_names.get(name)
            for folder in gone.intersection(with_parents(name)):
                rest = name.removeprefix(folder)
                has_moved_along = new_name is not None and new_name.endswith(rest)
                fates[folder].add(new_name and (new_name.removesuffix(rest) if has_moved_along else ""))
        for folder, (fate, *others) in fates.items():
            is_new_folder = fate in changes and changes[fate].base == ABSENT
            if not others and fate is None:
                changes[folder] = replace(changes[folder], is_emptied=True)
            elif not others and fate and is_new_folder:
                changes[folder] = replace(changes[folder], moved_to=self._path_of(fate))


def _kind_of(status: os.stat_result) -> Literal["file", "folder", "link"] | None:
    if stat.S_ISREG(status.st_mode):
        return "file"
    if stat.S_ISDIR(status.st_mode):
        return "folder"
    return "link" if stat.S_ISLNK(status.st_mode) else None


def _stamp_of(status: os.stat_result) -> tuple[int, ...]:
    return status.st_ino, status.st_mode, status.st_size, status.st_mtime_ns, status.st_ctime_ns
