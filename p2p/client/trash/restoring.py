"""Brings originals back. Whatever is in their way goes to the trash, as a run of its own.

Folders come first, so no file is written through a link that has taken the place of one. They get their modes
last. A file that was only moved is moved back. Paths that the run has added stay. Nothing is
restored in the place of a disk that is not mounted.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field

from mapreduce.system.changes.locks import keeping_locks
from mapreduce.system.sharing.copying import digest_of
from mapreduce.system.sharing.paths import is_below, relative_to
from mapreduce.system.sharing.watcher import PathStatus
from p2p.client.trash.journal import Item, ItemKind, Run
from p2p.client.trash.pool_trash import Trash
from p2p.client.trash.runs import OpenRun
from p2p.client.trash.stores import has_room, is_in_trash
from p2p.client.user_files import writing
from p2p.client.user_files.disks import is_mounted
from p2p.client.user_files.named_paths import AnchoredPath
from p2p.client.user_files.writing import Occupant, StagedFile
from p2p.messages.shares import ABSENT, FOLDER


@dataclass(slots=True)
class Restored:
    """The paths that have changed; why others could not; and the run with what was in the way."""

    paths: list[str] = field(default_factory=list)
    problems: dict[str, str] = field(default_factory=dict)
    displaced_to: Run | None = None


def originals_at(items: Sequence[Item], path: str) -> list[Item]:
    """Return the originals at and below a path, with the folders above it. Links on the way count too."""
    path = os.path.abspath(path)
    parent, name = os.path.split(path)
    for spelling in (path, os.path.join(os.path.realpath(parent), name), os.path.realpath(path)):
        if found := [item for item in items if is_below(item.path, spelling)]:
            above = [item for item in items if item.kind is ItemKind.FOLDER and is_below(spelling, item.path)]
            return above + found
    return []


def newer_work(run: Run, items: Iterable[Item]) -> list[str]:
    """Return the paths at which some originals of a run would replace what has been written since its end."""
    by_path = {item.path: item for item in items}
    in_the_way = (path for path, item in by_path.items() if not _is_folder_at_its_location(item))
    return [path for path in run.changed_since_end(in_the_way) if not _has_its_content(by_path[path])]


def restore(
    items: Iterable[Item], disks: Collection[str], project: str, warn: Callable[[str, str], None]
) -> Restored:
    """Give each item's path its content. A problem with one does not hold up the others.

    Args:
        disks: These are the mount points that were above the items.
    """
    gone = [point for point in sorted(disks) if not is_mounted(point)]
    ordered = sorted(set(items), key=lambda item: item.path)
    waiting = {item.path: point for item in ordered for point in gone if _fills(point, item.path)}
    run = OpenRun(os.path.realpath(project), is_restore=True)
    trash = Trash(project, warn, run=run)
    try:
        restored = _Restoring(trash).run([item for item in ordered if item.path not in waiting])
    finally:
        trash.release()
        run.end()
    restored.problems |= {path: f"the disk at {point} is not mounted" for path, point in waiting.items()}
    return restored


def _fills(point: str, path: str) -> bool:
    """If a path's topmost folder is there, the user has moved the disk's files to its mount point."""
    rest = relative_to(path, point)
    if rest is None:
        return False
    top, _, below = rest.partition(os.sep)
    return not (below and os.path.isdir(os.path.join(point, top)))


def _is_folder_at_its_location(item: Item) -> bool:
    return item.kind is ItemKind.FOLDER and os.path.isdir(item.path) and not os.path.islink(item.path)


def _has_its_content(item: Item) -> bool:
    with suppress(OSError):
        wanted = _look_at(item.location).state if item.is_stored else item.state
        return _look_at(_location_at(item.path)).state == wanted
    return False


class _Restoring:
    def __init__(self, trash: Trash) -> None:
        self._trash = trash
        self._restored = Restored()

    def run(self, items: list[Item]) -> Restored:
        folders = [item for item in items if item.kind is ItemKind.FOLDER]
        changed = []
        for folder in folders:
            with self._reporting(folder):
                was_missing = self._make_folder(folder.path)
                if was_missing or stat.S_IMODE(os.stat(folder.path).st_mode) != folder.mode:
                    changed.append(folder)
                    self._restored.paths.append(folder.path)
        # Moved files go first, since others may need their present paths.
        for item in sorted(items, key=lambda item: item.kind is not ItemKind.MOVE):
            if item.kind is not ItemKind.FOLDER:
                with self._reporting(item):
                    self._restore_file(item)
        for folder in reversed(changed):
            with suppress(OSError):  # some file systems have no modes
                os.chmod(folder.path, folder.mode)
        self._restored.displaced_to = self._trash.run
        return self._restored

    @contextmanager
    def _reporting(self, item: Item) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self._restored.problems[item.path] = error.strerror or "it has changed meanwhile"

    def _make_folder(self, path: str) -> bool:
        """Return whether it was missing."""
        location = self._location_for(path)
        if _look_at(location).state == FOLDER:
            return False
        self._clear(location)
        return writing.make_folder(location, 0o777)

    def _location_for(self, path: str) -> AnchoredPath:
        """Return a path's location, in a folder that exists. A link to a folder is followed."""
        parent, name = os.path.split(path)
        if not os.path.isdir(parent):
            self._make_folder(parent)
        return AnchoredPath(os.path.realpath(parent), (), name)

    def _restore_file(self, item: Item) -> None:
        source = self._source_of(item)
        wanted = item.state if source is None else _look_at(source).state
        if wanted and _look_at(_location_at(item.path)).state == wanted:
            if item.kind is not ItemKind.LINK and stat.S_IMODE(os.lstat(item.path).st_mode) != item.mode:
                with suppress(OSError):  # some file systems have no modes
                    os.chmod(item.path, item.mode)
                    self._restored.paths.append(item.path)
            return
        if source is None and item.kind is ItemKind.MOVE:
            raise OSError(errno.ENOENT, f"it was moved to {item.content}, and has changed or gone since")
        if source is None:
            raise OSError(errno.ENOENT, f"the trash no longer has it at {item.content}")
        self._put(item, source, self._location_for(item.path))
        self._restored.paths.append(item.path)

    def _source_of(self, item: Item) -> AnchoredPath | None:
        location = item.location
        if item.kind is not ItemKind.MOVE:
            return location if os.path.lexists(location) else None
        displaced = self._trash.find(location, item.state)
        for source in (location, *([displaced.location] if displaced else [])):
            if _look_at(source).state == item.state:
                return source
        return None

    def _put(self, item: Item, source: AnchoredPath, location: AnchoredPath) -> None:
        """The trash keeps its copy, unless the disk has no room for two."""
        is_move = not is_in_trash(os.fspath(source))
        is_taken = is_move or not has_room(location.anchor, item.size_bytes)
        staged = StagedFile(location)
        try:
            if not (is_taken and staged.become_hard_link(source)):
                staged.copy_from(source)
            if item.kind is not ItemKind.LINK:
                with suppress(OSError):  # FAT refuses the mode, but takes the time
                    os.chmod(staged.location, item.mode)
                with suppress(OSError):
                    os.utime(staged.location, ns=(item.mtime_ns, item.mtime_ns))
            self._clear(location)
            staged.replace(location, Occupant(ABSENT, None))
        finally:
            staged.discard()
        if is_move:
            self._trash.note_move(source, item.state, location, is_from_peer=False)
        if is_move or os.path.samestat(os.lstat(source), os.lstat(location)):
            status = PathStatus.of(os.lstat(source))
            if status.mtime_ns == item.mtime_ns:
                writing.finish_move(source, Occupant(item.state, status), location)
            else:  # it was touched since, so it must not replace the copy
                writing.unlink(source, Occupant(item.state, status))

    def _clear(self, location: AnchoredPath) -> None:
        """Move what is at a location to the trash."""
        found = _look_at(location)
        if found.status is None:
            return
        if found.status.kind == "other" or is_in_trash(os.fspath(location)):
            raise OSError(errno.EEXIST, f"{os.fspath(location)} is in the way, and cannot go to the trash")
        if found.state != FOLDER:
            self._trash.keep(location, found.state, is_from_peer=False, copies=found.has_other_names)
            writing.unlink(location, found)
            return
        for name in sorted(os.listdir(location)):
            self._clear(AnchoredPath(os.fspath(location), (), name))
        self._trash.keep_folder(location, is_from_peer=False)
        with location.writable_folder() as parent:
            os.rmdir(location.name, dir_fd=parent)


def _location_at(path: str) -> AnchoredPath:
    parent, name = os.path.split(path)
    return AnchoredPath(os.path.realpath(parent), (), name)


def _look_at(location: AnchoredPath) -> Occupant:
    """Unlike `writing.look_at`, this needs no project: a link's state is its text."""
    try:
        status = PathStatus.of(os.lstat(location))
    except (FileNotFoundError, NotADirectoryError):
        return Occupant(ABSENT, None)
    if status.kind == "file":
        return Occupant(keeping_locks(digest_of, os.fspath(location)), status)
    return Occupant(f"link to {os.readlink(location)}" if status.kind == "link" else status.kind, status)
