"""Reads a file for its digest, and reads it again as it was then.

Kept tasks use xxh3-128, which is fast. What is sent to a ring is named by its SHA-256, which comes with a
short checksum of each chunk. Any range that is read later is verified against these, so bytes never leave
under the digest of other bytes.

Shell: reads files. This process keeps its locks on them (`mapreduce.system.changes.locks`).
"""

from __future__ import annotations

import errno
import io
import os
import stat
from collections.abc import Generator, Sequence
from hashlib import sha256
from typing import BinaryIO, NamedTuple

from xxhash import xxh3_64, xxh3_64_digest, xxh3_128

from mapreduce.errors import InputError
from mapreduce.system.changes.locks import keeping_locks, keeping_locks_of_all
from mapreduce.system.machine import reuse_large_buffers

CHUNK_BYTES = 1 << 20
CHECKSUM_BYTES = 8


class FileChanged(InputError):
    """A local file no longer has the bytes of its digest."""

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self.path = path

    def __str__(self) -> str:
        return f"{self.path}: the file has changed while it was sent; try again when nothing writes to it"


class FileContent(NamedTuple):
    """The first `size` bytes of a local file, as they were when their SHA-256 `digest` was computed."""

    path: str
    size: int
    digest: str
    checksums: bytes


class _CheckedRange(NamedTuple):
    """A range of a file, with the end and the checksums of the chunks that contain it."""

    start: int
    end: int
    chunks_end: int
    checksums: bytes


def read_parts(parts: Sequence[tuple[FileContent, int, int]]) -> list[bytes]:
    """Return a range of each content; raises `FileChanged` if its bytes are gone, or `OSError`."""
    paths = [content.path for content, _, _ in parts]
    return keeping_locks_of_all(_read_checked, paths, [_checked_range(*part) for part in parts])


def read_fast_digest(path: str) -> str:
    """Return the xxh3-128 of a regular file; raises `OSError`."""
    return keeping_locks(digest_here, path)


def read_range(path: str, offset: int, length: int) -> bytes:
    """Return bytes of a regular file, fewer at its end; raises `OSError`."""
    return keeping_locks(_read_range, path, offset, length)


def fresh_status(path: str) -> os.stat_result:
    """Return a file's `stat` after opening it, which makes NFS ask the server; raises `OSError`."""
    return keeping_locks(_status_when_open, path)


def describe(path: str, chunk_bytes: int) -> Generator[int, None, FileContent]:
    """Read a file, and yield the length of each chunk. Run it through `keeping_locks_of_all`.

    Raises:
        FileChanged: it shrank while it was read.
        OSError: it cannot be read, or is no regular file.
    """
    digest = sha256()
    checksums = bytearray()
    with _open_regular(path) as file:
        size = os.fstat(file.fileno()).st_size
        for offset in range(0, size, chunk_bytes):
            length = min(chunk_bytes, size - offset)
            chunk = file.read(length)
            if len(chunk) != length:
                raise FileChanged(path)
            digest.update(chunk)
            checksums += xxh3_64_digest(chunk)
            yield length
    return FileContent(path, size, digest.hexdigest(), bytes(checksums))


def _status_when_open(path: str) -> os.stat_result:
    with _open_regular(path) as file:
        return os.fstat(file.fileno())


def digest_here(path: str) -> str:
    """Return the xxh3-128 of a regular file. Run it through `keeping_locks`."""
    digest = xxh3_128()
    with _open_regular(path) as file:
        while chunk := file.read(CHUNK_BYTES // 4):  # it stays in the processor's cache
            digest.update(chunk)
    return digest.hexdigest()


def _checked_range(content: FileContent, start: int, end: int) -> _CheckedRange:
    first, last = start // CHUNK_BYTES, -(-end // CHUNK_BYTES)
    checksums = content.checksums[first * CHECKSUM_BYTES : last * CHECKSUM_BYTES]
    return _CheckedRange(start, end, min(last * CHUNK_BYTES, content.size), checksums)


def _read_checked(
    paths: Sequence[str], ranges: Sequence[_CheckedRange]
) -> Generator[None, None, list[bytes]]:
    """Check the ranges where they are read, so that a helper passes on only the wanted bytes."""
    yield from ()  # it takes no steps
    reuse_large_buffers()
    found = []
    for path, (start, end, chunks_end, checksums) in zip(paths, ranges, strict=True):
        try:
            with _open_regular(path) as file:
                file.seek(start - start % CHUNK_BYTES)
                before = file.read(start % CHUNK_BYTES)
                wanted = file.read(end - start)
                after = file.read(chunks_end - end)
        except FileNotFoundError:
            raise FileChanged(path) from None
        if len(wanted) != end - start or _checksums_of([before, wanted, after]) != checksums:
            raise FileChanged(path)
        found.append(wanted)
    return found


def _checksums_of(pieces: Sequence[bytes]) -> bytes:
    """Return the checksums of the chunks that the pieces make up, without joining them."""
    chunks: list[xxh3_64] = []
    missing = 0
    for piece in pieces:
        rest = memoryview(piece)
        while rest:
            if not missing:
                chunks.append(xxh3_64())
                missing = CHUNK_BYTES
            taken, rest = rest[:missing], rest[missing:]
            chunks[-1].update(taken)
            missing -= len(taken)
    return b"".join(chunk.digest() for chunk in chunks)


def _read_range(path: str, offset: int, length: int) -> bytes:
    with _open_regular(path) as file:
        file.seek(offset)
        return file.read(length)


def _open_regular(path: str) -> BinaryIO:
    descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK)  # a pipe would wait for its writer
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "Not a regular file", path)
    return open(descriptor, "rb", buffering=io.DEFAULT_BUFFER_SIZE)  # avoids asking whether it is a terminal
