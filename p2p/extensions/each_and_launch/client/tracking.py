"""Follows the files that a running script writes, and copies whole versions of them aside for the `Saver`.

A version is whole if no process had the file open for writing, and the file did not change while it was
copied. While a file is being written again, its last whole version stands.

A checkpoint often has several files, so `look` also says whether the folder is at rest. A file that was
already open at the previous snapshot, as a log is, does not count against that.

A script may delete its old checkpoint before it has written the next. So a removed file stays in the
snapshots until the files that were newly open at that time are closed. If those vanish unsaved, the wait
begins again.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from mapreduce.system.changes.writers import is_open_for_writing
from mapreduce.system.sharing.paths import with_parents
from mapreduce.system.sharing.patterns import matches, may_match_below
from mapreduce.system.sharing.watcher import PathStatus, Watcher
from p2p.extensions.each_and_launch.client.snapshots import BaleReader, Saved, in_bale_order


class Tracker:
    """The changes below some paths of `root`, from now on.

    Args:
        paths: Each is a file, a folder or a pattern.
        staging: The copies go into this folder, which must be on the same disk.
        is_shared: The script gets these files back when it is restarted.
        ignores: It tells whether to ignore a path, which is relative to `root`.
    """

    def __init__(
        self,
        root: Path,
        paths: Sequence[str],
        staging: Path,
        *,
        is_shared: bool,
        ignores: Callable[[str], bool] = lambda _path: False,
    ) -> None:
        self.open_files: dict[str, PathStatus] = {}
        self._root = root
        self._staging = staging
        self._is_shared = is_shared
        self._ignores = ignores
        self._paths = paths
        if any(path == os.curdir or "*" in path or "?" in path for path in paths):
            self._watcher = Watcher(root, skips=self._is_unmatched)
        else:
            self._watcher = Watcher(root, paths)
        self._given = self._watcher.changes().changed
        self._whole: dict[str, Saved] = {}
        self._unstaged: dict[str, PathStatus] = {}
        self._long_open: set[str] = set()
        self._removed: dict[str, set[str] | None] = {}  # the open files that each waits for, once known

    def covers(self, path: str) -> bool:
        """Return whether a path is one of its own. A folder is taken with its hidden files too."""
        if os.curdir in self._paths:
            return True
        return any(matches(pattern, top) for pattern in self._paths for top in with_parents(path))

    def restore(self, files: Sequence[Saved], reader: BaleReader) -> None:
        """Apply an earlier life's changes to the inputs."""
        for file in sorted(files, key=lambda file: file.path):
            self._make_room(file)
        for file in in_bale_order(files):
            location = self._root / os.fsdecode(file.path)
            if file.kind == "link":
                location.symlink_to(os.fsdecode(file.target))
            elif file.kind == "file":
                with location.open("xb") as target:
                    target.writelines(reader.pieces(file))
        for file in files:
            if file.kind in ("file", "folder"):  # scripts pick the newest checkpoint by its time
                location = self._root / os.fsdecode(file.path)
                os.utime(location, ns=(file.mtime_ns, file.mtime_ns))
                location.chmod(file.mode)
        self._watcher.changes()
        self._whole = {os.fsdecode(file.path): file for file in files}

    def _make_room(self, file: Saved) -> None:
        location = self._root / os.fsdecode(file.path)
        if location.is_symlink() or location.is_file():
            location.unlink()
        elif location.is_dir() and file.kind != "folder":
            shutil.rmtree(location)
        if file.kind == "folder":
            location.mkdir(parents=True, exist_ok=True)
        elif file.kind != "removed":
            location.parent.mkdir(parents=True, exist_ok=True)

    def look(self, *, is_frozen: bool = False) -> bool:
        """Stage what has changed, and return whether the folder was at rest since the last look.

        Args:
            is_frozen: The script will never write again, so hard links serve as copies.
        """
        changes = self._watcher.changes()
        self.open_files = self._wanted(changes.being_written)
        self._long_open &= self.open_files.keys()
        for path in changes.removed:
            self._unstaged.pop(path, None)
            self._removed[path] = None
        self._await_other_successors(set(changes.removed) - self._whole.keys())
        for path, entry in changes.changed.items():
            if entry == self._given.get(path):  # its folder may have been moved away and back
                self._whole.pop(path, None)
        for path in (*changes.changed, *self.open_files):
            self._unstaged.pop(path, None)
            self._removed.pop(path, None)
        self._unstaged |= self._wanted(changes.changed)
        is_at_rest = not (self._unstaged or changes.removed or self._newly_open())
        for path, entry in list(self._unstaged.items()):
            with suppress(FileNotFoundError, NotADirectoryError):  # the next look reports its removal
                self._stage_whole(path, entry, is_frozen=is_frozen)
        return is_at_rest

    def whole_files(self) -> list[Saved]:
        """Return the content of a snapshot, as of the last look."""
        being_written = self.open_files.keys() | self._unstaged.keys()
        for path, awaited in list(self._removed.items()):
            successors = being_written - self._long_open if awaited is None else awaited & being_written
            if successors and self._is_shared and not self._is_below_a_file(path):
                self._removed[path] = successors
                continue
            del self._removed[path]
            self._whole.pop(path, None)
            if path in self._given:
                self._whole[path] = Saved(path=os.fsencode(path), kind="removed", is_shared=self._is_shared)
        self._long_open = set(self.open_files)
        return list(self._whole.values())

    def unfinished_files(self, *, is_frozen: bool) -> list[Saved]:
        """Stage the files that are being written, as they are. People want to read a log."""
        files = []
        for path, entry in (self.open_files | self._unstaged).items():
            with suppress(FileNotFoundError, NotADirectoryError):
                files.append(replace(self._staged(path, entry, is_frozen=is_frozen), kind="unfinished"))
        return files

    def discard_copies(self) -> None:
        """Free the disk. The next look stages all files again."""
        for path, version in list(self._whole.items()):
            if version.kind != "file":
                continue
            self._discard(self._whole.pop(path))
            with suppress(OSError):
                self._unstaged[path] = PathStatus.of((self._root / path).lstat())

    def close(self) -> None:
        """Stop watching."""
        self._watcher.close()

    def _is_unmatched(self, path: str) -> bool:
        if self.covers(path):
            return False
        may_lead_to_match = any(may_match_below(pattern, path) for pattern in self._paths)
        return not (may_lead_to_match and (self._root / path).is_dir())

    def _await_other_successors(self, vanished: set[str]) -> None:
        for path, awaited in self._removed.items():
            if awaited and awaited <= vanished:
                self._removed[path] = None

    def _wanted(self, entries: dict[str, PathStatus]) -> dict[str, PathStatus]:
        return {
            path: entry
            for path, entry in entries.items()
            if entry.kind != "other" and entry != self._given.get(path) and not self._ignores(path)
        }

    def _newly_open(self) -> set[str]:
        return self.open_files.keys() - self._long_open

    def _is_below_a_file(self, path: str) -> bool:
        parents = (self._whole.get(str(parent)) for parent in Path(path).parents)
        return any(parent is not None and parent.kind != "folder" for parent in parents)

    def _stage_whole(self, path: str, entry: PathStatus, *, is_frozen: bool) -> None:
        location = self._root / path
        version = self._staged(path, entry, is_frozen=is_frozen)
        if entry.kind == "file" and not is_frozen:
            is_open = is_open_for_writing(location)
            after = PathStatus.of(location.lstat())
            if is_open or after != entry or version.size != entry.size:
                self._discard(version)
                self._unstaged[path] = after
                return
        if path in self._whole:
            self._discard(self._whole[path])
        self._whole[path] = version
        del self._unstaged[path]

    def _discard(self, version: Saved) -> None:
        if version.copy:
            (self._staging / version.copy).unlink(missing_ok=True)

    def _staged(self, path: str, entry: PathStatus, *, is_frozen: bool) -> Saved:
        location = self._root / path
        version = Saved(
            path=os.fsencode(path),
            kind="folder",
            is_shared=self._is_shared,
            mode=entry.mode,
            mtime_ns=entry.mtime_ns,
        )
        if entry.kind == "folder":
            return version
        if entry.kind == "link":
            target = os.readlink(location)
            if Path(target).is_relative_to(self._root):  # the next life has another directory
                target = os.path.relpath(target, location.parent)
            return replace(version, kind="link", target=os.fsencode(target))
        copy = self._staging / os.urandom(8).hex()
        if is_frozen:
            with suppress(OSError):  # not every file system has them
                os.link(location, copy)
        try:
            if not copy.exists():
                shutil.copyfile(location, copy)
        except OSError:
            copy.unlink(missing_ok=True)  # on a full disk, the script needs the room
            raise
        return replace(version, kind="file", size=copy.stat().st_size, copy=copy.name)
