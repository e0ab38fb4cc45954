"""The trash on disk: runs, their bins, and the items in those.

::

    HOME/RUN/run                the `Run` as JSON; a pool that is open holds a lock on it
    HOME/RUN/BIN/journal        a line of JSON for each `Item`
    HOME/RUN/originals/left     the size and time that the run has left at each original's path, as JSON
    STORE/RUN/BIN/NAME          an item's content, in the home store or in that of its disk

A journal only grows. A line that a crash has cut short is skipped: its file had not lost its own name yet.
"""

from __future__ import annotations

import enum
import fcntl
import json
import os
import re
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import asdict, dataclass

from mapreduce.system.changes.stamps import WHOLE_SECONDS_TICK_NS, stamp_of
from mapreduce.system.optional_files import bytes_in, names_in
from mapreduce.system.whole_files import entries_below, renamed, write_bytes
from p2p.client.trash.stores import home_stores, is_own_folder, remove_empty
from p2p.client.user_files.named_paths import AnchoredPath

RUN_NAME = re.compile(r"\d{4}-\d\d-\d\d_\d{6}\.\d{6}")
_HEADER = "run"
_BINS = ("originals", "later")


class ItemKind(enum.StrEnum):
    """What an item records."""

    FILE = "file"
    LINK = "link"
    FOLDER = "folder"
    MOVE = "move"
    """The file was not displaced, and is at `content` under a name of the user's."""
    WITHDRAWN = "withdrawn"
    """The item with this `content` does not count, since its path has stayed as it was."""
    DISK = "disk"
    """`path` is the mount point of a disk that held further items."""


@dataclass(frozen=True, slots=True)
class Item:
    """What was at the absolute `path`.

    Attributes:
        content: It says where the file or link is now; "" for a folder.
        state: It is a state as in `p2p.messages.shares`, or "" if that is unknown.
    """

    kind: ItemKind
    path: str
    content: str = ""
    state: str = ""
    mode: int = 0
    mtime_ns: int = 0
    size_bytes: int = 0

    @property
    def location(self) -> AnchoredPath:
        """That of its content."""
        folder, name = os.path.split(self.content)
        return AnchoredPath(os.path.realpath(folder), (), name)

    @property
    def is_stored(self) -> bool:
        """Whether its content belongs to the trash."""
        return self.kind in (ItemKind.FILE, ItemKind.LINK)


@dataclass(frozen=True, slots=True)
class Run:
    """What one process has displaced. A run that `is_restore` holds what was in the way of a restore."""

    home: str
    name: str
    project: str
    command: str = ""
    is_restore: bool = False

    @property
    def originals(self) -> Bin:
        """The bin with each path as it was before the run."""
        return Bin(self, "originals")

    @property
    def later(self) -> Bin:
        """The bin with all other versions."""
        return Bin(self, "later")

    @property
    def header(self) -> str:
        """The path of the file that describes it."""
        return os.path.join(self.home, self.name, _HEADER)

    def create(self) -> None:
        """Make its folder, unless that is there. Raises `OSError`."""
        os.makedirs(self.home, mode=0o700, exist_ok=True)
        if not is_own_folder(self.home):
            raise PermissionError(f"{self.home} belongs to another user")
        os.makedirs(os.path.dirname(self.header), exist_ok=True)
        if not os.path.exists(self.header):
            fields = {"project": self.project, "command": self.command, "is_restore": self.is_restore}
            with renamed(self.header) as temporary:
                write_bytes(temporary, json.dumps(fields).encode())

    def note_end(self, paths: Iterable[str]) -> None:
        """Note what is at the paths of its originals now, so that a restore can tell newer work."""
        left = {path: stamp for path in paths if (stamp := _stamp_of(path))}
        with suppress(OSError), renamed(self._left) as temporary:
            write_bytes(temporary, json.dumps(left).encode())

    def changed_since_end(self, paths: Iterable[str]) -> list[str]:
        """Return the paths that have a file or link which the run has not left there."""
        stamps = {path: stamp for path in paths if (stamp := _stamp_of(path))}
        with suppress(ValueError):
            left = json.loads(bytes_in(self._left))
            return [path for path, stamp in stamps.items() if left.get(path) != stamp]
        # It was killed, or is of an earlier release. Its journals have their lines shortly before the files.
        ended_ns = max(stamp_of(one.journal).modified_ns for one in (self.originals, self.later))
        return [path for path, (_, mtime_ns) in stamps.items() if mtime_ns > ended_ns + WHOLE_SECONDS_TICK_NS]

    @property
    def _left(self) -> str:
        return os.path.join(os.path.dirname(self.originals.journal), "left")

    def is_locked(self) -> bool:
        """Return whether a pool is using it."""
        try:
            with open(self.header, "r+b") as file:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:  # some file systems have no locks
            return isinstance(error, BlockingIOError)
        return False


@dataclass(frozen=True, slots=True)
class Bin:
    """A part of a run that is kept or removed as a whole."""

    run: Run
    name: str

    @property
    def folder(self) -> str:
        """Its relative path in each store."""
        return os.path.join(self.run.name, self.name)

    @property
    def journal(self) -> str:
        """The path of its journal."""
        return os.path.join(self.run.home, self.folder, "journal")

    def add(self, item: Item) -> None:
        """Append to the journal. Raises `OSError`."""
        os.makedirs(os.path.dirname(self.journal), exist_ok=True)
        with open(self.journal, "ab") as file:
            file.write(b"\n" + json.dumps(asdict(item)).encode())

    def sync(self) -> None:
        """Have the journal survive a power cut, after which its files would have no names."""
        with suppress(OSError), open(self.journal, "rb") as file:
            os.fsync(file.fileno())

    def items(self) -> list[Item]:
        """Return the items in the order in which they came. A path has only one original."""
        items = [item for item in self._lines() if item.kind is not ItemKind.DISK]
        withdrawn = {item.content for item in items if item.kind is ItemKind.WITHDRAWN}
        items = [item for item in items if item.content not in withdrawn]
        if self == self.run.originals:  # a further line says where a moved file has gone
            return list({item.path: item for item in items}.values())
        return items

    def disks(self) -> set[str]:
        """Return the mount points above its items."""
        return {item.path for item in self._lines() if item.kind is ItemKind.DISK}

    def remove(self) -> None:
        """Remove it from all stores, and the run with its last bin. The journal goes last."""
        folders = {os.path.dirname(item.content) for item in self._lines() if item.is_stored}
        stores = {one.removesuffix(f"/{self.folder}") for one in folders if one.endswith(f"/{self.folder}")}
        for store in stores - {self.run.home}:
            shutil.rmtree(os.path.join(store, self.folder), ignore_errors=True)
            remove_empty(store, self.run.name)
        shutil.rmtree(os.path.dirname(self.journal), ignore_errors=True)
        folder = os.path.dirname(self.run.header)
        if names_in(folder) == [_HEADER] and not self.run.is_locked():
            shutil.rmtree(folder, ignore_errors=True)

    def _lines(self) -> Iterator[Item]:
        for line in bytes_in(self.journal).splitlines():
            with suppress(ValueError, TypeError, KeyError):
                fields = json.loads(line)
                yield Item(**{**fields, "kind": ItemKind(fields["kind"])})


def _stamp_of(path: str) -> list[int]:
    """Return a size and a time, which for a folder are those of all its files; none if nothing is there."""
    with suppress(OSError):
        is_folder = stat.S_ISDIR(os.lstat(path).st_mode)
        files = [os.path.join(path, name) for name in entries_below(path)] if is_folder else [path]
        found = list(map(os.lstat, files))
        return [sum(one.st_size for one in found), max((one.st_mtime_ns for one in found), default=0)]
    return []


def remove_orphans(store: str, before: float) -> None:
    """Remove a store's runs that no journal lists, if nothing was added since a time.

    They remain if their disk was absent when they expired, or if the user has removed the home store.
    """
    for name in filter(RUN_NAME.fullmatch, names_in(store) if is_own_folder(store) else ()):
        journals = [os.path.join(home, name, one, "journal") for home in home_stores() for one in _BINS]
        if any(map(os.path.exists, journals)):
            continue
        folder = os.path.join(store, name)
        with suppress(OSError):  # another process may be at it
            parts = [folder, *(os.path.join(folder, part) for part in os.listdir(folder))]
            if max(map(os.path.getmtime, parts)) < before:
                shutil.rmtree(folder)


def all_runs() -> list[Run]:
    """Return the runs of all projects, the oldest first. Folders that are not understood are left alone."""
    runs = []
    for home in filter(is_own_folder, home_stores()):
        for name in filter(RUN_NAME.fullmatch, names_in(home)):
            with suppress(ValueError, TypeError):
                runs.append(Run(home, name, **json.loads(bytes_in(os.path.join(home, name, _HEADER)))))
    return sorted(runs, key=lambda run: run.name)
