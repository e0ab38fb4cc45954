"""Decides how long a peer keeps each job's data.

An ended job is kept for its time to live. A job that was vetted but never founded is kept briefly. One that
was found on disk at start may be waiting for other peers, so it stays for a week (`ORPHAN_S`), or until its
end is known. After expiry only the job's id remains, so that late messages do not resurrect it.

*Silence does not mean that a job has ended*: its group may have lacked a majority all along. While this
peer's vote says that the job is running, it keeps the spec and the data from before its restart. Data written
since the start stays until the worker abandons the job (`JobsConfig.forget_s`). A vote on the job's locks
stays until the job is known to have ended, because a register that is founded twice issues tokens twice.

*A peer that missed a job's end* may return after the job has expired. Its vote says that the job is running,
and the other peers have no vote. They would take that vote as the register's birth, and the job would run
again. So the record keepers store on disk that they have forgotten the job (`p2p.storage.votes`), and answer
any message about it by saying that it has expired. One such answer suffices, because a keeper forgets a job
in this way only if it has ended and its time to live is known.

*This peer's vote may wrongly say that a job has ended*: the end that it accepted was never chosen, and the
other peers continued. If it expired the job by that vote, it would tell them that the job has expired. So
after a start it first waits for `LISTENS_S`, in which any leader is heard and keeps the job alive
(`goes_on`). The remaining risk needs three things at once: such an unchosen end, a job that runs on for
longer than its time to live, and a peer that is cut off from all others when that time ends. Waiting for the
other peers instead would keep for ever the record of every job whose keepers are permanently gone.

*A peer that joins the group of an ended job* has no spec yet, so it does not know the time to live. It
requests the spec until it arrives, and does not expire the job by itself before the maximum time to live. A
peer with both record and spec computes the expiry itself and ignores reports of an earlier one.

*A peer with a stored final record* (`p2p.jobs.results.result_records`) knows that the job has ended and when
it expires, with or without a vote.

*A job with kept steps* stays beyond its time to live while it has a lease (`p2p.jobs.results.leases`), and a
client may remove it earlier.

*An unfetched result* (`p2p.jobs.results.waiting`) does not expire, whatever another peer says: it stays until
it is released. Nor does a job of whose parts it consists. Other peers may have to say so (`hold`), so the
kept steps that a peer finds at its start stay for at least `HELD_S`.

*A script with saved files* that have no expiry stays as long as they do, since only its job leads to them.

*An expired job that is still needed* stays, for at most another `ORPHAN_S`: its ring output is due, or an
unfinished job reads its kept steps.

*A client releases a job* when all of its result has arrived, or for `ringreduce rm`. `p2p.answers.releases`
decides whether and when that takes effect:

==============================================  ==============================================================
the job here                                    on `Released`
==============================================  ==============================================================
has ended                                       its parts go at once, and it expires after `REMOVAL_S`
is not known to have ended                      it expires after `REMOVAL_S` if its end is known by then
==============================================  ==============================================================

So a release is only an earlier expiry of an ended job, and the arguments above hold for it. It is not
stored: a peer that misses it and all repeats keeps the job until it expires. The list of forgotten jobs is
bounded by count, so a keeper that missed the end and returns after `MAX_GONE` later jobs may run it again,
unread. So clients release no job that uses locks or must not run twice (`p2p.client.resubmitting.rules`).
Only `ringreduce rm` releases such a job.

Expiry uses ring time (`p2p.core.ring_clock`). Nothing is forgotten while that clock is unsure. At most
`MAX_EXPIRING` jobs are forgotten in one tick.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Protocol

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.effects import DropJob
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.worker.worker import Worker
from mapreduce.packing.specs.spec import MAX_TTL_S, JobPlan
from mapreduce.plan import DEFAULT_KEEP_TTL_S
from mapreduce.system.failpoints import failpoint
from membership.consensus.register import NO_BALLOT, GroupPlace
from membership.consensus.vote_format import Vote
from p2p.blocks import is_file_id
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.deadlines import Deadlines
from p2p.core.part import JobPart
from p2p.core.queue import EffectQueue
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.jobs.results.leases import LEASE_STAGE, Leases
from p2p.jobs.results.result_records import ResultRecords
from p2p.jobs.results.waiting import FOR_GOOD_S, stays_until_fetched
from p2p.messages.keys import JOB_KEY, LOCK_KEY
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store
from p2p.tasks.runner import TaskRunner

ORPHAN_S = JobsConfig().forget_s
BARE_SPEC_S = 3600.0  # usually of a refused submission, and private; a job's keepers can send it again
SPEC_AGAIN_S = 30.0
NEEDED_AGAIN_S = 600.0
LISTENS_S = 3.0
HELD_S = 100.0  # three reviews of `p2p.answers.unfetched`
MAX_EXPIRING = 256
REMOVAL_S = 3.0  # lets the end of a job that has only just ended be announced and traced


class Remains(Protocol):
    """Maintains the stored data of ended jobs."""

    def job_is_over(self, job: str, now: float) -> None:
        """A job has ended, and this peer may hold its record or parts of its result."""

    def forget_job(self, job: str) -> None:
        """Stop maintaining a job's result."""


@dataclass(eq=False, repr=False)
class JobLifetimes:
    """The expiry times of the jobs on one peer.

    Args:
        queue: It runs what may fail for one job.
        worker: It knows which jobs have ended.
        arrivals: It fetches specs.
        parts: They are notified when jobs end; more may be added later.

    Attributes:
        remains: It must be set before `start` is called.
        is_needed: It takes an ended job and the time, and returns whether the job's parts must outlast its
            time to live.
        saved_bytes: It returns the size of a script's saved files that have no expiry.
    """

    remains: Remains = field(init=False)

    _context: Context
    _table: JobTable
    _queue: EffectQueue
    _registers: JobRegisters
    _store: Store
    _runner: TaskRunner
    _worker: Worker
    _arrivals: JobArrivals
    _records: ResultRecords
    _parts: Iterable[JobPart]

    def __post_init__(self) -> None:
        self._expiry = Deadlines()
        # {job whose record is stored here without its spec: when to ask for that again}
        self._without_spec = Deadlines()
        # Jobs whose end we know only from a peer that maintains their results.
        self._over: set[str] = set()
        self._listens_until = -inf
        self._found_until: dict[str, float] = {}  # jobs from before the start, which a peer may yet `hold`
        self._held_until: dict[str, float] = {}
        self.leases = Leases(self._store)
        self._removals = Deadlines()
        self.is_needed: Callable[[str, float], bool] = lambda _job, _now: False
        self.saved_bytes: Callable[[str], int] = lambda _job: 0
        self._overdue_since: dict[str, float] = {}

    def start(self, now: float) -> None:
        """Examine the data left from before the restart."""
        self._listens_until = now + LISTENS_S
        for job in self._store.jobs:
            if not is_file_id(job):
                self._queue.guard(job, partial(self._restore_job, job), now)
        for key in list(self._registers.acceptor):
            self._queue.guard(key, partial(self._restore_vote, key), now)

    def _restore_job(self, job: str, now: float) -> None:
        if self._table.is_gone(job):  # deletions are not synced, so a power cut can undo them
            self._over.add(job)
            self._forget(job, now)
            return
        stages = {stage for stage, _ in self._store.held(job)}
        self._expiry[job] = now + (BARE_SPEC_S if stages == {SPEC_STAGE} else ORPHAN_S)
        self._found_until[job] = now + HELD_S
        self._records.load(job)
        if self._records.stored_number(job):
            self.record_arrived(job, now)
        # Outputs of other stages remain if this peer missed the announcement of the end, or crashed.
        plan = self._table.plan(job) if self._records.stored_number(job) else None
        if plan is None or stages - {SPEC_STAGE, LEASE_STAGE, StageGraph(plan).result_stage}:
            self._worker.on_stored(job, now)  # the worker asks whether the job is over

    def record_arrived(self, job: str, now: float) -> None:
        """Keep and maintain a job whose final record and spec are stored here."""
        if (end := self.own_end(job)) is not None:
            self._without_spec.pop(job, None)
            self._expiry[job] = end
        self.remains.job_is_over(job, now)

    def _restore_vote(self, key: str, now: float) -> None:
        vote = self._registers.acceptor.get(key)
        if vote is not None and vote.record.terminal and key.startswith(JOB_KEY):
            self._keep_final(self._table.record_in(vote.record), now)
        elif key.startswith(JOB_KEY):
            self._worker.on_stored(key.removeprefix(JOB_KEY), now)
        elif key.startswith(LOCK_KEY):
            self._expiry.setdefault(key.removeprefix(LOCK_KEY), now + ORPHAN_S)

    def _keep_final(self, record: JobRecord, now: float) -> None:
        """Keep the record of an ended job for its time to live."""
        job = record.job
        if (end := self.own_end(job) or self._end_of(job, record.status, record.ended_at_s)) is not None:
            self._without_spec.pop(job, None)
            self._expiry[job] = end
        else:
            self._want_spec(record, now)
        self.remains.job_is_over(job, now)

    def _want_spec(self, record: JobRecord, now: float) -> None:
        """Fetch the spec to learn a job's time to live, and keep all its data until then."""
        job = record.job
        if job not in self._without_spec and not self._end_was_announced(job):
            longest = self._context.clock.moment(record.ended_at_s + MAX_TTL_S)
            self._expiry[job] = max(longest, now + ORPHAN_S)
        others = sorted(self._context.member_ids() - {self._context.me})
        self._without_spec[job] = now + SPEC_AGAIN_S if others else now
        if others:
            self._arrivals.want_spec(job, others, partial(self._spec_fetched, job), now)

    def _spec_fetched(self, job: str, reason: str, now: float) -> None:
        """Handle the end of a spec's fetch; after a failure (`reason`), `tick` retries it."""
        if job in self._without_spec and reason:
            self._context.warn(f"job {job[:12]} is kept here without its spec: {reason}")
        elif job in self._without_spec:
            self._retry_spec(job, now)

    def _retry_spec(self, job: str, now: float) -> None:
        vote = self._final_vote(job)
        if vote is None:
            self._without_spec.pop(job, None)
        else:
            self._keep_final(self._table.record_in(vote.record), now)

    def _final_vote(self, job: str) -> Vote | None:
        """This peer's own vote, if it is a member's and holds a final record."""
        vote = self._registers.acceptor.get(JOB_KEY + job)
        if vote is None or not vote.record.terminal or self._registers.me not in vote.record.members:
            return None
        return vote

    def _end_of(self, job: str, status: JobStatus, ended_at_s: float) -> float | None:
        """Return when a job's time to live ends; None without its spec."""
        plan = self._table.plan(job)
        if plan is None:
            return None
        lease_s = self.leases.end_s(job) if plan.reuse else 0.0
        has_result = status is JobStatus.COMMITTED
        lives_s = plan.lives_s(has_result=has_result)
        if has_result and stays_until_fetched(plan):
            lives_s = plan.ttl_s if self.is_left_to_kept_steps(job) else FOR_GOOD_S
        return self._context.clock.moment(max(ended_at_s + lives_s, lease_s))

    def note_fetch(self, job: str, keep_s: float, now: float) -> None:
        """Record that a result which stays until it is fetched is needed for only `keep_s` more."""
        self.leases.note_fetch(job, self._context.clock.at(now))
        if self.is_left_to_kept_steps(job):
            self.lease(job, keep_s, now)
            self.leave_to_kept_steps(job)

    def is_left_to_kept_steps(self, job: str) -> bool:
        """Whether a result that has waited was fetched, and cannot be released because it keeps steps."""
        return _keeps_steps(self._table.plan(job)) and self.leases.is_fetched(job)

    def leave_to_kept_steps(self, job: str) -> None:
        """Let a fetched result expire with its kept steps, even if a peer has missed the fetch."""
        if (end := self.own_end(job)) is not None:
            self._expiry[job] = end

    def hold(self, job: str, now: float) -> None:
        """Keep a job of whose parts an unfetched result consists. The lease outlasts the asker's absence."""
        if any(self._store.held(job)):
            self._held_until[job] = now + HELD_S
            self.lease(job, DEFAULT_KEEP_TTL_S, now)

    def _waits_for_good(self, job: str, now: float) -> bool:
        end = self.own_end(job)
        return end is not None and end > now + FOR_GOOD_S / 2

    def lease(self, job: str, keep_s: float, now: float) -> None:
        """Keep a job for at least so long from now."""
        self.leases.extend(job, self._context.clock.at(now), keep_s)
        if job in self._expiry:
            self.expires(job, now + keep_s)

    def remove_soon(self, job: str, now: float) -> None:
        """Forget a job's kept steps early, if it has ended and no unfetched result needs it."""
        is_held = self._waits_for_good(job, now) or now < self._held_until.get(job, -inf)
        if any(self._store.held(job)) and not is_held:
            self._removals.setdefault(job, now + REMOVAL_S)

    def release(self, job: str, now: float) -> None:
        """Forget a job whose only reader is done; see the table above."""
        self._removals.setdefault(job, now + REMOVAL_S)
        if self.is_over(job):  # a quick loop could fill the disk within `REMOVAL_S`
            self.remains.forget_job(job)
            self._store.drop_job(job, {SPEC_STAGE})

    def is_being_removed(self, job: str) -> bool:
        """Whether a client has just removed a job."""
        return job in self._removals

    def own_end(self, job: str) -> float | None:
        """Return a job's expiry according to our own record and spec; None if they do not determine it."""
        if (row := self._records.row(job)) is not None:
            return self._end_of(job, row.state, row.ended_at_s)
        vote = self._final_vote(job)
        if vote is None:
            return None
        record = self._table.record_in(vote.record)
        return self._end_of(record.job, record.status, record.ended_at_s)

    @property
    def has_jobs(self) -> bool:
        """Whether anything of a job is stored here."""
        return bool(self._store.jobs) or len(self._registers.acceptor) > 0

    def clock_was_set(self) -> None:
        """Recompute the jobs' expiry times after a correction of ring time.

        An expiry that was received as remaining seconds is kept, unless the chosen record is stored here.
        """
        voted = (key.removeprefix(JOB_KEY) for key in self._registers.acceptor)
        for job in dict.fromkeys((*self._expiry, *voted)):
            end = self.own_end(job)
            if end is not None and (self._records.row(job) is not None or not self._end_was_announced(job)):
                self._expiry[job] = end

    def vote_saved(self, key: str, now: float) -> None:
        """Handle a saved vote, which may make this peer a keeper of an ended job's record.

        The birth record of a later epoch or generation was chosen. A merely accepted record may never be, so
        the job's outcome is requested unless it is announced.
        """
        job = key.removeprefix(JOB_KEY)
        vote = self._final_vote(job)
        if vote is None or self._table.is_gone(job):
            return
        is_born = vote.accepted == NO_BALLOT and vote.place > GroupPlace(0, 0)
        if is_born or (vote.place.epoch > 0 and job in self._over):
            self._keep_final(self._table.record_in(vote.record), now)
        elif job not in self._expiry:
            self._worker.on_stored(job, now)

    def time_is_over(self, job: str, now: float) -> None:
        """Handle a former record keeper's report that a job has expired."""
        is_known = job in self._store.jobs or self._registers.acceptor.get(JOB_KEY + job) is not None
        end = self.own_end(job)
        if end is not None and end > now:
            self._expiry.setdefault(job, end)  # the sender did not know the time to live
        elif is_known and not self._table.is_gone(job):
            self._over.add(job)
            self._expiry[job] = now

    def expires(self, job: str, at: float) -> None:
        """Schedule a job's expiry, unless it shows more activity. Never moves an expiry earlier."""
        # Resubmitting an ended job must not shorten the retention of its result.
        self._expiry[job] = max(at, self._expiry.get(job, at))

    def keep_result(self, job: str, at: float) -> None:
        """Keep an ended job's result parts, including those still to arrive, until `at`.

        A record keeper that knows the time to live does not let other peers shorten it.
        """
        self._over.add(job)
        self._expiry[job] = max(at, self.own_end(job) or at)

    def goes_on(self, job: str) -> None:
        """The job has a leader or was just founded."""
        # A leader that was paused while its job ended still believes that it leads.
        if not self._end_was_announced(job) and self._records.row(job) is None:
            self._expiry.pop(job, None)

    def until(self, job: str) -> float:
        """When what is known here of a job is forgotten; infinity if that is not decided."""
        end = self.own_end(job) if job in self._without_spec else None
        return end if end is not None else self._expiry.get(job, inf)

    def is_over(self, job: str) -> bool:
        """Whether a job is known to have ended."""
        # A minority of the group may never have been asked to accept the end, but everybody was told of it.
        if self._end_was_announced(job) or self._records.row(job) is not None:
            return True
        vote = self._registers.acceptor.get(JOB_KEY + job)
        return vote is not None and vote.record.terminal

    def _end_was_announced(self, job: str) -> bool:
        """Whether an authoritative message has announced the job's end."""
        return job in self._over or self._worker.fate_of(job) is not None

    def tick(self, now: float) -> None:
        """Forget what is due."""
        for job in self._without_spec.pop_due(now, MAX_EXPIRING):
            self._without_spec[job] = now
            self._retry_spec(job, now)
        for job in self._removals.pop_due(now, MAX_EXPIRING):
            if self.is_over(job):
                self._expiry.pop(job, None)
                self._forget(job, now)
        if not self._context.clock.is_sure:
            return
        for job in self._expiry.pop_due(now, MAX_EXPIRING):
            if self.runs(job):
                self._expiry[job] = now + ORPHAN_S
                continue
            if (lease_s := self.leases.end_s(job)) > self._context.clock.at(now):
                self._expiry[job] = self._context.clock.moment(lease_s)
                continue
            if self.is_needed(job, now) and now < self._overdue_since.setdefault(job, now) + ORPHAN_S:
                self._expiry[job] = now + NEEDED_AGAIN_S
                continue
            if self.saved_bytes(job):
                self._expiry[job] = now + NEEDED_AGAIN_S
                continue
            if now < self._found_until.get(job, -inf) and _keeps_steps(self._table.plan(job)):
                self._expiry[job] = self._found_until[job]
                continue
            end = self.own_end(job)
            if end is not None and self._waits_for_good(job, now):
                self._expiry[job] = end
                continue
            may_go_on = now < self._listens_until and len(self._context.member_ids()) > 1
            if end is None or self._end_was_announced(job) or (end <= now and not may_go_on):
                self._forget(job, now)
            else:  # if it is later, ours was a guess from before this peer knew of the end
                self._expiry[job] = min(end, now) if may_go_on else end

    def drop(self, effect: DropJob, now: float) -> None:
        """A job is over; its result and its record stay for their time to live."""
        job = effect.job
        failpoint("drop.begin")
        # Without an announced end, the worker has merely abandoned the job after a long silence. Our own vote
        # proves no end: it may never have been chosen, and a running job needs its locks.
        is_over = self._end_was_announced(job)
        self._runner.drop_job(job)
        for part in self._parts:
            part.drop_job(job)
            if is_over:
                part.end_job(job)
        keep = {SPEC_STAGE, effect.keep_stage} if effect.keep_stage >= 0 else {SPEC_STAGE}
        self._store.drop_job(job, {*keep, *effect.kept_stages, LEASE_STAGE})
        self._expiry[job] = now + effect.keep_s
        if effect.keep_stage >= 0 or is_over:
            self.remains.job_is_over(job, now)
        failpoint("drop.done")

    def _forget(self, job: str, now: float) -> None:
        """A job's time to live is over."""
        is_over = self.is_over(job)
        self._runner.drop_job(job)
        self._store.drop_job(job)
        self._table.forget(job)
        self._queue.perform(self._worker.forget(job, now, is_over=is_over))
        self._over.discard(job)
        self._overdue_since.pop(job, None)
        self._held_until.pop(job, None)
        self._found_until.pop(job, None)
        self.leases.forget(job)
        if is_over:
            self._table.are_gone([job])
            self._registers.forget(JOB_KEY + job)
        for part in self._parts:
            part.forget_job(job)
            if is_over:
                part.end_job(job)

    def runs(self, job: str) -> bool:
        """Whether this peer is one of those that keep a job's record, and does not know of its end."""
        vote = self._registers.acceptor.get(JOB_KEY + job)
        is_member = vote is not None and self._registers.me in vote.record.members
        return is_member and not self.is_over(job)


def _keeps_steps(plan: JobPlan | None) -> bool:
    return plan is not None and plan.reuse is not None and bool(StageGraph(plan).kept_stages)
