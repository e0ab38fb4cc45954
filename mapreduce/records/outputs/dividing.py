"""Divides the parts of an output into files by name: one for each key, or a folder for each value.

Theory of operation
-------------------
A task still writes one part, so engines commit, copy and keep it like any other. After the job:

1. Each part has, or is given, sections by name (`mapreduce.records.outputs.sections`).
2. The publisher reads their indexes, and plans the files (`mapreduce.records.outputs.file_plans`).
3. The files are written in batches. A file holds its name's rows in the order of the parts.
4. The files are published like parts, and `_SUCCESS` lists them.

If the parts are staged at a URL, workers do steps 1 and 3, and the publisher moves only indexes and names.
The argument of `mapreduce.records.outputs.finishing` holds: a worker reads files that never change, stages
its own under random names, and the publisher adopts only those that it is told. Nothing visible changes
before step 4. For any other output, the publisher calls the same functions itself.

Shell: reads and writes files, here or at a URL.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterator
from functools import partial
from itertools import groupby
from math import inf
from operator import itemgetter
from typing import ClassVar

import msgpack
from xxhash import xxh3_128_digest

from mapreduce.records.inputs.names import is_url
from mapreduce.records.outputs.file_plans import (
    FilePlan,
    RunTrial,
    WriteFile,
    read_range,
    stage_batch,
    write_batch,
)
from mapreduce.records.outputs.finishing import WaitingParts, staging_work
from mapreduce.records.outputs.part_writing import writing
from mapreduce.records.outputs.sections import Index
from mapreduce.records.outputs.staging import StagedPart, Staging


class DividedOutput(WaitingParts):
    """The base of such outputs. A name's file ends with the part that brings it to `file_bytes`."""

    file_bytes: ClassVar[float] = inf

    def staging(self) -> Staging | None:
        """Return where parts may be staged. That helps only if workers can divide them there."""
        return super().staging() if self._workers is not None and is_url(self.path) else None

    def finish(self) -> None:
        """Write all files, and make them visible.

        Raises:
            OutputError: there are too many names.
            BadValue: the rows cannot be written in this format.
            EnvironmentFailed: the disk or the store is full, or fails.
        """
        plan = FilePlan(self.file_bytes)
        with writing(self.path):
            parts = [part for part in sorted(self._committed) if self._size_of(part)]
            self._make_sections(parts)
            if self._staging is not None and any(map(self._staged, parts)):
                paths = self._write_at_url(plan, parts, self._staging)
            else:
                paths = self._write_here(plan, parts)
        listing = []
        for path, (name, line) in zip(paths, self._entries(plan), strict=True):
            self._place.publish(path, name)
            listing.append(line)
        self._place.finish(b"".join(listing))

    def _make_sections(self, parts: list[int]) -> None:
        """Give the parts sections, unless their tasks have."""

    def _check_count(self, names: int) -> None:
        """Raise `OutputError` if these are too many."""
        raise NotImplementedError

    def _take_names(self, names: Collection[str], /) -> None:
        """Learn all names, before any file is written."""

    def _writer(self, layouts: list[bytes], run_trial: RunTrial, /) -> WriteFile:
        """Return what writes each file, given the layouts of all rows."""
        raise NotImplementedError

    def _entry(self, name: str, number: int, label: bytes, /) -> tuple[str, bytes]:
        """Return what one of a name's files is called, and its line in `_SUCCESS`."""
        raise NotImplementedError

    def _entries(self, plan: FilePlan) -> Iterator[tuple[str, bytes]]:
        for name, starts in groupby(sorted(plan.sizes), itemgetter(0)):
            for number, _ in enumerate(starts):
                yield self._entry(name, number, plan.labels[name])

    def _size_of(self, part: int) -> int:
        staged = self._staged(part)
        return staged.size_bytes if staged else os.path.getsize(self._local_path(part))

    def _write_here(self, plan: FilePlan, parts: list[int]) -> list[str]:
        sources = list(map(self._local_path, parts))
        for source in sources:
            plan.add(Index.packed_in(partial(read_range, source), os.path.getsize(source)))
            self._check_count(len(plan.labels))
        if not plan.sizes:
            return []
        self._take_names(plan.labels)
        batches = plan.batches(sources)

        def written(write: WriteFile) -> list[str]:
            return [path for batch in batches for path in write_batch(write, batch, self._scratch)]

        paths = written(self._writer(list(plan.layouts), lambda trial: list(map(_taken, written(trial)))))
        for source in sources:
            os.unlink(source)
        return paths

    def _write_at_url(self, plan: FilePlan, parts: list[int], staging: Staging) -> list[str]:
        """Have the files staged, and return the paths under which the destination has adopted them."""
        staged = self._all_staged(parts, staging)
        for packed in _indexes_of(staged, staging, self._scratch):
            plan.add(packed)
            self._check_count(len(plan.labels))
        if not plan.sizes:
            return []
        self._take_names(plan.labels)
        orders = self._stage_orders(plan, staged, staging)

        def written(write: WriteFile) -> list[StagedPart]:
            results = self._each_staged(partial(stage_batch, write), orders, staging)
            return [StagedPart(*fields) for packed in results for fields in msgpack.unpackb(packed)]

        def run_trial(trial: WriteFile) -> list[bytes]:
            return _contents_of(written(trial), staging, self._scratch)

        files = written(self._writer(list(plan.layouts), run_trial))
        paths = []
        for number, file in enumerate(files, max(self._committed) + 1):
            self._place.adopt(number, 1, file)
            paths.append(self.attempt_path(number, 1))
        return paths

    def _all_staged(self, parts: list[int], staging: Staging) -> list[StagedPart]:
        """Upload the parts that their tasks could not."""
        found = []
        with staging_work(staging, self._scratch) as (_, _, uploads):
            for part in parts:
                if (staged := self._staged(part)) is None:
                    staged = StagedPart(f"finished-{os.urandom(16).hex()}", self._size_of(part))
                    uploads[staged.name] = self._local_path(part)
                found.append(staged)
        return found

    def _stage_orders(self, plan: FilePlan, parts: list[StagedPart], staging: Staging) -> list[StagedPart]:
        """Stage a description of each batch. Its `size_bytes` are those that the batch reads."""
        orders = []
        with staging_work(staging, self._scratch) as (_, directory, uploads):
            for batch in plan.batches([f"{staging.folder}/{part.name}" for part in parts]):
                name = f"batch-{os.urandom(16).hex()}"
                packed = msgpack.packb(batch)
                uploads[name] = os.path.join(directory, name)
                with open(uploads[name], "wb") as file:
                    file.write(packed)
                size_bytes = sum(one.end - one.start for one in batch.ranges)
                orders.append(StagedPart(name, size_bytes, digest=xxh3_128_digest(packed)))
        return orders


def _taken(path: str) -> bytes:
    """Return a small file's content, and remove it."""
    with open(path, "rb") as file:
        os.unlink(path)
        return file.read()


def _contents_of(files: list[StagedPart], staging: Staging, scratch: str) -> list[bytes]:
    """Read small staged files; of equal ones only one."""
    distinct = {file.digest: file for file in files}.values()
    with staging_work(staging, scratch) as (storage, _, _):
        return [storage.read_range(f"{staging.folder}/{file.name}", 0, file.size_bytes) for file in distinct]


def _indexes_of(parts: list[StagedPart], staging: Staging, scratch: str) -> list[bytes]:
    from concurrent.futures import ThreadPoolExecutor

    from mapreduce.records.outputs.url_outputs import PARALLEL_REQUESTS

    with staging_work(staging, scratch) as (storage, _, _):
        reads = [partial(storage.read_range, f"{staging.folder}/{part.name}") for part in parts]
        sizes = [part.size_bytes for part in parts]
        if not storage.system.async_impl:  # threads cannot share its connection
            return list(map(Index.packed_in, reads, sizes))
        with ThreadPoolExecutor(PARALLEL_REQUESTS) as threads:
            return list(threads.map(Index.packed_in, reads, sizes))
