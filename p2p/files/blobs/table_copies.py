"""Keeps one local file of each table of `cache=`, which all jobs on this peer share.

Theory
------
A table never changes, so the copy that `side_copies` has made for one job serves the next. Each job gets a
hard link, which stays whatever happens to the kept file.

======  =================================================================  ======
a copy  event                                                              next
======  =================================================================  ======
none    a job's side files are complete                                    used
used    the last of its jobs ends                                          spare
spare   a job needs the table                                              used
spare   it is the oldest, and room is short or caches exceed their budget  none
any     a job finds it changed or unreadable                               none
any     the table has no name on the ring any more, or the peer restarts   none
======  =================================================================  ======

*Safety.* A copy is read-only, which stops a slip but not a task that insists. So each job reads it once
before its first task, and compares it with the digest of what was written. If they differ, the job gets a new
copy from the ring. A change during a job costs calls at worst, since each entry has its own checksum.

Links and removes files. The targets that it returns read and write them, in the threads of `extent_copies`.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import IO

from msgspec.structs import replace
from xxhash import xxh3_128

from mapreduce.system.whole_files import create_private, discard
from p2p.blobs import Extent
from p2p.core.part import JobPart
from p2p.files.blobs.extent_copies import COPY_BYTES, Target
from p2p.storage.removals import Removals
from p2p.storage.spares import Spares

REVIEW_EVERY_S = 5.0


@dataclass(slots=True)
class _Kept:
    size_bytes: int
    digest: bytes
    jobs: set[str] = field(default_factory=set)


@dataclass(slots=True)
class _JobsTable:
    """A table on its way into a job's folder. A thread sets `digest` once it has seen all bytes there."""

    file: str
    size_bytes: int
    path: str
    source: _Kept | None = None
    digest: bytes = b""


class TableCopies(JobPart):
    """The kept tables of one peer, by the ids of their ring files.

    Args:
        folder: It is on the file system of the jobs' folders, and empty when the peer starts.
        entry_of: It returns a file's entry, or None if it has no name on the ring.
    """

    def __init__(
        self, folder: str, spares: Spares, removals: Removals, entry_of: Callable[[str], object]
    ) -> None:
        self._folder = folder
        self._spares = spares
        self._removals = removals
        self._entry_of = entry_of
        self._kept: dict[str, _Kept] = {}
        self._coming: dict[str, list[_JobsTable]] = {}  # by job
        self._review_at = 0.0

    def __contains__(self, file: str) -> bool:
        """Whether a job can do without the blocks of a table."""
        return file in self._kept

    def target(self, job: str, whole: Extent, path: str) -> tuple[Extent, Target]:
        """Return the work that gives a job a table at a path. Call `finish` once all of it is done.

        Raises:
            OSError: the job's folder cannot be written.
        """
        table = _JobsTable(whole.blob.file, whole.size, path)
        self._coming.setdefault(job, []).append(table)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        discard(path)  # an earlier try may have left a link, through which nothing may be written
        if (kept := self._kept.get(table.file)) is not None:
            try:
                os.link(self._path(table.file), path)
            except OSError:
                self._drop(table.file)
            else:
                table.source = kept
                self._use(table.file, job)
                return replace(whole, size=0), partial(_read, table)  # it needs no block
        return whole, partial(_write, table)

    def finish(self, job: str) -> bool:
        """Keep a job's new copies, and drop the damaged ones. Return whether all its tables are sound."""
        are_sound = True
        for table in self._coming.pop(job, ()):
            if table.source is None:
                self._keep(table, job)
            elif table.digest != table.source.digest:
                are_sound = False
                if self._kept.get(table.file) is table.source:
                    self._drop(table.file)
        return are_sound

    def abandon(self, job: str) -> None:
        """A job's side files have failed, so its tables may be incomplete or unread."""
        self._coming.pop(job, None)

    def drop_job(self, job: str) -> None:
        """Make the copies spare that only this job has used."""
        self.abandon(job)
        for file, kept in self._kept.items():
            if kept.jobs == {job}:
                size_bytes = kept.size_bytes
                drop = partial(self._drop, file)
                self._spares.add(_spare(file), drop, cached_bytes=size_bytes, outside_bytes=size_bytes)
            kept.jobs.discard(job)
        if self._kept:
            self._spares.trim()

    forget_job = drop_job

    def tick(self, now: float) -> None:
        """Drop the copies of tables that were merged or removed."""
        if now >= self._review_at:
            self._review_at = now + REVIEW_EVERY_S
            for file in [file for file in self._kept if self._entry_of(file) is None]:
                self._drop(file)

    def next_deadline(self) -> float:
        """See `JobPart.next_deadline`."""
        return self._review_at if self._kept else inf

    def _path(self, file: str) -> str:
        return os.path.join(self._folder, file)

    def _keep(self, table: _JobsTable, job: str) -> None:
        if table.file in self._kept:  # another job has copied it at the same time
            return
        with suppress(OSError):  # without hard links, each job has its own copy
            os.makedirs(self._folder, exist_ok=True)
            discard(self._path(table.file))
            os.link(table.path, self._path(table.file))
            self._kept[table.file] = _Kept(table.size_bytes, table.digest, {job})

    def _use(self, file: str, job: str) -> None:
        self._kept[file].jobs.add(job)
        self._spares.discard(_spare(file))

    def _drop(self, file: str) -> None:
        del self._kept[file]
        self._spares.discard(_spare(file))
        with suppress(OSError):  # the peer's next start removes it
            self._removals.remove_file(self._path(file))


def _spare(file: str) -> tuple[str, str]:
    return "table", file


def _write(table: _JobsTable, content: IO[bytes]) -> None:
    discard(table.path)  # after a damaged block, this is called anew
    digest = xxh3_128()
    with create_private(table.path) as file:
        os.fchmod(file.fileno(), 0o400)
        while chunk := content.read(COPY_BYTES):
            digest.update(chunk)
            file.write(chunk)
    table.digest = digest.digest()


def _read(table: _JobsTable, _nothing: IO[bytes]) -> None:
    digest = xxh3_128()
    with suppress(OSError), open(table.path, "rb") as file:  # an unreadable copy counts as damaged
        while chunk := file.read(COPY_BYTES):
            digest.update(chunk)
        table.digest = digest.digest()
