"""Turns the unsettled changes of a shared folder into messages for its client.

A file is whole if no process had it open for writing at the look, and its status is the same after it was
read. Otherwise it stays unsettled. A file that a worker keeps open, such as a log or a database, is sent
whenever the folder is idle. Where the system cannot tell whether a file is open, it is sent once all attempts
that may have written it have ended.

A rename is a deletion and a creation. The client applies a harvest as a whole, so both arrive together. It
has the content of a moved file already (see "moves").

Of a file to which calls have only appended, only the tail is sent (`p2p.extensions.shares.peer.appends`). If
one call's lines cannot be sent because another is appending just now, its result waits.

This module reads files.
"""

from __future__ import annotations

import errno
import hashlib
import os
import sys
from collections.abc import Iterator, Mapping
from typing import BinaryIO

from mapreduce.system.sharing.path_claims import Act
from mapreduce.system.sharing.paths import is_bytecode, with_parents
from mapreduce.system.sharing.watcher import PathStatus
from p2p.extensions.shares.peer.appends import tail_of
from p2p.extensions.shares.peer.origins import authors_of, digest_of, origin_of, pieces_of, unread_at_ns
from p2p.extensions.shares.peer.tree import Change, KnownVersion, Tree, has_same_content
from p2p.messages import shares as s

PIECE_BYTES = 1 << 20
MAX_MESSAGES_PER_STEP = 512
MAX_NAMED = 64  # of strays and of files left open; the client shows only a few
MAX_EARLIER_STATES = 16
MAX_WRITERS = 16_384
_HAS_CHANGED = (errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ELOOP, errno.EINVAL)


class Harvest:
    """What one look has found.

    Args:
        number: The harvest gets this number if it has anything to send.
        writers: These are the attempts that have run since the previous look.
        running: These writers had not ended when this look began.
        is_idle: No attempt ran during the look.

    Attributes:
        deferred: These are the attempts whose results must wait, since a file that may be theirs was not
            sent.
        must_repeat: That file has changed since the look, so another look may succeed at once.
    """

    def __init__(
        self,
        tree: Tree,
        number: int,
        writers: frozenset[s.Writer],
        running: frozenset[s.Writer],
        *,
        is_idle: bool,
    ) -> None:
        self.deferred: set[s.Writer] = set()
        self.must_repeat = False
        self._running = running
        self.is_empty = True
        self.is_done = False
        self._tree = tree
        self._number = number
        self._writers = writers
        self._is_idle = is_idle
        self._messages = self._all_messages()

    def step(self) -> list[s.FromFolder]:
        """Return the next messages, with about `PIECE_BYTES` of data."""
        messages: list[s.FromFolder] = []
        size_bytes = 0
        for message in self._messages:
            messages.append(message)
            if isinstance(message, s.FileData):
                size_bytes += len(message.data)
            if size_bytes >= PIECE_BYTES or len(messages) >= MAX_MESSAGES_PER_STEP:
                return messages
        self.is_done = True
        return messages

    def _all_messages(self) -> Iterator[s.FromFolder]:
        changes = self._tree.unsettled.values()
        for change in changes:
            if change.writers is None:
                change.writers = self._writers
        writers = self._writers.union(*(change.writers or () for change in changes))
        self._writers = writers
        for message in self._changes():
            if self.is_empty:
                self.is_empty = False
                yield s.HarvestBegan(tuple(writers)[:MAX_WRITERS])
            yield message
        self._tree.check_folder()  # also if nothing was sent: the files may have gone with the folder
        if not self.is_empty:
            yield s.Harvested(self._number)

    def _changes(self) -> Iterator[s.FromFolder]:
        tree = self._tree
        changes = [pair for pair in sorted(tree.unsettled.items()) if not self._defers(*pair)]
        moves = Moves(tree, dict(changes))
        for path, new_path in moves.ended_folders():
            authors = authors_of(tree, path, self._writers)
            yield s.FolderEnded(os.fsencode(path), os.fsencode(new_path), tuple(authors))
        for path in sorted(tree.fleeting - tree.unsettled.keys()):
            if tree.version(path).status is None:
                yield self._fleeting(path)
        tree.fleeting.clear()
        for path, change in reversed(changes):  # a folder goes after its content
            if change.status is None:
                yield self._deletion(path)
                del tree.unsettled[path]
            elif _gives_way(tree.version(path), change.status):
                yield self._deletion(path)
        for path, change in changes:
            if change.status is not None and (self._is_idle or not change.is_open):
                yield from self._creation(path, change, change.status, moves)
            if path in tree.claims.appended and path in tree.unsettled and not self._is_idle:
                self._await_lines(path, change)
        tree.parted.clear()
        for path in sorted(tree.unreadable)[:MAX_NAMED]:
            yield s.PathStranded(os.fsencode(path), "is not readable")
        tree.unreadable.clear()
        for path in sorted(tree.replaced_links):
            yield s.PathStranded(os.fsencode(path), "is only a link, which a program has removed or replaced")
        tree.replaced_links.clear()
        yield from tree.misplaced.found
        tree.misplaced.found = []
        if self._is_idle:  # until then they may be temporary
            for path in sorted(tree.strays)[:MAX_NAMED]:
                yield s.PathStranded(os.fsencode(path), "is outside the shared paths")
            tree.strays.clear()

    def _defers(self, path: str, change: Change) -> bool:
        """Whether a file must wait, since a running attempt may have it open."""
        if not change.is_perhaps_open or self._is_idle:
            return False
        claimed = {claim.attempt for claim in self._tree.claims_of(path)}
        candidates = {one for one in self._writers if not claimed or one.attempt in claimed}
        if candidates.isdisjoint(self._running):
            return False
        self.deferred |= candidates
        return True

    def _await_lines(self, path: str, change: Change) -> None:
        """Defer the calls whose lines are in a file that was not sent, since another call is appending."""
        claims = self._tree.claims_of(path)
        attempts = {claim.attempt for claim in claims}
        appenders = {writer for writer in self._writers if writer.attempt in attempts}
        if not change.is_open and appenders:
            self.deferred |= appenders
            self.must_repeat = True
        elif len(claims) > 1 and not appenders.isdisjoint(self._running):
            self.deferred |= appenders

    def _fleeting(self, path: str) -> s.PathDeleted:
        """The client may have a file of this name: a lost attempt's, or one whose entry was overruled."""
        origin = origin_of(self._tree, path, None, self._writers)
        self._tree.overruled.pop(path, None)
        self._tree.claims.use_up(path)
        return s.PathDeleted(os.fsencode(path), s.Origin(s.ABSENT, origin.authors, origin.uses_base))

    def _deletion(self, path: str) -> s.PathDeleted:
        origin = origin_of(self._tree, path, None, self._writers)
        self._record(path, KnownVersion(None, harvest=self._number))
        return s.PathDeleted(os.fsencode(path), origin)

    def _creation(
        self, path: str, change: Change, status: PathStatus, moves: Moves
    ) -> Iterator[s.FromFolder]:
        tree = self._tree
        name = os.fsencode(path)
        try:
            if status.kind == "folder":
                origin = origin_of(tree, path, status, self._writers)
                self._settle(path, change, KnownVersion(status))
                yield s.FolderMade(name, origin, status.mode & 0o777)
            elif status.kind == "other":
                del tree.unsettled[path]
                yield s.PathStranded(name, "is a special file")
            elif tree.is_behind_link(path) or not has_same_content(status, tree.status(path)):
                pass  # the next look finds what has become of it
            elif status.kind == "link":
                yield from self._link(path, change, status)
            else:
                with tree.open_unnoticed(path) as file:
                    yield from self._file(path, change, status, file, moves)
        except PermissionError:
            del tree.unsettled[path]
            yield s.PathStranded(name, "is not readable")
        except OSError as error:
            if error.errno not in _HAS_CHANGED:
                raise

    def _link(self, path: str, change: Change, status: PathStatus) -> Iterator[s.LinkMade]:
        version = self._tree.version(path)
        link = self._tree.read_link(path)
        if link.digest == version.digest and has_same_content(version.status, status):
            version.status = status  # without events, a young link is looked at twice
            self._forget(path, change)
            return
        origin = origin_of(self._tree, path, status, self._writers)
        self._settle(path, change, KnownVersion(status, link.digest))
        yield s.LinkMade(os.fsencode(path), origin, link)

    def _file(
        self, path: str, change: Change, status: PathStatus, file: BinaryIO, moves: Moves
    ) -> Iterator[s.FromFolder]:
        tree = self._tree
        version = tree.version(path)
        has_same_mode = version.status is not None and version.status.mode == status.mode
        seems_known = has_same_mode and has_same_content(version.status, status)
        if seems_known and not change.must_be_sent and digest_of(file, status.size) == version.digest:
            version.status = status
            if path in tree.claims.appended and not change.is_open:  # a call has appended nothing
                tree.claims.use_up(path)
                del tree.watcher.events.closings[path]
            self._forget(path, change)
            return
        appended = tail_of(tree, path, status, self._writers, file)
        origin, tail = appended or (origin_of(tree, path, status, self._writers, file), None)
        start = 0 if tail is None else tail.offset
        header = s.FileBegan(
            os.fsencode(path),
            origin,
            status.size - start,
            status.mode & 0o777,
            status.mtime_ns,
            other_name=os.fsencode(self._other_name(path, status)),
            tail=tail,
        )
        source, known = moves.source_of(status) or ("", "")
        if source and tail is None and digest_of(file, status.size) == known:
            if self._settle_file(path, change, status, file, known):
                yield s.FileMoved(header, os.fsencode(source), known)
            return
        yield header
        digest = hashlib.sha256()
        for piece in pieces_of(file, start, status.size):
            digest.update(piece)
            yield s.FileData(piece)
        state = digest.hexdigest() if tail is None else tail.state
        is_whole = self._settle_file(path, change, status, file, state)
        yield s.FileEnded(digest.hexdigest()) if is_whole else s.FileAbandoned()

    def _settle_file(
        self, path: str, change: Change, status: PathStatus, file: BinaryIO, digest: str
    ) -> bool:
        """Return whether a file that was just read has stayed the same."""
        after = os.fstat(file.fileno())
        if file.tell() != status.size or not has_same_content(status, PathStatus.of(after)):
            return False
        self._settle(path, change, KnownVersion(status, digest, unread_at_ns=unread_at_ns(self._tree, after)))
        return True

    def _other_name(self, path: str, status: PathStatus) -> str:
        """Return a hard link to a file that the client has already, or had until an update; or ""."""
        names = self._tree.watcher.names_of(status) if status.name_count > 1 else ()
        for name in names:
            if name != path and has_same_content(self._tree.version(name).status, status):
                return name
        name, parted = self._tree.parted.get(status.inode, ("", None))
        is_new_name = not has_same_content(self._tree.version(path).status, status)
        return name if name != path and is_new_name and has_same_content(parted, status) else ""

    def _settle(self, path: str, change: Change, version: KnownVersion) -> None:
        version.harvest = self._number
        self._record(path, version)
        self._tree.written_here.add(path)
        self._forget(path, change)

    def _record(self, path: str, version: KnownVersion) -> None:
        tree = self._tree
        if path in tree.claims.appended:
            before = tree.version(path)
            version.earlier_states = (*before.earlier_states, before.state)[-MAX_EARLIER_STATES:]
        tree.versions[path] = version
        tree.overruled.pop(path, None)
        tree.claims.use_up(path)
        tree.watcher.events.restart_trace(path)

    def _forget(self, path: str, change: Change) -> None:
        if change.is_open:  # a write through a memory map leaves no trace, so it is read again
            change.writers = None
            change.was_sent_open = True
            change.must_be_sent = False
        else:
            del self._tree.unsettled[path]


def _gives_way(version: KnownVersion, status: PathStatus) -> bool:
    """Whether a path's version must be deleted before what it holds now can be copied back."""
    if version.status is None:
        return False
    return (version.status.kind == "folder") != (status.kind == "folder") or status.kind == "other"


# -- moves ----------------------------------------------------------------------------------------------
#
# Recognises what a harvest's paths have gone through: moved files, and moved or removed folders.
#
# A file or folder has moved if another path now has its inode. But a new folder often gets the number of one
# just removed. Only inotify tells these apart, so on Linux nothing is said of folders without it.
#
# The client needs a folder's fate for the hidden files in it, which this peer never had. They would have made
# a plain `rmdir` fail. So a removal counts only if it is a whole tree's: a call has used `shutil.rmtree`, or
# another program has removed the folder together with some file.


class Moves:
    """The moved files and ended folders among some changes, none of which was sent yet."""

    def __init__(self, tree: Tree, changes: Mapping[str, Change]) -> None:
        self._tree = tree
        self._changes = changes
        self._left: dict[int, tuple[str, KnownVersion]] = {}  # by the inode that a path no longer has
        for path, change in changes.items():
            version = tree.version(path)
            had = version.status
            if had is not None and (change.status is None or change.status.inode != had.inode):
                self._left[had.inode] = path, version

    def source_of(self, status: PathStatus) -> tuple[str, str] | None:
        """Return the path and digest that a file had before, unless its status shows any other change."""
        path, version = self._left.get(status.inode, ("", KnownVersion(None)))
        had = version.status
        if had is None or not has_same_content(had, status) or (had.kind, had.mode) != ("file", status.mode):
            return None
        is_plain = status.name_count == 1 and not is_bytecode(path)
        return (path, version.digest) if is_plain else None

    def ended_folders(self) -> Iterator[tuple[str, str]]:
        """Yield each folder that has left its path, with its new path, or "" if it was removed as a tree."""
        tree = self._tree
        events = tree.watcher.events
        destroyed = events.take_destroyed()
        if sys.platform == "linux" and not events.are_available:
            return
        left = {path: inode for inode, (path, _) in self._left.items()}
        folders = {
            change.status.inode: path
            for path, change in self._changes.items()
            if change.status is not None and change.status.kind == "folder"
        }
        removed = set()
        for path in sorted(filter(self._was_folder, destroyed | left.keys())):
            if path not in destroyed and left[path] in folders:
                yield path, folders[left[path]]
            elif path in destroyed or not events.are_available:
                removed.add(path)
        files = [path for path in left if not self._was_folder(path)]
        have_lost_files = removed.intersection(folder for path in files for folder in with_parents(path))
        for path in sorted(removed):
            acts = {claim.act for claim in tree.claims.of(path, removed)}
            is_tree = Act.MOVE in acts or not have_lost_files.isdisjoint(with_parents(path))
            if is_tree and Act.REMOVE_EMPTY not in acts:
                yield path, ""

    def _was_folder(self, path: str) -> bool:
        status = self._tree.version(path).status
        return status is not None and status.kind == "folder"
