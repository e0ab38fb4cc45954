"""Tracks the ring files that unfinished jobs read, so that they last even without a name.

A job refers to its inputs by id. If a name is replaced, removed or expires, the job still needs the blocks,
and they must be repaired and handed over like those of a named file. The holders of the blocks may not know
the job: only the record keepers know a queued one. So each peer that has an unfinished job's spec tells all
others, every `TELL_EVERY_S`, which of its inputs have no name. Usually there are none, and nothing is sent.
While a peer is awaited it tells of the named ones too, since their repair must not wait. A job that a peer
has only found on its disk may have ended long ago, so its named inputs count once the peer hears of it.

Such a notice lasts `NOTICE_S`. If its sender is gone, it lasts `ORPHAN_S`, in which the job gets new keepers.
A client's lease of blobs is such a notice too. Several jobs and leases may need one file, so no notice
replaces another sender's, and the highest number of replicas counts.

A pack stands for all its files here (`p2p.packs`). It is always announced, so that no holder trims it.

Pure, except for look-ups in the store.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from math import inf
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from mapreduce.packing.specs.spec import JobPlan
from membership.bounds import NodeId
from p2p.blocks import RingPath, block_count, is_file_id
from p2p.core.context import Context
from p2p.core.table import JobTable
from p2p.files.catalogue import ARCHIVES, LAUNCHES, Catalogue
from p2p.messages.file_upkeep import FileInUse, FilesInUse
from p2p.messages.files import FILES_AT_A_TIME
from p2p.packs import by_pack, is_pack, is_packed, pack_of
from p2p.storage.store import Store

TELL_EVERY_S: Final = 5.0
PAUSE_S: Final = 0.25
NOTICE_S: Final = 30.0
ORPHAN_S: Final = 600.0
LEAST_REPLICAS: Final = 2  # the file's own number went with its entry
MOST_REPLICAS: Final = 8

_replicas = attrgetter("replicas")


@dataclass(eq=False, repr=False)
class JobInputs:
    """The files that unfinished jobs read, as far as one peer knows.

    Args:
        store: It holds the jobs' specs.
        catalogue: It is only read.
        is_over: It tells whether a job is known to have ended.

    Attributes:
        announces_named: Inputs with a name are announced too. It is set while the ring waits for an absent
            peer (`p2p.files.absences`).
        reused: At the last look, unfinished jobs read the parts of these ended jobs.
    """

    _context: Context
    _table: JobTable
    _store: Store
    _catalogue: Catalogue
    _is_over: Callable[[str], bool]

    def __post_init__(self) -> None:
        self._by_job: dict[str, dict[str, FileInUse]] = {}  # a job's plan does not change
        self._read_in_packs: dict[str, dict[str, int]] = {}  # by job and pack, a bitmap of its files
        self._only_found = set(self._store.jobs)
        self._ours: dict[str, FileInUse] = {}
        self._reused_by: dict[str, frozenset[str]] = {}
        self.reused: frozenset[str] = frozenset()
        self.announces_named = False
        self._notices: dict[str, dict[tuple[NodeId, FileInUse], float]] = {}  # when each one ends
        self._leases: dict[str, float] = {}  # when the last one of each blob ends
        # The ids of files and ended jobs: each new name causes a look, which must not examine them all.
        self._skipped: set[str] = set()
        self._looked_at = self._due_at = self._skips_until = -inf

    def get(self, file: str) -> FileInUse | None:
        """Describe a file if an unfinished job reads it or a client leases it."""
        if (pack := pack_of(file)) != file:
            of_pack = self.get(pack)
            return None if of_pack is None else replace(of_pack, file=file)
        rows = [row for _, row in self._notices.get(file, ())]
        if file in self._ours:
            rows.append(self._ours[file])
        return max(rows, key=_replicas, default=None)

    def is_read(self, file: str) -> bool:
        """Whether an unfinished job is known to read a file, or a client leases it."""
        file = pack_of(file)
        return file in self._ours or file in self._notices

    def only_reader(self, file: str) -> str:
        """Return the job for which all peers and clients claim a file, or "" if there is no such job."""
        jobs = {row.job for _, row in self._notices.get(file, ())}
        if file in self._ours:
            jobs.add(self._ours[file].job)
        return jobs.pop() if len(jobs) == 1 else ""

    def is_reused(self, job: str) -> bool:
        """Whether an unfinished job reads this one's parts, even one that has come since the last look."""
        plans = (self._table.plan(other) for other in self._unfinished() if other not in self._reused_by)
        return job in self.reused or any(job in reused_jobs(plan) for plan in plans if plan is not None)

    def of(self, job: str) -> Iterable[FileInUse]:
        """Return the files that an unfinished job reads, as of the last look."""
        return self._by_job.get(job, {}).values()

    def hear(self, message: FilesInUse, sender: NodeId, now: float) -> list[str]:
        """Take another peer's notice; return the files that are new."""
        # A packed file is kept and repaired with its pack.
        rows = [
            replace(row, file=pack_of(row.file), blocks=1) if is_packed(row.file) else row
            for row in message.rows
        ]
        new = [row.file for row in rows if not self.is_read(row.file)]
        for row in rows:
            self._notices.setdefault(row.file, {})[sender, row] = now + NOTICE_S
            if message.is_lease:
                self._leases[row.file] = now + NOTICE_S
        return new

    def lease(self, rows: tuple[FileInUse, ...], now: float) -> None:
        """Have all peers keep and repair these files for `NOTICE_S`."""
        notice = FilesInUse(rows=rows, is_lease=True)
        self.hear(notice, self._context.me, now)
        for node in sorted(self._context.member_ids() - {self._context.me}):
            self._context.send(node, notice)

    def is_leased(self, file: str, now: float) -> bool:
        """Whether a client may still be sending a blob."""
        return now < self._leases.get(file, -inf)

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """Prolong the notices of a peer that cannot repeat them."""
        for ends in self._notices.values():
            for sender, row in ends:
                if sender == node:
                    ends[sender, row] = now + ORPHAN_S

    def look_soon(self) -> None:
        """Names or members have changed."""
        self._due_at = min(self._due_at, self._looked_at + PAUSE_S)

    def tick(self, now: float) -> list[str]:
        """Find and announce the inputs if that is due; return those that are new."""
        if now < self._due_at:
            return []
        self._looked_at = now
        if now >= self._skips_until:  # a restart may have revived an ended job
            self._skips_until = now + TELL_EVERY_S
            self._skipped.clear()
        self._due_at = self._skips_until
        self._expire_notices(now)
        before, self._ours = self._ours, self._inputs()
        rows = list(self._ours.values())
        if not self.announces_named:
            rows = [row for row in rows if is_pack(row.file) or self._catalogue.of_file(row.file) is None]
        if rows:
            self._announce(tuple(rows))
        return [file for file in self._ours if file not in before]

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return self._due_at

    def _lacks_name(self, job: str, file: str) -> bool:
        """Whether a job's input has no name; of a pack, any of the files that the job reads."""
        if is_pack(file):
            return bool(self._read_in_packs[job].get(file, 0) & ~self._catalogue.named_in(file))
        return self._catalogue.of_file(file) is None

    def _expire_notices(self, now: float) -> None:
        self._leases = {file: end for file, end in self._leases.items() if end > now}
        for file, ends in list(self._notices.items()):
            self._notices[file] = {notice: end for notice, end in ends.items() if end > now}
            if not self._notices[file]:
                del self._notices[file]

    def _unfinished(self) -> list[str]:
        """Return the queued and running jobs whose specs may be here."""
        jobs = {*self._store.jobs, *self._table.heard} - self._skipped
        self._skipped.update(job for job in jobs if is_file_id(job) or self._is_over(job))
        return sorted(jobs - self._skipped)

    def _inputs(self) -> dict[str, FileInUse]:
        before, self._by_job = self._by_job, {}
        for job in self._unfinished():
            if job in before:
                self._by_job[job] = before[job]
            elif (plan := self._table.plan(job)) is not None:
                paths = _ring_paths(plan)
                self._by_job[job] = _inputs_of(job, plan, paths)
                self._read_in_packs[job] = by_pack(path.file for path in paths)
                self._reused_by[job] = reused_jobs(plan)
        self._reused_by = {job: self._reused_by[job] for job in self._by_job}
        self._read_in_packs = {job: self._read_in_packs[job] for job in self._by_job}
        self.reused = frozenset().union(*self._reused_by.values())
        self._only_found.difference_update(self._table.heard)
        rows = [
            row
            for job, inputs in self._by_job.items()
            for row in inputs.values()
            if job not in self._only_found or self._lacks_name(job, row.file)
        ]
        if self.announces_named and self._by_job:
            rows += self._files_to_resume()
        rows.sort(key=_replicas)  # the last row of a file counts
        readers = Counter(row.file for row in rows)
        return {row.file: row if readers[row.file] == 1 else replace(row, job="") for row in rows}

    def _files_to_resume(self) -> list[FileInUse]:
        """Return the unfinished jobs' checkpoints, and all code and packages, which plans do not name."""
        prefixes = [ARCHIVES, *(f"{LAUNCHES}{job}/" for job in self._by_job)]
        entries = [entry for prefix in prefixes for entry in self._catalogue.entries(prefix)]
        return [FileInUse(file=one.file, blocks=one.blocks, replicas=one.replicas) for one in entries]

    def _announce(self, rows: tuple[FileInUse, ...]) -> None:
        for node in sorted(self._context.member_ids() - {self._context.me}):
            for at in range(0, len(rows), FILES_AT_A_TIME):
                self._context.send(node, FilesInUse(rows=rows[at : at + FILES_AT_A_TIME]))


def reused_jobs(plan: JobPlan) -> frozenset[str]:
    """Return the earlier jobs whose parts a job reads."""
    return frozenset(part.job for step in plan.steps for part in step.reused)


def _ring_paths(plan: JobPlan) -> list[RingPath]:
    paths = {file.path for step in plan.steps for split in step.splits for file in split.files or (split,)}
    paths.update(one.path for one in plan.side_inputs)
    found = [path for text in sorted(paths) if (path := RingPath.parse(text)) is not None]
    return [path for path in found if path.size_bytes or not is_packed(path.file)]  # no pack has empty files


def _inputs_of(job: str, plan: JobPlan, paths: Iterable[RingPath]) -> dict[str, FileInUse]:
    replicas = min(max(plan.replicas, LEAST_REPLICAS), MOST_REPLICAS)
    return {
        pack_of(path.file): FileInUse(
            file=pack_of(path.file),
            blocks=block_count(path.size_bytes, path.block_bytes),
            replicas=replicas,
            job=job,
        )
        for path in paths
    }
