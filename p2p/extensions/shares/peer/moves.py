"""Recognises what a harvest's paths have gone through: moved files, and moved or removed folders.

A file or folder has moved if another path now has its inode. But a new folder often gets the number of one
just removed. Only inotify tells these apart, so on Linux nothing is said of folders without it.

The client needs a folder's fate for the hidden files in it, which this peer never had. They would have made a
plain `rmdir` fail. So a removal counts only if it is a whole tree's: a call has used `shutil.rmtree`, or
another program has removed the folder together with some file.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping

from mapreduce.system.sharing.path_claims import Act
from mapreduce.system.sharing.paths import is_bytecode, with_parents
from mapreduce.system.sharing.watcher import PathStatus
from p2p.extensions.shares.peer.tree import Change, KnownVersion, Tree, has_same_content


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
