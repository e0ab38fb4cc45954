"""A directory with the traces of finished jobs, bounded by count, age and size.

Each job is one file, ``ENDED_MS-JOB-BYTES.trace1``, so a listing of the directory is enough to enforce the
bounds.  The 1 is the format; files with other names are never read or removed.  A file is a length, two
CRC-32s, an index (the job's summary and the sizes of its parts), and the parts.

The name of a session's job ends in ``-SESSION-NUMBER.trace1``.  A session counts as one entry, so that a loop
does not evict earlier runs.  It keeps its first job, which says when it began, and its last
`MAX_SESSION_JOBS`.  Its newest file stands for the entry; the other files of all sessions share a second
allowance of `max_jobs`.

A failure that no client has seen also has an empty file, whose name is that of its trace and ``.unseen``.
These traces have bounds of their own, so no others push them out.

Files appear by a rename, so any number of processes may share the directory.  They are not synced: a power
cut may cost the newest, which then fail their checksum and are skipped.

Shell: reads and writes files.
"""

from __future__ import annotations

import os
import struct
import zlib
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import reduce
from typing import Any, BinaryIO

import msgpack

from mapreduce.reports.traces.head import HEAD, Parts, unpack_head
from mapreduce.reports.traces.session_names import MAX_SESSION_JOBS, session_job_in
from mapreduce.system.optional_files import names_in

MAX_JOBS = 1_000
MAX_DAYS = 30.0
MAX_BYTES = 256 << 20
MAX_INDEX_BYTES = 1 << 20
SUFFIX = ".trace1"
UNFINISHED = ".tmp"
UNSEEN = ".unseen"
UNFINISHED_KEPT_S = 3_600.0
_FRAME = struct.Struct("<III")  # length of the index, its checksum, the checksum of the parts


def job_in(name: str) -> str:
    """Return the id of the job in a file's name."""
    return name.split("-")[1]


class Archive:
    """The traces in one directory, which is made when the first is saved."""

    def __init__(
        self, path: str, *, max_jobs: int = MAX_JOBS, max_days: float = MAX_DAYS, max_bytes: int = MAX_BYTES
    ) -> None:
        self.path = path
        self._max_jobs = max_jobs
        self._max_age_s = max_days * 86_400
        self._max_bytes = max_bytes

    @classmethod
    def configured(cls, path: str, warn: Callable[[str], None], max_bytes: int = MAX_BYTES) -> Archive:
        """Return an archive with the bounds that the environment sets."""
        jobs = _setting("RINGREDUCE_HISTORY_JOBS", MAX_JOBS, warn)
        days = _setting("RINGREDUCE_HISTORY_DAYS", MAX_DAYS, warn)
        return cls(path, max_jobs=int(jobs), max_days=days, max_bytes=max_bytes)

    @property
    def is_off(self) -> bool:
        """Whether the bounds leave room for nothing, so that nothing should be written."""
        return not (self._max_jobs and self._max_age_s)

    def names(self, now_s: float, prefix: str = "") -> list[str]:
        """Return the files of the jobs whose ids begin so and that are not too old, newest first."""
        oldest = _stamp(now_s - self._max_age_s)
        names = [one for one in names_in(self.path) if one >= oldest and one.startswith(prefix, len(oldest))]
        return [name for name in reversed(names) if name.endswith(SUFFIX) and _size_in(name)]

    def unseen(self) -> list[str]:
        """Return the files whose summaries say `is_unseen`, without reading them."""
        return [name.removesuffix(UNSEEN) for name in names_in(self.path) if name.endswith(SUFFIX + UNSEEN)]

    def save(self, parts: Parts) -> str:
        """Store a trace that has a head; returns the name of its file.

        Raises:
            OSError: it could not be written; nothing is left of it.
        """
        summary = unpack_head(parts[HEAD])["summary"]
        index = msgpack.packb((summary, [(number, len(part)) for number, part in parts.items()]))
        pieces = [_FRAME.pack(len(index), zlib.crc32(index), _checksum(parts)), index, *parts.values()]
        if (at_s := summary["ended_at_s"]) is None:  # it still runs
            at_s = summary["started_at_s"] + summary["wall_s"]
        member = session_job_in(summary.get("name", ""))
        session = "" if member is None else f"-{member.session}-{member.number}"
        name = f"{_stamp(at_s)}{summary['job_id']}-{sum(map(len, pieces))}{session}{SUFFIX}"
        path = os.path.join(self.path, name)
        os.makedirs(self.path, mode=0o700, exist_ok=True)
        try:
            with open(path + UNFINISHED, "wb", opener=lambda at, flags: os.open(at, flags, 0o600)) as file:
                file.writelines(pieces)
            if summary.get("is_unseen"):
                os.close(os.open(path + UNSEEN, os.O_CREAT, 0o600))
            elif "is_unseen" in summary:
                self.remove(name + UNSEEN)
            os.replace(path + UNFINISHED, path)
        except BaseException:
            self.remove(name + UNFINISHED)
            raise
        return name

    def index(self, name: str) -> tuple[dict[str, Any], dict[int, int]] | None:
        """Return a job's summary and the sizes of its parts; None if the file is gone or damaged."""
        with suppress(OSError, ValueError, struct.error), open(os.path.join(self.path, name), "rb") as file:
            return _read_index(file)[:2]
        return None

    def load(self, name: str) -> dict[int, bytearray] | None:
        """Return a job's parts; None if the file is gone or damaged."""
        with suppress(OSError, ValueError, struct.error), open(os.path.join(self.path, name), "rb") as file:
            _, sizes, expected = _read_index(file)
            parts = {number: bytearray(file.read(size)) for number, size in sizes.items()}
            if _checksum(parts) == expected:
                return parts
        return None

    def prune(self, now_s: float) -> None:
        """Remove the oldest traces beyond the bounds, and what killed processes left half-written."""
        oldest = _stamp(now_s - self._max_age_s)
        abandoned = _stamp(now_s - UNFINISHED_KEPT_S)
        sizes = {}  # of the traces, newest first
        unseen = set()
        for name in reversed(names_in(self.path)):
            if name.endswith(SUFFIX) and (size_bytes := _size_in(name)):
                sizes[name] = size_bytes
            elif name.endswith(SUFFIX + UNSEEN):
                unseen.add(name.removesuffix(UNSEEN))
            elif name.endswith(SUFFIX + UNFINISHED) and name < abandoned:
                self.remove(name)
        # A trace that is too large by itself must not push out all older ones.
        eligible = {name: size for name, size in sizes.items() if name >= oldest and size <= self._max_bytes}
        kept = set(self._within_bounds(one for one in eligible.items() if one[0] not in unseen))
        kept.update(self._within_bounds(one for one in eligible.items() if one[0] in unseen))
        for name in unseen - kept:
            self.remove(name + UNSEEN)
        for name in sizes.keys() - kept:
            self.remove(name)

    def _within_bounds(self, newest_first: Iterable[tuple[str, int]]) -> Iterator[str]:
        jobs_by_entry: dict[str, int] = {}
        further_jobs = 0
        total_bytes = 0
        for name, size_bytes in newest_first:
            entry, is_first = _entry_in(name)
            if entry in jobs_by_entry:
                is_wanted = is_first or jobs_by_entry[entry] < MAX_SESSION_JOBS
                if not is_wanted or further_jobs >= self._max_jobs:
                    continue
                further_jobs += 1
            elif len(jobs_by_entry) >= self._max_jobs:
                continue
            jobs_by_entry[entry] = jobs_by_entry.get(entry, 0) + 1
            total_bytes += size_bytes
            if total_bytes > self._max_bytes:
                return
            yield name

    def remove(self, name: str) -> None:
        """Remove a file, unless another process was faster."""
        with suppress(OSError):
            os.unlink(os.path.join(self.path, name))


def _checksum(parts: Parts) -> int:
    return reduce(lambda checksum, part: zlib.crc32(part, checksum), parts.values(), 0)


def _stamp(at_s: float) -> str:
    return f"{min(max(0, int(at_s * 1000)), 10**14 - 1):014d}-"


def _size_in(name: str) -> int:
    """0 if the name is none of ours."""
    fields = name.removesuffix(SUFFIX).split("-")
    return int(fields[2]) if len(fields) in (3, 5) and fields[2].isdecimal() else 0


def _entry_in(name: str) -> tuple[str, bool]:
    """Return the entry that a file belongs to, and whether it holds that entry's first job."""
    match name.removesuffix(SUFFIX).split("-"):
        case [_, _, _, session, number]:
            return session, number == "1"
        case _:
            return name, True


def _read_index(file: BinaryIO) -> tuple[dict[str, Any], dict[int, int], int]:
    length, expected, of_parts = _FRAME.unpack(file.read(_FRAME.size))
    index = file.read(min(length, MAX_INDEX_BYTES))
    if zlib.crc32(index) != expected:
        raise ValueError("the index is damaged")
    summary, sizes, *_ = msgpack.unpackb(index)
    return summary, dict(sizes), of_parts


def _setting(name: str, default: float, warn: Callable[[str], None]) -> float:
    if not (text := os.environ.get(name)):
        return default
    with suppress(ValueError):
        if 0 <= float(text) <= 100_000:
            return float(text)
    warn(f"{name}={text!r} is not a number from 0 to 100000; using {default:g}")
    return default
