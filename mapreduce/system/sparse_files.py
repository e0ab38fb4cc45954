"""Punches holes into files, and finds them again. A hole takes no disk space, and reads as zeros.

Shell: changes files.
"""

from __future__ import annotations

import errno
import os
import struct
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import cache

Span = tuple[int, int]
"""The start and the end of a range of bytes."""

_F_PUNCHHOLE = 99  # macOS, sys/fcntl.h
_PUNCH_AND_KEEP_SIZE = 3  # Linux, linux/falloc.h


def punch_holes(path: str, spans: Iterable[Span]) -> None:
    """Free ranges of whole blocks, as far as the file system allows. The file may be gone."""
    with suppress(OSError), open(path, "r+b", buffering=0) as file:
        for start, end in spans:
            _punch(file.fileno(), start, end - start)


def holes_in(descriptor: int, size_bytes: int) -> Iterator[Span]:
    """Yield a file's holes in order. This moves its position."""
    end = 0
    while end < size_bytes and (start := _seek(descriptor, end, os.SEEK_HOLE, size_bytes)) < size_bytes:
        end = _seek(descriptor, start + 1, os.SEEK_DATA, size_bytes)
        yield start, end


def hole_block_bytes(directory: str) -> int:
    """Return the unit of holes in a directory; 0 unless a trial hole is punched and found again exactly.

    Raises:
        OSError: the trial's file cannot be written.
    """
    from tempfile import TemporaryFile

    with TemporaryFile(dir=directory) as file:
        block_bytes = os.fstat(file.fileno()).st_blksize
        file.write(b"x" * (3 * block_bytes))
        file.flush()
        with suppress(OSError):
            _punch(file.fileno(), block_bytes, block_bytes)
        found = list(holes_in(file.fileno(), 3 * block_bytes))
    return block_bytes if found == [(block_bytes, 2 * block_bytes)] else 0


def _seek(descriptor: int, offset: int, whence: int, size_bytes: int) -> int:
    try:
        return os.lseek(descriptor, offset, whence)
    except OSError as error:
        # There is no further data, or the file system knows no holes.
        if error.errno in (errno.ENXIO, errno.EINVAL, errno.ENOTSUP, errno.ENOTTY):
            return size_bytes
        raise


def _punch(descriptor: int, offset: int, length: int) -> None:
    if sys.platform == "darwin":
        import fcntl

        fcntl.fcntl(descriptor, _F_PUNCHHOLE, struct.pack("IIqq", 0, 0, offset, length))
    elif _fallocate()(descriptor, _PUNCH_AND_KEEP_SIZE, offset, length):
        raise OSError("the file system has refused a hole")


@cache
def _fallocate() -> Callable[[int, int, int, int], int]:
    try:
        import ctypes

        library = ctypes.CDLL(None)
        # In a 32-bit glibc only the first takes 64-bit offsets. musl has only the second, which does.
        function = getattr(library, "fallocate64", None) or library.fallocate
    except (ImportError, AttributeError) as error:
        raise OSError("this system cannot punch holes") from error
    function.argtypes = (ctypes.c_int, ctypes.c_int, ctypes.c_int64, ctypes.c_int64)
    return function
