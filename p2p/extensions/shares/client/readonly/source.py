"""What peers get of the read-only paths: the node at each name, and the blocks of each version.

Links, hidden files and `exclude` follow the rules of shared paths (`p2p.client.user_files.named_paths`). But
a link that leads out fails the work only when a call follows it.

This module reads folders and files.
"""

from __future__ import annotations

import os
import socket
import stat
from collections.abc import Callable, Sequence
from hashlib import blake2b
from typing import NamedTuple

from mapreduce.system.changes.stamps import MISSING, Stamp, has_exact_times, is_old, stamp_of
from mapreduce.system.exclusions import Exclusions, warn_of_excluded
from mapreduce.system.sharing.paths import SharedPaths, is_below, relative_to, with_parents
from mapreduce.system.sharing.readonly_disk import (
    GONE,
    NameStatus,
    Range,
    Steps,
    names_at,
    read_ranges,
    statuses_at,
)
from mapreduce.system.sharing.readonly_paths import all_as_shared
from p2p.client.trash.stores import is_in_trash
from p2p.client.user_files.named_paths import NamedPaths
from p2p.client.user_files.writing import is_temporary
from p2p.extensions.shares.client.arrivals import travels_as_marker
from p2p.messages.readonly import BLOCK_BYTES, VERSION_BYTES, Node, NodeKind, Wanted

_SALT_BYTES = VERSION_BYTES // 2


class Sight(NamedTuple):
    """What was found at a name.

    Attributes:
        node: None if peers find nothing there.
        mark: It differs in a later sight if peers must forget this one.
        exists: Something is there, though it may be left out.
        polled: If it can change without an event in its folder, this is the stamp that it has through links.
        is_unsettled: It can change without any trace.
    """

    node: Node | None = None
    mark: int = 0
    exists: bool = True
    polled: Stamp | None = None
    is_unsettled: bool = False


class FileBlocks(NamedTuple):
    """Consecutive blocks of a file. `has_no_writer` covers all who have opened it before us."""

    blocks: list[bytes]
    has_no_writer: bool


class Source:
    """The read-only paths of one share. Its methods raise `OSError`."""

    def __init__(self, shared: SharedPaths, warn: Callable[[str, str], None]) -> None:
        self.shared = shared
        self._warn = warn
        self._everything = all_as_shared(shared)
        self._private = tuple(filter(shared.holds_private_files, shared.readonly))
        self._exclusions = Exclusions(shared.project)
        # Peers answer from their caches without asking, so users with other rights need other versions.
        groups = sorted({os.getegid(), *os.getgroups()})
        self._reader = os.fsencode(f"{socket.gethostname()} {os.geteuid()} {groups}")
        self._salt_of_run = os.urandom(_SALT_BYTES)
        self.resolve()

    def resolve(self) -> None:
        """Follow the links that the user has named, as they are now."""
        self._named = NamedPaths(self._everything)
        self._targets = {name: os.path.realpath(self.shared.location(name)) for name in self.shared.readonly}

    def serves(self, path: str) -> bool:
        """Return whether a peer may ask about a name, by its spelling."""
        if "\0" in path or {"", os.curdir, os.pardir}.intersection(path.split(os.sep)):
            return False
        return self.shared.is_readonly(path) or path in self.shared.holes

    def steps_to(self, path: str) -> Steps:
        """Return the way to a name that it `serves`."""
        top = next(filter(self._targets.__contains__, with_parents(path)))
        rest = relative_to(path, top)
        return [*os.path.split(self._targets[top]), *(rest.split(os.sep) if rest else ())]

    def names_in(self, folder: str) -> list[str]:
        """Return all names in a folder, also those that are left out."""
        return names_at(self.steps_to(folder))

    def look(self, paths: Sequence[str]) -> list[Sight]:
        """Look at one named path, or at paths in one folder that peers find."""
        *folder, first = self.steps_to(paths[0])
        is_named = paths[0] in self._targets
        names = [first] if is_named else [path.rpartition(os.sep)[2] for path in paths]
        inside = os.path.join(*folder, "")
        statuses = statuses_at(folder, names)
        sights = list(map(self._sight, paths, (inside + name for name in names), statuses))
        if is_named:
            return [sights[0]._replace(polled=statuses[0].stamp if statuses[0] else MISSING)]
        return sights

    def read(
        self, wanted: Sequence[Wanted], on_opened: Callable[[list[str]], None]
    ) -> list[FileBlocks | OSError | None]:
        """Return the blocks of files in folders that peers find; None where the version is not the file's.

        Args:
            on_opened: It gets paths that were just opened for this.
        """
        ranges = {}
        for index, one in enumerate(wanted):
            path = os.fsdecode(one.path)
            if not self._is_left_out(path):
                steps = self._steps_to_content(path)
                ranges[index] = Range(steps, one.first * BLOCK_BYTES, one.count * BLOCK_BYTES)
        paths = [os.fsdecode(wanted[index].path) for index in ranges]
        results = read_ranges(list(ranges.values()), lambda opened: on_opened([paths[at] for at in opened]))
        blocks: list[FileBlocks | OSError | None] = [None] * len(wanted)
        for index, result in zip(ranges, results, strict=True):
            if isinstance(result, OSError):
                blocks[index] = None if result.errno in GONE else result
                continue
            data, stamp, has_no_writer = result
            if self._is_version(wanted[index].version, os.path.join(*ranges[index].steps), stamp):
                starts = range(0, ranges[index].size_bytes, BLOCK_BYTES)
                blocks[index] = FileBlocks([data[at : at + BLOCK_BYTES] for at in starts], has_no_writer)
        return blocks

    def _sight(self, path: str, location: str, status: NameStatus | None) -> Sight:
        name = os.fsencode(path.rpartition(os.sep)[2])
        if path in self.shared.holes:
            return Sight(Node(name, NodeKind.FOLDER, 0o755), 1)
        if status is None:
            return Sight(exists=False)
        if self._is_excluded(path):
            warn_of_excluded([self.shared.location(path)])
            return Sight()
        is_marker = not status.stamp.size_bytes and self._is_hidden(path)
        if self._is_left_out(path) and not (is_marker and travels_as_marker(self._everything, path)):
            return Sight()
        if stat.S_ISREG(status.mode):
            return self._file(name, location, status)
        if stat.S_ISLNK(status.mode):
            return self._link(name, path, status)
        if not stat.S_ISDIR(status.mode):
            shown = self.shared.shown(path)
            self._warn("special", f"{shown} is neither a file nor a folder, so peers do not get it")
            return Sight()
        if is_in_trash(location):
            return Sight()
        stamp = status.stamp
        node = Node(
            name, NodeKind.FOLDER, status.mode & 0o777, stamp.modified_ns, changed_ns=stamp.changed_ns
        )
        return Sight(node, hash((status.mode, stamp.inode)))

    def _file(self, name: bytes, location: str, status: NameStatus) -> Sight:
        stamp = status.stamp
        is_young = not is_old(stamp)
        is_unsettled = status.is_recent or (is_young and bool(status.is_written))
        salt = b""
        if is_unsettled:
            salt = os.urandom(_SALT_BYTES)
        elif (is_young and status.is_written is None) or not has_exact_times(stamp.changed_ns):
            salt = self._salt_of_run  # a run goes by the stamp, but no later one does
        version = self._version(location, stamp, salt)
        mode = status.mode & 0o777
        node = Node(
            name,
            NodeKind.FILE,
            mode,
            stamp.modified_ns,
            stamp.size_bytes,
            version,
            changed_ns=stamp.changed_ns,
        )
        is_polled = status.is_written or status.has_other_names  # an event names only one hard link
        return Sight(node, hash(node), polled=stamp if is_polled else None, is_unsettled=is_unsettled)

    def _link(self, name: bytes, path: str, status: NameStatus) -> Sight:
        named = self._named
        target = os.path.realpath(self.shared.location(path))
        inner = named.shared_name(target)
        if inner is None and named.is_in_snapshot(path):
            folder, file = os.path.split(target)
            (of_target,) = statuses_at([folder], [file])
            if of_target is not None and stat.S_ISREG(of_target.mode):
                return self._file(name, target, of_target)._replace(polled=of_target.stamp)
        is_lacking = inner is None or self._everything.leaves_out(inner)
        stamp = stamp_of(target)
        if is_lacking and stamp != MISSING:
            node = Node(name, NodeKind.UNSERVED, 0o777, status.stamp.modified_ns)
        else:
            text = named.link_for_peers(path, named.link_of(status.link_text))
            node = Node(
                name, NodeKind.LINK, 0o777, status.stamp.modified_ns, 0, b"", text.target, text.is_rooted
            )
        return Sight(node, hash(node), polled=stamp if is_lacking else None)

    def _steps_to_content(self, path: str) -> Steps:
        steps = self.steps_to(path)
        if "snapshots" in os.path.join(*steps) and self._named.is_in_snapshot(path):
            return os.path.split(os.path.realpath(self.shared.location(path)))
        return steps

    def _version(self, location: str, stamp: Stamp, salt: bytes) -> bytes:
        text = b"\0".join([salt, self._reader, os.fsencode(location), b"%d %d %d %d" % stamp])
        return salt + blake2b(text, digest_size=VERSION_BYTES - len(salt)).digest()

    def _is_version(self, version: bytes, location: str, stamp: Stamp) -> bool:
        return any(version == self._version(location, stamp, salt) for salt in (b"", version[:_SALT_BYTES]))

    def _is_left_out(self, path: str) -> bool:
        return is_temporary(path) or self._is_hidden(path) or self._is_excluded(path)

    def _is_hidden(self, path: str) -> bool:
        return any(is_below(path, top) for top in self._private) and self._everything.leaves_out(path)

    def _is_excluded(self, path: str) -> bool:
        if not self._exclusions.patterns:
            return False
        in_project = relative_to(path, self.shared.project_name) or ""
        return self._exclusions.covers(self.shared.location(path), in_project)
