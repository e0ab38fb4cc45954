"""Segments: the file format in which outputs are stored and sent between peers.

Theory
------
A *segment* is one file: a header that lists what it holds, then the bytes, as they came in one transfer::

    magic "RSEG", version, length of the header, xxh3-128 of the header | header (msgpack) | body

The fields before the header are the *head*. This release writes two versions: 2 as above, and 3, in which the
header follows the body. A task's output file with room for the fixed-size head thus becomes a segment without
being copied or read (`heading`). Its body may hold more than the header lists.

The header holds the job, the stage and the digest of the body. For each entry it lists the task, attempt,
partition (`WHOLE` for a part, a spec or a file block) and range in the body. A segment is therefore
self-describing, and no separate metadata has to be kept consistent.

The header also lists what the segment *covers*: attempts and their partitions (an empty list of partitions
means whole outputs). An attempt without pairs for a covered partition has no entry, and the holder knows that
the partition is empty.

A map task that has spilled to disk has several runs for a partition, each with an entry. Such a header
begins with `_SEVERAL_RUNS`.

A header that begins with `_DIGESTED` has a digest for each entry instead of one for the body. Any selection
of such entries makes a new segment without being read (`p2p.storage.body_checks`). A single part or
block never gets this header.

Headers are untrusted and are validated before use (`parse_header`). A written segment changes only by losing
runs (`p2p.storage.freed_runs`). A copy is built from its *sources* (`describing`, `read_ranges`).

*Later releases* may append fields to a header or an entry; this release ignores them. A field that must not
be ignored requires a new version, whose checksum also covers the version number. So if the version is unknown
but the checksum matches the header alone, the version byte is damaged.

This module reads files.
"""

from __future__ import annotations

import os
import re
import struct
from collections.abc import Generator, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import BinaryIO, Final

import msgpack
import xxhash
from msgspec import Struct

from p2p.blocks import block_of
from p2p.bounds import MAX_BLOCKS
from p2p.storage.entries import DIGEST_BYTES, Entries, Entry
from p2p.storage.file_ranges import FileRange, read_ranges

SPEC_STAGE: Final = -1
FILE_STAGE: Final = -2

MAX_HEADER_BYTES: Final = 8 << 20
MAX_ENTRIES: Final = 1 << 18
COPY_BYTES: Final = 1 << 20
# Listing an entry costs about as much as reading this many bytes. A few entries do not justify a yield.
ROW_COST_BYTES: Final = 2 << 10
MANY_ROWS: Final = 1_000

_MAGIC: Final = b"RSEG"
_VERSION: Final = 2
_HEADER_BEHIND: Final = 3
# These two are not versions, but marks in a header's first field.
_SEVERAL_RUNS: Final = 2
_DIGESTED: Final = 3
_HEAD = struct.Struct("<4sBxxxI16s")
HEAD_BYTES: Final = _HEAD.size
"""The size of the fixed head that precedes a segment's header and body."""

_JOB = re.compile(r"[0-9a-f]{8,64}|files")


class DamagedSegment(Exception):
    """A segment differs from what was written; another copy must be used."""


class UnknownSegment(DamagedSegment):
    """A segment that a later release wrote.

    If it has replaced a segment that we indexed, it counts as damaged. Otherwise it must be left in place.
    """


class OwnFile(Struct, frozen=True, kw_only=True):
    """A file that holds only one attempt's output, after `HEAD_BYTES` of free space.

    Attributes:
        size_bytes: It is the size of the output alone.
        digest: The writer computed it from the bytes that it meant to write.
    """

    size_bytes: int
    digest: bytes


class EntrySource(Struct, frozen=True, kw_only=True, gc=False):
    """Where to read an entry's bytes. `entry.offset` is not yet an offset in the new body.

    Attributes:
        own: It describes the file at `path` if that holds only this attempt's output.
    """

    entry: Entry
    path: str
    offset: int
    own: OwnFile | None = None


class Located(Struct, frozen=True, kw_only=True, gc=False):
    """The location of an entry in a file of the store."""

    path: str
    offset: int
    length: int
    entry: Entry


class Covers(Struct, frozen=True, kw_only=True):
    """The attempts and partitions that a segment holds completely. No partitions means whole outputs.

    `tasks` and `attempts` are parallel tuples.
    """

    partitions: tuple[int, ...]
    tasks: tuple[int, ...]
    attempts: tuple[int, ...]


class Header(Struct, frozen=True, kw_only=True):
    """A segment's parsed header.

    Attributes:
        size: The body has this many bytes.
        digest: It covers the body. It is empty if each entry has its own.
        checksum: It covers the header, and so detects a different segment at the same path.
        bytes_before: The body begins at this offset in the segment's file.
        file_bytes: The whole file has this length, including head and header.
        hole_bytes: This much of the file has been freed. `covers` then omits the freed partitions.
    """

    job: str
    stage: int
    size: int
    digest: bytes
    entries: Entries
    covers: Covers
    checksum: bytes
    bytes_before: int
    file_bytes: int
    hole_bytes: int = 0

    @property
    def stored_bytes(self) -> int:
        """What its file takes of the disk."""
        return self.file_bytes - self.hole_bytes


def describing(
    job: str, stage: int, sources: Sequence[EntrySource], covers: Covers | None = None, known: bytes = b""
) -> Generator[int, None, tuple[bytes, int]]:
    """Build the header of a segment that concatenates these sources. It reads them if digests are missing.

    Args:
        covers: It says what the sources hold completely. The default is whole outputs.
        known: The caller passes their digest if it has it.

    Yields:
        Periodically, the number of bytes read, or the equivalent cost of other work.

    Returns:
        The header's bytes and the length of the body.

    Raises:
        OSError: a source cannot be read.
    """
    by_entry = _is_digested_by_entry(sources)
    rows = []
    size = 0
    for source in sources:
        rows.append(_row(source.entry, size, by_entry))
        size += source.entry.length
    if len(rows) >= MANY_ROWS:
        yield ROW_COST_BYTES * len(rows)
    digest = b"" if by_entry else known or known_digest(sources)
    if not (by_entry or digest):
        state = xxhash.xxh3_128()
        for chunk in read_ranges(ranges_of(sources), COPY_BYTES):
            state.update(chunk)
            yield len(chunk)
        digest = state.digest()
    return pack_header(job, stage, size, digest, rows, covers or _whole_of(sources)), size


def heading(job: str, stage: int, sources: Sequence[EntrySource], covers: Covers | None = None) -> bytes:
    """Build the header that turns the attempt's own file, which holds all these sources, into a segment.

    The arguments are those of `describing`. The file is not read: readers verify it against its writer's
    digest.
    """
    own = sources[0].own
    assert own is not None
    by_entry = _is_digested_by_entry(sources)
    rows = [_row(source.entry, source.offset - HEAD_BYTES, by_entry) for source in sources]
    digest = b"" if by_entry else own.digest
    return pack_header(job, stage, own.size_bytes, digest, rows, covers or _whole_of(sources))


def are_digested(sources: Sequence[EntrySource]) -> bool:
    """Whether each of these sources has its producer's digest."""
    return bool(sources) and all(source.entry.digest for source in sources)


def are_compressed(sources: Sequence[EntrySource]) -> bool:
    """Whether their producers have compressed nearly all of these bytes, so that a link need not try."""
    entries = [source.entry for source in sources]
    # An entry counts as compressed if it has shrunk to half or less.
    other_bytes = sum(entry.length for entry in entries if entry.saved_bytes < entry.length)
    return 10 * other_bytes < sum(entry.length for entry in entries)


def _is_digested_by_entry(sources: Sequence[EntrySource]) -> bool:
    return are_digested(sources) and not _is_one_digested_part(sources)


def _is_one_digested_part(sources: Sequence[EntrySource]) -> bool:
    return len(sources) == 1 and len(sources[0].entry.digest) == DIGEST_BYTES


def known_digest(sources: Sequence[EntrySource]) -> bytes:
    """Return the digest if the sources are one part, or all of one attempt's own file; otherwise b""."""
    if _is_one_digested_part(sources):
        return sources[0].entry.digest
    ranges = list(islice(ranges_of(sources), 2))
    own = sources[0].own if sources else None
    if own is None or len(ranges) != 1 or ranges[0][1:] != (HEAD_BYTES, own.size_bytes):
        return b""
    return own.digest


def _row(entry: Entry, offset: int, is_digested: bool) -> tuple[int | bytes, ...]:
    position = (entry.task, entry.attempt, entry.partition, offset, entry.length)
    row = (*position, entry.keys, entry.values, int(entry.is_sorted))
    return (*row, entry.saved_bytes, entry.digest) if is_digested else row


def _whole_of(sources: Sequence[EntrySource]) -> Covers:
    outputs = dict.fromkeys((source.entry.task, source.entry.attempt) for source in sources)
    tasks = tuple(task for task, _ in outputs)
    attempts = tuple(attempt for _, attempt in outputs)
    return Covers(partitions=(), tasks=tasks, attempts=attempts)


def pack_header(
    job: str, stage: int, size: int, digest: bytes, rows: Sequence[tuple[int | bytes, ...]], covers: Covers
) -> bytes:
    """Encode a header. `rows` are the fields of the entries, in order: all of them if `digest` is empty."""
    spoken_of = [covers.partitions, covers.tasks, covers.attempts]
    mark = []
    if not digest:
        mark = [_DIGESTED]
    elif len({row[:3] for row in rows}) < len(rows):
        mark = [_SEVERAL_RUNS]
    header: bytes = msgpack.packb([*mark, job, stage, size, digest, rows, spoken_of])
    return header


def whole_output(
    job: str, stage: int, task: int, attempt: int, pieces: Mapping[int, bytes | memoryview]
) -> tuple[bytes, bytes]:
    """Return the header and the body of a segment with one attempt's output, given by partition."""
    body = b"".join(pieces.values())
    rows = []
    offset = 0
    for partition, piece in pieces.items():
        rows.append((task, attempt, partition, offset, len(piece), 0, 0, 0))
        offset += len(piece)
    covers = Covers(partitions=(), tasks=(task,), attempts=(attempt,))
    return pack_header(job, stage, len(body), xxhash.xxh3_128_digest(body), rows, covers), body


def ranges_of(sources: Iterable[EntrySource]) -> Iterator[FileRange]:
    """Yield the file ranges of the sources, merging adjacent ones."""
    path = ""
    start = 0
    end = 0
    for source in sources:
        if source.offset == end and source.path == path:
            end += source.entry.length
            continue
        if path:
            yield FileRange(path, start, end - start)
        path = source.path
        start = source.offset
        end = start + source.entry.length
    if path:
        yield FileRange(path, start, end - start)


def parse_header(header: bytes, *, is_behind: bool = False) -> Header:
    """Parse and fully validate an untrusted header.

    Args:
        is_behind: The header follows the body.

    Raises:
        DamagedSegment: it is malformed.
    """
    if len(header) > MAX_HEADER_BYTES:
        raise DamagedSegment("the header is too long")
    try:
        fields = msgpack.unpackb(header, use_list=False)
        mark = fields[:1] if isinstance(fields, tuple) else ()
        by_entry = mark == (_DIGESTED,)
        if by_entry or mark == (_SEVERAL_RUNS,):
            fields = fields[1:]
        job, stage, size, digest, rows, (partitions, tasks, attempts, *_), *_ = fields
        if not (isinstance(job, str) and is_job(job) and type(stage) is int and type(size) is int):
            raise ValueError("its first fields")
        if size < 0:
            raise ValueError("its size")
        digest_bytes = 0 if by_entry and stage >= 0 else DIGEST_BYTES  # blocks need the body's digest
        if not (isinstance(digest, bytes) and len(digest) == digest_bytes and len(rows) <= MAX_ENTRIES):
            raise ValueError("its digest or its number of entries")
        if not 0 < len(attempts) == len(tasks) <= MAX_ENTRIES:
            raise ValueError("what it covers")
        spoken_of = (*partitions, *tasks, *attempts)
        if {*map(type, spoken_of)} != {int} or min(spoken_of) < 0:
            raise ValueError("what it covers")
        # Peers report their blocks as bitmaps, so block numbers must be bounded.
        if stage == FILE_STAGE and not all(0 <= block_of(attempt) < MAX_BLOCKS for attempt in attempts):
            raise ValueError("the number of a block")
        entries = Entries.of_rows(rows, size, are_digested=by_entry)
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise DamagedSegment(f"a segment's header is malformed: {error}") from error
    covers = Covers(partitions=tuple(partitions), tasks=tuple(tasks), attempts=tuple(attempts))
    return Header(
        job=job,
        stage=stage,
        size=size,
        digest=digest,
        entries=entries,
        covers=covers,
        checksum=xxhash.xxh3_128_digest(header),
        bytes_before=HEAD_BYTES + (0 if is_behind else len(header)),
        file_bytes=HEAD_BYTES + len(header) + size,
    )


def with_head(header: bytes) -> bytes:
    """Return the head and the header: all that precedes the body in a segment's file."""
    return _HEAD.pack(_MAGIC, _VERSION, len(header), xxhash.xxh3_128_digest(header)) + header


def head_of(header: bytes) -> bytes:
    """Return the head of a segment whose header follows its body."""
    return _HEAD.pack(_MAGIC, _HEADER_BEHIND, len(header), xxhash.xxh3_128_digest(header))


def is_job(name: str) -> bool:
    """Return whether a name is a valid id of a job or ring file, and thus a valid directory name."""
    return _JOB.fullmatch(name) is not None


def read_header(file: BinaryIO) -> Header:
    """Read a segment's header and leave the file positioned at the body.

    Raises:
        DamagedSegment: it is not a segment, or its header is damaged.
        UnknownSegment: a later release wrote it.
        OSError: it cannot be read.
    """
    head = file.read(HEAD_BYTES)
    if len(head) != HEAD_BYTES:
        raise DamagedSegment("too short")
    magic, version, length, checksum = _HEAD.unpack(head)
    if magic != _MAGIC or version < _VERSION:
        raise DamagedSegment("not a segment")
    if version > _HEADER_BEHIND:
        headers = (_header_of(file, length, is_behind=end) for end in (False, True))
        if checksum in map(xxhash.xxh3_128_digest, headers):
            raise DamagedSegment("its version is damaged")
        raise UnknownSegment(f"it has version {version}, and this release reads versions 2 and 3")
    is_behind = version == _HEADER_BEHIND
    header = _header_of(file, length, is_behind=is_behind)
    if xxhash.xxh3_128_digest(header) != checksum:
        raise DamagedSegment("its header is damaged")
    if is_behind:
        file.seek(HEAD_BYTES)
    try:
        return parse_header(header, is_behind=is_behind)
    except DamagedSegment as error:
        raise UnknownSegment(f"this release does not understand it: {error}") from error


def _header_of(file: BinaryIO, length: int, *, is_behind: bool) -> bytes:
    if length > MAX_HEADER_BYTES:
        return b""
    end = file.seek(0, os.SEEK_END) if is_behind else 0
    file.seek(max(HEAD_BYTES, end - length))
    return file.read(length)


def read_checksum(path: str) -> bytes:
    """Return the header checksum from a segment's head, without reading anything else.

    Raises:
        OSError: it cannot be read.
    """
    descriptor = os.open(path, os.O_RDONLY)  # a file object would double the time
    try:
        return os.read(descriptor, HEAD_BYTES)[-16:]
    finally:
        os.close(descriptor)
