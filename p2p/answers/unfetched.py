"""Ends the stay of a result that waits for its reader (`p2p.jobs.results.waiting`).

Theory
------
Such a result may be the only copy of a night's work, so it never expires and never yields. An *inner* result,
which a script reads itself, waits for at most `MAX_TTL_S`. Every peer with a result's record may release it,
for all peers (`p2p.answers.releases`). The saved files of a failed or cancelled script count as its result.

=========  ===========================================  ======================================================
state      event                                        action, next state
=========  ===========================================  ======================================================
waiting    a client fetches it, or its output is there  mark it on the disk, unless it is inner: fetched
waiting    an hour has passed, and it is inner          offer it to the store as a spare
any        `MAX_TTL_S` has passed                       remove its variables and inputs
waiting    a review, and it has parts of other jobs     ask all peers to keep those jobs (`KeepParts`)
fetched    an hour and its time to live have passed     release it; with kept steps, it expires as they do
fetched    this peer restarts                           fetched at the marked time, if any; otherwise waiting
=========  ===========================================  ======================================================

*Safety.* Only a fetch shortens the stay, so a lost message or a crash merely keeps a result for longer. A
release names the time at which the job ended, so it spares a later job with the same id. No review runs while
ring time is unsure.

Pure, except for calls of the store.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator
from dataclasses import dataclass
from math import inf
from operator import itemgetter
from typing import Final

from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.packing.specs.spec import MAX_TTL_S, JobPlan
from mapreduce.plan import DEFAULT_TTL_S
from p2p.answers.releases import JobReleases
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.table import JobTable
from p2p.errors import MalformedFrame, NewerFormat
from p2p.jobs.results.lifetimes import JobLifetimes
from p2p.jobs.results.result_outputs import ResultOutputs
from p2p.jobs.results.result_records import ResultRecords
from p2p.jobs.results.waiting import is_inner, stays_until_fetched
from p2p.messages.keys import SPEC_ATTEMPT
from p2p.messages.results import KeepParts, Released
from p2p.messages.specs import pack_spec, unpack_spec
from p2p.storage.segments import SPEC_STAGE, DamagedSegment
from p2p.storage.store import Store

REVIEW_EVERY_S: Final = 30.0
MAX_ANNOUNCED: Final = 64  # in one tick
MAX_STRIPPED: Final = 16  # in one review, as each waits for the disk
MAX_LISTED: Final = 16


@dataclass(eq=False, repr=False)
class UnfetchedResults(JobPart):
    """The results on one peer that wait for their readers."""

    _context: Context
    _store: Store
    _records: ResultRecords
    _lifetimes: JobLifetimes
    _table: JobTable
    _outputs: ResultOutputs
    _releases: JobReleases

    def __post_init__(self) -> None:
        self._fetched_at: dict[str, float] = {}
        self._stripped: set[str] = set()
        self._to_announce: dict[str, Released | KeepParts] = {}
        self._review_at = -inf

    def on_released(self, message: Released, now: float) -> None:
        """Note a fetch."""
        if message.is_spare and (plan := self._table.plan(message.job)) is not None:
            self._note_fetch(message.job, plan, now)

    def is_fetched(self, job: str) -> bool:
        """Whether this peer knows that a job's result has reached a client or its ring output."""
        leases = self._lifetimes.leases
        is_noted = job in self._fetched_at or leases.is_fetched(job) or leases.is_waived(job)
        return is_noted or self._outputs.was_published(job)

    def jobs(self) -> list[str]:
        """Return the jobs whose results here may be unfetched. Nobody reports a fetch of one with `--ttl`."""
        return [job for job, plan, _ in self._results() if _is_users(plan) and not self.is_fetched(job)]

    def largest(self) -> tuple[tuple[str, int, str], ...]:
        """Return the id, the bytes here and the name of the largest results that only a user can free."""
        rows = (
            (job, self._store.job_bytes(job) + self._lifetimes.saved_bytes(job), plan.name)
            for job, plan, _ in self._results()
            if stays_until_fetched(plan) and not self.is_fetched(job)
        )
        return tuple(heapq.nlargest(MAX_LISTED, rows, key=itemgetter(1)))

    def tick(self, now: float) -> None:
        """Review the results if that is due, and send what the review has found."""
        if now >= self._review_at and self._context.clock.is_sure:
            self._review_at = now + REVIEW_EVERY_S
            self._review(now)
        for _ in range(min(MAX_ANNOUNCED, len(self._to_announce))):
            _, message = self._to_announce.popitem()
            for node in sorted(self._context.member_ids()):
                self._context.send(node, message)

    def next_deadline(self) -> float:
        """See `JobPart.next_deadline`. The engine's housekeeping ticks often enough for the reviews."""
        return 0.0 if self._to_announce else inf

    def forget_job(self, job: str) -> None:
        """See `JobPart.forget_job`."""
        self._fetched_at.pop(job, None)
        self._stripped.discard(job)

    def _results(self) -> Iterator[tuple[str, JobPlan, float]]:
        """Yield the id, the plan and the end, in ring time, of each job that has a result or saved files."""
        for job in sorted(self._store.jobs):
            row = self._records.row(job)
            if row is None or (plan := self._table.plan(job)) is None:
                continue
            if row.state is JobStatus.COMMITTED or self._lifetimes.saved_bytes(job):
                yield job, plan, row.ended_at_s

    def _note_fetch(self, job: str, plan: JobPlan, now: float) -> None:
        self._fetched_at[job] = now
        if stays_until_fetched(plan):
            self._lifetimes.note_fetch(job, _hour_s(plan), now)

    def _recall_fetch(self, job: str, plan: JobPlan, now: float) -> None:
        """A restart must not begin the hour again: a peer that never runs so long would release nothing."""
        if (fetched_at_s := self._lifetimes.leases.fetched_at_s(job)) is None:
            self._note_fetch(job, plan, now)
        else:
            self._fetched_at[job] = self._context.clock.moment(fetched_at_s)

    def _review(self, now: float) -> None:
        old = []
        for job, plan, ended_at_s in self._results():
            age_s = self._context.clock.at(now) - ended_at_s
            if age_s >= MAX_TTL_S and job not in self._stripped:
                old.append(job)
            if not (plan.awaits_reader or stays_until_fetched(plan)):
                continue
            if self.is_fetched(job):
                self._review_fetched(job, plan, ended_at_s, now)
            elif not is_inner(plan):
                self._keep_reused_parts(job, plan)
            elif age_s >= plan.ttl_s and job not in self._store.spares:
                self._releases.offer(job)
        self._stripped.update(job for job in old[:MAX_STRIPPED] if strip_spec(self._store, job))

    def _review_fetched(self, job: str, plan: JobPlan, ended_at_s: float, now: float) -> None:
        if job not in self._fetched_at:
            self._recall_fetch(job, plan, now)
        if StageGraph(plan).kept_stages:
            self._lifetimes.leave_to_kept_steps(job)
            return
        has_lived = self._context.clock.at(now) >= ended_at_s + plan.ttl_s
        is_due = has_lived and now >= self._fetched_at[job] + _hour_s(plan)
        if is_due and not self._outputs.is_pending(job, now) and not self._lifetimes.saved_bytes(job):
            self._to_announce[job] = Released(job=job, gives_up_output=True, ended_at_s=ended_at_s)

    def _keep_reused_parts(self, job: str, plan: JobPlan) -> None:
        if others := {part.job for part in plan.steps[-1].reused}:
            self._to_announce[job] = KeepParts(jobs=tuple(sorted(others)))


def _is_users(plan: JobPlan) -> bool:
    return not is_inner(plan) and not plan.is_carrier


def _hour_s(plan: JobPlan) -> float:
    """Return how long a result stays after a fetch."""
    return min(plan.ttl_s, DEFAULT_TTL_S)


# -- old specs ------------------------------------------------------------------------------------------
#
# Removes the variables, secrets and inputs from the spec of a job that ended long ago.
#
# Its result may wait for years, and is read by the plan alone. The new spec is durable before the old one
# goes, so a crash leaves one or both. It no longer has the digest that the job's record names, so peers do
# not compare these once they have the final record (`p2p.jobs.results.result_records`).
#
# Reads and writes segments.


def strip_spec(store: Store, job: str) -> bool:
    """Replace each copy of a job's spec that has variables or inputs. Return False if that must wait."""
    try:
        while located := store.find(job, SPEC_STAGE, SPEC_ATTEMPT):
            spec = unpack_spec(store.read(located))
            code = replace(spec.code, environment=replace(spec.code.environment, variables=b""))
            stripped = replace(spec, code=code, side_files={}, items=b"", secrets=b"")
            if stripped == spec and _copies(store, job) == 1:
                return True
            if stripped != spec:
                store.put(job, SPEC_STAGE, 0, SPEC_ATTEMPT, pack_spec(stripped))
            store.remove_segment(located.path, is_damaged=False)
    except (DamagedSegment, OSError, MalformedFrame, NewerFormat):
        pass  # a full disk may have room later, and another peer may replace a damaged spec
    return False


def _copies(store: Store, job: str) -> int:
    return sum(stage == SPEC_STAGE and SPEC_ATTEMPT in covers.attempts for stage, covers in store.held(job))
