"""Establishes that a file on a peer has the bytes that the submitter saw at the same path.

Theory
------
The submitter records an `Identity` of each local input. A peer compares it when it vets the job, and before
and after each task. Equal path and size prove nothing. Either of two things does:

*The same content.* The digest of the whole file is equal. Small inputs always have one.

*The same file.* Its stamp is equal (`mapreduce.system.changes.stamps`). No program can set a change time, so
a copy has another one. A cloned disk has equal values, but also equal content until one side is written. Two
clones may be written in the same clock tick, so the newest files also have a digest of a few blocks. Change
times in whole seconds count only on cluster file systems: images and FAT have no real ones.

=============================================  ========  ==================================================
the peer's file                                verdict   at submission, the client then
=============================================  ========  ==================================================
the same file, or the same digest              SAME
the same size, and there is no digest          UNPROVEN  adds the digest and submits again
anything else                                  OTHER     uploads the file
=============================================  ========  ==================================================

A log may grow while a job reads it. A peer that has vetted the job accepts that if the inode is the same and
the sampled blocks of the original length are unchanged.

The identity travels in the input's path: ``/dev/null/IDENTITY/PATH``. No machine can open such a path, so a
peer of a release that does not compare identities reports the input as missing and never reads another file.

Shell: reads inputs and their metadata.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from typing import NamedTuple

import xxhash

from mapreduce.plan import IDENTIFIED
from mapreduce.records.inputs.local_files import absolute
from mapreduce.records.inputs.names import is_url
from mapreduce.system.changes.locks import keeping_locks, program_waits
from mapreduce.system.changes.stamps import Stamp, has_exact_times, stamp_of
from mapreduce.system.mount_table import mount_of

UNPROVEN = "?"
"""Before a path in a peer's refusal: the verdict is `Verdict.UNPROVEN`."""

# Inputs up to these totals are compared by content from the start.
SMALL_BYTES = 8 << 20
SMALL_FILES = 1024
SAMPLED_FILES = 256
SAMPLE_BLOCKS = 4
SAMPLE_BLOCK_BYTES = 4 << 10
READ_BYTES = 1 << 20
_CLUSTER_FILE_SYSTEMS = ("nfs", "lustre", "gpfs", "beegfs", "ceph", "fuse.glusterfs", "panfs", "wekafs")


class Verdict(Enum):
    """How a peer's file relates to the submitter's."""

    SAME = "same"
    UNPROVEN = "unproven"
    OTHER = "other"


class Identity(NamedTuple):
    """What the submitter saw of a file.

    Attributes:
        changed_ns: It is 0 if the metadata must not count as proof.
        sample, digest: These are hexadecimal digests of a few blocks and of the whole file, or "" if not
            taken.
    """

    size_bytes: int
    inode: int
    modified_ns: int
    changed_ns: int
    sample: str = ""
    digest: str = ""


class Identified(NamedTuple):
    """An input's path with the identity of its file, which is the archive in the case of a member."""

    identity: Identity
    path: str

    def __str__(self) -> str:
        return f"{IDENTIFIED}{','.join(map(str, self.identity))}/{self.path}"

    @classmethod
    def parse(cls, text: str) -> Identified | None:
        """Decode what `str` gave; None for any other path."""
        if not text.startswith(IDENTIFIED):
            return None
        fields, _, path = text.removeprefix(IDENTIFIED).partition("/")
        try:
            size, inode, modified, changed, sample, digest, *_ = fields.split(",")
            return cls(Identity(int(size), int(inode), int(modified), int(changed), sample, digest), path)
        except ValueError:
            return None

    @property
    def file(self) -> str:
        """The path of the file that has the identity."""
        return local_file(self.path)[1]


def local_file(path: str) -> tuple[str, str]:
    """Split an input into a prefix such as "zip://a.txt::" and a file of this machine ("" if it has none)."""
    if not is_url(path):
        return "", path
    outer, separator, last = path.rpartition("::")
    last = last.removeprefix("file://").removeprefix("local://")
    if is_url(last):
        return path, ""
    return outer + separator, absolute(os.path.expanduser(last))


# -- on the submitter's machine ------------------------------------------------------------------------


@program_waits()
def identify(sizes: Mapping[str, int | None]) -> dict[str, Identity]:
    """Return the identities of files.

    Args:
        sizes: It maps each path to the size for which the job was planned. None means the current size.

    Raises:
        OSError: a file cannot be read.
    """
    found: dict[str, Identity] = {}
    unreliable: list[str] = []
    for path, planned in sizes.items():
        status = os.stat(path)
        size_bytes = status.st_size if planned is None else planned
        found[path] = Identity(*Stamp.of(status)._replace(size_bytes=size_bytes))
        if not has_exact_times(status.st_ctime_ns) and not network_source(status.st_dev):
            unreliable.append(path)
    for path in sorted(found, key=lambda path: -found[path].modified_ns)[:SAMPLED_FILES]:
        found[path] = found[path]._replace(sample=keeping_locks(sample_of, path, found[path].size_bytes))
    is_small = len(found) <= SMALL_FILES and sum(one.size_bytes for one in found.values()) <= SMALL_BYTES
    for path in list(found) if is_small else unreliable:
        found[path] = with_digest(path, found[path])._replace(changed_ns=0)
    return found


def with_digest(path: str, identity: Identity) -> Identity:
    """Add the digest of the whole file; raises `OSError`."""
    stamp = stamp_of(path)
    if stamp.size_bytes == identity.size_bytes > SMALL_BYTES:
        from mapreduce.system.changes.digest_cache import fast_digest  # few submissions need it

        digest = fast_digest(path)
        if stamp_of(path) == stamp:  # a log may have grown
            return identity._replace(digest=digest)
    return identity._replace(digest=keeping_locks(_digest, path, identity.size_bytes))


def network_source(device: int) -> str:
    """Return what is mounted as a device of a cluster file system, such as "nas:/home"; else ""."""
    mount = mount_of(device)
    return mount.source if mount.kind.startswith(_CLUSTER_FILE_SYSTEMS) else ""


# -- on a peer -----------------------------------------------------------------------------------------


def compare(path: str, expected: Identity, *, proofs: str = "", may_grow: bool = False) -> Verdict:
    """Compare a file of this machine with the submitter's.

    Args:
        proofs: In this directory, the job's processes note the large files whose digest they have checked.
        may_grow: This peer had the submitter's file when it vetted the job, so appended bytes are accepted.
    """
    try:
        status = os.stat(path)
        # What everybody may read needs no further look.
        may_read = status.st_mode & 0o444 == 0o444 or os.access(path, os.R_OK)
        if not (stat.S_ISREG(status.st_mode) and may_read):
            return Verdict.OTHER
        found = Identity(*Stamp.of(status))
        return _verdict(path, found, expected, proofs if expected.size_bytes > SMALL_BYTES else "", may_grow)
    except (OSError, ValueError):
        return Verdict.OTHER


@lru_cache(SMALL_FILES)  # many tasks read one file; `found` changes whenever the file does
def _verdict(path: str, found: Identity, expected: Identity, proofs: str, may_grow: bool) -> Verdict:
    has_grown = may_grow and found.inode == expected.inode and found.size_bytes > expected.size_bytes
    if found.size_bytes != expected.size_bytes and not has_grown:
        return Verdict.OTHER
    if expected.sample and sample_of(path, expected.size_bytes) != expected.sample:
        return Verdict.OTHER
    if expected.changed_ns and (found[:4] == expected[:4] or (has_grown and expected.sample)):
        return Verdict.SAME
    if not expected.digest:
        return Verdict.OTHER if has_grown else Verdict.UNPROVEN
    proof = os.path.join(proofs, "same-" + xxhash.xxh3_128_hexdigest(ascii((path, found, expected)).encode()))
    if proofs and os.path.exists(proof):
        return Verdict.SAME
    if _digest(path, expected.size_bytes) != expected.digest:
        return Verdict.OTHER
    if proofs:
        with suppress(OSError):  # the next process reads the file again
            open(proof, "wb").close()
    return Verdict.SAME


def sample_of(path: str, size_bytes: int) -> str:
    """Return the digest of evenly spread blocks, the first and the last among them."""
    length = min(size_bytes, SAMPLE_BLOCK_BYTES)
    starts = {(size_bytes - length) * number // (SAMPLE_BLOCKS - 1) for number in range(SAMPLE_BLOCKS)}
    return _digest_of_ranges(path, [(start, length) for start in sorted(starts)])[:16]


def _digest(path: str, size_bytes: int) -> str:
    starts = range(0, size_bytes, READ_BYTES)
    return _digest_of_ranges(path, ((start, min(READ_BYTES, size_bytes - start)) for start in starts))


def _digest_of_ranges(path: str, ranges: Iterable[tuple[int, int]]) -> str:
    state = xxhash.xxh3_128()
    with open(path, "rb", buffering=SAMPLE_BLOCK_BYTES) as file:
        for start, length in ranges:
            file.seek(start)
            state.update(file.read(length))
    return state.hexdigest()
