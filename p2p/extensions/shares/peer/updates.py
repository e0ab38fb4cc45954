"""Applies a client's entries to a shared folder.

New content is copied beside the folder and then renamed, so a running task sees a file whole. A path that a
task has changed or deleted is left alone: its harvest names its base, and the client decides.

A file that a worker keeps open for writing, such as a log or a database, is overwritten in place. After a
rename, the worker would write to a file without a name, which is never copied back.

An entry that equals its path's version touches no file. What a running call has sent back returns as such an
entry, and the call may be changing the path just then.

A file to which a running call may be appending is left alone too (`p2p.extensions.shares.peer.appends`).

This module writes and removes files.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable
from contextlib import nullcontext, suppress

from msgspec import structs

from mapreduce.system.changes.writers import is_open_for_writing
from mapreduce.system.sharing.announcements import Announcements
from mapreduce.system.sharing.copying import overwrite
from mapreduce.system.sharing.watcher import PathStatus
from mapreduce.system.whole_files import create_private
from p2p.extensions.shares.peer.origins import unread_at_ns
from p2p.extensions.shares.peer.tree import Change, FolderFailed, KnownVersion, Seen, Tree, has_same_content
from p2p.messages.shares import ABSENT, FOLDER, Entry, EntryKind, Generation, Writer


class Update:
    """Applies one set of entries to a working folder.

    Args:
        running: These are the attempts that have begun before it.
    """

    def __init__(
        self, tree: Tree, entries: Iterable[Entry], generation: Generation, running: frozenset[Writer]
    ) -> None:
        self._tree = tree
        self._entries = entries
        self._generation = generation
        self._running = running
        self._announcements = Announcements(tree.root)
        self._staged: dict[Entry, str] = {}

    def prepare(self) -> dict[Entry, str]:
        """Return the entries whose content is in a blob, each with the file to which it must be copied."""
        self._tree.check_folder()
        self.discard()
        os.makedirs(self._tree.incoming, exist_ok=True)
        for entry in self._entries:
            if entry.kind is EntryKind.FILE and not self._has_content(entry):
                self._staged[entry] = os.path.join(self._tree.incoming, str(len(self._staged)))
        return {entry: staged for entry, staged in self._staged.items() if entry.blob}

    def discard(self) -> None:
        """Remove the copies that were not applied."""
        shutil.rmtree(self._tree.incoming, ignore_errors=True)

    def apply(self) -> None:
        """Change the folder. Deletions come first, since a file may take the place of a folder."""
        tree = self._tree
        entries = sorted(self._entries, key=lambda entry: entry.path)
        deletions = [entry for entry in reversed(entries) if entry.kind is EntryKind.ABSENT]
        others = [entry for entry in entries if entry.kind is not EntryKind.ABSENT]
        tree.check_folder()
        for entry in deletions + others:
            with tree.claims.without_new_appends() if self._running else nullcontext():
                self._take(os.fsdecode(entry.path), entry)
        self.discard()

    def _take(self, path: str, entry: Entry) -> None:
        tree = self._tree
        is_appended = path in tree.claims.appended
        if self._was_changed_here(path, entry):
            version = tree.version(path)
            if version.harvest <= self._generation.harvest:
                tree.overruled[path] = entry
            if is_appended and entry.digest not in (version.state, *version.earlier_states):
                tree.behind.add(path)
            return
        if is_appended and self._may_race_append(path, entry):
            tree.overruled[path] = entry
            tree.behind.add(path)
            tree.send_again(path)
            return
        tree.overruled.pop(path, None)
        tree.behind.discard(path)
        if self._equals_version(path, entry):
            tree.versions[path].source = entry
        else:
            self._change(path, entry)
        if entry.inode:
            tree.hard_links.setdefault(entry.inode, set()).add(path)

    def _equals_version(self, path: str, entry: Entry) -> bool:
        version = self._tree.version(path)
        had = version.status
        if had is None:
            return False
        if entry.kind is EntryKind.FOLDER:
            return had.kind == "folder" and had.mode & 0o777 == entry.mode | 0o500
        if entry.kind is not EntryKind.FILE:
            return False
        has_same_names = not self._other_name(path, entry, unlike=had) if entry.inode else had.name_count == 1
        is_same_file = (version.digest, had.mode, had.mtime_ns) == (entry.digest, entry.mode, entry.mtime_ns)
        return is_same_file and has_same_names

    def _change(self, path: str, entry: Entry) -> None:
        tree = self._tree
        overtaken = self._overtaken(path, entry)
        self._note_new_links(path)
        if entry.kind is not EntryKind.ABSENT:
            self._make_parents(path)
        if tree.version(path).digest != entry.digest:
            tree.claims.read_back.discard(path)
        with tree.changing(path):
            self._apply_entry(path, entry)
        if path in tree.versions:
            tree.versions[path].overtaken = overtaken

    def _note_new_links(self, path: str) -> None:
        """A call's link that has not been copied back keeps the old file. The client must hear of that."""
        tree = self._tree
        status = tree.status(path) if tree.version(path).status else None
        if status is None or status.name_count == 1:
            return
        names = tree.watcher.names_of(status) | {path}
        if source := tree.version(path).source:
            names |= tree.hard_links.get(source.inode, set())
        if status.name_count > sum(has_same_content(tree.version(name).status, status) for name in names):
            tree.parted[status.inode] = path, status

    def _may_race_append(self, path: str, entry: Entry) -> bool:
        tree = self._tree
        if not self._running or tree.version(path).digest == entry.digest:
            return False
        attempts = {writer.attempt for writer in self._running}
        is_claimed = any(claim.attempt in attempts for claim in tree.claims_of(path))
        return is_claimed or (tree.status(path) is not None and self._is_open(path))

    def _apply_entry(self, path: str, entry: Entry) -> None:
        match entry.kind:
            case EntryKind.ABSENT:
                self._remove(path, entry)
            case EntryKind.FOLDER:
                self._make_folder(path, entry)
            case EntryKind.LINK:
                self._make_link(path, entry)
            case EntryKind.FILE:
                self._place(path, entry)

    def _has_content(self, entry: Entry) -> bool:
        path = os.fsdecode(entry.path)
        version = self._tree.version(path)
        status = self._tree.status(path) if version.digest == entry.digest else None
        if status is None or not has_same_content(version.status, status):
            return False
        has_lost_its_links = status.name_count > 1 and not entry.inode
        return not has_lost_its_links and not self._other_name(path, entry, unlike=status)

    def _other_name(self, path: str, entry: Entry, unlike: PathStatus | None = None) -> str:
        """Return a path that has this file of the client already, and is no hard link to `unlike`; or ""."""
        tree = self._tree
        for name in tree.hard_links.get(entry.inode, ()):
            version = tree.version(name)
            source = version.source
            if name == path or source is None or (source.inode, source.digest) != (entry.inode, entry.digest):
                continue
            if has_same_content(version.status, tree.status(name)):
                return "" if has_same_content(version.status, unlike) else name
        return ""

    def _was_changed_here(self, path: str, entry: Entry) -> bool:
        tree = self._tree
        version = tree.version(path)
        if version.harvest > self._generation.harvest:
            return True
        if tree.is_behind_link(path):
            return entry.kind is not EntryKind.ABSENT or version.status is not None
        status = tree.status(path)
        if status is None or version.status is None:
            return status != version.status
        if status.kind == "folder":
            return (version.status.kind, version.status.mode) != (status.kind, status.mode)
        return not has_same_content(version.status, status) or version.status.mode != status.mode

    def _overtaken(self, path: str, entry: Entry) -> dict[Writer, Seen]:
        """Return what each running attempt may have found at a path, where the entry changes that."""
        version = self._tree.version(path)
        earlier = {
            writer: seen for writer, seen in self._tree.overtaken(path).items() if writer in self._running
        }
        state = FOLDER if entry.kind is EntryKind.FOLDER else entry.digest
        if not self._running or version.state == state or FOLDER in (version.state, state):
            return earlier
        was_opened = version.state != ABSENT and self._tree.watcher.events.may_have_been_opened(path)
        was_read = was_opened and self._may_have_been_read(path)
        latest = Seen(version.state, was_opened, was_read, self._generation.number)
        opened_before = {
            writer: seen._replace(was_read=seen.was_read or was_read, generation=latest.generation)
            for writer, seen in earlier.items()
            if seen.was_opened or not was_opened
        }
        return dict.fromkeys(self._running, latest) | opened_before

    def _may_have_been_read(self, path: str) -> bool:
        with suppress(OSError):
            return self._tree.may_have_been_read(path, os.lstat(self._tree.location(path)))
        return True

    def _remove(self, path: str, entry: Entry) -> None:
        tree = self._tree
        if tree.version(path).status is None:
            return
        self._remove_file(path)
        if not self._remove_folder(path):
            return
        tree.versions[path] = KnownVersion(None, source=entry)
        tree.unsettled.pop(path, None)
        tree.watcher.events.restart_trace(path)

    def _remove_file(self, path: str) -> None:
        status = self._tree.status(path)
        if status is not None and status.kind != "folder":
            os.unlink(self._tree.location(path))

    def _remove_folder(self, path: str) -> bool:
        """Return whether no folder is left at a path. One into which a task has written is that task's."""
        tree = self._tree
        status = tree.status(path)
        if status is None or status.kind != "folder":
            return True
        shutil.rmtree(os.path.join(tree.location(path), "__pycache__"), ignore_errors=True)
        with suppress(OSError):
            os.rmdir(tree.location(path))
            return True
        tree.versions[path] = KnownVersion(None)
        tree.unsettled[path] = Change(status)
        return False

    def _make_parents(self, path: str) -> None:
        """A folder that a task has deleted comes back, as if the task had run first."""
        parent = os.path.dirname(path)
        if parent and self._tree.status(parent) is None:
            self._make_parents(parent)
            self._announcements.announce(parent)
            with self._tree.changing(parent):
                os.makedirs(self._tree.location(parent), exist_ok=True)
            if self._tree.version(parent).status is None:
                self._record(parent, KnownVersion(self._tree.status(parent)))

    def _make_folder(self, path: str, entry: Entry) -> None:
        tree = self._tree
        mode = entry.mode | 0o500  # the client may have read it as a member of its group
        status = tree.version(path).status
        self._announcements.announce(path)
        if status is None or status.kind != "folder":
            self._remove_file(path)
            os.makedirs(tree.location(path), exist_ok=True)
            status = PathStatus.of(os.lstat(tree.location(path)))
        with suppress(FileNotFoundError):  # a task has just removed it, and its harvest will say so
            os.chmod(tree.location(path), mode)
            status = PathStatus.of(os.lstat(tree.location(path)))
        self._record(path, KnownVersion(status, source=entry))

    def _make_link(self, path: str, entry: Entry) -> None:
        tree = self._tree
        if entry.link is None:
            raise FolderFailed("the client has sent a link without a target")
        version = tree.version(path)
        if version.digest == entry.digest and tree.read_link(path) == entry.link:
            version.source = entry
            return
        text = os.fsdecode(entry.link.target)
        staged = os.path.join(tree.incoming, "link")
        os.symlink(os.path.join(os.path.realpath(tree.root), text) if entry.link.is_rooted else text, staged)
        self._rename(staged, path, entry)

    def _place(self, path: str, entry: Entry) -> None:
        tree = self._tree
        target = tree.location(path)
        staged = self._staged.get(entry)
        other_name = self._other_name(path, entry, unlike=tree.status(path))
        if other_name and self._link_to(other_name, path, entry):
            return
        if staged is None:
            self._adopt(path, entry)
            return
        if not entry.blob:
            with create_private(staged) as file:
                file.write(entry.data)
        status = tree.status(path)
        if status is not None and status.kind == "file" and status.name_count == 1 and self._is_open(path):
            overwrite(target, staged)
            _stamp(target, entry)
            unread = unread_at_ns(tree, os.lstat(target))
            tree.versions[path] = KnownVersion(tree.status(path), entry.digest, entry, unread_at_ns=unread)
            return
        _stamp(staged, entry)
        self._rename(staged, path, entry)

    def _is_open(self, path: str) -> bool:
        answer = is_open_for_writing(self._tree.location(path))
        if answer is not None:
            return answer
        change = self._tree.unsettled.get(path)
        return path in self._tree.watcher.events.unclosed or (change is not None and change.is_open)

    def _link_to(self, other_name: str, path: str, entry: Entry) -> bool:
        tree = self._tree
        staged = os.path.join(tree.incoming, "link")
        try:
            os.link(tree.location(other_name), staged)
        except OSError:  # some file systems have no hard links
            return False
        self._rename(staged, path, entry)
        return True

    def _rename(self, staged: str, path: str, entry: Entry) -> None:
        tree = self._tree
        if not self._remove_folder(path):
            tree.overruled[path] = entry
            os.unlink(staged)
            return
        written = os.lstat(staged)
        self._announce(path, PathStatus.of(written))
        os.replace(staged, tree.location(path))
        # The rename has changed the ctime. A task's change since then must not become part of the version.
        status = PathStatus.of(written)
        placed = tree.status(path)
        if placed is not None and has_same_content(status, placed) and placed.mode == status.mode:
            status = placed
        self._record(
            path, KnownVersion(status, entry.digest, entry, unread_at_ns=unread_at_ns(tree, written))
        )

    def _record(self, path: str, version: KnownVersion) -> None:
        tree = self._tree
        tree.versions[path] = version
        tree.unsettled.pop(path, None)
        tree.watcher.expect(path)

    def _adopt(self, path: str, entry: Entry) -> None:
        """Take the entry of a file whose content is here."""
        version = self._tree.versions[path]
        version.source = entry
        status = self._tree.status(path)
        if status is not None and (status.mode, status.mtime_ns) != (entry.mode, entry.mtime_ns):
            self._announce(path, structs.replace(status, mtime_ns=entry.mtime_ns))
            stays_unread = not self._may_have_been_read(path)
            _stamp(self._tree.location(path), entry)
            version.unread_at_ns = entry.mtime_ns if stays_unread else None
            for name in self._tree.watcher.names_of(status) | {path}:
                stamped = self._tree.status(name)
                # A task may have deleted or replaced another name, and its harvest must still find that.
                is_same_file = stamped is not None and stamped.inode == status.inode
                if is_same_file and has_same_content(self._tree.version(name).status, status):
                    self._tree.versions[name].status = stamped

    def _announce(self, path: str, status: PathStatus | None) -> None:
        """Tell kept tasks that this version is none of their outputs, unless a task here wrote the path."""
        if status is not None and path not in self._tree.written_here:
            self._announcements.announce_version(path, status)


def _stamp(location: str, entry: Entry) -> None:
    os.chmod(location, entry.mode | 0o400)  # the client may have read it as a member of its group
    os.utime(location, ns=(entry.mtime_ns, entry.mtime_ns))
