"""Reads a sequence of file ranges as one stream of bytes.

This module reads files.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from mapreduce.system.link_names import file_of


class FileRange(NamedTuple):
    """Some bytes of a file: `length` of them, from byte `offset` on."""

    path: str
    offset: int
    length: int


def read_ranges(ranges: Iterable[FileRange], chunk_bytes: int) -> Iterator[bytes]:
    """Read the ranges in order, in chunks of exactly `chunk_bytes` except for the last.

    Most chunks fall within one range and are yielded without a copy.

    Raises:
        OSError: a file cannot be read, or is shorter than it was.
    """
    held: list[bytes] = []
    missing = chunk_bytes
    for path, of_file in groupby(ranges, key=attrgetter("path")):
        with open(file_of(path), "rb") as file:
            for _, offset, left in of_file:
                file.seek(offset)
                while left:
                    piece = file.read(min(left, missing))
                    if not piece:
                        raise OSError(errno.EIO, "it is shorter than it was", path)
                    left -= len(piece)
                    missing -= len(piece)
                    held.append(piece)
                    if not missing:
                        yield held[0] if len(held) == 1 else b"".join(held)
                        held = []
                        missing = chunk_bytes
    if held:
        yield b"".join(held)


def read_here(ranges: Sequence[FileRange], chunk_bytes: int) -> Iterator[bytes]:
    """Like `read_ranges`, for ranges that another process has named: only regular files are opened.

    Raises:
        OSError: a file does not exist here or is not readable.
    """
    ends: dict[str, int] = {}
    for path, offset, length in ranges:
        ends[path] = max(ends.get(path, 0), offset + length)
    for path, end in ends.items():
        try:
            found = os.stat(file_of(path))
        except ValueError:  # a zero byte
            raise OSError(errno.EINVAL, "no path", path) from None
        # To open a pipe would wait for its writer; some of the kernel's files, which look empty, wait too.
        if not stat.S_ISREG(found.st_mode) or found.st_size < end:
            raise OSError(errno.EINVAL, "not a regular file, or too short", path)
    yield from read_ranges(ranges, chunk_bytes)
