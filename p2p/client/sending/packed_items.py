"""Keeps a job's items in one file, so that a task costs neither a file here nor one on the ring.

Each task reads a range of that file. A small file travels in the spec, and a large one by the ring. Only a
job with a limit gets a file for each task.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import BinaryIO

from msgspec.structs import replace

from mapreduce.packing.specs.spec import ITEMS, MAX_ITEMS_BYTES, InputSplit, JobSpec
from mapreduce.records.inputs.split_planning import InputSource
from p2p.storage.file_ranges import FileRange, read_ranges

COPIED_BYTES = 1 << 20


class PackedItems:
    """The items of one submission.

    Args:
        file: It holds the items of all `sources`, in their order.
        sources: There is one for each task. Their own paths do not exist.
    """

    def __init__(self, file: BinaryIO, sources: Sequence[InputSource]) -> None:
        file.flush()
        self.path: str = file.name
        self._starts = _starts_of(sources)
        self._sizes = {source.path: source.size_bytes for source in sources}
        self._moved: dict[str, int] = {}
        self._moved_to = ITEMS
        self._data = b""

    def packed(self, needed: Sequence[InputSource]) -> list[InputSource]:
        """Have `applied` move these tasks; return the file to put on the ring, if there is one."""
        self._moved = _starts_of(needed)
        size_bytes = sum(source.size_bytes for source in needed)
        is_whole = size_bytes == os.path.getsize(self.path)
        if size_bytes <= MAX_ITEMS_BYTES:
            self._data = b"".join(self._chunks(needed))
            return []
        self._moved_to = self.path if is_whole else self._copied(needed, f"{self.path}-needed")
        return [InputSource(path=self._moved_to, name="items", size_bytes=size_bytes, splittable=False)]

    def apart(self, needed: Sequence[InputSource]) -> Sequence[InputSource]:
        """Write each source's own file, and return the sources."""
        for source in needed:
            self._copied([source], source.path)
        return needed

    def applied(self, spec: JobSpec) -> JobSpec:
        """Return a spec whose splits read the packed file."""

        def moved(split: InputSplit) -> InputSplit:
            if (start := self._moved.get(split.path)) is None:
                return split
            end = start + self._sizes[split.path]  # a slice has only its share of the size
            return replace(split, path=self._moved_to, key=split.name, start=start, end=end)

        return replace(spec.with_splits(moved, packs_items=bool(self._moved)), items=self._data)

    def _chunks(self, sources: Sequence[InputSource]) -> Iterator[bytes]:
        ranges = (FileRange(self.path, self._starts[one.path], one.size_bytes) for one in sources)
        return read_ranges(ranges, COPIED_BYTES)

    def _copied(self, sources: Sequence[InputSource], path: str) -> str:
        with open(path, "wb") as file:
            file.writelines(self._chunks(sources))
        return path


def _starts_of(sources: Sequence[InputSource]) -> dict[str, int]:
    starts = accumulate((source.size_bytes for source in sources), initial=0)
    return {source.path: start for source, start in zip(sources, starts, strict=False)}
