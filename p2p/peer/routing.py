"""Routes job messages and register events to the parts of a peer's engine.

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
from p2p.answers.answers import JobAnswers
from p2p.engine.arrivals import JobArrivals
from p2p.engine.context import Context
from p2p.engine.queue import EffectQueue
from p2p.engine.registers import JobRegisters
from p2p.engine.table import Heard, JobTable
from p2p.files.service import RingFiles
from p2p.jobs.finals import FinalRecords
from p2p.jobs.leading import JobLeading
from p2p.jobs.lifetimes import JobLifetimes
from p2p.jobs.locks import JobLocks
from p2p.jobs.restarts import JobRestarts
from p2p.jobs.results import ResultKeeper
from p2p.jobs.vetting import JobVetting
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY, LOCK_KEY
from p2p.messages.results import TimeIsOver
from p2p.messages.ring import ClockIs
from p2p.transfers.bulk import Bulk
from p2p.transfers.inbound import Answer, NotReadable, Received, Stored
from p2p.transfers.outgoing import Transfers

__all__ = ["FROM_CLIENTS", "HANDLES", "MessageRouter"]

_REGISTER_MESSAGES = frozenset(get_args(RegisterMessage))
_TO_WORKER = frozenset(get_args(m.ToWorker))
_TO_LEADER = frozenset(get_args(m.ToLeader))
FROM_CLIENTS = frozenset(
    (q.Upload, q.Submit, q.AskJobs, q.Follow, q.AskParts, q.ReadPart, q.FindPart, q.CancelJob, q.AskLogs)
)
_AMONG_PEERS = frozenset(
    (iq.FindJobs, iq.JobsFound, iq.ReadJob, iq.JobRead, iq.ReadParts, iq.PartsRead, iq.EndJob)
)
_OF_CANDIDATES = frozenset((AskHearing, Prepare))
_LOCKS = frozenset((WantLocks, HasLocks))
_OF_TRANSFERS = frozenset(get_args(Answer))
_OWN = frozenset((iq.Vet, iq.Vetted, iq.FetchSegment, iq.NotHeld, ClockIs))

HANDLES = (
    _REGISTER_MESSAGES
    | _TO_WORKER
    | _TO_LEADER
    | FROM_CLIENTS
    | _AMONG_PEERS
    | _LOCKS
    | _OF_TRANSFERS
    | _OWN
    | RingFiles.handles
    | ResultKeeper.handles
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
    vetting: JobVetting
    restarts: JobRestarts
    answers: JobAnswers
    clock_said: Callable[[ClockIs, NodeId, float], None]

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
        elif kind in _AMONG_PEERS:
            self.answers.on_peer(message, sender, now)
        elif kind in _LOCKS:
            self.locks.hear(message, sender, now)
        elif kind in RingFiles.handles:
            self.ring_files.on_peer(message, sender, now)
        elif kind in ResultKeeper.handles:
            self.results.hear(message, sender, now)
        else:
            self._hear_own(message, sender, now)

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
            self.answers.tell_fate(message.job, sender, now)

    def _hear_own(self, message: Any, sender: NodeId, now: float) -> None:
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
                self.vetting.on_vetted(message, sender, now)
            case ClockIs():
                self.clock_said(message, sender, now)

    # ---- news of registers ---------------------------------------------------------------------------------

    def on_register(self, event: reg.RegisterEvent, now: float) -> None:
        """A register of this peer's has news."""
        if _key_of(event).startswith(LOCK_KEY):
            self.locks.on_register(event, now)
            return
        match event:
            case reg.Founded(group=group):
                self.vetting.founded(group)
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
