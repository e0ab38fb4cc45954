"""Restarts, at an operator's request, a job whose record has permanently lost its quorum.

Theory
------
A small group of peers keeps a job's record (`membership.consensus.register`). If a majority of their disks is
lost, the record cannot be written, not even to cancel the job. The ring cannot distinguish such a loss from a
long absence, so an operator must decide: `ringreduce restart JOB`. The peer that gets the request

=======  ===========================================================================================
asks     every peer on the ring for its vote: the record that it last accepted, if any (`AskVote`)
decides  when all have answered: is there a quorum after all, what is left (`restart_votes.find`)
founds   the next generation of the job's register, with peers that are here
=======  ===========================================================================================

*What it begins with.*  The newest remaining record, by generation, epoch and ballot. Any record that was ever
accepted comes from a chosen one by one batch of changes, so it is a whole state of the job: its winners have
their outputs, its counters count each winner once.  It may be older than what was chosen last, and then some
tasks run again.  It may name outputs that were dropped since; the next leader finds them missing, as after
any loss, and has them made again.  If no record is left, the job begins from its spec.

*What the lost generation can still do.* Generations and epochs are ordered. An acceptor that learns of a
later one stops serving earlier ones (`membership.consensus.acceptor`). So a returning keeper retires as soon
as it learns of the new group, from any member or from the leader, which notifies all peers once a second
(`p2p.jobs.groups.tell_leavers`). Workers obey the highest ballot, which leaps ahead with each generation, and
drop their old attempts (`mapreduce.engines.protocol.generations`).

*If the operator was wrong*, and a majority of the old keepers is alive, cut off from here, then both sides
run the job until they meet, and each may end it.  Each answer is a whole result of the job: the same bytes,
if its code is deterministic.  A client may hear that the job is COMMITTED from one side and that it runs, has
failed or was cancelled from the other.  When they meet, the new generation wins.

*Concurrent restarts.* A peer reserves its vote for one restarting peer for `HOLD_S`, and names that peer to
any other. A restart needs the votes of all members, so at most one succeeds on a connected ring. Partitioned
restarts found generations with different numbers, and the higher one wins.

Nothing else needs to know of the restart: clients follow the job by its id, lock tokens keep growing
(`membership.consensus.locks`), and the new record locates the result.

Reads specs.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from math import inf
from typing import Any

from msgspec.structs import replace

from mapreduce.engines.protocol.generations import MAX_GENERATION, next_generation, restarted
from mapreduce.engines.protocol.outcome import EventRecord
from mapreduce.engines.protocol.record import born
from mapreduce.engines.ring.worker.worker import Worker
from membership.bounds import NodeId
from membership.consensus.register import Group, Record
from p2p.core.context import Context
from p2p.core.part import JobPart
from p2p.core.registers import JobRegisters
from p2p.core.service import Origin
from p2p.core.table import JobTable
from p2p.jobs.groups import first_group
from p2p.jobs.recovery.restart_votes import AskVote, Left, Refusal, VoteIs, find
from p2p.jobs.results.result_records import ResultRecords
from p2p.jobs.submitting.vetting import stored_spec
from p2p.messages.keys import JOB_KEY, nodes_of
from p2p.messages.restarts import JobRestarted, RestartJob
from p2p.messages.specs import spec_digest
from p2p.storage.store import Store
from p2p.transport.interface import Connection

AGAIN_S = 1.0
ANSWER_LIMIT_S = 8.0
FOUND_LIMIT_S = 10.0
HOLD_S = 10.0  # longer than the wait for votes, so that no decision uses a vote reserved for another peer
MAX_CLIENTS = 16
MAX_RESTARTS = 64


@dataclass(slots=True)
class _Restart:
    """A restart under way; `answer` is set once the new generation is being founded."""

    number: int
    until: float
    ask_at: float
    clients: list[tuple[Connection, int]] = field(default_factory=list)
    votes: dict[NodeId, VoteIs] = field(default_factory=dict)
    answer: JobRestarted | None = None


@dataclass(eq=False, repr=False)
class JobRestarts(JobPart):
    """Restarts that one peer was asked for, and its answers to others.

    Args:
        store: It holds the specs.
        worker: It knows which jobs have ended.
        rng: It is the only source of randomness.
    """

    handles = frozenset((RestartJob, AskVote, VoteIs))

    _context: Context
    _table: JobTable
    _registers: JobRegisters
    _store: Store
    _worker: Worker
    _records: ResultRecords
    _rng: random.Random

    def __post_init__(self) -> None:
        self._restarts: dict[str, _Restart] = {}
        # the peer that has reserved our vote, and until when
        self._held: dict[str, tuple[NodeId, float]] = {}

    def receive(self, message: Any, origin: Origin, now: float) -> None:
        """Take a message about restarts."""
        match message:
            case RestartJob(number=number, job=job):
                if origin.connection is not None:
                    self._begin(job, (origin.connection, number), now)
            case AskVote():
                self._context.send(origin.node, self._vote(message, origin.node, now))
            case VoteIs(job=job):
                restart = self._restarts.get(job)
                if restart is not None and restart.number == message.number and restart.answer is None:
                    restart.votes[origin.node] = message
                    self._go_on(job, restart, now)

    # ---- the peer that restarts a job ----------------------------------------------------------------------

    def _begin(self, job: str, client: tuple[Connection, int], now: float) -> None:
        restart = self._restarts.get(job)
        if restart is None:
            if len(self._restarts) >= MAX_RESTARTS:
                text = f"this peer is restarting {MAX_RESTARTS} other jobs: try again later"
                self._context.answer(client[0], JobRestarted(number=client[1], reason="busy", text=text))
                return
            number = self._context.fresh_number()
            restart = self._restarts[job] = _Restart(number, until=now + ANSWER_LIMIT_S, ask_at=now)
            own = self._vote(AskVote(number=number, job=job), self._context.me, now)
            restart.votes[self._context.me] = own
        restart.clients.append(client)
        del restart.clients[:-MAX_CLIENTS]
        self._go_on(job, restart, now)

    def _go_on(self, job: str, restart: _Restart, now: float) -> None:
        if restart.answer is not None:
            if now >= restart.until:
                text = "the peers that should keep its record do not answer; the job continues when they do"
                self._end(job, replace(restart.answer, reason="silent", text=text))
            return
        silent = sorted(self._context.member_ids().difference(restart.votes))
        if not silent or any(vote.busy_with for vote in restart.votes.values()):
            self._decide(job, restart, now)
        elif now >= restart.until:
            text = f"peers {', '.join(silent)} do not answer: try again when they do"
            self._end(job, JobRestarted(number=0, reason="silent", text=text))
        elif now >= restart.ask_at:
            restart.ask_at = now + AGAIN_S
            for node in silent:
                self._context.send(node, AskVote(number=restart.number, job=job))

    def _decide(self, job: str, restart: _Restart, now: float) -> None:
        here = self._context.member_ids()
        votes = {node: vote for node, vote in restart.votes.items() if node in here}
        running = [vote.record for vote in votes.values() if vote.record and not vote.record.terminal]
        absent = {node for record in running for node in self._table.record_in(record).absent}
        left = find(votes, sorted(absent - here))
        if isinstance(left, Refusal):
            self._end(job, JobRestarted(number=0, reason=left.reason, text=left.text))
            return
        generation = next_generation(left.highest, self._rng)
        if generation >= MAX_GENERATION:
            text = "it was restarted too often: submit it again"
            self._end(job, JobRestarted(number=0, reason="ended", text=text))
            return
        plan = self._table.plan(job)
        replicas = plan.replicas if plan is not None else max(1, (left.keepers + 1) // 2)
        members = first_group(job, replicas, self._context.view, here, self._context.absent_voters())
        first = self._first_record(job, left, generation, now)
        payload = self._table.packed(first)
        terminal = first.status.is_final
        record = Record(generation=generation, epoch=0, members=members, terminal=terminal, payload=payload)
        text = "it continues from the newest record that is left" if left.record else "it begins anew"
        restart.answer = JobRestarted(number=0, text=text, lost=left.lost, members=nodes_of(members))
        restart.until = now + FOUND_LIMIT_S
        self._context.log(f"restarts job {job[:12]} without {', '.join(left.lost)}: {text}")
        self._registers.found(JOB_KEY + job, record, now)

    def _first_record(self, job: str, left: Left, generation: int, now: float) -> Any:
        wall_s = now + self._context.clock.offset_s
        newest = self._table.record_in(left.record) if left.record else born(job, left.spec_digest, wall_s)
        text = f"restarted by its operator without {', '.join(left.lost) or 'its record'}"
        return restarted(
            newest, generation, EventRecord(at_s=wall_s, kind="restart", node=self._context.me, text=text)
        )

    def founded(self, group: Group) -> None:
        """A majority holds the first record of a job's register: of a later generation, if it is ours."""
        job = group.key.removeprefix(JOB_KEY)
        restart = self._restarts.get(job)
        if restart is None or restart.answer is None:
            return
        nodes = nodes_of(group.members)
        for node in sorted(self._context.member_ids().difference(nodes)):
            self._context.send(node, group)
        self._end(job, replace(restart.answer, members=nodes))

    def _end(self, job: str, answer: JobRestarted) -> None:
        for connection, number in self._restarts.pop(job).clients:
            self._context.answer(connection, replace(answer, number=number))

    # ---- the peers that are asked --------------------------------------------------------------------------

    def _vote(self, ask: AskVote, asker: NodeId, now: float) -> VoteIs:
        """Return our vote, and reserve it for the asking peer for a while."""
        job = ask.job
        me = self._registers.me
        holder, until = self._held.get(job, (asker, now))
        if holder != asker and now < until:
            return VoteIs(number=ask.number, job=job, acceptor=me, busy_with=holder)
        self._held[job] = asker, now + HOLD_S
        vote = self._registers.acceptor.get(JOB_KEY + job)
        record = vote.record if vote is not None and me in vote.record.members else None
        heard = self._table.heard.get(job)
        known = VoteIs(
            number=ask.number,
            job=job,
            acceptor=me,
            group=self._registers.job_group(job),
            record=record,
            ballot=max(self._worker.ballot_of(job), self._table.record_in(record).ballot if record else 0),
            keepers=heard.members if heard is not None else (),
            has_ended=self._table.is_gone(job) or self._worker.fate_of(job) is not None,
            spec_digest=spec_digest(spec) if (spec := stored_spec(self._store, job)) else "",
            has_final_record=bool(self._records.stored_number(job)),
        )
        return known if vote is None or record is None else replace(known, accepted=vote.accepted)

    # ---- time ----------------------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        """Ask again, or give up."""
        for job, restart in list(self._restarts.items()):
            self._go_on(job, restart, now)
        for job in [job for job, (_, until) in self._held.items() if until <= now]:
            del self._held[job]

    def next_deadline(self) -> float:
        """When to be ticked again."""
        due = [restart.until for restart in self._restarts.values()]
        due += [restart.ask_at for restart in self._restarts.values() if restart.answer is None]
        return min(due, default=inf)
