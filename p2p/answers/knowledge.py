"""What one peer knows of jobs by itself, without asking anybody.

=====================  ==================================================================================
who is asked           knows
=====================  ==================================================================================
the leader             its record: the truth
a member, job running  its own vote, which may be old or never chosen (`is_fresh` is False)
a member, job queued   the same, and that nobody leads the job yet
a member, job over     the record, once it is known to be chosen (`p2p.jobs.finals`)
who has the spec       that there is such a job, and that nobody who keeps its record answers
anybody else           nothing
=====================  ==================================================================================
"""

from __future__ import annotations

from functools import partial

from mapreduce.protocol.record import NOBODY, JobRecord
from membership.consensus.register import majority
from membership.view import NodeId
from p2p.answers.views import MOVES, Waits, parts_of, row_of, view_of
from p2p.engine.context import Context
from p2p.engine.registers import JobRegisters
from p2p.engine.table import JobTable
from p2p.jobs.admission import JobAdmission
from p2p.jobs.finals import FinalRecords
from p2p.jobs.leading import JobLeading
from p2p.jobs.results import ResultKeeper
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY
from p2p.reasons import Condition

__all__ = ["MAX_ROWS", "NOBODY_ANSWERS", "JobKnowledge"]

MAX_ROWS = 1_000
QUEUED: Waits = (Condition.QUEUED, "queued: it starts when a peer has capacity")
NOBODY_ANSWERS: Waits = (
    Condition.QUORUM_LOST,
    "waiting for the peers that keep its record: none of them answers",
)


class JobKnowledge:
    """What is known here.

    Args:
        context: this peer.
        table: its jobs.
        registers: its votes.
        leading: the jobs that it leads.
        finals: records of jobs that are over.
        results: knows the holders of their parts.
        admission: the jobs that wait for their turn.
    """

    def __init__(
        self,
        context: Context,
        table: JobTable,
        registers: JobRegisters,
        leading: JobLeading,
        finals: FinalRecords,
        results: ResultKeeper,
        admission: JobAdmission,
    ) -> None:
        self._context = context
        self._table = table
        self._registers = registers
        self._leading = leading
        self._finals = finals
        self._results = results
        self._admission = admission

    def tell_peer(self, question: iq.ReadJob | iq.ReadParts, sender: NodeId, now: float) -> None:
        """Answer a peer: at once, or for an ended job when its record is known to be chosen."""
        self._finals.when_known(question.job, lambda: self._context.say(sender, self._reply(question)), now)

    def _reply(self, question: iq.ReadJob | iq.ReadParts) -> iq.JobRead | iq.PartsRead:
        number, job = question.number, question.job
        if isinstance(question, iq.ReadParts):
            total, rows = self._parts(job, question.first)
            return iq.PartsRead(number=number, job=job, total=total, rows=rows)
        leader = self._registers.leader(JOB_KEY + job) or NOBODY
        return iq.JobRead(number=number, job=job, leader=leader, view=self.view(job))

    def view(self, job: str) -> q.JobView | None:
        """A job as this peer knows it."""
        group = self._registers.group(JOB_KEY + job)
        members = tuple(member.node for member in group.members) if group is not None else ()
        epoch = group.place.epoch if group is not None else 0
        leader = self._leading.get(job)
        if leader is not None:
            # A job whose record cannot be written is waiting, even before that counts as a stall.
            waits = self._quorum_unheard(job)
            if leader.lacks_quorum:
                waits = Condition.QUORUM_LOST, leader.waiting_for
            elif waits == MOVES and self._table.stalled.get(job):
                waits = Condition.STALLED, self._table.stalled[job]
            return view_of(leader.record, self._table.plan(job), members=members, epoch=epoch, waits=waits)
        final = self._finals.get(job)
        if final is not None:
            return view_of(final, self._table.plan(job), members=members, epoch=epoch)
        vote = self._registers.acceptor.get(JOB_KEY + job)
        if vote is None or not any(member.node == self._context.me for member in vote.record.members):
            return None
        record, waits = self._table.record_in(vote.record), self._quorum_unheard(job)
        if waits == MOVES and self._admission.is_queued(job):
            waits = QUEUED
        return view_of(
            record, self._table.plan(job), members=members, epoch=epoch, waits=waits, is_fresh=False
        )

    def _quorum_unheard(self, job: str) -> Waits:
        """Name the silent members of a job's group, if the others are too few to write its record.

        An isolated peer is slow to declare the others dead, and a leader with nothing to write does not
        notice a lost quorum. Silence is therefore enough to inform the job's followers.
        """
        group = self._registers.group(JOB_KEY + job)
        if group is None:
            return MOVES
        heard = {member.id for member in self._context.view.alive}
        missing = sorted(member.node for member in group.members if member.node not in heard)
        if len(group.members) - len(missing) >= majority(group.members):
            return MOVES
        return Condition.QUORUM_LOST, f"waiting for a quorum: {{{', '.join(missing)}}} do not answer"

    def hearsay(self, job: str) -> q.JobView | None:
        """Return the view of a job for which this peer has only the spec, and no record keeper is present.

        There may be a single keeper if the ring was small when the job was submitted.
        """
        if self._table.is_gone(job) or self._table.plan(job) is None:
            return None
        unread = JobRecord(job=job, spec_digest="", born_at_s=0.0)
        return view_of(
            unread, self._table.plan(job), members=(), epoch=0, waits=NOBODY_ANSWERS, is_fresh=False
        )

    def rows(self, prefix: str) -> list[q.JobRow]:
        """Return the jobs whose record this peer keeps, `MAX_ROWS` at most; their ids begin with `prefix`."""
        rows: list[q.JobRow] = []
        for key in self._registers.acceptor:
            job = key.removeprefix(JOB_KEY)
            if key == job or not job.startswith(prefix) or len(rows) >= MAX_ROWS:
                continue
            leader = self._leading.get(job)
            record = leader.record if leader is not None else self._finals.get(job)
            is_fresh = record is not None
            if record is None:
                vote = self._registers.acceptor.get(key)
                if vote is None or not vote.record.payload:
                    continue
                record = self._table.record_in(vote.record)
            group = self._registers.group(key)
            members = [member.node for member in group.members] if group is not None else []
            condition = Condition.QUEUED if self._admission.is_queued(job) else Condition.NONE
            plan = self._table.plan(job)
            rows.append(row_of(record, plan, members, is_fresh=is_fresh, condition=condition))
        return rows

    def _parts(self, job: str, first: int) -> tuple[int, tuple[q.PartRow, ...]]:
        """Return the holders of some parts of a job's result.

        Args:
            job: its id.
            first: the first part that is asked for.

        Returns:
            How many parts there are, -1 if that is not known here, and rows for some of them, in order.
        """
        leader, plan = self._leading.get(job), self._table.plan(job)
        record = leader.record if leader is not None else self._finals.get(job)
        if record is None or plan is None:
            return -1, ()
        addresses = {member.id: member.address for member in self._context.view.ring_members}
        return parts_of(record, plan, first, addresses, partial(self._results.holders, job))
