"""Plans which sections of an output's parts make which file, and writes a batch of such files.

All sections are ordered by name, and then by part. A file is a stretch of that order within one name, and a
*batch* is a stretch of files. So a batch needs one range of bytes from each part. The files depend on the
parts alone, and not on the batches or on who writes them.

Shell: reads and writes files, here or at a URL.
"""

from __future__ import annotations

import heapq
import os
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import groupby, repeat
from typing import BinaryIO, NamedTuple

import msgpack
import zstandard
from xxhash import xxh3_128_digest

from mapreduce.errors import EnvironmentFailed
from mapreduce.records.outputs.finishing import staging_work
from mapreduce.records.outputs.part_writing import write_encoded, writing
from mapreduce.records.outputs.sections import Frame, Index, frames_in
from mapreduce.records.outputs.staging import StagedPart, Staging, file_digest

BATCH_BYTES = 64 << 20
# Writing and uploading one more file takes about as long as so many more bytes.
FILE_COST_BYTES = 128 << 10
# Each batch may cost a request for each part.
MAX_BATCHES = 256
REQUEST_BYTES = 8 << 20

Start = tuple[str, int]
"""The name and the part of a file's first section."""
WriteFile = Callable[[Iterable[tuple[bytes, bytes]], BinaryIO], None]
"""Writes frames, given as (id of the layout, rows), as one file of the output."""
RunTrial = Callable[[WriteFile], list[bytes]]
"""Has each file written by a function that only looks at its rows, and returns the few bytes of each."""


class Range(NamedTuple):
    """Whole sections of a part, in the local or staged file `source`."""

    part: int
    source: str
    start: int
    end: int


class Batch(NamedTuple):
    """Files that one worker writes, and where their rows are."""

    starts: list[Start]
    ranges: list[Range]


class FilePlan:
    """The files of an output. A name gets another one when the last has `file_bytes` of rows.

    Attributes:
        layouts: Those of all parts, in the order in which they first appear.
        labels: Each name has the label that its first part gives it.
        sizes: Each file has so many bytes of rows.
    """

    def __init__(self, file_bytes: float) -> None:
        self.layouts: dict[bytes, None] = {}
        self.labels: dict[str, bytes] = {}
        self.sizes: dict[Start, int] = {}
        self._file_bytes = file_bytes
        self._last: dict[str, Start] = {}
        self._indexes: list[bytes] = []

    def add(self, packed_index: bytes) -> None:
        """Add the next part."""
        index = Index.of(packed_index)
        self.layouts.update(dict.fromkeys(index.layouts))
        for name, _, row_bytes, label in index.sections:
            self.labels.setdefault(name, label)
            if name not in self._last or self.sizes[self._last[name]] >= self._file_bytes:
                self._last[name] = name, len(self._indexes)
                self.sizes[self._last[name]] = 0
            self.sizes[self._last[name]] += row_bytes
        self._indexes.append(packed_index)

    def batches(self, sources: Sequence[str]) -> list[Batch]:
        """Return all files in order, given where each part is."""
        batches = [Batch(starts, []) for starts in self._stretches()]
        firsts = [batch.starts[0] for batch in batches]
        for part, (source, packed) in enumerate(zip(sources, self._indexes, strict=True)):
            start = 0
            for name, stored_bytes, _, _ in Index.of(packed).sections:
                ranges = batches[bisect_right(firsts, (name, part)) - 1].ranges
                first = ranges.pop().start if ranges and ranges[-1].part == part else start
                start += stored_bytes
                ranges.append(Range(part, source, first, start))
        return batches

    def _stretches(self) -> Iterator[list[Start]]:
        total_bytes = sum(self.sizes.values()) + len(self.sizes) * FILE_COST_BYTES
        starts: list[Start] = []
        cost_bytes = 0
        for start in sorted(self.sizes):
            starts.append(start)
            cost_bytes += self.sizes[start] + FILE_COST_BYTES
            if cost_bytes >= max(BATCH_BYTES, total_bytes // MAX_BATCHES):
                yield starts
                starts = []
                cost_bytes = 0
        if starts:
            yield starts


def read_range(path: str, start: int, end: int) -> bytes:
    """Read from a local file. It does not stay open, since an output may have thousands of parts."""
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return os.pread(descriptor, end - start, start)
    finally:
        os.close(descriptor)


def write_joined(compress: str, frames: Iterable[tuple[bytes, bytes]], file: BinaryIO) -> None:
    """The `WriteFile` of formats that have no layout."""
    write_encoded((rows for _, rows in frames), compress, file)


def write_batch(write: WriteFile, batch: Batch, directory: str) -> list[str]:
    """Write the files of a batch whose sources are local. Return their paths, which have unique names."""

    def position(found: tuple[Frame, int]) -> Start:
        return found[0].name, found[1]

    parts = [
        zip(frames_in(partial(read_range, source), start, end), repeat(part))
        for part, source, start, end in batch.ranges
    ]
    ordered = heapq.merge(*parts, key=position)
    unpacker = zstandard.ZstdDecompressor()
    paths = []
    for _, frames in groupby(ordered, lambda found: bisect_right(batch.starts, position(found))):
        paths.append(os.path.join(directory, f"finished-{os.urandom(16).hex()}"))
        with writing(paths[-1]), open(paths[-1], "wb") as file:
            write(((frame.layout_id, frame.rows(unpacker)) for frame, _ in frames), file)
    return paths


def stage_batch(write: WriteFile, staging: Staging, scratch: str, order: StagedPart) -> bytes:
    """Write and stage the batch that a staged file describes. Return its files' packed `StagedPart`s."""
    with staging_work(staging, scratch) as (storage, directory, uploads):
        packed = storage.read(f"{staging.folder}/{order.name}") or b""
        if xxh3_128_digest(packed) != order.digest:
            raise EnvironmentFailed(f"{storage.shown}: {order.name} is missing or damaged")
        starts, ranges = msgpack.unpackb(packed, use_list=False)
        batch = Batch(list(starts), [])
        with open(os.path.join(directory, "sections"), "wb") as copy:
            for part, source, start, end in ranges:
                batch.ranges.append(Range(part, copy.name, copy.tell(), copy.tell() + end - start))
                for at in range(start, end, REQUEST_BYTES):
                    copy.write(storage.read_range(source, at, min(end, at + REQUEST_BYTES)))
        uploads.update({os.path.basename(path): path for path in write_batch(write, batch, directory)})
        files = [(name, os.path.getsize(path), b"", file_digest(path)) for name, path in uploads.items()]
    return bytes(msgpack.packb(files))
