"""Writes a file that is copied back: under a temporary name, and then renamed.

So a path holds the whole old file or the whole new one, whenever the process dies. A file that replaces
another is synced first, so that a power cut cannot take both. A new file is not, as in a local run: a sync
for each would let only dozens arrive in a second. For the same reason, the drive's cache is flushed only once
for a harvest.

The user's files are opened only through `keeping_locks`, so the script keeps its locks on them.

A temporary name holds its process's id, by which a later session recognises and removes a leftover.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
import shutil
import socket
import stat
import zlib
from contextlib import suppress
from dataclasses import dataclass
from typing import BinaryIO

from mapreduce.system.changes.locks import keeping_locks
from mapreduce.system.durable import sync
from mapreduce.system.sharing.copying import copy_to_new, digest_of
from mapreduce.system.sharing.watcher import PathStatus
from mapreduce.system.whole_files import discard, link_or_move
from p2p.client.user_files.named_paths import AnchoredPath, NamedPaths
from p2p.messages.shares import ABSENT, FOLDER, SPECIAL

MAX_STEM_BYTES = 200  # leaves room for a suffix within the usual 255
_TEMPORARY = re.compile(r"\.ringreduce-(?P<host>[0-9a-f]{8})-(?P<pid>\d{1,9})-[0-9a-f]{12}\.part")
_HOST = f"{zlib.crc32(os.fsencode(socket.gethostname())):08x}"  # other machines may mount the folder


@dataclass(frozen=True, slots=True)
class Occupant:
    """What is at a location. `status` was taken before the content was read."""

    state: str
    status: PathStatus | None

    @property
    def has_other_names(self) -> bool:
        """Whether it is a file with hard links."""
        return self.status is not None and self.status.kind == "file" and self.status.name_count > 1


class StagedFile:
    """A file or link on its way to `target`. All methods but `discard` and `set_mode` raise `OSError`.

    It waits in an existing folder, since a script may take a new folder for finished work.
    """

    def __init__(self, target: AnchoredPath) -> None:
        self.target = target
        self.location = _temporary_beside(target.in_existing_folder())
        self._hash = hashlib.sha256()
        self._file: BinaryIO | None = None
        self._exists = False

    def open(self) -> None:
        """Begin as an empty file."""
        with self.location.writable_folder(creates=True) as folder:
            descriptor = os.open(
                self.location.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=folder
            )
        self._exists = True
        self._file = os.fdopen(descriptor, "wb")

    def write(self, data: bytes) -> None:
        """Append bytes."""
        assert self._file is not None, "it is open"
        self._hash.update(data)
        self._file.write(data)

    def finish(self, digest: str, mode: int, mtime_ns: int, *, syncs: bool) -> None:
        """Check the content, and close the file."""
        assert self._file is not None, "it is open"
        with self._file as file:
            if self._hash.hexdigest() != digest:
                raise OSError(errno.EIO, "it was damaged on its way")
            file.flush()
            with suppress(OSError):  # some file systems have no modes
                os.fchmod(file.fileno(), mode)
            with suppress(OSError):  # only a file's owner may set its times, and on some disks that is root
                os.utime(file.fileno(), ns=(mtime_ns, mtime_ns))
            if syncs:
                os.fsync(file.fileno())

    def make_link(self, text: str) -> None:
        """Be a symbolic link."""
        with self.location.writable_folder(creates=True) as folder:
            os.symlink(text, self.location.name, dir_fd=folder)
        self._exists = True

    def copy_from(self, source: AnchoredPath) -> None:
        """Be a copy of a file or link."""
        with self.location.writable_folder(creates=True):
            keeping_locks(copy_to_new, os.fspath(source), os.fspath(self.location))
        self._exists = True

    def become_hard_link(self, source: AnchoredPath) -> bool:
        """Be another name of a file with the same content. Return whether the file system allows that."""
        location = _temporary_beside(self.location)
        with suppress(OSError), source.folder() as old, location.writable_folder(creates=True) as new:
            os.link(source.name, location.name, src_dir_fd=old, dst_dir_fd=new, follow_symlinks=False)
            self.discard()
            self.location = location
            self._exists = True
        return self.location == location

    def set_mode(self, mode: int) -> None:
        """Change the mode of a finished file."""
        set_attributes(self.location, mode & 0o777)

    def set_attributes(self, mode: int, mtime_ns: int) -> None:
        """Change the mode and time of a finished file."""
        set_attributes(self.location, mode & 0o777, mtime_ns)

    def flush_drive(self) -> None:
        """Have the drive write all that was synced to it."""
        with self.location.folder() as folder:
            sync(folder)

    def replace(self, target: AnchoredPath, found: Occupant) -> None:
        """Move to a location. Raises `FileExistsError` if that has changed since it was `found`."""
        with self.location.writable_folder() as source, target.writable_folder(creates=True) as folder:
            if found.status is None:
                link_or_move(self.location.name, target.name, src_dir_fd=source, dst_dir_fd=folder)
            else:
                _check_unchanged(folder, target.name, found)
                os.rename(self.location.name, target.name, src_dir_fd=source, dst_dir_fd=folder)
            with suppress(FileNotFoundError):
                os.unlink(self.location.name, dir_fd=source)
        self._exists = False

    def discard(self) -> None:
        """Remove the temporary file, if it is still there."""
        if self._file is not None:
            with suppress(OSError):
                self._file.close()
        if self._exists:
            self._exists = False
            with suppress(OSError), self.location.writable_folder() as folder:
                os.unlink(self.location.name, dir_fd=folder)


def look_at(location: AnchoredPath, named: NamedPaths) -> Occupant:
    """Read what is at a location, without following a link. Nothing exists below a link or a file."""
    try:
        with location.folder() as folder:
            status = PathStatus.of(os.lstat(location.name, dir_fd=folder))
            if status.kind == "link":
                return Occupant(named.link_of(os.readlink(location.name, dir_fd=folder)).digest, status)
        if status.kind != "file":
            return Occupant(FOLDER if status.kind == "folder" else SPECIAL, status)
        return Occupant(keeping_locks(digest_of, os.fspath(location)), status)
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            raise
        return Occupant(ABSENT, None)


def unlink(location: AnchoredPath, found: Occupant) -> None:
    """Remove a file or link. Raises `FileExistsError` if it has changed since it was `found`."""
    with location.writable_folder() as folder, suppress(FileNotFoundError):
        _check_unchanged(folder, location.name, found)
        os.unlink(location.name, dir_fd=folder)


def finish_move(old: AnchoredPath, found: Occupant, new: AnchoredPath) -> None:
    """Remove the old name of a file that has a hard link or a copy at `new`. Raises as `unlink` does.

    Where only root may set times, the copy has lost the file's own. Then the file replaces the copy.
    """
    with suppress(OSError):
        if _is_copy_without_time(new, found):
            with old.writable_folder() as source, new.writable_folder() as target:
                _check_unchanged(source, old.name, found)
                os.rename(old.name, new.name, src_dir_fd=source, dst_dir_fd=target)
            return
    unlink(old, found)


def make_folder(location: AnchoredPath, mode: int) -> bool:
    """Return whether a folder had to be made. Raises `FileExistsError` if anything else has its name."""
    with location.writable_folder(creates=True) as parent:
        try:
            os.mkdir(location.name, mode, dir_fd=parent)
        except FileExistsError:
            if not stat.S_ISDIR(os.lstat(location.name, dir_fd=parent).st_mode):
                raise
            return False
    return True


def is_bare(folder: AnchoredPath) -> bool:
    """Return whether a folder holds nothing but what Python and the Finder make again."""
    return all(name in ("__pycache__", ".DS_Store") for name in os.listdir(folder))


def remove_bare_folder(location: AnchoredPath) -> None:
    """Remove a folder that `is_bare`."""
    with location.writable_folder() as parent:
        shutil.rmtree(os.path.join(location, "__pycache__"), ignore_errors=True)
        discard(os.path.join(location, ".DS_Store"))
        os.rmdir(location.name, dir_fd=parent)


def set_attributes(location: AnchoredPath, mode: int | None, mtime_ns: int | None = None) -> None:
    """Set permissions and time, as far as the owner and the file system allow. Other mode bits stay."""
    with suppress(OSError), location.folder() as folder:
        before = os.lstat(location.name, dir_fd=folder).st_mode
        if stat.S_ISLNK(before):
            return
        if mode is not None and mode != before & 0o777:
            with suppress(OSError):  # FAT refuses a mode, but takes a time
                os.chmod(location.name, before & 0o7000 | mode, dir_fd=folder)
        if mtime_ns is not None:
            os.utime(location.name, ns=(mtime_ns, mtime_ns), dir_fd=folder, follow_symlinks=False)


def has_other_mode(location: AnchoredPath, found: Occupant, mode: int) -> bool:
    """Return whether a `chmod` has left a path without a peer's mode. On FAT, all files have one mode."""
    status = found.status
    if status is None or status.kind == "link":
        return False
    added_on_peers = 0o500 if status.kind == "folder" else 0o400
    if (status.mode & 0o777) | added_on_peers == mode | added_on_peers:
        return False
    probe = StagedFile(location)
    try:
        probe.open()
        probe.set_mode(mode)
        return os.lstat(probe.location).st_mode & 0o777 == mode
    finally:
        probe.discard()


def sibling_name(name: str, label: str, state: str = "") -> str:
    """Return a name for another version of a file, by its state or at random. `*.csv` does not match it."""
    while len(os.fsencode(name)) > MAX_STEM_BYTES:
        name = name[:-1]
    return f"{name}.{label}-{state[:8] or os.urandom(4).hex()}"


def is_temporary(path: str) -> bool:
    """Return whether a path is that of a `StagedFile`."""
    return _TEMPORARY.fullmatch(os.path.basename(path)) is not None


def is_leftover(path: str) -> bool:
    """Return whether a path is that of a `StagedFile` whose process has ended."""
    match = _TEMPORARY.fullmatch(os.path.basename(path))
    if match is None or match["host"] != _HOST:
        return False
    try:
        os.kill(int(match["pid"]), 0)
    except OSError as error:
        return error.errno == errno.ESRCH
    return False


def _temporary_beside(location: AnchoredPath) -> AnchoredPath:
    return location.sibling(f".ringreduce-{_HOST}-{os.getpid()}-{os.urandom(6).hex()}.part")


def _is_copy_without_time(location: AnchoredPath, original: Occupant) -> bool:
    assert original.status is not None, "something was found"
    copy = PathStatus.of(os.lstat(location))
    if copy.mtime_ns == original.status.mtime_ns or copy.device != original.status.device:
        return False
    if not all(one.kind == "file" and one.name_count == 1 for one in (copy, original.status)):
        return False
    is_intact = keeping_locks(digest_of, os.fspath(location)) == original.state
    return is_intact and PathStatus.of(os.lstat(location)) == copy


def _check_unchanged(folder: int, name: str, found: Occupant) -> None:
    """The change time does not count: the file's name in the trash has moved it."""
    assert found.status is not None, "something was found"
    try:
        now = PathStatus.of(os.lstat(name, dir_fd=folder))
    except FileNotFoundError:
        return
    if (now.inode, now.size, now.mtime_ns) != (found.status.inode, found.status.size, found.status.mtime_ns):
        raise FileExistsError
