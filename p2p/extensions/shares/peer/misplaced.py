"""Notices results that a task has written to the client's own path of a place, on this peer.

A path that travels as text, such as `/home/ann/project/out`, does not lead into the working folder. A program
that creates its folders writes there without an error, and nothing would be copied back. So the shared paths
are watched there too, and below this peer's home. Where the client's own folder is there, as on its
machine or a network file system, such files are where they belong. So they are behind a link of the peer.

This module reads folders.
"""

from __future__ import annotations

import os

from mapreduce.system.sharing.host_note import HostNote
from mapreduce.system.sharing.paths import SharedPaths, is_below, join_pattern, relative_to, split_pattern
from mapreduce.system.sharing.watcher import Watcher
from mapreduce.system.sharing.worker_files import MOUNT_POINT, leads_into_share
from p2p.extensions.shares.peer.places import Places
from p2p.messages.shares import OpenFolder, PathMisplaced

MAX_FOUND = 8


class Misplaced:
    """Finds the misplaced files of one folder. `found` has those of which the client was not told yet."""

    def __init__(self, request: OpenFolder, shared: SharedPaths) -> None:
        self.found: list[PathMisplaced] = []
        self._request = request
        self._shared = shared
        self._watchers: dict[tuple[str, str], Watcher | None] = {}  # by place and location; None if absent

    def begin(self, places: Places, note: HostNote) -> None:
        """Take what is there now for granted."""
        shared = self._shared
        roots = (os.path.expanduser(os.fsdecode(root)) for root in self._request.roots)
        watched = {
            (shared.project_name, root) for root in roots if not places.is_clients(root, shared.project)
        }
        if note.obstacle or not shared.same_path:  # a mount hides the host's folders, which may be huge
            outside = set(shared.places) - {shared.project_name, *note.originals}
            watched |= {(place, shared.location(place)) for place in outside}
            watched |= {(place, shared.location(alias)) for alias, place in note.aliases}
        self._watchers = dict.fromkeys(sorted(watched))
        self.look()
        self.found.clear()

    def look(self) -> None:
        """Add the files that were written since the last look."""
        for (place, location), known in self._watchers.items():
            if not os.path.exists(location) or leads_into_share(location):
                continue
            watcher = self._watchers[place, location] = known or self._watcher_of(place, location)
            for path, status in watcher.changes().changed.items():
                is_result = status.kind == "file" and "__pycache__" not in path.split("/")
                if is_result and len(self.found) < MAX_FOUND:
                    file = os.path.join(os.path.dirname(location), path)
                    name = _renamed(file, location, place)
                    self.found.append(
                        PathMisplaced(os.fsencode(name), os.fsencode(file), status.size, status.mtime_ns)
                    )

    def close(self) -> None:
        """Stop watching."""
        for watcher in filter(None, self._watchers.values()):
            watcher.close()
        self._watchers.clear()

    def _watcher_of(self, place: str, location: str) -> Watcher:
        """Watch from the location's parent, since a place may be a file."""
        parent, top = os.path.split(location)
        shared = self._shared
        paths = tuple(_renamed(path, place, top) for path in shared.paths if is_below(path, place))
        patterns = tuple(
            join_pattern(_renamed(base, place, top), pattern)
            for base, pattern in map(split_pattern, shared.patterns)
            if is_below(base, place)
        )
        holds_home = is_below(
            os.path.expanduser("~"), location
        )  # a pattern would match other programs' files
        there = SharedPaths(parent, paths, patterns=() if holds_home else patterns)
        skips = there.leaves_out
        if os.path.exists(os.path.join(location, MOUNT_POINT)):  # nothing in it is the host's
            skips = _is_marker
        return Watcher(parent, there.watched, follows=top.__eq__, skips=skips, is_private=True)


def _renamed(path: str, folder: str, new_name: str) -> str:
    """Return a path as it is after one of its folders has got a new name."""
    rest = relative_to(path, folder)
    assert rest is not None, "it is in the folder"
    return os.path.join(new_name, rest) if rest else new_name


def _is_marker(path: str) -> bool:
    return MOUNT_POINT in path
