"""The jobs that this peer leads: from winning the election until resigning.

A leader (`mapreduce.engines.ring.leader.leader`) needs its job's plan, which may have to be fetched first;
until then a leadership is registered here without one.  What a leader proposes is applied to whatever
record the register has by then; its proposal's number there tells its own commits from other people's reads.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf

from mapreduce.engines.protocol.change_kinds import Proposal
from mapreduce.engines.protocol.changes import apply
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.effects import LeaderEffect
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.absent_peers import Absent
from mapreduce.engines.ring.leader.leader import Leader
from mapreduce.engines.ring.leader.locality import Locate
from mapreduce.packing.specs.job_sizes import is_small
from mapreduce.packing.specs.spec import JobPlan
from mapreduce.plan import LAUNCH_STEP
from mapreduce.system.failpoints import failpoint
from membership.bounds import NodeId
from membership.consensus import effects as reg
from membership.consensus.register import Fence, Record
from membership.view import View
from p2p.core.arrivals import JobArrivals
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.queue import EffectQueue
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.files.job_room import stored_inputs
from p2p.jobs.groups import next_members, tell_leavers
from p2p.messages.keys import JOB_KEY, nodes_of

HEAL_PAUSE_S = 2.0
# Leaders of ended jobs cost time in every turn. A worker that has missed an end asks the record keepers.
MAX_LINGERING = 8


@dataclass(slots=True)
class _Leading:
    """A job that this peer leads; `leader` is None until its plan is here, `token` names the leadership."""

    key: str
    generation: int  # of the job's register
    token: str
    record: JobRecord
    leader: Leader | None = None
    proposal: int = -1  # its number at the register
    is_small: bool | None = True  # None for a launched script or a carrier, which may wait for other jobs
    is_carrier: bool = False


@dataclass(eq=False, repr=False)
class JobLeading(JobPart):
    """All leaders on one peer.

    Args:
        queue: It receives the leaders' effects.
        registers: They hold the jobs' records.
        arrivals: It fetches specs.
        keep_only: It removes a job's stored spec unless it has this digest.
        begun: It is called with a job's record when this peer begins to lead the job.
        proposing: It is called before a leader on this peer changes its job's record.
        locate: It tells which peers hold the blocks of splits.
        absent_for: It tells which absent peers a job waits for (`p2p.files.absent_blocks`).

    Attributes:
        paces: They say how fast the workers were at the last job's end; see
            `mapreduce.engines.ring.leader.paces`.
    """

    _context: Context
    _table: JobTable
    _queue: EffectQueue
    _registers: JobRegisters
    _arrivals: JobArrivals
    _config: JobsConfig
    _keep_only: Callable[[str, str], None]
    _begun: Callable[[str, JobRecord, float], None]
    _proposing: Callable[[str, float], None]
    _locate: Locate
    _absent_for: Callable[[JobRecord, JobPlan, float], Absent]

    def __post_init__(self) -> None:
        self._leading: dict[str, _Leading] = {}
        self.paces: Sequence[tuple[NodeId, float]] = ()
        self._healed_at: dict[str, float] = {}
        self._cancelled_by: dict[str, str] = {}

    def cancel_at_start(self, job: str, by: str) -> None:
        """Cancel a queued job with the first proposal, should this peer lead it, so that no task runs."""
        self._cancelled_by[job] = by

    def get(self, job: str) -> Leader | None:
        """Return the leader of a job, if this peer leads it."""
        leading = self._leading.get(job)
        return None if leading is None else leading.leader

    def carriers(self) -> dict[str, Leader]:
        """Return the leaders of carrier jobs, by job."""
        return {
            job: led.leader for job, led in self._leading.items() if led.is_carrier and led.leader is not None
        }

    def count(self, *, small: bool) -> int:
        """Return how many jobs of a size this peer leads that have not ended."""
        return sum(
            one.is_small is small and not (one.leader is not None and one.leader.has_ended)
            for one in self._leading.values()
        )

    def generation(self, job: str) -> int:
        """Return in which generation of its register this peer leads a job."""
        return self._leading[job].generation

    # ---- what the register says ----------------------------------------------------------------------------

    def on_register(
        self,
        event: reg.Refused | reg.Leads | reg.Outbid | reg.GroupChanged | reg.QuorumLost | reg.QuorumRegained,
        now: float,
    ) -> None:
        """Pass an event of a job's register to its leader."""
        match event:
            case reg.Refused(key=key, proposal=number, payload_bytes=size):
                if leader := self._proposer(key, number):
                    self._queue.perform(leader.on_refused(f"{size:,} bytes", now))
            case reg.Leads(key=key, record=record, fence=fence):
                self._begin_leading(key, record, fence, now)
            case reg.Outbid(key=key):
                self._leading.pop(key.removeprefix(JOB_KEY), None)
            case reg.GroupChanged(group=group):
                failpoint("seal.done")
                if leader := self.get(group.key.removeprefix(JOB_KEY)):
                    tell_leavers(self._context, self._registers, group.key)
                    self._queue.perform(leader.on_members(nodes_of(group.members), now))
            case reg.QuorumLost(key=key, missing=missing):
                self._quorum(key, nodes_of(missing), now)
            case reg.QuorumRegained(key=key):
                self._quorum(key, (), now)

    def on_committed(self, event: reg.Committed, now: float) -> bool:
        """A change was chosen; False if no leader here has proposed it."""
        if (leader := self._proposer(event.key, event.proposal)) is None:
            return False
        failpoint("commit.chosen")
        self._queue.perform(leader.on_committed(self._table.record_in(event.record), now))
        self._context.router.on_job_moved(leader.record.job, now)
        return True

    def _proposer(self, key: str, number: int) -> Leader | None:
        leading = self._leading.get(key.removeprefix(JOB_KEY))
        return leading.leader if leading is not None and leading.proposal == number else None

    def _leaders(self) -> list[tuple[str, Leader]]:
        return [(job, one.leader) for job, one in self._leading.items() if one.leader is not None]

    def _begin_leading(self, key: str, record: Record, fence: Fence, now: float) -> None:
        failpoint("lead.elected")
        job = key.removeprefix(JOB_KEY)
        led = self._leading.get(job)
        job_record = self._table.record_in(record)
        if led is not None and led.leader is not None and led.token == job_record.token:
            return  # we have led it all along, and now do so in another epoch of its group
        self._leading[job] = _Leading(key, record.generation, _token(self._context.me, fence), job_record)
        self._keep_only(job, job_record.spec_digest)
        plan = self._table.plan(job)
        if plan is not None:
            self._lead(job, plan, now)
            return
        group = self._registers.group(key)
        nodes = (*nodes_of(group.members if group else ()), *(one.id for one in self._context.view.alive))
        others = [node for node in dict.fromkeys(nodes) if node != self._context.me]
        self._arrivals.want_spec(job, others, partial(self._spec_sought, job), now)

    def _lead(self, job: str, plan: JobPlan, now: float) -> None:
        leading = self._leading[job]
        leading.is_carrier = plan.is_carrier
        leading.is_small = None if plan.is_carrier or plan.steps[0].name == LAUNCH_STEP else is_small(plan)
        group = self._registers.group(leading.key)
        assert group is not None, "who leads a register knows its group"
        leading.leader = Leader(
            me=self._context.me,
            plan=plan,
            record=leading.record,
            token=leading.token,
            members=nodes_of(group.members),
            view=self._context.view,
            config=self._config,
            wall_offset_s=self._context.clock.offset_s,
            is_clock_sure=self._context.clock.is_sure,
            paces=self.paces,
            locate=self._locate,
            stored=stored_inputs(plan),
            find_absent=partial(self._absent_for, leading.record, plan),
        )
        self._context.log(f"leads job {job[:12]} ({plan.name})")
        failpoint("lead.begin")
        self._queue.perform(leading.leader.start(now, cancelled_by=self._cancelled_by.get(job)))
        self._begun(job, leading.record, now)
        ended = [name for name, leader in self._leaders() if leader.has_ended]
        for name in ended[:-MAX_LINGERING]:
            self.step_down(name, now)
        if self._context.view.silent:
            self._heal(job, leading, now)

    def _spec_sought(self, job: str, _reason: str, now: float) -> None:
        """The search for a job's spec is over, well or not."""
        leading = self._leading.get(job)
        if leading is None or leading.leader is not None:
            return
        self._keep_only(job, leading.record.spec_digest)
        plan = self._table.plan(job)
        if plan is not None:
            self._lead(job, plan, now)
        else:  # another peer may have the spec
            why = self._table.unreadable.get(job, "no running peer has its spec")
            self._context.warn(f"cannot lead job {job[:12]}: {why}")
            self.step_down(job, now)

    def _quorum(self, key: str, missing: tuple[NodeId, ...], now: float) -> None:
        if leader := self.get(key.removeprefix(JOB_KEY)):
            self._queue.perform(leader.on_quorum(missing, now))
            self._context.router.on_job_moved(leader.record.job, now)

    # ---- what leaders want ---------------------------------------------------------------------------------

    def propose(self, job: str, proposal: Proposal, now: float) -> None:
        """A leader wants its job's record changed."""
        leading = self._leading.get(job)
        if leading is None:
            return

        def change(record: Record) -> bytes:
            before = self._table.record_in(record)
            after = apply(before, proposal)
            return record.payload if after is before else self._table.packed(after)

        self._proposing(job, now)
        failpoint("commit.propose")
        number = self._registers.propose(job, change, now)
        if number is None:  # more heartbeats would keep other peers from leading it
            self.step_down(job, now)
        else:
            leading.proposal = number

    def step_down(self, job: str, now: float) -> None:
        """Lead a job no more."""
        leading = self._leading.pop(job, None)
        if leading is not None:
            self._registers.resign(leading.key, now)

    def end_is_announced(self, job: str, ballot: int, now: float) -> None:
        """Step down if a later leader has ended the job. With nothing to write, ours is never outbid."""
        if (leader := self.get(job)) is not None and leader.record.ballot < ballot:
            self.step_down(job, now)

    def give_up(self, job: str) -> None:
        """Drop a job's leader, but keep writing its record."""
        self._leading.pop(job, None)

    def heal(self, now: float) -> None:
        """Replace dead members in the groups of the jobs that we lead, and have silent leaders probed."""
        for node in self._registers.machine.silent_leaders(now):
            self._context.doubt(node, now)
        for job, leading in list(self._leading.items()):
            self._queue.guard(job, partial(self._heal, job, leading), now)

    def _heal(self, job: str, leading: _Leading, now: float) -> None:
        leader = leading.leader
        group = self._registers.group(leading.key)
        plan = self._table.plan(job)
        if leader is None or group is None or plan is None or leader.has_ended:
            return
        tell_leavers(self._context, self._registers, leading.key)
        if now - self._healed_at.get(job, -inf) < HEAL_PAUSE_S:
            return
        view = self._context.view
        voters = self._context.absent_voters()
        members = next_members(job, group, plan.replicas, view, voters)
        if members is not None:
            failpoint("seal.begin")
            self._healed_at[job] = now
            self._registers.seal(leading.key, members, now)

    # ---- time, and who is here -----------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Do what is due."""
        for job, leader in self._leaders():
            if leader.next_deadline() <= now:
                self._ask(job, leader.tick, now)

    def _ask(self, job: str, turn: Callable[[float], list[LeaderEffect]], now: float) -> None:
        """Let a leader do something; if it cannot, its job fails and the others go on."""
        self._queue.guard(job, lambda now: self._queue.perform(turn(now)), now)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        due_at = inf
        for one in self._leading.values():
            if one.leader is not None and (leader_at := one.leader.next_deadline()) < due_at:
                due_at = leader_at
        return due_at

    def on_view(self, view: View, now: float) -> None:
        """Membership has news."""
        for job, leader in self._leaders():
            self._ask(job, partial(leader.on_view, view), now)
        if view.silent:
            self.heal(now)

    def clock_was_set(self) -> None:
        """The ring's time is another one than was believed."""
        for _, leader in self._leaders():
            leader.set_clock(self._context.clock.offset_s, is_sure=self._context.clock.is_sure)

    def resign(self, now: float) -> None:
        """Lead nothing more: this peer is about to go."""
        for key in [leading.key for leading in self._leading.values()]:
            self._registers.resign(key, now)

    def forget_job(self, job: str) -> None:
        """Lead it no more, if it is over."""
        if self._table.is_gone(job):
            self._leading.pop(job, None)
            self._healed_at.pop(job, None)
            self._cancelled_by.pop(job, None)


def _token(me: NodeId, fence: Fence) -> str:
    """A name for a leadership that no other one has."""
    place = fence.place
    ballot = fence.ballot
    return f"{place.generation}.{place.epoch}.{ballot.round}.{me}.{ballot.life}"
