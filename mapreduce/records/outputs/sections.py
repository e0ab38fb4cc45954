"""A part whose rows are sorted by the name of the key or folder that they go to.

    part     = frame*, index, the index's length (8 bytes)
    frame    = head, name, the rows as a zstd frame
    head     = xxh3-64 of the rest of the frame, id of the rows' layout, length of the name, of the rows
    index    = a zstd frame of msgpack: [1, layouts, sections]

The frames of one name are a *section*, and keep the order of their rows. So any range of names is one range
of bytes. A *layout* is what a reader must know beside the rows, such as a CSV header or an Arrow schema.

The writer gathers rows, spills them sorted into one temporary file, and merges the spills at the end. Only
the index grows with the number of names.

Shell: reads and writes files.
"""

from __future__ import annotations

import heapq
import struct
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from operator import attrgetter
from tempfile import TemporaryFile
from typing import BinaryIO, NamedTuple

import msgpack
import zstandard
from xxhash import xxh3_64_digest

from mapreduce.context import task
from mapreduce.errors import EnvironmentFailed
from mapreduce.records.outputs.part_writing import writing

FORMAT = 1
SPILL_BYTES = 16 << 20
_HEAD = struct.Struct("<8s8sIQ")
_CHECKSUM_BYTES = _LENGTH_BYTES = 8

Read = Callable[[int, int], bytes]
"""Returns the bytes of a part from a start to an end."""


class Spill(NamedTuple):
    """Rows of one layout. Each piece is (name, rows, their size in memory), in the order of the names."""

    layout: bytes
    pieces: Iterable[tuple[str, bytes, int]]


class Section(NamedTuple):
    """The rows of one name in a part. The `label` is the name's line in `_SUCCESS`, if it has its own."""

    name: str
    stored_bytes: int
    row_bytes: int
    label: bytes


class Index(NamedTuple):
    """What a part holds."""

    layouts: list[bytes]
    sections: list[Section]

    @staticmethod
    def packed_in(read: Read, size_bytes: int) -> bytes:
        """Return the index of a part as it is stored, which takes a few bytes for each name."""
        end = size_bytes - _LENGTH_BYTES
        return read(max(0, end - int.from_bytes(read(end, size_bytes), "little")), end)

    @classmethod
    def of(cls, packed: bytes) -> Index:
        """Unpack an index, or raise `EnvironmentFailed`."""
        try:
            number, layouts, sections = msgpack.unpackb(zstandard.decompress(packed))
        except (zstandard.ZstdError, ValueError):
            raise _damaged() from None
        if number != FORMAT:
            raise _damaged()
        return cls(layouts, list(map(Section._make, sections)))


class Frame(NamedTuple):
    """Where some rows of one name are stored."""

    name: str
    layout_id: bytes
    read: Read
    start: int
    end: int

    def rows(self, unpacker: zstandard.ZstdDecompressor) -> bytes:
        """Return the rows, or raise `EnvironmentFailed` if the frame is damaged."""
        data = memoryview(self.read(self.start, self.end))
        if xxh3_64_digest(data[_CHECKSUM_BYTES:]) != data[:_CHECKSUM_BYTES]:
            raise _damaged()
        return unpacker.decompress(data[_HEAD.size + len(self.name.encode()) :])


def layout_id(layout: bytes) -> bytes:
    """Return what stands for a layout in a frame."""
    return xxh3_64_digest(layout)


def frames_in(read: Read, start: int, end: int) -> Iterator[Frame]:
    """Yield the frames in a range of bytes, without reading their rows."""
    while start < end:
        name_at = start + _HEAD.size
        head = read(start, name_at)
        if len(head) < _HEAD.size:
            raise _damaged()
        _, layout, name_bytes, rows_bytes = _HEAD.unpack(head)
        next_at = name_at + name_bytes + rows_bytes
        if next_at > end:
            raise _damaged()
        name = read(name_at, name_at + name_bytes).decode(errors="replace")
        yield Frame(name, layout, read, start, next_at)
        start = next_at


def spills_of(chunks: Iterable[tuple[bytes, Iterable[tuple[str, bytes]]]]) -> Iterator[Spill]:
    """Gather rows whose bytes can be appended to each other. A chunk is a layout and its (name, rows)."""
    held: dict[str, bytearray] = {}
    held_bytes = 0
    held_layout = b""

    def drained() -> Iterator[tuple[str, bytes, int]]:
        for name in sorted(held):
            rows = bytes(held.pop(name))
            yield name, rows, len(rows)

    for layout, pieces in chunks:
        if layout != held_layout or held_bytes >= SPILL_BYTES:
            yield Spill(held_layout, drained())
            held_layout = layout
            held_bytes = 0
        for name, rows in pieces:
            if name not in held:
                held[name] = bytearray()
            held[name] += rows
            held_bytes += len(rows)
    yield Spill(held_layout, drained())


def write_sections(
    spills: Iterable[Spill], file: BinaryIO, labels: Mapping[str, bytes], scratch: str = ""
) -> int:
    """Write a part, and return its size. The labels are read after the last spill."""
    packer = zstandard.ZstdCompressor(level=1, write_checksum=True)
    layouts: dict[bytes, bytes] = {}
    stored_bytes: Counter[str] = Counter()
    row_bytes: Counter[str] = Counter()
    scratch = scratch or task._directory
    with TemporaryFile(dir=scratch or None) as waiting:
        runs = []
        for layout, pieces in spills:  # reads input and runs user code, whose errors are theirs
            layouts[layout] = layout_id(layout)
            start = waiting.tell()
            with writing(scratch):
                for name, rows, size_bytes in pieces:
                    stored_bytes[name] += waiting.write(_frame(name, layouts[layout], packer.compress(rows)))
                    row_bytes[name] += size_bytes
            runs.append(frames_in(partial(_read_open, waiting), start, waiting.tell()))
        sections = [(one, stored_bytes[one], row_bytes[one], labels.get(one, b"")) for one in stored_bytes]
        index = packer.compress(msgpack.packb([FORMAT, list(layouts), sorted(sections)]))
        with writing(str(getattr(file, "name", "the output"))):
            for frame in heapq.merge(*runs, key=attrgetter("name")):
                file.write(frame.read(frame.start, frame.end))
            file.write(index + len(index).to_bytes(_LENGTH_BYTES, "little"))
            file.flush()
    return stored_bytes.total() + len(index) + _LENGTH_BYTES


def _frame(name: str, layout: bytes, rows: bytes) -> bytes:
    encoded = name.encode()
    checked = _HEAD.pack(b"", layout, len(encoded), len(rows))[_CHECKSUM_BYTES:] + encoded + rows
    return xxh3_64_digest(checked) + checked


def _read_open(file: BinaryIO, start: int, end: int) -> bytes:
    file.seek(start)
    return file.read(end - start)


def _damaged() -> EnvironmentFailed:
    return EnvironmentFailed("a part of the output is damaged, or of a later release; run the job again")
