"""Cuts a pickle into small pieces and large files, and opens it again without copying its arrays.

Joined, the pieces are an ordinary pickle. The instruction that
announces an array's bytes is a piece of its own, behind a mark that does nothing. `unpickler_of` replaces
it by one that takes an out-of-band buffer (PEP 574), and maps the file copy-on-write. So the workers of a
machine share the pages. Each unpickling maps the file anew, so no call sees what another has written.

Shell: reads and maps files.
"""

from __future__ import annotations

import os
import pickle
import struct
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from io import BufferedReader, BytesIO, RawIOBase
from mmap import ACCESS_COPY, mmap
from typing import TYPE_CHECKING, Any
from weakref import WeakSet

from mapreduce.packing.user_code.pickles import unpickler_class

if TYPE_CHECKING:
    from mapreduce.extensions.calls.large_values import LargeValue, LargeValues


Piece = bytes | str
"""Bytes of a pickle, or the digest of a file that holds them."""

BULK_BYTES = 2 << 10  # from here on, it pays to notice that a piece repeats
LARGE_BYTES = 256 << 10
MAX_MAPS = 128  # each holds a file descriptor; further arrays are copied
_ARRAY_MARK = pickle.NONE + pickle.POP
_ARRAY_LIBRARIES = ("numpy", "pyarrow")  # other classes may count on getting `bytes` or a `bytearray`

_maps = WeakSet[mmap]()


class PieceWriter:
    """The file of a pickler with protocol 5. `large` holds the files that `pieces` name."""

    def __init__(self, store: LargeValues, *, lingers: bool = True) -> None:
        self.pieces: list[Piece] = []
        self.large: list[LargeValue] = []
        self._store = store
        self._lingers = lingers
        self._counted = 0  # of `large`
        self._pending = bytearray()

    def write(self, data: bytes | pickle.PickleBuffer) -> None:
        """Take the next bytes. The pickler writes a large array or string whole."""
        if type(data) is bytes and len(data) < LARGE_BYTES:  # the usual case needs no view
            self._pending += data
            return
        with pickle.PickleBuffer(data).raw() as view:
            if len(view) < LARGE_BYTES:
                self._pending.extend(view)
                return
            header = _header_of(view)
            if is_array(data) and self._pending.endswith(header):
                del self._pending[-len(header) :]
                self.cut()
                self.pieces.append(_ARRAY_MARK + header)
            else:
                self.cut()
            self._add_file(view)

    def discard_last(self) -> None:
        """Let the unpickler drop the object that was just dumped, and read on. It stays in the memo."""
        assert self._pending.endswith(pickle.STOP), "the end of a pickle is never a large write"
        self._pending[-1:] = pickle.POP

    def cut(self) -> None:
        """End the present piece."""
        if len(self._pending) < LARGE_BYTES:
            self.pieces.append(bytes(self._pending))
        else:
            self._add_file(memoryview(self._pending))
        self._pending = bytearray()
        while self._counted < len(self.large):  # also those that were copied from another writer
            self.large[self._counted].uses += 1
            self._counted += 1

    def _add_file(self, data: memoryview) -> None:
        value = self._store.add(data, lingers=self._lingers)
        self.large.append(value)
        self.pieces.append(value.digest)


def is_array(data: bytes | pickle.PickleBuffer) -> bool:
    """Whether the owner of a buffer can be unpickled from any kind of memory."""
    with memoryview(data) as view:
        return type(view.obj).__module__.partition(".")[0] in _ARRAY_LIBRARIES


def _header_of(buffer: memoryview) -> bytes:
    """Return the instruction that the pickler writes before a buffer, outside any frame."""
    if not buffer.readonly:
        return struct.pack("<cQ", pickle.BYTEARRAY8, len(buffer))
    if len(buffer) < 1 << 32:
        return struct.pack("<cI", pickle.BINBYTES, len(buffer))
    return struct.pack("<cQ", pickle.BINBYTES8, len(buffer))


def filled_in(pieces: Iterable[Piece], contents: Mapping[str, bytes]) -> tuple[Piece, ...]:
    """Replace some digests by the contents of their files."""
    filled: list[Piece] = []
    for piece in pieces:
        if isinstance(piece, str) and piece in contents:
            filled += (contents[piece], b"")  # right before a digest, content could pass for an array's mark
        else:
            filled.append(piece)
    return tuple(filled)


def unpickler_of(pieces: Sequence[Piece], path_of: Callable[[str], str]) -> pickle.Unpickler:
    """Open some pieces. `path_of` finds a file by its digest."""
    small = [piece for piece in pieces if isinstance(piece, bytes)]
    if len(small) == len(pieces):
        return unpickler_class()(BytesIO(b"".join(small)))
    parts: list[bytes | str] = []
    buffers = []
    previous: Piece = b""
    for piece in pieces:
        if isinstance(piece, bytes):
            parts.append(piece)
        elif isinstance(previous, bytes) and previous.startswith(_ARRAY_MARK):
            is_writable = previous.startswith(_ARRAY_MARK + pickle.BYTEARRAY8)
            parts[-1] = pickle.NEXT_BUFFER if is_writable else pickle.NEXT_BUFFER + pickle.READONLY_BUFFER
            buffers.append(_private_view(path_of(piece)))
        else:
            parts.append(path_of(piece))
        previous = piece
    return unpickler_class()(BufferedReader(_Joined(parts)), buffers=buffers)


def _private_view(path: str) -> mmap | bytearray:
    with open(path, "rb") as file:
        if len(_maps) < MAX_MAPS:
            with suppress(OSError):  # not every file system can map
                mapped = mmap(file.fileno(), 0, access=ACCESS_COPY)
                _maps.add(mapped)
                return mapped
        copy = bytearray(os.path.getsize(path))
        file.readinto(copy)
        return copy


class _Joined(RawIOBase):
    """Reads bytes and files, given by their paths, as one stream."""

    def __init__(self, parts: Iterable[bytes | str]) -> None:
        self._parts = iter(parts)
        self._present: BytesIO | BufferedReader = BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while True:
            if count := self._present.readinto(buffer):
                return count
            part = next(self._parts, None)
            if part is None:
                return 0
            self._present.close()
            self._present = BytesIO(part) if isinstance(part, bytes) else open(part, "rb")  # noqa: SIM115

    def close(self) -> None:
        self._present.close()
        super().close()
