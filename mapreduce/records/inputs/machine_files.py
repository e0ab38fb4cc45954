"""A machine's own files, which a `peers:` input names: lists them, and finds them again when a task runs.

Theory
------
A job reads each file as it was listed. Logs change meanwhile:

===================================================  ======================================================
since the listing, the file was                      its task
===================================================  ======================================================
appended to                                          reads the records that begin within the listed size
renamed in its directory, as by logrotate            finds it by its inode, and keeps the listed name
removed, compressed, truncated or rewritten          fails the job, and names the file
===================================================  ======================================================

Inodes are used again, and a truncated log grows again. So the sampled blocks of the listed size must be
unchanged too (`mapreduce.records.inputs.identities`).

Two peers may list the same file. Its `place` is equal then: it is made of the machine, the device and the
inode, or on a cluster file system of the mount's source and the inode.

Shell: lists directories and reads inputs.
"""

from __future__ import annotations

import glob
import os
import stat
from collections.abc import Iterator
from typing import NamedTuple

import xxhash

from mapreduce.errors import InputError
from mapreduce.records.inputs.compression import HEAD_BYTES
from mapreduce.records.inputs.identities import Identity, network_source, sample_of
from mapreduce.records.inputs.local_files import NoFiles, absolute, has_magic, local_files
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.remarks import Hidden, Remarks
from mapreduce.records.inputs.table_marks import note_tables
from mapreduce.system.changes.stamps import has_exact_times
from mapreduce.system.optional_files import names_in

MAX_OWN_FILES = 100_000
FEW_FILES = 16  # a dataset cuts an input of few files into smaller splits
# A log may be rotated between the listing of its directory and the reading of its metadata.
LISTING_TRIES = 3


class OwnFile(NamedTuple):
    """A listed file; `head` is its beginning, from which readers tell whether it can be split."""

    path: str
    identity: Identity
    place: bytes
    head: bytes


def host_name() -> str:
    """Return this machine's name."""
    return os.uname().nodename


def list_own_files(pattern: str, hidden: Hidden, split_bytes: int = 0) -> tuple[list[OwnFile], Remarks]:
    """Return the files that a path, a directory or a glob stands for here, which may be none.

    Args:
        hidden: In directories, these hidden names are listed too.
        split_bytes: Unless there are few files, none up to this size is split, so its head is not needed.

    Raises:
        InputError: one cannot be read, or there are too many.
    """
    pattern = os.path.expanduser(pattern)
    machine = _machine()
    tries_left = LISTING_TRIES
    while True:
        remarks, tries_left = Remarks(), tries_left - 1
        try:
            _check_directories(pattern)
            try:
                found = local_files(pattern, "", hidden, remarks)
            except NoFiles:
                if has_magic(pattern) and any(map(os.path.isfile, glob.iglob(pattern, recursive=True))):
                    raise FileNotFoundError(0, "files vanish while they are listed", pattern) from None
                return [], remarks
            if len(found) > MAX_OWN_FILES:
                raise InputError(f"{len(found):,} files match, but at most {MAX_OWN_FILES:,} are allowed")
            note_tables((file.path for file in found), os.path.exists, glob.glob, remarks)
            least_bytes = split_bytes if len(found) > FEW_FILES else 0
            return [_described(file.path, file.place, machine, least_bytes) for file in found], remarks
        except OSError as error:
            if not tries_left or not isinstance(error, FileNotFoundError):
                raise InputError(f"{shown(str(error.filename or pattern))}: {error.strerror}") from None


def _check_directories(pattern: str) -> None:
    """Raise `PermissionError` for a directory that `glob` would skip without a word."""
    parts = pattern.split("/")
    if not has_magic(pattern):
        return
    for index in range(1, len(parts)):
        mode = os.X_OK | (os.R_OK if has_magic(parts[index]) else 0)
        for directory in glob.iglob("/".join(parts[:index]) + "/", recursive=True):
            if not os.access(directory, mode):
                raise PermissionError(0, "no permission to list it", directory)


def _described(path: str, listed_as: tuple[int, int], machine: str, least_bytes: int) -> OwnFile:
    with open(path, "rb") as file:
        status = os.fstat(file.fileno())
        head = file.read(HEAD_BYTES) if status.st_size > least_bytes else b""
    sample = sample_of(path, status.st_size)
    after = os.stat(path)
    if not listed_as == (status.st_dev, status.st_ino) == (after.st_dev, after.st_ino):
        raise FileNotFoundError(0, "it is replaced again and again", path)
    changed_ns = status.st_ctime_ns if has_exact_times(status.st_ctime_ns) else 0
    identity = Identity(status.st_size, status.st_ino, status.st_mtime_ns, changed_ns, sample)
    disk = network_source(status.st_dev) or (machine, status.st_dev)
    place = xxhash.xxh3_128_digest(ascii((disk, status.st_ino)).encode())
    return OwnFile(absolute(path), identity, place, head)


def _machine() -> str:
    """Return a text that the peers of one machine share. Cloned machines have equal names, but boot apart."""
    try:
        with open("/proc/sys/kernel/random/boot_id") as file:
            return f"{host_name()} {file.read()}"
    except OSError:
        import uuid

        return f"{host_name()} {uuid.getnode()}"


def find_again(path: str, listed: Identity) -> str:
    """Return the path that a listed file has now; "" if its listed bytes are gone."""
    if not listed.size_bytes and os.path.isfile(path):
        return path  # nothing of it is read
    return next((candidate for candidate in _candidates(path) if _has_bytes(candidate, path, listed)), "")


def _candidates(path: str) -> Iterator[str]:
    yield path
    directory = os.path.dirname(os.path.realpath(path))
    yield from (os.path.join(directory, name) for name in names_in(directory))


def _has_bytes(candidate: str, path: str, listed: Identity) -> bool:
    try:
        status = os.stat(candidate)
        is_unchanged = (status.st_size, status.st_mtime_ns) == (listed.size_bytes, listed.modified_ns)
        if status.st_ino == listed.inode:
            may_have = is_unchanged or status.st_size > listed.size_bytes
        else:  # some file systems number their inodes anew at each mount
            may_have = is_unchanged and candidate == path
        is_file = stat.S_ISREG(status.st_mode)
        return may_have and is_file and sample_of(candidate, listed.size_bytes) == listed.sample
    except OSError:
        return False
