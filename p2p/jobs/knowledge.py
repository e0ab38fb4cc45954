"""What one peer knows of jobs without asking other peers.

=====================  ==================================================================================
the peer               knows
=====================  ==================================================================================
the leader             its record: the truth
a member, job running  its own vote, which may be old or never chosen (`is_fresh` is False)
a member, job queued   the same, and that the job has no leader yet
a member, job over     the record, once it is known to be chosen (`FinalRecords`)
a peer with a copy     of an ended job's record: the same (`p2p.jobs.results.result_records`)
a peer with the spec   that the job exists, and that no keeper of its record answers
any other peer         nothing
=====================  ==================================================================================

A final vote alone may be a minority's.
A member of a job's group reads the register only when its own vote is final: a read outbids the leader,
and a job that runs must not be disturbed by questions.  A final record never changes, so this read is
harmless.  Questions that arrive meanwhile are answered when the read has ended or failed.

A job that was committed needs no read where its leader has said so: a leadership proposes one `Finish`, so a
member whose vote holds it knows what was chosen.  (Failures may be proposed by several peers.)
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial

from msgspec.structs import replace

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.leader import Leader
from mapreduce.engines.ring.worker.worker import Worker
from membership.bounds import NodeId
from membership.consensus.register import Group, majority, unchanged
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.registers import JobRegisters
from p2p.core.table import JobTable
from p2p.jobs.leading import JobLeading
from p2p.jobs.locks import JobLocks
from p2p.jobs.recovery.pair_rules import is_present
from p2p.jobs.recovery.pairs import JobPairs
from p2p.jobs.results.result_records import ResultRecords
from p2p.jobs.submitting.admission import JobAdmission
from p2p.jobs.views import MOVES, Waits, quorum_lost, row_of, view_of, with_stage_share
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY, nodes_of
from p2p.reasons import Condition

MAX_ROWS = 1_000
ALONE = "only one peer keeps its record"
QUEUED: Waits = (Condition.QUEUED, "queued: it starts when a peer has capacity")
RIVAL: Waits = (
    Condition.STALLED,
    "task.lock waits for the lost job that this one replaces, which may hold the lock; "
    "if its peers are lost for good, run the program again",
)
NOBODY_ANSWERS = "waiting for the peers that keep its record: none of them answers"

MAX_ASKERS = 64

Answer = Callable[[], None]


@dataclass(eq=False, repr=False)
class FinalRecords(JobPart):
    """The final records that one peer knows.

    Args:
        registers: Final records are read from them.
        worker: It knows which jobs' leaders have told of their end.
        leading: It knows the jobs that this peer leads itself.
        records: It stores the final records.
    """

    _table: JobTable
    _registers: JobRegisters
    _worker: Worker
    _leading: JobLeading
    records: ResultRecords

    def __post_init__(self) -> None:
        # {job: the number of a read under way, and the answers that wait for it}
        self._reads: dict[str, tuple[int, list[Answer]]] = {}

    def get(self, job: str) -> JobRecord | None:
        """Return the record of a job that is known to be over."""
        return self.records.get(job)

    def when_known(self, job: str, answer: Answer, now: float) -> None:
        """Call `answer` when as much is known as can be: at once, or after the register was read.

        Beyond `MAX_ASKERS` the oldest questions are dropped; their clients ask again.
        """
        self._believe_the_leader(job)
        vote = self._registers.acceptor.get(JOB_KEY + job)
        is_final = vote is not None and vote.record.terminal
        if is_final and self._leading.get(job) is None and self._is_reading(job, now):
            self._reads[job][1].append(answer)
            del self._reads[job][1][:-MAX_ASKERS]
        else:
            answer()

    def seek(self, job: str, now: float) -> JobRecord | None:
        """Return the record of a job that is known to be over; None: it is being read, ask again."""
        leader = self._leading.get(job)
        if leader is not None and leader.has_ended:
            return leader.record  # it need not ask the others
        self._believe_the_leader(job)
        self._is_reading(job, now)
        return self.get(job)

    def _is_reading(self, job: str, now: float) -> bool:
        """Begin to read a record that is not known; return whether a read is under way."""
        if self.get(job) is not None:
            return False
        if job not in self._reads and (number := self._registers.propose(job, unchanged, now)) is not None:
            self._reads[job] = (number, [])
        return job in self._reads

    def as_told(self, job: str) -> JobRecord | None:
        """Return our own final vote, if the job's announced end matches it; this reads no register."""
        fate = self._worker.fate_of(job)
        vote = self._registers.acceptor.get(JOB_KEY + job)
        if fate is None or vote is None or not vote.record.terminal:
            return None
        record = self._table.record_in(vote.record)
        return record if (record.status, record.ballot) == (fate.status, fate.ballot) else None

    def on_read(self, job: str, number: int, record: JobRecord) -> None:
        """A read of a register is done."""
        if record.status.is_final:
            self.records.keep(record)
        self.on_abandoned(job, [number])

    def _believe_the_leader(self, job: str) -> None:
        """Treat the final record in our vote as chosen, if the leader has announced that end."""
        fate = self._worker.fate_of(job)
        if fate is None or fate.status is not JobStatus.COMMITTED or self.get(job) is not None:
            return
        if (record := self.as_told(job)) is not None:
            self.records.keep(record)

    def on_abandoned(self, job: str, numbers: Iterable[int]) -> None:
        """Reads have ended, perhaps without a result."""
        if job in self._reads and self._reads[job][0] in numbers:
            for answer in self._reads.pop(job)[1]:
                answer()

    def forget_job(self, job: str) -> None:
        """Answer the waiting questions, too."""
        self.records.forget(job)
        _, answers = self._reads.pop(job, (0, []))
        for answer in answers:
            answer()


@dataclass(eq=False, repr=False)
class JobKnowledge:
    """Describes jobs from what this peer has itself.

    Args:
        admission: It knows the jobs that wait for their turn.
        pairs: It knows why a job does not continue on one of two peers.
        locks: It knows which jobs use a lock, or wait for one.
        has_single_copies: It tells whether a job reads a block that fewer than two peers hold.
    """

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _leading: JobLeading
    _finals: FinalRecords
    _admission: JobAdmission
    _pairs: JobPairs
    _locks: JobLocks
    _has_single_copies: Callable[[str], bool]

    def chosen(self, job: str) -> JobRecord | None:
        """Return a job's record if this peer leads the job or knows its end."""
        leader = self._leading.get(job)
        return leader.record if leader is not None else self._finals.get(job)

    def view(self, job: str) -> q.JobView | None:
        """A job as this peer knows it."""
        group = self._registers.group(JOB_KEY + job)
        epoch = group.place.epoch if group is not None else 0
        shown = partial(view_of, members=self._members(job), epoch=epoch)
        leader = self._leading.get(job)
        if leader is not None:
            # A job whose record cannot be written is waiting, even before that counts as a stall.
            waits = self._quorum_unheard(job)
            if leader.lacks_quorum:
                waits = self._lacks_quorum(job, leader.waiting_for)
            elif leader.record.absent and self._locks.is_wanted_in_vain(job):
                absent = ", ".join(leader.record.absent)
                waits = quorum_lost(job, f"task.lock waits for {{{absent}}}, which may run this job too")
            elif waits == MOVES and self._locks.is_wanted_in_vain(job):
                waits = RIVAL
            elif waits == MOVES and self._table.stalled.get(job):
                waits = Condition.STALLED, self._table.stalled[job]
            plan = self._table.plan(job)
            status, running = leader.progress.task_status, leader.progress.running
            view = shown(leader.shown_record, plan, waits=waits, task_status=status, running=running)
            if not leader.has_ended:
                view = replace(view, why_idle=leader.progress.why_idle, divided=leader.progress.divided)
                view = with_stage_share(view, leader.shown_record, plan)
            is_resubmitted = plan is not None and plan.is_carrier  # by its script, which holds the calls
            risk = "" if leader.has_ended or is_resubmitted or group is None else self._risk(leader, group)
            return replace(view, risk=risk, uses_locks=view.uses_locks or self._locks.is_wanted(job))
        if (final := self._finals.get(job)) is not None:
            return shown(final, self._table.plan(job))
        vote = self._registers.acceptor.get(JOB_KEY + job)
        if vote is None or not any(member.node == self._context.me for member in vote.record.members):
            return None
        record = self._table.record_in(vote.record)
        waits = self._quorum_unheard(job)
        if waits == MOVES and self._admission.is_queued(job):
            waits = QUEUED
        return shown(record, self._table.plan(job), waits=waits, is_fresh=False)

    def _members(self, job: str) -> tuple[NodeId, ...]:
        group = self._registers.job_group(job)
        return nodes_of(group.members) if group is not None else ()

    def _risk(self, leader: Leader, group: Group) -> str:
        """Say why a job that we lead might not survive the loss of another peer; "" if it would."""
        job = leader.record.job
        view = self._context.view
        heard = sum(is_present(one, view) and one.node not in view.silent for one in group.members)
        if heard == len(group.members) == 2:
            if obstacle := self._pairs.why_not_alone(job):
                return obstacle
        elif heard <= majority(group.members):
            keepers = len(group.members)
            verb = "answers" if heard == 1 else "answer"
            return f"only {heard} of its {keepers} record keepers {verb}" if keepers > 1 else ALONE
        if self._has_single_copies(job):
            return "a part of its input has only one copy"
        return "copies of its outputs are still being made" if leader.lacks_copies else ""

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
        return self._lacks_quorum(job, f"waiting for a quorum: {{{', '.join(missing)}}} do not answer")

    def _lacks_quorum(self, job: str, text: str) -> Waits:
        obstacle = self._pairs.why_not_alone(job)
        if obstacle == "":
            return Condition.QUORUM_LOST, f"{text}; it continues on one peer if the other stays away"
        return quorum_lost(job, f"{text} ({obstacle})" if obstacle else text)

    def hearsay(self, job: str) -> q.JobView | None:
        """Return the view of a job for which this peer has only the spec, and no record keeper is present.

        There may be a single keeper if the ring was small when the job was submitted.
        """
        if self._table.is_gone(job) or self._table.plan(job) is None:
            return None
        unread = JobRecord(job=job, spec_digest="", born_at_s=0.0)
        waits = quorum_lost(job, NOBODY_ANSWERS)
        return view_of(unread, self._table.plan(job), members=(), epoch=0, waits=waits, is_fresh=False)

    def rows(self, prefix: str) -> list[q.JobRow]:
        """Return the jobs that this peer knows, `MAX_ROWS` at most; their ids begin with `prefix`."""
        rows: list[q.JobRow] = []
        for key in self._registers.acceptor:
            job = key.removeprefix(JOB_KEY)
            if key == job or not job.startswith(prefix) or len(rows) >= MAX_ROWS:
                continue
            if self._finals.records.row(job) is not None:
                continue  # listed below, from its summary
            leader = self._leading.get(job)
            record = self.chosen(job) if leader is None else leader.shown_record
            is_fresh = record is not None
            if record is None:
                vote = self._registers.acceptor.get(key)
                if vote is None or not vote.record.payload:
                    continue
                record = self._table.record_in(vote.record)
            condition = Condition.NONE if record.status.is_final else self._quorum_unheard(job)[0]
            if condition is Condition.NONE and self._admission.is_queued(job):
                condition = Condition.QUEUED
            plan = self._table.plan(job)
            rows.append(row_of(record, plan, self._members(job), is_fresh=is_fresh, condition=condition))
        for row in self._finals.records.newest_rows(prefix, MAX_ROWS - len(rows)):
            plan = self._table.plan(row.job)
            named = replace(row, name=plan.name, is_carrier=plan.is_carrier) if plan else row
            may_reuse = plan is not None and plan.reuse is not None
            rows.append(replace(named, members=self._members(row.job), may_reuse=may_reuse))
        return rows + self._hearsay_rows(prefix, {row.job for row in rows})[: MAX_ROWS - len(rows)]

    def _hearsay_rows(self, prefix: str, kept: set[str]) -> list[q.JobRow]:
        """Return the jobs of which this peer has only the spec; any keeper's row outranks these.

        A refused submission leaves a spec too, so a full listing has only jobs whose leader was heard.
        """
        known = self._table.stored_jobs() if prefix else self._table.heard
        return [
            row_of(unread, plan, (), is_fresh=False, condition=Condition.QUORUM_LOST)
            for job in known
            if job.startswith(prefix) and job not in kept and (plan := self._table.plan(job)) is not None
            for unread in [JobRecord(job=job, spec_digest="", born_at_s=0.0)]
        ]
