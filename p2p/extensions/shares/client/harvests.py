"""Receives the changes that one peer sends back.

The files of a harvest get their names only when all of them have arrived. Otherwise a lost peer could leave a
marker such as `done` without the data that it stands for, or half of a rename.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import suppress
from typing import assert_never

from mapreduce.system.exclusions import Exclusions, how_to_exclude
from mapreduce.system.key_files import is_key_file
from mapreduce.system.next_command import ending_with
from mapreduce.system.sharing.patterns import up_to_hidden
from mapreduce.system.sharing.share_advice import advice_for, options_for
from p2p.client.trash.stores import is_in_trash
from p2p.client.user_files.named_paths import NamedPaths
from p2p.client.user_files.writing import Occupant, StagedFile, is_temporary, look_at
from p2p.extensions.shares.client.arrivals import Arrival, Destination, location_for, reason_of
from p2p.extensions.shares.client.storing import Storing
from p2p.messages import shares as q

Change = (
    q.HarvestBegan
    | q.FileBegan
    | q.FileData
    | q.FileEnded
    | q.FileAbandoned
    | q.FileMoved
    | q.FolderMade
    | q.FolderEnded
    | q.LinkMade
    | q.PathDeleted
    | q.PathStranded
    | q.PathMisplaced
)


class Harvests:
    """Collects the harvests of the channel `site`, whose other end is called `peer` in messages."""

    def __init__(self, site: int, peer: str, destination: Destination) -> None:
        self.storing = Storing(site, peer, destination)
        self._peer = peer
        self._destination = destination
        self._named = NamedPaths(destination.shared)
        self._writers: frozenset[q.Writer] = frozenset()
        self._arriving: Arrival | None = None
        self._arrivals: list[Arrival] = []
        self._ended_folders: list[q.FolderEnded] = []
        self._touched: set[str] = set()
        self._is_whole = True

    def take(self, change: Change) -> None:
        """Take the next message of a harvest."""
        match change:
            case q.HarvestBegan():
                self._writers |= frozenset(change.writers)
                self._destination.ledger.attempts.note_harvest(change.writers)
                self._named = self._named.refreshed()
            case q.FileBegan() | q.LinkMade():
                self._begin_file(change)
            case q.FileData() | q.FileEnded():
                self._continue_file(change)
            case q.FileAbandoned():
                self._abandon_file()
            case q.FileMoved():
                self._add_move(change)
            case q.FolderEnded():
                self._ended_folders.append(change)
            case q.FolderMade():
                self._add(Arrival(os.fsdecode(change.path), q.FOLDER, change.origin, change.mode))
            case q.PathDeleted():
                self._add(Arrival(os.fsdecode(change.path), q.ABSENT, change.origin))
            case q.PathStranded():
                self._report_stranded(os.fsdecode(change.path), change.reason)
            case q.PathMisplaced():
                self._report_misplaced(change)
            case _:
                assert_never(change)

    def commit(self) -> set[str]:
        """End a harvest, and return the paths that the peer has changed."""
        with self._destination.lock:
            for ended in self._ended_folders:
                self._add_hidden_content(ended)
            self.storing.commit(self._arrivals, self._writers, self._named, is_whole=self._is_whole)
        touched = self._touched
        self.discard()
        return touched

    def discard(self) -> None:
        """Drop an unfinished harvest."""
        self._abandon_file()
        for arrival in self._arrivals:
            if arrival.staged is not None:
                arrival.staged.discard()
        self._arrivals = []
        self._ended_folders = []
        self._touched = set()
        self._writers = frozenset()
        self._is_whole = True

    def fail_to_store(self, path: str, reason: str) -> None:
        """Note that a file is lost. This harvest then deletes nothing."""
        self._is_whole = False
        shown = self._named.shared.shown(path)
        self.storing.fail(f"cannot store {shown} from {self._peer}: {reason}", self._writers)

    def _add(self, arrival: Arrival) -> None:
        if not self._named.covers(arrival.path):
            return
        was_fleeting = arrival.state == arrival.origin.base == q.ABSENT
        if was_fleeting and arrival.origin.uses_base:
            self._destination.ledger.note_passed_on(arrival.path, arrival.origin.authors)
        if not was_fleeting or os.path.lexists(self._named.location(arrival.path)):
            self._arrivals.append(arrival)
            self._touched.add(arrival.path)

    def _add_move(self, move: q.FileMoved) -> None:
        header = move.header
        path = os.fsdecode(header.path)
        source = os.fsdecode(move.source)
        if self._named.covers(path) and self._named.covers(source):
            self._add(
                Arrival(path, move.digest, header.origin, header.mode, header=header, moved_from=source)
            )
        else:
            self.fail_to_store(path, "it is outside the shared paths")

    def _add_hidden_content(self, ended: q.FolderEnded) -> None:
        try:
            for arrival in going_along(ended, self._destination, self._named):
                self._arrivals.append(arrival)  # after an error, `discard` must find them
        except OSError as error:
            path = os.fsdecode(ended.path)
            self.fail_to_store(path, f"its hidden files cannot follow: {reason_of(error, path, self._named)}")

    def _begin_file(self, change: q.FileBegan | q.LinkMade) -> None:
        self._abandon_file()
        path = os.fsdecode(change.path)
        if not self._named.covers(path):
            self.fail_to_store(path, "it is outside the shared paths")
            return
        self._touched.add(path)
        staged = StagedFile(location_for(self._named, path, change.origin))
        try:
            self._destination.disks.check(staged.target)
            if isinstance(change, q.LinkMade):
                staged.make_link(self._named.text_of(change.link))
                self._arrivals.append(Arrival(path, change.link.digest, change.origin, staged=staged))
                return
            with self._destination.lock:
                self._destination.trash.make_room(change.size_bytes, staged.target)
            staged.open()
        except OSError as error:
            self.fail_to_store(path, reason_of(error, path, self._named))
        else:
            self._arriving = Arrival(path, q.ABSENT, change.origin, change.mode, staged, change)

    def _continue_file(self, message: q.FileData | q.FileEnded) -> None:
        file = self._arriving
        if file is None:  # its failure is known
            return
        assert file.staged is not None
        assert file.header is not None
        try:
            if isinstance(message, q.FileData):
                file.staged.write(message.data)
                return
            replaces = file.origin.base != q.ABSENT and file.tail is None
            file.staged.finish(message.digest, file.mode, file.header.mtime_ns, syncs=replaces)
        except OSError as error:
            self._abandon_file()
            self.fail_to_store(file.path, reason_of(error, file.path, self._named))
            return
        file.state = message.digest if file.tail is None else file.tail.state
        self._arrivals.append(file)
        self._arriving = None

    def _abandon_file(self) -> None:
        if self._arriving is not None and self._arriving.staged is not None:
            self._arriving.staged.discard()
        self._arriving = None

    def _report_stranded(self, path: str, reason: str) -> None:
        shown = self._named.shared.shown(path)
        text = f"on {self._peer}, {shown} {reason}"
        if self._named.covers(path):
            self._is_whole = False
            self.storing.fail(f"{text}, so it cannot be copied back", self._writers)
        elif not Exclusions(self._named.shared.project).covers(self._named.location(path)):
            options = options_for([shown], self._named.shared.project, has_more=True)
            text = f"{text}, so it stays there ({how_to_exclude([shown])})"
            if not ending_with("", options):
                text += f": {advice_for(options)}"
            self.storing.fail(text, self._writers, options)

    def _report_misplaced(self, misplaced: q.PathMisplaced) -> None:
        path = os.fsdecode(misplaced.path)
        if is_temporary(path):
            return
        with suppress(OSError):  # both may mount one disk, or a tool may keep their folders in step
            here = os.stat(self._named.location(path))
            if here.st_size == misplaced.size_bytes and abs(here.st_mtime_ns - misplaced.mtime_ns) < 10**9:
                return
        self.storing.fail(
            f"{self._named.shared.shown(path)} is missing: it was written to "
            f"{os.fsdecode(misplaced.location)} on {self._peer}, "
            "outside the working folder; pass a relative path or a Path, not an absolute path as text",
            self._writers,
        )


# -- hidden ---------------------------------------------------------------------------------------------
#
# Lets the hidden files of a folder follow it, when a peer has moved or removed it without having them.
#
# They become arrivals of the same harvest, with the same authors. So they are stored in the same order, kept
# in the trash and taken back as any other file. They still never travel.


def going_along(ended: q.FolderEnded, destination: Destination, named: NamedPaths) -> Iterator[Arrival]:
    """Yield the changes that a folder's end means for its hidden content. Raises `OSError`."""
    folder = os.fsdecode(ended.path)
    new_folder = os.fsdecode(ended.moved_to)
    is_followed = named.covers(folder) and (not new_folder or named.covers(new_folder))
    if not is_followed or named.is_named_link(folder):
        return
    location = named.anchored(folder)
    if look_at(location, named).state != q.FOLDER:
        return
    is_in_hidden = folder in destination.adopted and bool(up_to_hidden(named.shared.shown(folder)))
    for name in sorted(os.listdir(location)):
        path = os.path.join(folder, name)
        is_hidden = name.startswith(".") or is_in_hidden or is_key_file(named.location(path))
        if not is_hidden or name == ".DS_Store" or not destination.is_left_out(path):
            continue
        new = os.path.join(new_folder, name)
        if new_folder and not destination.is_left_out(new):
            raise OSError(errno.EACCES, f"{name} would no longer be private; move the folder in the script")
        for old, found in _content(path, named):
            assert found.status is not None, "it exists"
            origin = q.Origin(found.state, ended.authors, uses_base=True, base_mode=found.status.mode & 0o777)
            yield Arrival(old, q.ABSENT, origin, goes_along=True)
            if new_folder:
                yield _moved(old, new_folder + old.removeprefix(folder), found, ended, named)


def _content(path: str, named: NamedPaths) -> Iterator[tuple[str, Occupant]]:
    """Yield a path and all below it. What must stay then keeps its folder from going, which is a failure."""
    location = named.anchored(path)
    if is_temporary(path) or is_in_trash(os.fspath(location)):
        return
    found = look_at(location, named)
    if found.status is not None and found.status.kind != "other":
        yield path, found
    for name in sorted(os.listdir(location)) if found.state == q.FOLDER else ():
        yield from _content(os.path.join(path, name), named)


def _moved(old: str, new: str, found: Occupant, ended: q.FolderEnded, named: NamedPaths) -> Arrival:
    status = found.status
    assert status is not None, "it exists"
    origin = q.Origin(q.ABSENT, ended.authors)
    arrival = Arrival(new, found.state, origin, status.mode & 0o777, goes_along=True)
    if status.kind == "file":
        arrival.moved_from = old
        arrival.header = q.FileBegan(os.fsencode(new), origin, status.size, arrival.mode, status.mtime_ns)
    elif status.kind == "link":
        arrival.staged = StagedFile(location_for(named, new, origin))
        arrival.staged.copy_from(named.anchored(old))
    return arrival
