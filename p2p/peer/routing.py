"""Routes what clients, peers, child processes and registers say to the parts of a peer's engine.

Theory
------
Messages are routed by type. Messages about a job that has expired here are not delivered, since they would
resurrect it. The sender of a leader's message is recorded (`p2p.engine.table.Heard`), so that queries about
the job can be directed to it.

Register events are routed by key: "job/ID" is a job's record, and "locks/ID" its named locks.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, assert_never, get_args

from mapreduce.failpoints import on_hearing
from mapreduce.protocol import messages as m
from mapreduce.protocol.locking import HasLocks, WantLocks
from mapreduce.worker.worker import Worker
from membership.consensus import effects as reg
from membership.consensus.messages import AskHearing, Prepare, RegisterMessage
from membership.view import NodeId
from p2p.answers.queries import Gatherings, JobList, ResultParts
from p2p.answers.watches import JobWatches
from p2p.engine.arrivals import JobArrivals
from p2p.engine.context import Context
from p2p.engine.queue import EffectQueue
from p2p.engine.registers import JobRegisters
from p2p.engine.service import Origin
from p2p.engine.table import Heard, JobTable
from p2p.files.service import RingFiles
from p2p.files.task_inputs import RingInputs
from p2p.jobs.admission import JobAdmission
from p2p.jobs.faults import JobFaults
from p2p.jobs.knowledge import FinalRecords, JobKnowledge
from p2p.jobs.leading import JobLeading
from p2p.jobs.lifetimes import JobLifetimes
from p2p.jobs.locks import JobLocks
from p2p.jobs.outcomes import JobOutcomes
from p2p.jobs.restarts import JobRestarts
from p2p.jobs.results import ResultKeeper
from p2p.jobs.submissions import JobIntake
from p2p.jobs.vetting import JobVetting
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY, LOCK_KEY
from p2p.messages.results import TimeIsOver
from p2p.messages.ring import ClockIs
from p2p.tasks import runner as t
from p2p.traces.keeper import TraceKeeper
from p2p.transfers.bulk import Bulk
from p2p.transfers.inbound import Answer, NotReadable, Received, Stored
from p2p.transfers.outgoing import Transfers
from p2p.transport.interface import Connection

__all__ = ["HANDLES", "MessageRouter"]

Request = (
    q.Upload
    | q.Submit
    | q.Follow
    | q.AskParts
    | q.ReadPart
    | q.FindPart
    | q.AskJobs
    | q.CancelJob
    | q.AskLogs
)
OtherMessage = (
    Answer
    | iq.FetchSegment
    | iq.NotHeld
    | iq.Vet
    | iq.Vetted
    | iq.ReadJob
    | iq.JobRead
    | iq.ReadParts
    | iq.PartsRead
    | iq.FindJobs
    | iq.JobsFound
    | iq.EndJob
    | ClockIs
)

_REGISTER_MESSAGES = frozenset(get_args(RegisterMessage))
_TO_WORKER = frozenset(get_args(m.ToWorker))
_TO_LEADER = frozenset(get_args(m.ToLeader))
_FROM_CLIENTS = frozenset(get_args(Request))
_OF_CANDIDATES = frozenset((AskHearing, Prepare))
_LOCKS = frozenset((WantLocks, HasLocks))

HANDLES = frozenset(get_args(OtherMessage)).union(
    _REGISTER_MESSAGES,
    _TO_WORKER,
    _TO_LEADER,
    _FROM_CLIENTS,
    _LOCKS,
    RingFiles.handles,
    ResultKeeper.handles,
    JobRestarts.handles,
    TraceKeeper.handles,
)
"""All that `JobService` takes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MessageRouter:
    """Routes messages and events. `clock_said` receives other peers' clock readings."""

    context: Context
    table: JobTable
    queue: EffectQueue
    registers: JobRegisters
    bulk: Bulk
    transfers: Transfers
    worker: Worker
    leading: JobLeading
    locks: JobLocks
    lifetimes: JobLifetimes
    arrivals: JobArrivals
    finals: FinalRecords
    results: ResultKeeper
    ring_files: RingFiles
    intake: JobIntake
    vetting: JobVetting
    restarts: JobRestarts
    admission: JobAdmission
    outcomes: JobOutcomes
    faults: JobFaults
    runner: t.TaskRunner
    ring_inputs: RingInputs
    traces: TraceKeeper
    knowledge: JobKnowledge
    watches: JobWatches
    gatherings: Gatherings
    job_list: JobList
    parts: ResultParts
    clock_said: Callable[[ClockIs, NodeId, float], None]

    def receive(self, message: Any, origin: Origin, now: float) -> None:
        """Take a message of `HANDLES` from the network."""
        kind = type(message)
        if kind in _FROM_CLIENTS:
            if origin.connection is not None:
                try:
                    self._serve(message, origin.node, origin.connection, now)
                except Exception as error:
                    self.faults.question_failed(error, message, origin.connection)
        elif kind in RingFiles.handles:
            self.ring_files.receive(message, origin, now)
        elif kind in TraceKeeper.handles:
            self.traces.receive(message, origin, now)
        elif kind in JobRestarts.handles:
            self.restarts.receive(message, origin, now)
        else:
            self.hear(message, origin.node, now)

    # ---- clients -------------------------------------------------------------------------------------------

    def _serve(self, request: Request, client: NodeId, connection: Connection, now: float) -> None:
        answer = self.context.answer
        match request:
            case q.Upload():
                answer(connection, self.intake.uploads.take(request, now))
            case q.Submit():
                self.intake.submit(request, connection, now)
            case q.Follow():
                self.watches.follow(request, client, connection, now)
            case q.AskParts():
                self.parts.ask_holders(request, connection, now)
            case q.ReadPart():
                answer(connection, self.parts.read(request))
            case q.FindPart():
                answer(connection, self.parts.locate(request))
            case q.AskJobs():
                self.job_list.ask(request, connection, now)
            case q.CancelJob():
                self.watches.cancel(request, client, connection, now)
            case q.AskLogs(number=number, job=job):
                answer(connection, q.LogsAre(number=number, node=self.context.me, text=self.runner.log(job)))
            case _:
                assert_never(request)

    # ---- peers ---------------------------------------------------------------------------------------------

    def hear(self, message: Any, sender: NodeId, now: float) -> None:
        """Take a message of a peer, this one or another, to the machine that it is for."""
        kind = type(message)
        on_hearing(message)
        if kind in _REGISTER_MESSAGES:
            job = message.key.removeprefix(JOB_KEY).removeprefix(LOCK_KEY)
            if not self.table.is_gone(job):
                if message.key.startswith(LOCK_KEY) and self.worker.fate_of(job) is not None:
                    return  # our votes on its locks are forgotten, so we would help to issue a token twice
                self.registers.receive(message, sender, now)
            elif kind in _OF_CANDIDATES and sender != self.context.me:
                self.context.say(sender, TimeIsOver(job=job))
        elif kind in _TO_WORKER:
            self._hear_leader(message, sender, now)
        elif kind in _TO_LEADER:
            self._hear_worker(message, sender, now)
        elif kind in _LOCKS:
            self.locks.hear(message, sender, now)
        elif kind in RingFiles.handles:
            self.ring_files.on_peer(message, sender, now)
        elif kind in ResultKeeper.handles:
            self.results.hear(message, sender, now)
        else:
            self._hear_other(message, sender, now)

    def _hear_leader(self, message: m.ToWorker, sender: NodeId, now: float) -> None:
        job = message.job
        if self.table.is_gone(job):
            return
        if isinstance(message, m.Beat | m.Offer):
            known = self.table.heard.get(job)
            members = message.members if isinstance(message, m.Offer) else known.members if known else ()
            self.table.heard[job] = Heard(sender, members, message.spec_digest)
            self.lifetimes.goes_on(job)
        self.queue.perform(self.worker.receive(message, sender, now))

    def _hear_worker(self, message: m.ToLeader, sender: NodeId, now: float) -> None:
        leader = self.leading.get(message.job)
        if leader is not None:
            self.queue.perform(leader.receive(message, sender, now))
        elif isinstance(message, m.AskFate):
            self.outcomes.tell(message.job, sender, now)

    def _hear_other(self, message: OtherMessage, sender: NodeId, now: float) -> None:
        match message:
            case Received() | NotReadable() | Stored():
                self.transfers.ended(self.bulk.receive(message, sender, now), now)
            case iq.FetchSegment():
                self.arrivals.serve(message, sender, now)
            case iq.NotHeld():
                self.arrivals.on_not_held(message, sender, now)
            case iq.Vet():
                self.vetting.vet(message, sender, now)
            case iq.Vetted():
                self.intake.on_vetted(message, sender, now)
            case iq.ReadParts():
                self.parts.tell_peer(message, sender, now)
            case iq.ReadJob():
                self.knowledge.tell_peer(message, sender, now)
            case iq.JobRead():
                self.watches.on_read(message, sender, now)
            case iq.FindJobs():
                self.job_list.tell_peer(message, sender)
            case iq.JobsFound() | iq.PartsRead():
                self.gatherings.on_reply(message, sender, now)
            case iq.EndJob():
                self._end_job(message, sender, now)
            case ClockIs():
                self.clock_said(message, sender, now)

    def _end_job(self, message: iq.EndJob, sender: NodeId, now: float) -> None:
        leader = self.leading.get(message.job)
        if leader is not None and message.reason:
            self.faults.end(message.job, message.reason, sender, now)
        elif leader is not None:
            self.queue.perform(leader.cancel(message.by, now))
        else:
            self.admission.hurry(message.job, now, cancelled_by=None if message.reason else message.by)

    # ---- child processes -----------------------------------------------------------------------------------

    def on_child(self, event: t.RunnerEvent, now: float) -> None:
        """A child has news of its attempt, or of a job that it looked at."""
        match event:
            case t.TaskFinished(job=job, attempt=attempt, output=output):
                self.locks.attempt_ended(job, attempt, now)
                self.queue.perform(self.worker.on_task_done(job, attempt, output, now))
            case t.TaskFailed(job=job, attempt=attempt, failure=failure, missing=missing):
                self.locks.attempt_ended(job, attempt, now)
                self.queue.perform(self.worker.on_task_failed(job, attempt, failure, now, missing=missing))
            case t.LockAsked():
                self.locks.asked(event, now)
            case t.InputLacks(task=task, offset=offset):
                self.ring_inputs.lacks(task, offset, now)
            case t.Status(job=job, text=text):
                self.worker.on_task_status(job, text[:1024])
            case t.Checked(job=job, error=error):
                self.vetting.checked(job, error)
            case _:
                assert_never(event)

    # ---- news of registers ---------------------------------------------------------------------------------

    def on_vote_saved(self, key: str, now: float) -> None:
        """This peer's vote is on disk; a job's first one puts it into the queue."""
        self.lifetimes.vote_saved(key, now)
        self.admission.vote_saved(key, now)

    def on_job_moved(self, job: str, now: float) -> None:
        """The record of a job that this peer leads has changed."""
        self.traces.job_moved(job, now)
        self.watches.job_moved(job, now)
        self.admission.look_soon(now)  # the job may have ended

    def on_register(self, event: reg.RegisterEvent, now: float) -> None:
        """A register of this peer's has news."""
        if _key_of(event).startswith(LOCK_KEY):
            self.locks.on_register(event, now)
            return
        match event:
            case reg.Founded(group=group):
                self.intake.founded(group)
                self.restarts.founded(group)
            case reg.Committed():
                self._committed(event, now)
            case reg.Abandoned(key=key, proposals=numbers):
                self.finals.on_abandoned(key.removeprefix(JOB_KEY), numbers)
                self.locks.naming_failed(key.removeprefix(JOB_KEY), numbers)
            case reg.Refused(key=key, proposal=number):
                self.leading.on_register(event, now)
                self.locks.naming_failed(key.removeprefix(JOB_KEY), (number,))
            case reg.Leads() | reg.Outbid() | reg.GroupChanged() | reg.QuorumLost() | reg.QuorumRegained():
                self.leading.on_register(event, now)
            case reg.LeaderHeard():
                pass  # its beats tell the worker
            case _:
                assert_never(event)

    def _committed(self, event: reg.Committed, now: float) -> None:
        job, record = event.key.removeprefix(JOB_KEY), self.table.record_in(event.record)
        # Remember a leader's last commit as if it had been read, since a later read may lack a quorum.
        if self.leading.on_committed(event, now) or not self.locks.on_read(job, event.proposal, record, now):
            self.finals.on_read(job, event.proposal, record)


def _key_of(event: reg.RegisterEvent) -> str:
    return event.group.key if isinstance(event, reg.Founded | reg.GroupChanged) else event.key
