"""Carries a working folder from one run to the next; this package's docstring argues why that is safe.

At the end of a run, `FolderReuse.close` *seals* the folder: it removes each path whose content the client
does not know, and lists the others in a *record*. A file's line there has its digest and its *stamp*, which
is its inode and ctime. So the line is a *proof*: while the stamp is the same, so is the content.

At the start of the next run, `FolderReuse.open` removes each path that differs from its line, and offers the
rest to the client. `FolderReuse.corrections` then undoes what the client does not want.

This module renames, reads and removes files, and sleeps.
"""

from __future__ import annotations

import os
import stat
import sys
import time
from collections.abc import Callable, Collection, Mapping
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from msgspec import Struct
from msgspec.msgpack import decode, encode

from mapreduce.system.changes.stamps import SECOND_NS, TICK_NS, has_exact_times
from mapreduce.system.sharing.paths import with_parents
from mapreduce.system.sharing.watcher import PathStatus
from mapreduce.system.sharing.worker_files import is_workers_folder
from p2p.extensions.shares.peer.canary import Canary
from p2p.extensions.shares.peer.origins import digest_of, unread_at_ns
from p2p.extensions.shares.peer.tree import FolderFailed, KnownVersion, Tree, has_same_content
from p2p.messages.shares import BUCKETS, Entry, EntryKind, Stock
from p2p.messages.stock import bucket_of, digests_of
from p2p.storage.work_folders import remove_folder


class _Line(Struct, frozen=True, array_like=True, gc=False):
    """One path of a record. Its entry does not say where the content is stored on the ring."""

    entry: Entry
    inode: int
    changed_ns: int


@dataclass(frozen=True, slots=True)
class KeptFolder:
    """A sealed folder, whose parent belongs to it too. `record` is the encoded `_Line` of each path."""

    root: str
    canary: Canary
    record: bytes
    size_bytes: int
    path_count: int


def sealed(sealing: Future[KeptFolder | None]) -> KeptFolder | None:
    """Wait for `FolderReuse.close`. If that has failed, nothing is cached, which must not harm later runs."""
    with suppress(Exception):
        return sealing.result()
    return None


class FolderReuse:
    """Makes one tree from a cached folder, and seals it for the next run. It works in the tree's thread.

    Args:
        earlier: It is the sealing of the folder that it takes over.
        max_bytes, max_paths: A larger folder is not cached.

    Attributes:
        offered_bytes: It is the size of the cached files, until the client has judged them.
    """

    def __init__(
        self, tree: Tree, earlier: Future[KeptFolder | None] | None, max_bytes: int, max_paths: int
    ) -> None:
        self.offered_bytes = 0
        self._tree = tree
        self._earlier = earlier
        self._max_bytes = max_bytes
        self._max_paths = max_paths
        self._began_at_s = uptime_s()
        self._proven: dict[str, _Line] = {}  # the earlier record's lines that still hold
        self._has_new_stamps = False  # then sealing must outlast the tick of the file system's clock
        if earlier is not None and earlier.done() and (kept := sealed(earlier)):
            self.offered_bytes = kept.size_bytes

    # ---- the start of a run --------------------------------------------------------------------------------

    def open(self) -> Stock:
        """Create the tree, with what is left of the cached folder."""
        tree = self._tree
        kept = self._take_earlier()
        found: dict[str, os.stat_result] = {}
        if kept is not None:
            with suppress(OSError):
                found = self._reopen(kept)
            remove_folder(os.path.dirname(kept.root))
        if not found:
            tree.make_root()
        statuses = {path: PathStatus.of(status) for path, status in found.items()}
        tree.create(statuses)
        for path, line in self._proven.items():
            unread = unread_at_ns(tree, found[path])
            tree.versions[path] = KnownVersion(
                statuses[path], line.entry.digest, line.entry, unread_at_ns=unread
            )
            if line.entry.inode:
                tree.hard_links.setdefault(line.entry.inode, set()).add(path)
        entries = [line.entry for line in self._proven.values()]
        self.offered_bytes = sum(entry.size_bytes for entry in entries)
        return Stock(digests_of(entries) if entries else ())

    def corrections(self, named: Mapping[bytes, Entry], confirmed: Collection[int]) -> dict[bytes, Entry]:
        """Return the entries that undo the cached paths which the manifest neither names nor confirms."""
        self.offered_bytes = 0
        if len(confirmed) == BUCKETS:
            return {}
        unwanted = {
            path: line.entry
            for path, line in self._proven.items()
            if bucket_of(line.entry.path) not in confirmed and line.entry.path not in named
        }
        corrections = {entry.path: Entry(entry.path, EntryKind.ABSENT) for entry in unwanted.values()}
        folders = {path for path, entry in unwanted.items() if entry.kind is EntryKind.FOLDER}
        for path in self._needed_folders(folders, named, unwanted.keys()) if folders else ():
            name = os.fsencode(path)
            corrections[name] = Entry(name, EntryKind.FOLDER, os.stat(self._tree.root).st_mode & 0o777)
        return corrections

    def _take_earlier(self) -> KeptFolder | None:
        earlier = self._earlier
        self._earlier = None
        return None if earlier is None else sealed(earlier)

    def _reopen(self, kept: KeptFolder) -> dict[str, os.stat_result]:
        """Move the sealed folder into place, and return the paths that match their lines."""
        root = self._tree.root
        self._tree.make_root(kept.root)
        if kept.canary.is_gone():  # a cleaner that has entered the folder would go on under its new name
            return {}
        fresh = FreshPaths(os.path.dirname(root))
        fresh.check_root(root)
        record = decode(kept.record, type=list[_Line])
        lines = {os.fsdecode(line.entry.path): line for line in record}
        found: dict[str, os.stat_result] = {}

        def add_intact(path: str, item: os.DirEntry[str]) -> bool:
            status = item.stat(follow_symlinks=False)
            if path in lines and self._is_intact(lines[path], path, status, fresh):
                found[path] = status
            return path in found

        remove_all_but(root, add_intact)
        os.utime(root)
        self._proven = {path: lines[path] for path in found}
        return found

    def _is_intact(self, line: _Line, path: str, status: os.stat_result, fresh: FreshPaths) -> bool:
        entry = line.entry
        if entry.kind is EntryKind.FILE:
            is_same_file = status.st_ino == line.inode and status.st_mode == stat.S_IFREG | entry.mode
            has_same_times = status.st_ctime_ns == line.changed_ns and status.st_mtime_ns == entry.mtime_ns
            return is_same_file and has_same_times and status.st_size == entry.size_bytes
        location = self._tree.location(path)
        is_same_folder = status.st_mode & ~SPECIAL_BITS == stat.S_IFDIR | entry.mode
        if not is_same_folder or not fresh.is_like(location, status):
            return False
        os.utime(location)  # a new folder has the time of its run
        return True

    def _needed_folders(
        self, folders: set[str], named: Mapping[bytes, Entry], unwanted: Collection[str]
    ) -> set[str]:
        """Return those that a new tree would have too, though without an entry."""
        staying = [os.fsdecode(name) for name, entry in named.items() if entry.kind is not EntryKind.ABSENT]
        staying += [path for path in self._proven if path not in unwanted and os.fsencode(path) not in named]
        parents = {parent for folder in set(map(os.path.dirname, staying)) for parent in with_parents(folder)}
        return {path for path in folders if path in parents or is_workers_folder(self._tree.root, path)}

    # ---- its end -------------------------------------------------------------------------------------------

    def close(self, *, keeps: bool) -> KeptFolder | None:
        """Remove the tree. If it `keeps`, return what is worth keeping of it. Its workers were killed."""
        tree = self._tree
        if unopened := self._take_earlier():
            remove_folder(os.path.dirname(unopened.root))
        destination = os.path.join(
            os.path.dirname(os.path.dirname(tree.root)), f"kept-{os.urandom(12).hex()}"
        )
        kept = None
        try:
            with suppress(OSError, FolderFailed):
                if keeps and self._fits() and can_see_users():
                    kept = self._seal(destination)
        finally:
            if kept is None:
                remove_folder(destination)
            tree.remove()
        return kept

    def _fits(self) -> bool:
        statuses = [version.status for version in self._tree.versions.values() if version.status is not None]
        size_bytes = sum(status.size for status in statuses if status.kind == "file")
        return 0 < len(statuses) <= self._max_paths and size_bytes <= self._max_bytes

    def _seal(self, destination: str) -> KeptFolder | None:
        """Move the folder out of the reach of its processes, and make its record."""
        tree = self._tree
        root = os.path.join(destination, os.path.basename(tree.root))
        tree.check_folder()
        os.mkdir(destination)
        os.rename(tree.root, root)
        canary = Canary(root)
        tree.let_go()
        if tree.has_met_cleaner() or not becomes_unused(os.path.basename(destination), self._began_at_s):
            return None
        idle = self._idle_files()
        tree.watcher.close()
        fresh = FreshPaths(destination)
        fresh.check_root(root)
        record: list[_Line] = []

        def add_line(path: str, _item: os.DirEntry[str]) -> bool:
            line = idle.get(path) or self._line_of(path, f"{root}/{path}", fresh)
            if line is not None:
                record.append(line)
            return line is not None

        remove_all_but(root, add_line)
        if self._has_new_stamps:
            time.sleep(TICK_NS / SECOND_NS)
        size_bytes = sum(line.entry.size_bytes for line in record)
        return KeptFolder(root, canary, encode(record), size_bytes, len(record))

    def _idle_files(self) -> dict[str, _Line]:
        """Forget the proofs that a writer may have spoilt, and return the lines that hold as they are."""
        events = self._tree.watcher.events
        written = events.closed_by_writers()
        used = events.used()
        if written is None or used is None:
            self._proven = {}
            return {}
        for path in written:
            self._proven.pop(path, None)
        idle = {}
        for path, line in self._proven.items():
            version = self._tree.versions.get(path)
            is_as_offered = version is not None and version.source is line.entry
            if is_as_offered and line.entry.kind is EntryKind.FILE and path not in used:
                idle[path] = line
        return idle

    def _line_of(self, path: str, location: str, fresh: FreshPaths) -> _Line | None:
        """Return the line of a path that the client knows, and that can be cached."""
        version = self._tree.versions.get(path)
        if version is None or version.status is None:
            return None
        status = os.lstat(location)
        if stat.S_ISDIR(status.st_mode) and version.status.kind == "folder":
            entry = Entry(os.fsencode(path), EntryKind.FOLDER, status.st_mode & 0o777)
            return _Line(entry, 0, 0) if fresh.is_like(location, status) else None
        # Several names share a stamp, which each of them would move for the others.
        if not stat.S_ISREG(status.st_mode) or status.st_nlink > 1:
            return None
        return self._line_of_file(path, location, status, fresh)

    def _line_of_file(
        self, path: str, location: str, status: os.stat_result, fresh: FreshPaths
    ) -> _Line | None:
        """A file is read for its digest, unless the earlier record still proves that."""
        version = self._tree.versions[path]
        assert version.status is not None
        proven = self._proven.get(path)
        is_proven = (
            proven is not None
            and proven.entry.digest == version.digest
            and self._is_intact(proven, path, status, fresh)
        )
        if not is_proven and not has_same_content(version.status, PathStatus.of(status)):
            return None
        if self._tree.has_access_times and status.st_atime_ns != status.st_mtime_ns:
            os.utime(location, ns=(status.st_mtime_ns, status.st_mtime_ns))
            status = os.lstat(location)
            self._has_new_stamps = True
        if not is_proven:
            self._has_new_stamps = True
            has_its_content = digest_at(location, status.st_size) == version.digest
            if not has_its_content or not fresh.is_like(location, status):
                return None
        if not has_exact_times(status.st_ctime_ns):
            return None
        entry = Entry(
            os.fsencode(path),
            EntryKind.FILE,
            status.st_mode & 0o777,
            status.st_mtime_ns,
            status.st_size,
            version.digest,
            inode="" if version.source is None else version.source.inode,
        )
        return _Line(entry, status.st_ino, status.st_ctime_ns)


# -- disk paths -----------------------------------------------------------------------------------------
#
# Examines and removes the paths of a kept folder, for `folder_reuse`.
#
# This section reads and removes files.

SPECIAL_BITS = stat.S_ISUID | stat.S_ISGID | stat.S_ISVTX


class FreshPaths:
    """The owners, special modes and attributes that this peer's new paths get, as a new folder shows them.

    A record lists none of these, so a path in which a run has changed them cannot be kept.
    """

    def __init__(self, new_folder: str) -> None:
        status = os.stat(new_folder)
        self._folder_mode = stat.S_IMODE(status.st_mode)
        self._owners = {(status.st_uid, status.st_gid), (status.st_uid, os.getegid())}
        self._attributes = _attributes_of(new_folder)

    def is_like(self, location: str, status: os.stat_result) -> bool:
        """Whether a path has none but those."""
        inherited_bits = self._folder_mode if stat.S_ISDIR(status.st_mode) else 0
        has_special_mode = status.st_mode & SPECIAL_BITS & ~inherited_bits
        if has_special_mode or (status.st_uid, status.st_gid) not in self._owners:
            return False
        return _attributes_of(location) <= self._attributes

    def check_root(self, root: str) -> None:
        """Raise `OSError` unless a working folder itself is like a new one."""
        status = os.lstat(root)
        if status.st_mode != stat.S_IFDIR | self._folder_mode or not self.is_like(root, status):
            raise OSError("the folder itself was changed")


def digest_at(location: str, size_bytes: int) -> str:
    """Return the digest of a file, or "" if it cannot be read. Its access time stays."""
    flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | getattr(os, "O_NOATIME", 0)
    with suppress(PermissionError), open(os.open(location, flags), "rb", buffering=0) as file:
        return digest_of(file, size_bytes)
    return ""


def remove_all_but(root: str, stays: Callable[[str, os.DirEntry[str]], bool]) -> None:
    """Remove the paths that do not stay. Each folder is judged before its content."""
    prefixes = [""]
    while prefixes:
        prefix = prefixes.pop()
        folder = os.open(f"{root}/{prefix}", os.O_RDONLY | os.O_DIRECTORY)  # shortens the path of each `stat`
        try:
            with os.scandir(folder) as listing:
                items = list(listing)
            for item in items:
                path = prefix + item.name
                if not stays(path, item):
                    _remove(f"{root}/{path}", is_folder=item.is_dir(follow_symlinks=False))
                elif item.is_dir(follow_symlinks=False):
                    prefixes.append(f"{path}/")
        finally:
            os.close(folder)


def _remove(location: str, *, is_folder: bool) -> None:
    if not is_folder:
        os.unlink(location)
        return
    os.chmod(location, 0o700)
    remove_folder(location)
    if os.path.lexists(location):
        raise OSError(f"{location} cannot be removed")


def _attributes_of(location: str) -> set[str]:
    with suppress(OSError):  # the file system has none
        return set(os.listxattr(location, follow_symlinks=False))
    return set()


# -- users ----------------------------------------------------------------------------------------------
#
# Finds out whether any process still reaches a folder that was renamed.
#
# No path that a process knows leads there any more. So it needs what it has held since: a current or root
# directory, a descriptor, a memory map or a mount. /proc shows each of them under the folder's new name.
#
# A child inherits these, and its parent may end before it is asked. So the processes are listed until no new
# one appears. One that hides its entries, as `ssh-agent` does, counts as a user if the run may have started
# it: it is ours, is younger than the folder, and its parent is ours or may have adopted it. A login is not.
#
# This section reads /proc, and sleeps.

PAUSE_S = 0.01
MAX_ROUNDS = 100  # a killed worker needs a moment to end
_STATE, _PARENT, _START = 0, 1, 19  # fields of /proc/PID/stat, counted from the state


def can_see_users() -> bool:
    """Whether this system has a /proc that shows this process and its descendants."""
    with suppress(OSError):
        return sys.platform == "linux" and os.readlink("/proc/self") == str(os.getpid())
    return False


def uptime_s() -> float:
    """Return the time on the clock by which /proc dates processes."""
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def becomes_unused(name: str, used_since_s: float) -> bool:
    """Wait briefly until no process reaches a folder, and return whether none does.

    Args:
        name: It is the folder's name. No other path may contain it.
        used_since_s: The folder's run began at this `uptime_s`.
    """
    cleared: set[str] = set()
    for _ in range(MAX_ROUNDS):
        unknown = _processes() - cleared
        if not unknown:
            return True
        users = {pid for pid in unknown if _may_reach(pid, os.fsencode(name), used_since_s)}
        cleared |= unknown - users
        if users:
            time.sleep(PAUSE_S)
    return False


def _processes() -> set[str]:
    return set(filter(str.isdigit, os.listdir("/proc")))


def _may_reach(pid: str, name: bytes, used_since_s: float) -> bool:
    try:
        try:
            return _reaches(Path("/proc", pid), name)
        except PermissionError:
            return _may_be_of_run(Path("/proc", pid), used_since_s)
    except (FileNotFoundError, ProcessLookupError, PermissionError):  # it has ended, or is another user's
        return False


def _reaches(process: Path, name: bytes) -> bool:
    if _is_zombie(process):
        return False
    try:
        if name in (process / "mountinfo").read_bytes():
            return True
    except PermissionError:
        raise
    except OSError:  # it has left its namespaces, which follows the closing of its files
        return False
    descriptors = [f"fd/{number}" for number in os.listdir(process / "fd")]
    for link in ("cwd", "root", *descriptors):
        with suppress(FileNotFoundError):  # closed meanwhile
            if name in os.readlink(os.fsencode(f"{process}/{link}")):
                return True
    return name in (process / "maps").read_bytes()


def _may_be_of_run(process: Path, used_since_s: float) -> bool:
    fields = _fields(process)
    began_by_s = (int(fields[_START]) + 1) / os.sysconf("SC_CLK_TCK")
    if began_by_s < used_since_s or not _is_ours(process):
        return False
    parent = int(fields[_PARENT])
    try:
        return _is_ours(process.with_name(str(parent))) or parent in _ancestors()
    except OSError:  # the parent has just ended, or is hidden
        return True


def _is_ours(process: Path) -> bool:
    return f"\nUid:\t{os.getuid()}\t".encode() in (process / "status").read_bytes()


def _ancestors() -> list[int]:
    """Return those of this process. Besides its descendants, only they adopt its orphans."""
    ancestors = [os.getppid()]
    while ancestors[-1] > 1:
        ancestors.append(int(_fields(Path("/proc", str(ancestors[-1])))[_PARENT]))
    return ancestors


def _is_zombie(process: Path) -> bool:
    return _fields(process)[_STATE] == b"Z"


def _fields(process: Path) -> list[bytes]:
    return (process / "stat").read_bytes().rpartition(b")")[2].split()
