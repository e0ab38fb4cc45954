"""How this machine's files were when a script was detached, and what has happened to them since.

Theory
------
*Is it the same folder?* A name does not tell: a disk may be unmounted, and a new project may have the old
one's name. A *mark* of inode and file system tells if it is equal. But it changes when a disk without lasting
inodes is plugged in again, or a backup is restored. Then the folder is the same if most of its files are.

*What has the user changed?* A file counts as edited if its size or time differs. The script has read its old
version, so the user is told. `NAME-…` and `NAME.…` are the *companions* of a file `NAME`, such as the log of
a database. They may only make sense together, so such a family never gets changes of both sides. That holds
only among binary files: a text, such as `out.csv` or `model.pt.notes`, can be read by itself.

A *path* is relative to the project, as in `p2p.extensions.each_and_launch.client.changes`.

Shell: reads files.
"""

from __future__ import annotations

import os
import re
import stat
import time
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cache

from mapreduce.system.changes.stamps import WHOLE_SECONDS_TICK_NS, has_exact_times
from mapreduce.system.mount_table import ALWAYS_CURRENT, mount_of
from mapreduce.system.optional_files import bytes_in, names_in
from mapreduce.system.sharing.copying import digest_of
from mapreduce.system.sharing.paths import SharedPaths, is_below
from p2p.client.user_files.disks import disks_of, is_mounted
from p2p.client.user_files.named_paths import NamedPaths
from p2p.extensions.each_and_launch.client.changes import Change
from p2p.messages.shares import ABSENT, FOLDER

SAMPLE_BYTES = 8 << 10
_BACKUP_ENDINGS = (".backup", ".bak", ".old", ".orig")
_OUR_COPY = re.compile(r"\.conflict-[0-9a-f]{8}$")


@dataclass(frozen=True, slots=True)
class Departure:
    """What `attach` compares with. Release 0.7 has noted nothing, which is the default.

    Attributes:
        files: It maps the path of each file that was sent to its size and modification time.
        disks: It maps each disk's mount point to its mark, or to "" if nothing of the disk was sent.
    """

    at_ns: int = 0
    files: dict[str, tuple[int, int]] = field(default_factory=dict)
    disks: dict[str, str] = field(default_factory=dict)
    project_inode: int | None = None

    @classmethod
    def of(cls, shared: SharedPaths, sent: Collection[str]) -> Departure:
        """Look at the absolute paths that are about to be sent."""
        at_ns = time.time_ns()
        streams = [status for status in map(_status_of, (1, 2)) if status]  # the id may go to a shared file
        files = {}
        for location in sent:
            status = _status_of(location)
            is_file = status is not None and stat.S_ISREG(status.st_mode)
            if status and is_file and not any(os.path.samestat(status, one) for one in streams):
                files[os.path.relpath(location, shared.project)] = status.st_size, status.st_mtime_ns
        named = NamedPaths(shared)
        disks = {}
        for point in disks_of(shared):
            name = named.shared_name(point)
            is_left_out = name is not None and shared.location(name) not in sent
            disks[point] = "" if is_left_out else _mark_of(point)
        return cls(at_ns, files, disks, os.stat(shared.project).st_ino)

    def accepting(self, locations: Collection[str]) -> Departure:
        """Take the user's word that the project is right, and the disks at these real locations."""
        disks = {point: mark for point, mark in self.disks.items() if point not in locations}
        return replace(self, disks=disks, project_inode=None)


class SinceDeparture:
    """Compares a project and its shared paths with their `Departure`, before the `changes` are applied."""

    def __init__(self, departure: Departure, project: str, changes: Iterable[Change]) -> None:
        self._departure = departure
        self._project = project
        self._changes: Mapping[str, Change] = {os.fsdecode(change.path): change for change in changes}
        self._real_folder = cache(os.path.realpath)

    def missing_disk(self, locations: Collection[str]) -> str:
        """Return the mount point above some real locations whose disk is not there; "" if all are."""
        for point, mark in sorted(self._departure.disks.items()):
            if any(is_below(location, point) for location in locations) and not self._has_disk(point, mark):
                return point
        return ""

    def is_other_project(self) -> bool:
        """Return whether another folder has taken the project's name."""
        status = os.stat(self._project)
        if self._departure.project_inode in (None, status.st_ino):
            return False
        kind = mount_of(status.st_dev).kind
        has_lasting_inodes = not kind or kind.startswith(ALWAYS_CURRENT)
        paths = [path for path in self._departure.files if not is_below(path, os.pardir)]
        return not self._are_mostly_there(paths, unchanged=has_lasting_inodes)

    def has_kept_times(self) -> bool:
        """Return whether most files are as they were. A copy of the project may have given them new times."""
        return self._are_mostly_there(self._departure.files, unchanged=True)

    def edited_inputs(self) -> list[str]:
        """Return the files that the user has edited, and the script has not."""
        return [path for path in self._departure.files if path not in self._changes and self._is_edited(path)]

    def held_by_companions(self) -> dict[str, str]:
        """Return the script's paths whose family the user has changed, each with the changed file."""
        if not self._departure.at_ns:
            return {}
        heads = {stem for path in self._changes for stem in (path, *_stems_of(path)) if self._is_head(stem)}
        changed = {head: head for head in heads if self._is_edited(head)}
        for folder in sorted({os.path.dirname(head) for head in heads}):
            for path in (os.path.join(folder, name) for name in names_in(self._location(folder))):
                for head in heads.intersection(_stems_of(path)):
                    if head not in changed and self._is_changed_companion(path, head):
                        changed[head] = path
        changed = {head: path for head, path in changed.items() if not _is_text(self._location(head))}
        held = {}
        for path in self._changes:
            own_heads = [one for one in _stems_of(path) if one in self._changes or _is_part_of(path, one)]
            causes = [changed[head] for head in (path, *own_heads) if changed.get(head, path) != path]
            if causes:
                held[path] = causes[0]
        return held

    def _location(self, path: str) -> str:
        return os.path.normpath(os.path.join(self._project, path))

    def _has_disk(self, point: str, mark: str) -> bool:
        is_there = is_mounted(point)
        if is_there and (not mark or mark == _mark_of(point)):
            return True
        paths = [
            path
            for path in self._departure.files
            if is_below(self._real_folder(os.path.dirname(self._location(path))), point)
        ]
        if is_there:
            return self._are_mostly_there(paths, unchanged=False)
        # The user may have moved the data to the system's disk for good.
        return any(map(self._is_as_sent, paths)) and self._are_mostly_there(paths, unchanged=True)

    def _are_mostly_there(self, paths: Iterable[str], *, unchanged: bool) -> bool:
        """An interrupted `attach` may have applied some of the script's changes."""
        votes = 0
        for path in paths:
            change = self._changes.get(path)
            if not os.path.exists(self._location(path)):
                votes -= 0 if change and change.kind == "removed" else 1
            else:
                votes += -1 if unchanged and self._is_edited(path) else 1
        return votes >= 0

    def _is_head(self, path: str) -> bool:
        change = self._changes.get(path)
        return path in self._departure.files and not (change and change.base in (ABSENT, FOLDER))

    def _is_as_sent(self, path: str) -> bool:
        status = _status_of(self._location(path))
        return status is not None and _has_stamp(status, *self._departure.files[path])

    def _is_edited(self, path: str) -> bool:
        """Whether a file has a version that is neither the start's nor the script's."""
        status = _status_of(self._location(path))
        if status is None or not stat.S_ISREG(status.st_mode):
            return False
        sent = self._departure.files.get(path)
        if _has_stamp(status, *sent) if sent else status.st_mtime_ns < self._departure.at_ns:
            return False
        change = self._changes.get(path)
        if change is None:
            return True
        is_scripts = _has_stamp(status, change.size_bytes, change.mtime_ns)
        return not is_scripts and not self._has_content(path, (change.base, change.state))

    def _is_changed_companion(self, path: str, head: str) -> bool:
        """A text, an empty file such as a lock, and a backup hold nothing that depends on the head."""
        if _OUR_COPY.search(path) or path.endswith(_BACKUP_ENDINGS) or not self._is_edited(path):
            return False
        status = _status_of(self._location(path))
        if status is None or not status.st_size or _is_text(self._location(path)):
            return False
        change = self._changes.get(head)
        may_be_backup = status.st_size == self._departure.files[head][0]
        return not (change and may_be_backup and self._has_content(path, (change.base,)))

    def _has_content(self, path: str, states: Collection[str]) -> bool:
        with suppress(OSError):
            return digest_of(self._location(path)) in states
        return False


def _stems_of(path: str) -> Iterator[str]:
    """Yield the files of which a path would be a companion.

    `NAME` must have an ending itself for `NAME.…`, or `train.py` would belong to `train`.
    """
    start = path.rfind(os.sep) + 2
    for index in range(start, len(path)):
        if path[index] == "-" or (path[index] == "." and "." in path[start:index]):
            yield path[:index]


def _is_part_of(companion: str, head: str) -> bool:
    """`a.db-wal` is a part of `a.db`. But `a.txt.gz` and `run-1.log` are rather made from their heads."""
    return companion[len(head)] == "-" and bool(os.path.splitext(head)[1])


def _is_text(location: str) -> bool:
    start = bytes_in(location, SAMPLE_BYTES)
    return bool(start) and b"\0" not in start


def _has_stamp(status: os.stat_result, size_bytes: int, mtime_ns: int) -> bool:
    """FAT and many archives round times."""
    slack_ns = 1 if has_exact_times(status.st_mtime_ns) else WHOLE_SECONDS_TICK_NS
    return status.st_size == size_bytes and abs(status.st_mtime_ns - mtime_ns) < slack_ns


def _mark_of(point: str) -> str:
    with suppress(OSError):
        disk = os.statvfs(point)
        return f"{disk.f_fsid} {disk.f_blocks} {os.stat(point).st_ino}"
    return ""


def _status_of(file: str | int) -> os.stat_result | None:
    with suppress(OSError, ValueError):
        return os.stat(file)
    return None
