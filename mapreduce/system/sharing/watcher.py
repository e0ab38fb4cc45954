"""Finds what has changed in a folder, at a cost that follows the changes and not the folder's size.

The watcher remembers the `stat` of every path.  Events of inotify only say where to look again, so their
order does not matter.  The kernel queues an event before the system call returns: `changes` sees all that
was done before it was called.  Without inotify, or after its queue has overflowed, every path is looked at.

A write through a memory map causes no event, and may come long after the file was opened.  So a file is
looked at every time while it is open for writing, even if it has not changed yet.  An event names only
one of a file's hard links, so the others are looked at with it.

The first look, and one after an overflow, must ask of every file whether it is open. They ask in batches.

Shell: reads folders.
"""

from __future__ import annotations

import os
import stat
import unicodedata
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Literal, Self

from msgspec import Struct

from mapreduce.system.changes.stamps import Stamp, is_recent
from mapreduce.system.changes.writers import is_open_for_writing, quick_answers
from mapreduce.system.sharing.events import FolderEvents

Kind = Literal["file", "folder", "link", "other"]
_KINDS: dict[int, Kind] = {stat.S_IFREG: "file", stat.S_IFDIR: "folder", stat.S_IFLNK: "link"}
ASKED_TOGETHER = 64


class PathStatus(Struct, frozen=True, gc=False):
    """What `stat` says of a path.  `mode` holds the permissions only."""

    kind: Kind
    size: int
    mode: int
    mtime_ns: int
    ctime_ns: int
    device: int
    inode: int
    name_count: int = 1

    @property
    def stamp(self) -> Stamp:
        return Stamp(self.size, self.inode, self.mtime_ns, self.ctime_ns)

    @classmethod
    def of(cls, status: os.stat_result) -> Self:
        kind = _KINDS.get(stat.S_IFMT(status.st_mode), "other")
        return cls(
            kind,
            status.st_size,
            stat.S_IMODE(status.st_mode),
            status.st_mtime_ns,
            status.st_ctime_ns,
            status.st_dev,
            status.st_ino,
            1 if kind == "folder" else status.st_nlink,
        )


@dataclass(frozen=True, slots=True)
class Changes:
    """What happened since the last look, by relative path.  No path is in two of the first three."""

    # Folders that are new or have another mode, each before its content; links; and closed files that are new
    # or may have changed.
    changed: dict[str, PathStatus] = field(default_factory=dict)
    # Each folder comes after its content.
    removed: list[str] = field(default_factory=list)
    # Changed files that are open for writing.  They are listed every time, and in `changed` once closed.
    being_written: dict[str, PathStatus] = field(default_factory=dict)
    # Names that have come and gone between two looks, as far as events tell.
    fleeting: set[str] = field(default_factory=set)
    # Those of `changed` of which this system cannot tell whether they are closed.
    perhaps_open: set[str] = field(default_factory=set)

    def __bool__(self) -> bool:
        return bool(self.changed or self.removed or self.being_written)


class Watcher:
    """Watches `paths` below `root`, which need not exist yet.  For one thread at a time.

    Args:
        follows: It tells whether a link counts as its target. A broken or circular link never does.
        skips: It tells whether to ignore a new path, with all below it.
        takes_file: This quick test comes first for a new regular file. If it is true, `skips` is not asked.
        on_files: It is told how many more files the first look has found.
        is_private: Only this machine writes there, so events suffice even on a network file system.
        traces: See `FolderEvents`.
    """

    def __init__(
        self,
        root: str | os.PathLike[str],
        paths: Iterable[str] = (".",),
        *,
        follows: Callable[[str], bool] = lambda _path: False,
        skips: Callable[[str], bool] = lambda _path: False,
        takes_file: Callable[[str], bool] = lambda _path: False,
        on_files: Callable[[int], object] = int,
        is_private: bool = False,
        traces: bool = False,
    ) -> None:
        self.events = FolderEvents(is_private=is_private, traces=traces)
        self._root = os.path.abspath(root)
        self._inside = os.path.join(self._root, "")
        self._prefixes = tuple("" if path == "." else path + "/" for path in map(os.path.normpath, paths))
        self._follows = follows
        self._skips = skips
        self._takes_file = takes_file
        self._on_files = on_files
        self._is_first_look = False
        # Named paths and their parents are asked for by name: a folder may list them in another spelling.
        self._asked_by_name: dict[str, set[str]] = {}  # by folder
        self._spellings: dict[str, set[str]] = {}
        for prefix in self._prefixes:
            path = prefix.removesuffix("/")
            while path:
                self._asked_by_name.setdefault(os.path.dirname(path), set()).add(path)
                self._spellings.setdefault(folded(path), set()).add(path)
                path = os.path.dirname(path)
        self._names: dict[tuple[int, int], set[str]] = {}  # of each file, by device and inode
        self._other_names: set[str] = set()  # of the files that this look has found changed
        self._entries: dict[str, PathStatus] = {}
        self._children: dict[str, set[str]] = {}  # by folder; the root is ""
        self._written: set[str] = set()  # reported even if their `stat` is the same
        self._open: set[str] = set()
        self._opened: set[str] = set()  # perhaps for writing
        self._writable: set[str] = set()  # open for writing, but unchanged
        self._unasked: list[str] = []  # files of which this look has yet to ask whether they are open
        self._young: set[str] = set()
        self._links: set[str] = set()  # their targets change without an event
        self._unreported: set[str] = set()  # folders that are known only as parents of an expected path

    def changes(self, *, rescan: bool = False) -> Changes:
        """Return what has changed since the last call; the first call returns everything.

        `rescan` also finds what inotify misses, such as a write through a hard link in another folder.
        """
        events = self.events.drain()
        self._written = events.written | self._open
        self._opened = events.opened | self._writable
        if not events.are_complete:
            self._written |= self._young
            if self.events.are_available:  # otherwise every look is a scan
                self._opened = set(self._entries)
        self._writable = set()
        self._open = set()
        self._young = set()

        found = Changes()
        unknown = {path for path in events.written if path not in self._entries}
        for path in unknown | events.touched:
            if os.path.dirname(path) in self._asked_by_name:
                self._written |= self._spellings.get(folded(path), set()) - {path}
        self._unasked = []
        self._is_first_look = not self._children
        if rescan or not events.are_complete or not self._children:
            self._scan("", found)
        else:
            self._revisit(self._written | self._opened | events.touched | self._links, found)
        self._ask_together(found)
        self._written = set(self._other_names)
        self._revisit(self._written, found)
        self._ask_together(found)
        self._other_names.clear()
        self._unreported.clear()
        found.fleeting.update(path for path in unknown if path not in self._entries and self._is_named(path))
        return found

    def is_quiet(self) -> bool:
        """Whether `changes` surely has nothing to look at.  This takes one system call."""
        return not (self._open or self._writable or self._links) and self.events.are_none()

    def expect(self, path: str) -> None:
        """Take note of a path that the caller has just made, so that its removal is reported too."""
        entry = self._stat(path)
        folder = os.path.dirname(path)
        if folder and folder not in self._children:
            self.expect(folder)
            self._unreported.add(folder)
        if entry is None or folder not in self._children:
            return
        self._remember(path, entry)
        if entry.kind == "folder":
            self._children.setdefault(path, set())
            self.events.watch(path, os.path.join(self._root, path))
        self.events.restart_trace(path)

    def assume(self, entries: Mapping[str, PathStatus]) -> None:
        """Begin with paths that the caller has just looked at, and that no process has open.

        Each folder comes before its content. Only what else is there is looked at, and none is reported.
        """
        self._children[""] = set()
        for path, entry in entries.items():
            self._remember(path, entry)
            if entry.kind == "folder":
                self._children[path] = set()
        for folder in list(self._children):
            location = os.path.join(self._root, folder)
            self.events.watch(folder, location)
            prefix = os.path.join(folder, "")
            for path in sorted({prefix + name for name in os.listdir(location)} - self._children[folder]):
                self._visit(path, Changes(), descend=True)

    def names_of(self, entry: PathStatus) -> set[str]:
        """Return the paths that had this file at the last look."""
        return self._names.get((entry.device, entry.inode), set())

    def inode_of(self, path: str) -> int:
        """Return the inode that a path had at the last look; 0 if it had none."""
        entry = self._entries.get(path)
        return 0 if entry is None else entry.inode

    def is_followed(self, path: str) -> bool:
        """Whether a path was a link at the last look, which counted as its target."""
        return path in self._links

    def close(self) -> None:
        self.events.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _revisit(self, paths: set[str], found: Changes) -> None:
        for path in sorted(paths):
            is_reported = path in found.changed or path in found.being_written
            if not is_reported and os.path.dirname(path) in self._children:
                self._visit(path, found, descend=path in self._written)

    def _scan(self, folder: str, found: Changes) -> None:
        location = os.path.join(self._root, folder)
        known = self._children.setdefault(folder, set())
        try:
            self.events.watch(folder, location)  # first, so that no file falls between the two
            listed = _listing(location, os.path.join(folder, "")) if self._is_named(folder) else {}
        except (FileNotFoundError, NotADirectoryError, PermissionError):
            listed = {}
        for path in sorted(known.union(listed, self._asked_by_name.get(folder, ()))):
            self._visit(path, found, descend=True, is_file=listed.get(path, False))

    def _visit(self, path: str, found: Changes, *, descend: bool, is_file: bool = False) -> None:
        is_named = self._is_named(path)
        if not is_named and path not in self._asked_by_name:
            return
        before = self._entries.get(path)
        if before is None and not (is_file and self._takes_file(path)) and self._skips(path):
            return
        entry = self._stat(path)
        if entry is None:
            if before is not None:
                self._remove(path, found)
            return
        self._remember(path, entry)

        if entry.kind == "folder":
            is_other = before is None or (before.inode, before.mode) != (entry.inode, entry.mode)
            is_new = path not in self._children or path in self._unreported
            if is_named and (is_other or is_new or path in self.events.replaced):
                found.changed[path] = entry
            if descend or is_other:
                self._scan(path, found)
            return
        self._remove_content(path, found)
        if not is_named:
            return
        if before is None or entry != before or path in self._written:
            self._report(path, entry, found)
        elif entry.kind == "file" and path in self._opened:
            self._ask_soon(path, found)

    def _remember(self, path: str, entry: PathStatus) -> None:
        before = self._entries.get(path)
        if before is not None and (before.device, before.inode) != (entry.device, entry.inode):
            self._forget_name(path, before)
        self._entries[path] = entry
        self._children[path.rpartition("/")[0]].add(path)
        if entry.kind == "file":
            self._names.setdefault((entry.device, entry.inode), set()).add(path)

    def _forget_name(self, path: str, entry: PathStatus) -> None:
        names = self.names_of(entry)
        names.discard(path)
        self._other_names |= names  # it may have been written before it went
        if not names:
            self._names.pop((entry.device, entry.inode), None)

    def _report(self, path: str, entry: PathStatus, found: Changes) -> None:
        if entry.name_count > 1:
            self._other_names |= self.names_of(entry)
        found.changed[path] = entry
        if is_recent(entry.ctime_ns):
            self._young.add(path)
        if entry.kind == "file" and self._is_first_look:
            self._ask_soon(path, found)
        elif entry.kind == "file":  # at once, or a writer may close it with another size than the entry's
            self._note_answer(path, self._is_being_written(path), found)

    def _ask_soon(self, path: str, found: Changes) -> None:
        self._unasked.append(path)
        if len(self._unasked) >= ASKED_TOGETHER:
            self._ask_together(found)

    def _ask_together(self, found: Changes) -> None:
        entries = {path: self._entries[path] for path in self._unasked if path in self._entries}
        self._unasked = []
        if not entries:
            return
        files = {self._inside + path: (entry.device, entry.inode) for path, entry in entries.items()}
        answers = quick_answers(files, on_opened=lambda: self.events.forget_openings(entries))
        for path, location in zip(entries, files, strict=True):
            answer = answers[location] if location in answers else self._is_being_written(path)
            if answer is not False:
                self._note_answer(path, answer or self._guess(path), found)
        if self._is_first_look:
            self._on_files(len(entries))

    def _note_answer(self, path: str, is_open: bool | None, found: Changes) -> None:
        if path not in found.changed:
            if is_open:
                self._writable.add(path)
        elif is_open:
            self._open.add(path)
            self._young.discard(path)
            found.being_written[path] = found.changed.pop(path)
        elif is_open is None:
            found.perhaps_open.add(path)

    def _remove(self, path: str, found: Changes) -> None:
        self._remove_content(path, found)
        self._forget_name(path, self._entries.pop(path))
        self._children[os.path.dirname(path)].discard(path)
        self._links.discard(path)
        found.changed.pop(path, None)  # this look may have seen it before it went
        found.being_written.pop(path, None)
        found.perhaps_open.discard(path)
        if self._is_named(path):
            found.removed.append(path)

    def _remove_content(self, folder: str, found: Changes) -> None:
        if folder not in self._children:
            return
        for path in sorted(self._children[folder]):
            self._remove(path, found)
        del self._children[folder]
        self.events.forget(folder)

    def _stat(self, path: str) -> PathStatus | None:
        location = self._inside + path
        try:
            entry = PathStatus.of(os.lstat(location))
        except (FileNotFoundError, NotADirectoryError, PermissionError):
            return None
        if entry.kind != "link" or not self._follows(path):
            self._links.discard(path)
            return entry
        self._links.add(path)
        try:
            target = PathStatus.of(os.stat(location))
        except OSError:
            return entry
        return entry if target.kind == "folder" and self._leads_in_a_circle(path) else target

    def _leads_in_a_circle(self, link: str) -> bool:
        target = os.path.realpath(os.path.join(self._root, link))
        folder = link
        while folder:
            folder = os.path.dirname(folder)
            if os.path.commonpath([target, os.path.realpath(os.path.join(self._root, folder))]) == target:
                return True
        return False

    def _is_named(self, path: str) -> bool:
        return (path + "/").startswith(self._prefixes)

    def _is_being_written(self, path: str) -> bool | None:
        location = os.path.join(self._root, path)
        # Asking opens the file too, which must not cause another question.
        answer = is_open_for_writing(location, on_opened=lambda: self.events.forget_openings([path]))
        return self._guess(path) if answer is None else answer

    def _guess(self, path: str) -> bool | None:
        """Whether a file is being written, as far as events tell."""
        return path in self.events.unclosed if self.events.are_available else None


def _listing(location: str, inside: str) -> dict[str, bool]:
    """Return the paths in a folder, and whether each is a regular file."""
    with os.scandir(location) as items:
        return {inside + item.name: item.is_file(follow_symlinks=False) for item in items}


def folded(path: str) -> str:
    """Return what is equal for all spellings that a file system such as APFS takes for one name."""
    return unicodedata.normalize("NFD", path).casefold()
