"""Lets a task read a ring file as one ordinary file, although this machine stores only some of its blocks.

Theory
------
A peer stores each block as a byte range of some local file. A `Piece` maps a range of the input to such a
local range. Readers use the offsets of the whole input, and `Pieces` finds the piece that contains each byte.

If no piece contains a byte, or its piece is damaged or gone, the read calls the file's *supplier*, a function
that obtains new pieces. The read waits for them and continues, so readers and user code notice nothing.
Without a supplier, the read raises.

Each piece is part of a *body*: the stored bytes that one digest covers. Damaged bytes must never be used, so
a process verifies a whole body when it first touches it. The open file holds those bytes in memory until it
moves on to another body, so a block is read once.

Readers take paths, so `pieces_path` encodes the list of pieces in a path. That path has the same ending as
the input's name, because readers tell the compression from it.

Why it is safe
--------------
A disk can damage a body at any time, without changing its file's times. So every byte that a read returns was
checked after it came from the disk. Verifying a body again would be slow for tasks that need little of it.
Instead the process remembers a checksum for each *page* of the verified bytes. Later reads fetch only the
pages that they need, and compare those.

Shell: reads ranges of files as one file.
"""

from __future__ import annotations

import base64
import os
import re
from array import array
from bisect import bisect_right, insort
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from io import BufferedReader
from operator import attrgetter
from typing import Any, NamedTuple

import msgpack
import xxhash

from mapreduce.errors import EnvironmentFailed, JobError
from mapreduce.records.inputs.names import PIECES
from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.system.link_names import file_of

PAGE_BYTES = 1 << 16
CHECK_BYTES = 16 * PAGE_BYTES
MOST_HELD_BYTES = 33 << 20  # the longest block of a ring file, with the bytes around it
MAX_CHECKED = 4_096  # bodies; beyond that, they are verified again
_ENDING = re.compile(r"(\.[A-Za-z0-9]{1,16})?")
_START = attrgetter("at")


class BlockNotHere(JobError):
    """A byte of the input is in no piece that is here; `str(error)` is its offset."""

    may_retry = True


class BlockDamaged(EnvironmentFailed):
    """A body is not what was written; `str(error)` is the path of the file that holds it."""


class Piece(NamedTuple):
    """A range of a file.

    Attributes:
        at, length: The piece covers this byte range of the whole file.
        path, offset: Its bytes are stored in the `file_of` this path, from this offset on.
        body_offset, body_length, digest: These give the range and xxh3-128 of the body in `path` that holds
            it.
    """

    at: int
    length: int
    path: str
    offset: int
    body_offset: int
    body_length: int
    digest: bytes


class Gap(NamedTuple):
    """A byte that a read needs and cannot get from its pieces.

    Attributes:
        position: It counts from the start of the whole file.
        asked: This read has already asked for the byte this many times.
        unreadable, reason: If a piece has failed, these give its path and the error.
    """

    position: int
    asked: int = 0
    unreadable: str = ""
    reason: str = ""


Supplier = Callable[[Gap], Sequence[Piece]]
"""Waits for the pieces that fill a gap. It must limit how often one read may ask."""

_suppliers: dict[str, Supplier] = {}  # not a context variable, since any thread may open a task's input


@contextmanager
def supplied(suppliers: Mapping[str, Supplier]) -> Iterator[None]:
    """Give the files with these paths their suppliers, for a `with` block."""
    _suppliers.update(suppliers)
    try:
        yield
    finally:
        for path in suppliers:
            _suppliers.pop(path, None)


def pieces_path(pieces: Sequence[Piece], size_bytes: int, name: str, reader: str = "input") -> str:
    """Return the path under which `inputs.streams.open_source` opens these pieces as one file.

    Args:
        pieces: They may come in any order. Where two overlap, either is read.
        size_bytes: The whole file has this size.
        name: The returned path gets the ending of this file name.
        reader: It names the attempt, so that each attempt's path has its own supplier.
    """
    rows = sorted(pieces, key=lambda one: (one.at, one.length))
    packed: bytes = msgpack.packb((size_bytes, rows), unicode_errors="surrogateescape")
    ending = os.path.splitext(name)[1]
    if not _ENDING.fullmatch(ending):
        ending = ""
    return f"{PIECES}{base64.urlsafe_b64encode(packed).decode('ascii')}/{reader}{ending}"


_checked: dict[tuple[str, int, bytes], array[int]] = {}  # the checksums of each verified body's pages


class Pieces(PositionedFile):
    """The file that a path made by `pieces_path` stands for.

    Raises:
        BlockNotHere: a byte is read that is in no piece, and the file has no supplier.
        BlockDamaged: likewise, if a body does not fit its digest, or its file is gone.
    """

    def __init__(self, path: str) -> None:
        packed = base64.urlsafe_b64decode(path.removeprefix(PIECES).split("/", 1)[0])
        self._size, rows = msgpack.unpackb(packed, use_list=False, unicode_errors="surrogateescape")
        self._pieces = [Piece(*row) for row in rows]
        self._path = path
        self._longest = max((piece.length for piece in self._pieces), default=0)
        self._open: BufferedReader | None = None
        self._open_body = ("", 0)  # its path and offset
        self._checksums = array("Q")  # of the open body's pages
        self._held: bytes | bytearray = b""  # checked bytes of the open body
        self._held_at = 0  # their offset in it

    def _whole_size(self) -> int:
        return int(self._size)

    def readinto(self, target: Any) -> int:
        if self._position >= self._size or not len(target):
            return 0
        supply = _suppliers.get(self._path)
        if supply is not None:
            length = self._read_supplied(memoryview(target), supply)
        elif (piece := self._piece_of(self._position)) is not None:
            length = self._read_piece(piece, memoryview(target))
        else:
            raise BlockNotHere(str(self._position))
        self._position += length
        return length

    def close(self) -> None:
        self._close_body()
        super().close()

    def _read_supplied(self, target: memoryview, supply: Supplier) -> int:
        asked = 0
        while True:
            gap = Gap(self._position, asked)
            if (piece := self._piece_of(self._position)) is not None:
                try:
                    return self._read_piece(piece, target)
                except BlockDamaged:
                    reason = "its block is damaged or gone"
                except OSError as error:
                    if error.errno is None:  # from a signal handler of user code, such as a TimeoutError
                        raise
                    reason = os.strerror(error.errno)
                gap = Gap(self._position, asked, piece.path, reason)
                self._close_body()
                self._pieces = [other for other in self._pieces if other.path != piece.path]
            for new in supply(gap):
                insort(self._pieces, new, key=_START)
                self._longest = max(self._longest, new.length)
            asked += 1

    def _read_piece(self, piece: Piece, target: memoryview) -> int:
        file = self._file(piece)
        within = self._position - piece.at
        length = min(len(target), piece.length - within)
        start = piece.offset - piece.body_offset + within
        if not self._held_at <= start < self._held_at + len(self._held):
            page_at = start - start % PAGE_BYTES
            if start == page_at and length >= PAGE_BYTES:  # saving a copy pays for the check
                length -= length % PAGE_BYTES
                self._read_pages(file, piece, page_at, target[:length])
                return length
            page = bytearray(min(PAGE_BYTES, piece.body_length - page_at))
            self._read_pages(file, piece, page_at, memoryview(page))
            self._held = page
            self._held_at = page_at
        data = memoryview(self._held)[start - self._held_at :][:length]
        target[: len(data)] = data
        return len(data)

    def _read_pages(self, file: BufferedReader, piece: Piece, at: int, target: memoryview) -> None:
        """Fill `target` with whole pages of the open body, and check them."""
        file.seek(piece.body_offset + at)
        is_whole = file.readinto(target) == len(target)
        found = _page_checksums(target)
        first = at // PAGE_BYTES
        if not is_whole or found != self._checksums[first : first + len(found)]:
            raise BlockDamaged(piece.path)

    def _piece_of(self, position: int) -> Piece | None:
        """Return a piece with this byte: that of the open body, or else the one that reaches farthest."""
        first = bisect_right(self._pieces, position - self._longest, key=_START)  # earlier ones end before it
        begun = self._pieces[first : bisect_right(self._pieces, position, key=_START)]
        having = [piece for piece in reversed(begun) if position < piece.at + piece.length]
        return max(having, key=lambda piece: (self._is_open(piece), piece.at + piece.length), default=None)

    def _is_open(self, piece: Piece) -> bool:
        return self._open is not None and self._open_body == (piece.path, piece.body_offset)

    def _file(self, piece: Piece) -> BufferedReader:
        if self._open is not None and self._is_open(piece):
            return self._open
        self._close_body()
        try:
            file = open(file_of(piece.path), "rb")  # noqa: SIM115 - see close
        except FileNotFoundError:  # the peer has removed it, as damaged or as an extra copy
            raise BlockDamaged(piece.path) from None
        try:
            self._checksums, self._held = _verify(file, piece)
        except BaseException:
            file.close()
            raise
        self._open = file
        self._open_body = piece.path, piece.body_offset
        return file

    def _close_body(self) -> None:
        if self._open is not None:
            self._open.close()
        self._open = None
        self._held = b""
        self._held_at = 0


def _page_checksums(data: bytes | memoryview) -> array[int]:
    view = memoryview(data)
    pages = (view[at : at + PAGE_BYTES] for at in range(0, len(data), PAGE_BYTES))
    return array("Q", map(xxhash.xxh3_64_intdigest, pages))


def _verify(file: BufferedReader, piece: Piece) -> tuple[array[int], bytes]:
    """Verify a piece's body, unless that is done.

    Returns:
        The checksums of its pages, and the body if this call has brought all of it into memory.
    """
    key = (piece.path, piece.body_offset, piece.digest)
    if (checksums := _checked.get(key)) is not None:
        return checksums, b""
    checksums = array("Q")
    digest = xxhash.xxh3_128()
    file.seek(piece.body_offset)
    left = piece.body_length
    step_bytes = left if left <= MOST_HELD_BYTES else CHECK_BYTES
    data = b""
    while left and (data := file.read(min(left, step_bytes))):
        digest.update(data)
        checksums += _page_checksums(data)
        left -= len(data)
    if left or digest.digest() != piece.digest:
        raise BlockDamaged(piece.path)
    if len(_checked) >= MAX_CHECKED:
        _checked.clear()
    _checked[key] = checksums
    return checksums, data if len(data) == piece.body_length else b""
