"""The files of a shared folder, and how they differ from what the client knows.

A path has a *version* once it has come from the client or was sent there. It is *unsettled* while it may
differ from that version. `p2p.extensions.shares.peer.harvests` sends unsettled paths, and
`p2p.extensions.shares.peer.updates` brings the client's. All three run in the folder's own thread.

*A path is gone only if the system says so.* One that cannot be looked at is never taken for deleted, and the
folder fails if it is itself removed or replaced, or if a cleaner has come
(`p2p.extensions.shares.peer.canary`).

This module reads and removes files.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import BinaryIO, NamedTuple

from mapreduce.system.sharing.outside import is_temporary_folder
from mapreduce.system.sharing.path_claims import Claim, Claims
from mapreduce.system.sharing.paths import SharedPaths, is_bytecode, relative_to, with_parents
from mapreduce.system.sharing.watcher import PathStatus, Watcher
from mapreduce.system.sharing.worker_files import is_workers_file, is_workers_folder
from p2p.extensions.shares.peer.canary import Canary
from p2p.extensions.shares.peer.misplaced import Misplaced
from p2p.extensions.shares.peer.places import Places
from p2p.messages.shares import ABSENT, FOLDER, Entry, EntryKind, Link, Writer
from p2p.storage.work_folders import remove_folder


class FolderFailed(Exception):
    """The folder cannot go on, and its channel must close."""


class Seen(NamedTuple):
    """The state that a path had when an attempt began, and whether any process has opened or read that.

    Attributes:
        generation: This generation has replaced the state.
    """

    state: str
    was_opened: bool
    was_read: bool
    generation: int


@dataclass(slots=True)
class KnownVersion:
    """What the client knows of a path on this peer.

    Attributes:
        status: None if the path is absent.
        digest: It is the state of a file or link.
        source: It is the path's entry, or None if the path was written here. That of a cached file lacks the
            content.
        harvest: This harvest sent it.
        unread_at_ns: It is the file's access time, if any reading would move it.
        overtaken: These are the attempts that were running when an update replaced an earlier version.
        earlier_states: These are the latest states that calls on this peer have extended to this one.
    """

    status: PathStatus | None
    digest: str = ""
    source: Entry | None = None
    harvest: int = 0
    unread_at_ns: int | None = None
    overtaken: Mapping[Writer, Seen] = field(default_factory=dict)
    earlier_states: tuple[str, ...] = ()

    @property
    def state(self) -> str:
        """See `p2p.messages.shares`."""
        if self.status is None:
            return ABSENT
        return FOLDER if self.status.kind == "folder" else self.digest


@dataclass(slots=True)
class Change:
    """An unsettled path. `status` is None if it is gone, and `writers` may have begun the change."""

    status: PathStatus | None
    is_open: bool = False
    is_perhaps_open: bool = False
    is_left_open: bool = False  # it holds data of an attempt that has ended
    was_sent_open: bool = False  # whoever has it open writes to it without a claim
    must_be_sent: bool = False  # even if it equals its version
    writers: frozenset[Writer] | None = None


class Tree:
    """The files of one working folder. Its parent belongs to it too, and holds files that are on their way.

    Attributes:
        overruled: These are the client's entries that were ignored, since a task had changed their path or a
            parent. None is older than its path's version.
        behind: Calls append to these overruled paths. They stay listed until an entry is applied or they
            are read.
        caught_up: It has the generation at which each running attempt was last handed a lock.
        fleeting: These are paths that have come and gone since the last harvest.
        unreadable: These are folders whose content cannot be known, of which the client was not told yet.
        replaced_links: See `Places.replaced`; the client was not told yet.
        strays: These are files outside the named paths, of which the client was not told yet.
        written_here: These are the paths of which a task on this peer has ever made a version.
        hard_links: It has the paths whose entries have named each inode of the client.
        parted: It has, by inode, the path and status of each file that an update has met with a name too
            many.
        has_found_unclaimed_deletion: The last `collect` has found such a deletion.
        mount_points: The tree must not look there, since it would read the client's files.
        has_copies: It holds the read-only paths, like shared ones.
    """

    def __init__(self, root: str, shared: SharedPaths, places: Places, misplaced: Misplaced) -> None:
        self.places = places
        self.misplaced = misplaced
        self.claims = Claims(root)
        self.fleeting: set[str] = set()
        self.unreadable: set[str] = set()
        self.replaced_links: set[str] = set()
        self.hard_links: dict[str, set[str]] = {}
        self.parted: dict[int, tuple[str, PathStatus]] = {}
        self.has_found_unclaimed_deletion = False
        self.has_access_times = False
        self.mount_points: set[str] = set()
        self.has_copies = False
        self._descriptor: int | None = None  # while it is open, no other folder gets the same inode
        self._canary: Canary | None = None
        self.root = root
        self.incoming = os.path.join(os.path.dirname(root), "incoming")
        self.versions: dict[str, KnownVersion] = {}
        self.unsettled: dict[str, Change] = {}
        self.overruled: dict[str, Entry] = {}
        self.behind: set[str] = set()
        self.caught_up: dict[Writer, int] = {}
        self.strays: set[str] = set()
        self.written_here: set[str] = set()
        self._prefixes = _prefixes_of(shared)
        self._shared = shared
        self._spellings = [os.path.realpath(root), root]  # of the folder, as workers see it
        if shared.same_path:
            self._spellings += [shared.root, os.path.realpath(shared.root)]
        self._watcher: Watcher | None = None

    @property
    def watcher(self) -> Watcher:
        """That of a folder which was created."""
        assert self._watcher is not None, "the folder was created"
        return self._watcher

    @property
    def has_news(self) -> bool:
        """Whether a harvest may have something to send."""
        has_problems = self.unreadable or self.replaced_links or self.misplaced.found
        return bool(self.unsettled or self.fleeting or has_problems)

    def make_root(self, kept: str = "") -> None:
        """Make the empty folder, or move a cached one to its path."""
        remove_folder(os.path.dirname(self.root))
        os.makedirs(self.root)
        if kept:
            os.replace(kept, self.root)
        self._canary = Canary(self.root)

    def create(self, kept: Mapping[str, PathStatus]) -> None:
        """Begin to work in the folder of `make_root`, which holds just these paths."""
        self._descriptor = os.open(self.root, os.O_RDONLY)
        self.has_access_times = not os.statvfs(self.root).f_flag & getattr(os, "ST_NOATIME", -1)
        note = self.places.prepare()
        self._watcher = Watcher(
            self.root, skips=lambda path: path in self.mount_points, is_private=True, traces=True
        )
        self._watcher.assume(kept)
        self._watcher.changes()
        self.misplaced.begin(self.places, note)

    def expect_copies(self) -> None:
        """Treat the read-only paths as shared, so that the client hears of changes there."""
        self.has_copies = True
        self.mount_points = set()
        self._shared = self._shared.as_copied()
        self._prefixes = _prefixes_of(self._shared)

    def remove(self) -> None:
        """Remove everything, also from folders that a task has made read-only."""
        if self._watcher is not None:
            self._watcher.close()
        self.let_go()
        remove_folder(os.path.dirname(self.root))

    def let_go(self) -> None:
        """Release all that holds the folder, or leads to it."""
        self.misplaced.close()
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None
        self.places.release()

    def has_met_cleaner(self) -> bool:
        """Whether a cleaner has removed the canary."""
        return self._canary is not None and self._canary.is_gone()

    def location(self, path: str) -> str:
        """Return where a relative path is on this peer."""
        return os.path.join(self.root, path)

    def status(self, path: str) -> PathStatus | None:
        """Return what is at a path now."""
        try:
            return PathStatus.of(os.lstat(self.location(path)))
        except (FileNotFoundError, NotADirectoryError):
            return None

    def version(self, path: str) -> KnownVersion:
        """Return a path's version, which may be that of an absent one."""
        return self.versions.get(path) or KnownVersion(None)

    def overtaken(self, path: str) -> dict[Writer, Seen]:
        """Return `KnownVersion.overtaken`, without the attempts that were handed a lock since."""
        overtaken = self.version(path).overtaken.items()
        return {writer: seen for writer, seen in overtaken if seen.generation > self.caught_up.get(writer, 0)}

    def may_have_been_read(self, path: str, status: os.stat_result) -> bool:
        """Whether a task may have read a file since its version. For a new one, since its last write."""
        version = self.version(path)
        if path in self.claims.read_back or not self.has_access_times:
            return True
        if version.status is None:
            return status.st_atime_ns > status.st_mtime_ns
        return status.st_atime_ns != version.unread_at_ns

    def send_again(self, path: str) -> None:
        """Have the next harvest send a file, so that the client judges it, and repeats its entry."""
        status = self.status(path)
        if status is not None and status.kind == "file":
            self.unsettled.setdefault(path, Change(status)).must_be_sent = True
        elif status is None and self.version(path).status is None:
            self.fleeting.add(path)

    def is_behind_link(self, path: str) -> bool:
        """Whether one of a path's parents is no folder, so that writing to it could lead anywhere."""
        parent = os.path.dirname(path)
        if not parent:
            return False
        status = self.status(parent)
        return (status is not None and status.kind != "folder") or self.is_behind_link(parent)

    def read_link(self, path: str) -> Link:
        """Return the link at a path."""
        text = os.readlink(self.location(path))
        for root in self._spellings:
            rest = relative_to(text, root)
            if rest is not None and self._shared.holds(rest):
                return Link(os.fsencode(rest), is_rooted=True)
            if rest is not None:
                return Link(os.fsencode(self._shared.location(rest)))
        return Link(os.fsencode(text))

    def open_unnoticed(self, path: str) -> BinaryIO:
        """Open a file for reading. Its access time stays, since that tells whether a task has read it."""
        flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
        try:
            descriptor = os.open(self.location(path), flags | getattr(os, "O_NOATIME", 0))
        except PermissionError:  # only the owner may ask for that
            descriptor = os.open(self.location(path), flags)
        return open(descriptor, "rb")

    @contextmanager
    def changing(self, path: str) -> Iterator[None]:
        """Let the block create or remove a path, also in a read-only folder."""
        folder = os.path.dirname(self.location(path))
        if os.access(folder, os.W_OK) or not os.path.isdir(folder):
            yield
            return
        mode = os.stat(folder).st_mode & 0o7777
        os.chmod(folder, mode | 0o200)
        try:
            yield
        finally:
            os.chmod(folder, mode)

    def check_folder(self, *, has_lost_paths: bool = False) -> None:
        """Raise `FolderFailed` if the folder was replaced, cannot be read, or may have met a cleaner."""
        assert self._descriptor is not None, "the folder was created"
        if self.has_met_cleaner():
            unsent = (path for path, change in self.unsettled.items() if change.status is not None)
            if has_lost_paths or not all(os.path.lexists(self.location(path)) for path in unsent):
                raise FolderFailed("a cleaner may have removed files of its working folder")
        with suppress(OSError):
            is_same = os.path.samestat(os.fstat(self._descriptor), os.stat(self.root))
            if is_same and os.access(self.root, os.R_OK | os.X_OK):
                return
        raise FolderFailed("its working folder was removed, or cannot be read")

    def collect(self) -> bool:
        """Note what has changed, and return whether anything differs from its version."""
        changes = self.watcher.changes()
        self.claims.read()  # afterwards, since a claim precedes its change
        self.check_folder(has_lost_paths=bool(changes.removed or changes.fleeting))
        self.misplaced.look()
        self.replaced_links.update(self.places.replaced())
        for path in (*changes.removed, *changes.fleeting):
            self._note_removed(path)
        for path, status in changes.changed.items():
            self._note(path, status)
            if path in self.unsettled:
                self.unsettled[path].is_perhaps_open = path in changes.perhaps_open
        for path, status in changes.being_written.items():
            self._note(path, status, is_open=True)
        self._note_stale_readings()
        self._note_kept_out()
        self._note_missed_updates()
        deleted = [path for path in changes.removed if path in self.unsettled]
        self.has_found_unclaimed_deletion = not all(map(self.claims_of, deleted))
        return any(map(self._differs, self.unsettled))

    def claims_of(self, path: str) -> set[Claim]:
        """Return the claims that explain a path's change."""
        change = self.unsettled.get(path)
        return set() if change is not None and change.was_sent_open else self.claims.of(path, self.unsettled)

    def drop_claims(self, running: frozenset[Writer]) -> None:
        """After a harvest, forget the claims that can explain no further change."""
        self.claims.keep({writer.attempt for writer in running}, self.unsettled)
        self.caught_up = {writer: number for writer, number in self.caught_up.items() if writer in running}

    def _note_stale_readings(self) -> None:
        for path in sorted(self.behind):
            with suppress(OSError):  # its deletion names its base
                if self.may_have_been_read(path, os.lstat(self.location(path))):
                    self.send_again(path)
                    self.behind.remove(path)

    def _note_kept_out(self) -> None:
        """Count overruled entries below a fleeting path as fleeting too, so that the client repeats them."""
        for path in self.overruled.keys() - self.unsettled.keys():
            if self.version(path).status is None and not self.fleeting.isdisjoint(with_parents(path)):
                self.fleeting.add(path)

    def _note_missed_updates(self) -> None:
        """A file that was moved away and back equals its version, but has missed the entry in between."""
        for path, entry in self.overruled.items():
            version = self.version(path)
            if version.status is None or (entry.digest, entry.mode) == (version.digest, version.status.mode):
                continue
            with suppress(OSError):  # it is reported as unreadable
                if has_same_content(version.status, self.status(path)):
                    self.send_again(path)

    def _note_removed(self, path: str) -> None:
        try:
            is_there = not self.is_behind_link(path) and self.status(path) is not None
        except PermissionError:
            self.unsettled.pop(path, None)
            self.unreadable.add(os.path.dirname(path))
            return
        if is_there:  # again: the next look finds it
            return
        self._note(path, None)
        if self.version(path).status is None:
            self.watcher.events.restart_trace(path)

    def _differs(self, path: str) -> bool:
        """Whether an unsettled path is more than a known version that is still open."""
        change = self.unsettled[path]
        version = self.versions.get(path)
        return not change.is_open or version is None or version.status != change.status

    def left_open(self, running: frozenset[Writer], kept_by_workers: set[str]) -> list[str]:
        """After a harvest, return the unsettled files whose writers have ended, or that idle workers hold."""
        held = {relative_to(location, root) for location in kept_by_workers for root in self._spellings}
        for path, change in self.unsettled.items():
            if change.writers is None:
                change.is_left_open = False
            elif change.is_perhaps_open:  # its results wait for it
                continue
            elif change.writers.isdisjoint(running) or path in held:
                change.is_left_open = True
        return sorted(path for path, change in self.unsettled.items() if change.is_left_open)

    def _note(self, path: str, status: PathStatus | None, *, is_open: bool = False) -> None:
        if is_bytecode(path) and not self._shared.follows_bytecode:  # each interpreter writes its own
            return
        if status is not None and self._is_of_workers(path, status):
            return
        if not (path + "/").startswith(self._prefixes):
            if status is not None and status.kind == "file" and not self._is_scratch(path):
                self.strays.add(path)
            else:
                self.strays.discard(path)
        elif not is_open and self._is_known(path, status):
            self._note_known(path, status)
        else:
            self._note_unsettled(path, status, is_open=is_open)

    def _is_scratch(self, path: str) -> bool:
        """Whether a file that is not shared is a cache, or a temporary file beside the places."""
        if is_bytecode(path) or self._shared.holds(path):
            return is_bytecode(path)
        ancestor = next(filter(self._shared.ancestors.__contains__, with_parents(path)), "")
        is_hidden = "/." in os.sep + path.removeprefix(ancestor)
        return is_hidden or is_temporary_folder(self._shared.location(ancestor))

    def _is_of_workers(self, path: str, status: PathStatus) -> bool:
        """Whether workers have made a path for themselves, such as the copy of a module."""
        if path in self.unsettled or self.version(path).status is not None:
            return False
        if status.kind == "folder":
            return is_workers_folder(self.root, path)
        return is_workers_file(self.root, path, status.mtime_ns)

    def _note_known(self, path: str, status: PathStatus | None) -> None:
        was_unsettled = self.unsettled.pop(path, None) is not None
        if status is not None:
            return
        version = self.version(path)
        is_our_removal = version.source is not None and path not in self.overruled and not was_unsettled
        if is_our_removal:
            version.source = None
        else:
            self.fleeting.add(path)

    def _note_unsettled(self, path: str, status: PathStatus | None, *, is_open: bool) -> None:
        change = self.unsettled.setdefault(path, Change(status))
        change.status = status
        change.is_open = is_open
        is_folder = status is not None and status.kind == "folder"
        if is_folder and not os.access(self.location(path), os.R_OK | os.X_OK) and self.status(path):
            self.unreadable.add(path)

    def _is_known(self, path: str, status: PathStatus | None) -> bool:
        version = self.version(path)
        if status is None or version.status is None:
            return status == version.status
        if status.kind == "folder":
            is_same = (version.status.inode, version.status.mode) == (status.inode, status.mode)
            return version.status.kind == "folder" and is_same and path not in self.watcher.events.replaced
        # The watcher also reports what an update has written. For other files an equal status proves
        # nothing: they may have changed within one tick of the clock, or through a memory map.
        return version.source is not None and version.status == status and path not in self.unsettled

    def undo(self) -> list[Entry] | None:
        """Remove the unsettled changes. No worker may be alive.

        Returns:
            The entries that restore the earlier versions, and those that the changes have kept out. None if
            only the client has one of them, or if a settled path would go with its folder.
        """
        self.collect()
        restoring = self.overruled
        self.overruled = {}
        for path, change in sorted(self.unsettled.items(), reverse=True):
            version = self.version(path)
            source = restoring.get(path) or version.source
            if source is not None:
                restoring[path] = source
            elif version.state not in (ABSENT, FOLDER):
                return None
            is_folder = change.status is not None and change.status.kind == "folder"
            # If both a task and the script have made a folder, an update may have put files into it.
            is_clients_folder = source is not None and source.kind is EntryKind.FOLDER
            if is_folder and (version.state == FOLDER or is_clients_folder):
                self._keep_folder(path)
                continue
            if is_folder and self._holds_version(path):
                return None
            if source is None and version.status is not None:
                restoring[path] = Entry(os.fsencode(path), EntryKind.FOLDER, version.status.mode & 0o777)
            is_deletion_by_task = version.status is None and version.harvest > 0
            if not is_deletion_by_task:  # that one must go on keeping older entries out
                self.versions.pop(path, None)
            if change.status is not None:
                self._remove_unsettled(path, change.status)
        if any(map(_lacks_content, restoring.values())):
            return None
        self.watcher.changes()  # no task has made these
        self.unsettled.clear()
        self.behind.clear()
        self.fleeting.clear()
        self.drop_claims(frozenset())
        return list(restoring.values())

    def _keep_folder(self, path: str) -> None:
        """Settle a folder with its earlier mode, and leave its settled content alone."""
        version = self.version(path)
        if version.status is not None and version.state == FOLDER:
            os.chmod(self.location(path), version.status.mode)
            version.status = self.status(path)
        else:
            self.versions[path] = KnownVersion(self.status(path))
        self.watcher.events.restart_trace(path)

    def _holds_version(self, folder: str) -> bool:
        names = os.listdir(self.location(folder))
        return any(self.version(os.path.join(folder, name)).status is not None for name in names)

    def _remove_unsettled(self, path: str, status: PathStatus) -> None:
        with self.changing(path):
            if status.kind == "folder":
                shutil.rmtree(self.location(path))
            else:
                os.unlink(self.location(path))


def _prefixes_of(shared: SharedPaths) -> tuple[str, ...]:
    return tuple("" if path == "." else path + "/" for path in shared.watched)


def _lacks_content(entry: Entry) -> bool:
    return not entry.blob and len(entry.data) < entry.size_bytes


def has_same_content(before: PathStatus | None, after: PathStatus | None) -> bool:
    """Whether no write shows between two statuses. A new hard link changes only the ctime."""
    if before is None or after is None:
        return False
    return (before.inode, before.size, before.mtime_ns) == (after.inode, after.size, after.mtime_ns)
