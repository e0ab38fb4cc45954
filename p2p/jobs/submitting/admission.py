"""Jobs that wait for their turn: accepted and stored by their group, but without a leader.

Theory
------
A job exists as soon as a majority of its group, which is R peers, has its first record on disk
(`p2p.jobs.submitting.submissions`).  From then on it is *queued*: it has no leader, so it costs no message
and no child, only its spec and its vote.  Each member of the group knows it from its own vote, after a
restart too, and decides on its own whether to begin it:

=======================  =============================================================================
a member begins a job    if it is below its limit: `MAX_BEGUN_JOBS` for small jobs, and as many for large ones
                         (`mapreduce.packing.specs.job_sizes`), so that the small do not wait behind the large
at once                  if it is the first living member of the group, in ring order; the oldest first
`PATIENCE_S` later       if it is the second, and so on: it has room where the first has none, or the first
                         cannot begin the job; the youngest first, so that the two do not meet
even above the limit     if the job is to be cancelled: only a leader can record that; if it is of an
                         earlier release, and so must fail; or if it carries direct calls, whose batches
                         wait for slots instead
                         (`p2p.extensions.calls.peer.carriers`)
=======================  =============================================================================

A member begins a job by standing for its election (`membership.consensus.election`); two candidates cost
time, not safety.  A job leaves a member's queue when its vote or a heartbeat shows a leader.

The first living member also replaces members that have died or leave (`p2p.jobs.groups`), as a leader does
for the jobs that run, so that a queued job survives any number of losses one after another. A new member
fetches the spec at once, since the peers that have it may be gone before the job begins.

Reads votes and plans of the peer, begins elections, seals groups.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import Final

from mapreduce.engines.protocol.earlier_releases import is_of_earlier_release
from mapreduce.engines.ring.replicas.placement import can_work
from mapreduce.packing.specs.job_sizes import is_small
from membership.bounds import NodeId
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.jobs.groups import next_members, tell_leavers
from p2p.jobs.leading import JobLeading
from p2p.messages.inquiries import FetchSegment
from p2p.messages.keys import JOB_KEY, SPEC_ATTEMPT, nodes_of
from p2p.storage.segments import SPEC_STAGE

MAX_BEGUN_JOBS: Final = 8
"""So many small jobs, and so many large ones, does a peer lead at once."""

PATIENCE_S: Final = 3.0
STANDING_S: Final = 5.0
"""A job counts against the limit for this long while this peer stands for its election."""

MIN_GROUP: Final = 3

MAX_HEALED: Final = 32
"""So many groups of queued jobs are replaced at a time."""

SPEC_FETCH_S: Final = 2.0
"""A leaving peer stays so long after it has changed a group, for the new members to fetch the spec."""
SHOWN_AFTER_S: Final = 0.5
"""A job that begins within this time is never shown as queued."""


@dataclass(slots=True)
class _Waiting:
    """A job without a leader; `since` is when this peer last saw a reason to leave it to others."""

    group: tuple[NodeId, ...]
    since: float
    is_small: bool | None = None  # None: its spec has not come
    ignores_limit: bool = False
    is_fetching: bool = False


@dataclass(eq=False, repr=False)
class JobAdmission(JobPart):
    """The queued jobs of which one peer keeps the record.

    Args:
        registers: They hold this peer's votes, and run the elections of jobs that begin.
        leading: It knows how many jobs this peer leads.
        arrivals: It fetches specs.
    """

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _leading: JobLeading
    _arrivals: JobArrivals

    def __post_init__(self) -> None:
        self._sealed_at = -inf
        self._waiting: dict[str, _Waiting] = {}  # the oldest first
        self._standing: dict[str, tuple[bool, float]] = {}  # {job: (is it small, until when it is counted)}
        self._look_at = inf
        self._now = -inf

    def __len__(self) -> int:
        return len(self._waiting)

    def start(self, now: float) -> None:
        """Look at the votes that an earlier life has left."""
        for key in list(self._registers.acceptor):
            self.vote_saved(key, now)

    def vote_saved(self, key: str, now: float) -> None:
        """This peer's vote on a job has changed."""
        job = key.removeprefix(JOB_KEY)
        registers = self._registers
        vote = registers.acceptor.get(key)
        is_kept = vote is not None and registers.me in vote.record.members
        if vote is None or not is_kept or not self._table.is_queued(key, vote.record.payload):
            self.is_led(job)
            if vote is not None and not is_kept and not vote.record.terminal:
                self._pass_spec_on(job, nodes_of(vote.record.members), now)
        elif job not in self._standing:
            group = nodes_of(vote.record.members)
            waiting = self._waiting.setdefault(job, _Waiting(group, now))
            waiting.group = group
            waiting.since = now  # a peer that asked for a promise may be about to lead the job
            self._look_at = now
            self._fetch_spec(job, waiting, now)

    def is_led(self, job: str) -> None:
        """The job has a leader, or has ended."""
        self._waiting.pop(job, None)
        self._standing.pop(job, None)

    def is_queued(self, job: str) -> bool:
        """Whether a job waits for its turn, for so long that people should know."""
        waiting = self._waiting.get(job)
        return waiting is not None and self._now - waiting.since >= SHOWN_AFTER_S

    def hurry(self, job: str, now: float, *, cancelled_by: str | None) -> None:
        """Elect a leader for a queued job at once, because only a leader can cancel or fail it."""
        waiting = self._waiting.get(job)
        if cancelled_by is not None and (waiting is not None or job in self._standing):
            self._leading.cancel_at_start(job, cancelled_by)
        if waiting is not None and self._rank(waiting.group, self._able()) == 0:
            self._begin(job, waiting, now)

    def look_soon(self, now: float) -> None:
        """A job that was led here may have ended, or a group may have another first member now."""
        if self._waiting:
            self._look_at = now

    forget_job = is_led

    def heal(self, now: float) -> None:
        """Give queued jobs a group of the living again, some at a time."""
        able = self._able()
        staying = frozenset(member.id for member in self._context.view.ring_members if can_work(member))
        count = 0
        for job, waiting in list(self._waiting.items()):
            self._fetch_spec(job, waiting, now)
            if _is_whole(waiting.group, staying) or self._rank(waiting.group, able):
                continue
            key = JOB_KEY + job
            plan = self._table.plan(job)
            group = self._registers.group(key)
            if group is None:
                continue
            tell_leavers(self._context, self._registers, key)
            replicas = plan.replicas if plan is not None else (len(waiting.group) + 1) // 2
            view = self._context.view
            voters = self._context.absent_voters()
            members = next_members(job, group, replicas, view, voters)
            if members is not None:
                self._registers.seal(key, members, now)
                self._sealed_at = now
                count += 1
                if count == MAX_HEALED:
                    return

    def has_handed_over(self, now: float) -> bool:
        """Whether the peers that this one has added to groups have had time to fetch the specs."""
        return now - self._sealed_at >= SPEC_FETCH_S

    def _pass_spec_on(self, job: str, group: tuple[NodeId, ...], now: float) -> None:
        """Send the spec to the only keeper that follows us, if we leave: its own request may be lost."""
        if len(group) == 1 and not can_work(self._context.swim.me) and self._table.plan(job) is not None:
            wanted = FetchSegment(number=0, job=job, stage=SPEC_STAGE, attempt=SPEC_ATTEMPT)
            self._arrivals.serve(wanted, group[0], now)
            self._sealed_at = now

    def _fetch_spec(self, job: str, waiting: _Waiting, now: float) -> None:
        if waiting.is_fetching or self._table.plan(job) is not None:
            return

        def ended(_reason: str, _now: float) -> None:
            waiting.is_fetching = False  # `heal` tries again if it is still missing

        others = sorted(
            self._context.member_ids() - {self._context.me},
            key=lambda node: (node not in waiting.group, node),
        )
        if others:
            waiting.is_fetching = True
            self._arrivals.want_spec(job, others, ended, now)

    # ---- time ----------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Begin what has its turn."""
        self._now = now
        if now < self._look_at:
            return
        self._look_at = inf
        for job in [job for job, (_, until) in self._standing.items() if until <= now]:
            del self._standing[job]
        for job in [job for job in self._waiting if self._registers.leader(JOB_KEY + job)]:
            del self._waiting[job]  # its vote lags behind
        if not self._waiting:
            return
        self._look_at = now + PATIENCE_S / 2
        if not can_work(self._context.swim.me):
            return
        able = self._able()
        self._begin_above_limit(now, able)
        for small in (True, False):
            room = MAX_BEGUN_JOBS - self._used(small=small)
            while room > 0 and (job := self._next(now, able, small=small)):
                self._begin(job, self._waiting[job], now)
                room -= 1

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return self._look_at

    # ---- inside --------------------------------------------------------------------------------------------

    def _begin_above_limit(self, now: float, able: frozenset[NodeId]) -> None:
        for job, waiting in list(self._waiting.items()):
            self._read_plan(job, waiting)
            if waiting.ignores_limit and now - waiting.since >= self._rank(waiting.group, able) * PATIENCE_S:
                self._begin(job, waiting, now)

    def _used(self, *, small: bool) -> int:
        return self._leading.count(small=small) + sum(
            is_small is small for is_small, _ in self._standing.values()
        )

    def _next(self, now: float, able: frozenset[NodeId], *, small: bool) -> str:
        """Return the job to begin next, "" if there is none."""
        others: list[tuple[int, str]] = []
        for job, waiting in self._waiting.items():
            if self._is_small(job, waiting) is not small:
                continue
            rank = self._rank(waiting.group, able)
            if rank == 0:
                return job
            if now - waiting.since >= rank * PATIENCE_S:
                others.append((rank, job))
        least = min((rank for rank, _ in others), default=0)
        return next((job for rank, job in reversed(others) if rank == least), "")

    def _is_small(self, job: str, waiting: _Waiting) -> bool:
        self._read_plan(job, waiting)
        return waiting.is_small is not False  # a missing plan is fetched when the job begins

    def _read_plan(self, job: str, waiting: _Waiting) -> None:
        plan = self._table.plan(job) if waiting.is_small is None else None
        if plan is not None:
            waiting.is_small = is_small(plan)
            waiting.ignores_limit = plan.is_carrier or is_of_earlier_release(plan)

    def _able(self) -> frozenset[NodeId]:
        """Return the members that could begin a job."""
        return frozenset(member.id for member in self._context.view.alive if can_work(member))

    def _rank(self, group: tuple[NodeId, ...], able: frozenset[NodeId]) -> int:
        """Return how many members stand before us that could begin a job."""
        me = self._context.me
        return sum(node in able for node in (group[: group.index(me)] if me in group else group))

    def _begin(self, job: str, waiting: _Waiting, now: float) -> None:
        del self._waiting[job]
        self._standing[job] = (self._is_small(job, waiting), now + STANDING_S)
        self._look_at = min(self._look_at, now + STANDING_S)
        self._registers.begin(JOB_KEY + job, now)


def _is_whole(group: tuple[NodeId, ...], staying: frozenset[NodeId]) -> bool:
    """Whether a group needs no other members: none is gone, and it is no makeshift of few peers."""
    return staying.issuperset(group) and len(group) >= min(len(staying), MIN_GROUP)
