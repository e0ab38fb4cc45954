"""Reads and copies the user's files for a share. Call these functions through `keeping_locks`.

Shell: uses files.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from typing import NamedTuple

from mapreduce.system.changes.growing_hash import GrowingHash

PIECE_BYTES = 4 << 20
HASHED_BYTES = 256 << 10  # such a piece stays in the processor's cache


class Content(NamedTuple):
    """The size and digest of a file, or of its beginning."""

    size_bytes: int
    digest: str


def digest_of(path: str) -> str:
    """Return a file's SHA-256. It does not follow a link, nor wait for the writer of a pipe."""
    with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        digest = GrowingHash()
        while piece := file.read(HASHED_BYTES):
            digest.update(piece)
        return digest.hexdigest()


def copy_to_new(path: str, copy: str) -> None:
    """Copy a file or link with its mode and times, or leave nothing. Raises `FileExistsError`."""
    if os.path.islink(path):
        os.symlink(os.readlink(path), copy)
        return
    descriptor = os.open(copy, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    try:
        shutil.copyfile(path, copy)
        os.fsync(descriptor)  # the original is about to go
    except BaseException:
        os.unlink(copy)
        raise
    finally:
        os.close(descriptor)
    with suppress(OSError):  # some file systems have no modes
        shutil.copystat(path, copy)


def overwrite(path: str, source: str) -> None:
    """Give a file another's content in place, so that all its names and readers have it."""
    with open(source, "rb") as content, open(path, "r+b") as file:
        shutil.copyfileobj(content, file)
        file.truncate()  # last, since a process dies if it touches a map beyond the file's end


def first_line_of(path: str) -> bytes:
    """Return a file's first line, or the beginning of a huge one."""
    with open(os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
        return file.readline(PIECE_BYTES)


def append_to(path: str, source: str, beginning: Content) -> tuple[Content, Content, bool] | None:
    """Append another file's lines, unless a file lacks this beginning. Others may append meanwhile.

    Returns:
        The content before, the same with those lines, and whether that is all that the file has now.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_APPEND | os.O_NOFOLLOW | os.O_NONBLOCK)
    with open(descriptor, "rb") as file, open(source, "rb") as lines:
        digest = GrowingHash()
        while piece := file.read(min(HASHED_BYTES, beginning.size_bytes - file.tell())):
            digest.update(piece)
        if digest.hexdigest() != beginning.digest:
            return None
        while piece := file.read(HASHED_BYTES):
            digest.update(piece)
        before = Content(file.tell(), digest.hexdigest())
        size_bytes = before.size_bytes
        try:
            while piece := lines.read(PIECE_BYTES) + lines.readline(PIECE_BYTES):
                digest.update(piece)
                while piece:
                    written_bytes = os.write(descriptor, piece)
                    size_bytes += written_bytes
                    piece = piece[written_bytes:]
        except OSError:  # a full disk must not leave half a line
            if os.fstat(descriptor).st_size == size_bytes:
                os.ftruncate(descriptor, before.size_bytes)
            raise
        return before, Content(size_bytes, digest.hexdigest()), os.fstat(descriptor).st_size == size_bytes
