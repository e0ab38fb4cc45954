"""Tells whether a file that the peers have got was replaced on this machine, or written into.

A hard link that a call has made meanwhile rightly keeps the old content in the first case only.

A replacement shows by its inode. A new file may get the number of one just removed, and then counts as a
write: the doubt ends in an error, and not in a wrong file.

Pure: entries and inodes go in.
"""

from __future__ import annotations

from p2p.messages.shares import Entry

MAX_REPLACED = 16  # for each path; an older version counts as written into
_ADDED_ON_PEERS = 0o400

_Version = tuple[str, int]  # a digest and a mode


class SentFiles:
    """The files of all generations. One thread notes them, and any may ask."""

    def __init__(self) -> None:
        self._latest: dict[str, tuple[Entry, int]] = {}  # each with its inode
        self._replaced: dict[str, tuple[_Version, ...]] = {}

    def note(self, path: str, entry: Entry, inode: int) -> None:
        """Note what a generation has for a path. The inode is 0 if nothing is there."""
        if (before := self._latest.get(path)) and before[1] != inode:
            self._replaced[path] = (*self._replaced.get(path, ()), _version_of(before[0]))[-MAX_REPLACED:]
        if inode:
            self._latest[path] = entry, inode
        else:
            self._latest.pop(path, None)

    def is_replaced(self, path: str, digest: str, mode: int, inode: int) -> bool:
        """Return whether a file that was sent like this has lost its path, which now has this inode, or 0."""
        version = digest, mode | _ADDED_ON_PEERS
        latest = self._latest.get(path)
        if latest is not None and _version_of(latest[0]) == version:
            return latest[1] != inode
        return version in self._replaced.get(path, ())


def _version_of(entry: Entry) -> _Version:
    return entry.digest, entry.mode | _ADDED_ON_PEERS
