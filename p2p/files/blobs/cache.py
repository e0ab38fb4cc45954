"""Decides how long a peer keeps its blocks of blobs.

Theory
------
A blob is *needed* while an unfinished job reads it or a client leases it (`p2p.files.job_inputs`), or while a
part of this peer pins it. Jobs and leases also keep its copies repaired; a pin holds only the blocks here.

======  ===================================================  ========
state   event                                                next
======  ===================================================  ========
any     a block arrives or is read, or the blob is needed    busy
busy    none of that for `GRACE_S`                           idle
idle    `IDLE_LIMIT_S` has passed: the data may be private   evicted
idle    it is the oldest, and the caches exceed the budget   evicted
idle    it is the store's oldest spare, and room is short    evicted
======  ===================================================  ========

*Safety.* States are reviewed only now and then, so each eviction checks again that the blob is not needed.
A peer that has just started or was cut off may not know all jobs, and evicts nothing. A lease outlasts the
time in which the job that follows it becomes known. In a large ring, all keepers of a queued job may be
absent while a majority runs. Idle blobs then stay for `UNKNOWN_JOBS_S`, but still yield their room.

The time of the last use is stored with the blocks, so a restart resets neither ages nor their order.

Pure, except for calls of the store.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Hashable, Iterable
from functools import partial

from p2p.blobs import is_blob
from p2p.blocks import RingPath, is_file_id
from p2p.storage.store import Store

GRACE_S = 10.0  # a block may arrive before its lease does
IDLE_LIMIT_S = 24 * 3600.0
UNKNOWN_JOBS_S = 7 * 24 * 3600.0
MAX_IDLE_BLOBS = 10_000  # every peer tracks the blocks of all others


class BlobCache:
    """The blobs of one peer. All times are ring times.

    Args:
        store: It holds the blocks, and has the caches' budget.
        is_wanted: It tells whether a job or a lease needs a blob.
        is_behind: It tells whether `is_wanted` may be wrong.
    """

    def __init__(self, store: Store, is_wanted: Callable[[str], bool], is_behind: Callable[[], bool]) -> None:
        self._store = store
        self._is_wanted = is_wanted
        self._is_behind = is_behind
        self._pins: dict[Hashable, set[str]] = {}
        self._pin_counts: Counter[str] = Counter()
        found = [file for file in store.jobs if is_file_id(file) and is_blob(file)]
        self._used_at_s = {file: store.last_use_s(file) for file in found}
        self._idle: dict[str, None] = {}  # the least recently used first

    def pin(self, owner: Hashable, paths: Iterable[RingPath]) -> None:
        """Keep this peer's blocks of these files, besides those that the owner has pinned before."""
        pinned = self._pins.setdefault(owner, set())
        fresh = {path.file for path in paths} - pinned
        pinned.update(fresh)
        self._pin_counts.update(fresh)

    def unpin(self, owner: Hashable) -> None:
        """End all pins of an owner."""
        for file in self._pins.pop(owner, ()):
            self._pin_counts[file] -= 1
            if not self._pin_counts[file]:
                del self._pin_counts[file]

    def is_pinned(self, file: str) -> bool:
        """Whether any owner pins a file."""
        return file in self._pin_counts

    def held_bytes(self) -> int:
        """Return the size of all blobs here, busy or idle."""
        return sum(map(self._store.job_bytes, self._used_at_s))

    def use(self, file: str, time_s: float) -> None:
        """Make a blob busy. Other files are ignored."""
        if is_blob(file):
            self._end_idleness(file)
            self._used_at_s[file] = time_s

    def review(self, time_s: float, *, may_miss_jobs: bool = False) -> None:
        """Update the states, and evict what is too old or too much."""
        for file, used_at_s in list(self._used_at_s.items()):
            if self._store.is_empty(file):
                self._end_idleness(file)
                del self._used_at_s[file]
            elif self._is_needed(file) or used_at_s > time_s:  # the clock may have been set back
                self.use(file, time_s)
        if not self._is_behind():
            self._find_idle(time_s)
            self._trim(time_s, UNKNOWN_JOBS_S if may_miss_jobs else IDLE_LIMIT_S)

    def _find_idle(self, time_s: float) -> None:
        busy = self._used_at_s.keys() - self._idle.keys()
        for used_at_s, file in sorted((self._used_at_s[file], file) for file in busy):
            if time_s - used_at_s >= GRACE_S:
                self._idle[file] = None
                self._store.note_use(file, used_at_s)
                self._store.spares.add(
                    file, partial(self._evict, file), cached_bytes=self._store.job_bytes(file)
                )

    def _trim(self, time_s: float, limit_s: float) -> None:
        for file in list(self._idle):
            has_expired = time_s - self._used_at_s[file] >= limit_s
            if has_expired or len(self._idle) > MAX_IDLE_BLOBS:
                self._evict(file)
        self._store.spares.trim()

    def _evict(self, file: str) -> None:
        self._end_idleness(file)
        if not self._is_needed(file) and not self._is_behind():
            del self._used_at_s[file]
            self._store.drop_job(file)

    def _end_idleness(self, file: str) -> None:
        self._idle.pop(file, None)
        self._store.spares.discard(file)

    def _is_needed(self, file: str) -> bool:
        return self.is_pinned(file) or self._is_wanted(file)
