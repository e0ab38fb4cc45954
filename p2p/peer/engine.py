"""Everything about jobs on one peer: leaders, the worker, registers, children, store and transfers, composed.

Theory
------
The machines are pure and know nothing of each other; this is where the effects of one become the inputs of
another.  Effects are performed strictly in order, from one queue: what an effect gives rise to is performed
behind all that was there before it.  So within the list that a machine returned a `Save` is on disk before
the `SendTo` behind it leaves.  Messages to this very peer take the same way, without the wire.

`p2p.peer.routing` takes each message to its part, and `p2p.peer.effects` performs what leaders and the worker
want. The parts are in `p2p.engine`, `p2p.jobs`, `p2p.answers`, `p2p.files` and `p2p.traces`.

Each part names in its constructor what it uses.  What all of them may want to hear (time, peers that are
gone, jobs that end) is in `p2p.engine.part`, and this service loops over them.

*The life of a job here.*  Its spec arrives when it is vetted; its register when this peer is a member of its
group; a beat when somebody leads it.  It ends with `DropJob`, after which the result and the terminal record
stay for their time to live.  What is never heard of again goes too, see `p2p.jobs.lifetimes`.

Performs effects: files, processes.
"""

from __future__ import annotations

# ruff: noqa: PLW0108 - a lambda looks up a part that does not exist yet when it is made
import random
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Any

from mapreduce.copies.placement import can_hold
from mapreduce.protocol.config import JobsConfig
from mapreduce.protocol.record import Failure
from mapreduce.traces.archive import Archive
from mapreduce.worker.worker import Worker
from membership.consensus.config import RegisterConfig
from membership.swim.effects import Event, MemberDied, MemberLeft
from membership.swim.swim import Swim
from membership.view import NodeId
from p2p.answers.queries import Gatherings, JobList, ResultParts
from p2p.answers.watches import JobWatches
from p2p.engine.arrivals import JobArrivals
from p2p.engine.context import Context
from p2p.engine.part import JobPart
from p2p.engine.queue import EffectQueue
from p2p.engine.registers import JobRegisters
from p2p.engine.ring_clock import RingClock
from p2p.engine.service import Effect, LeftHere, Origin
from p2p.engine.table import JobTable
from p2p.files.name_files import NameFiles
from p2p.files.service import RingFiles
from p2p.files.task_inputs import RingInputs
from p2p.jobs.admission import JobAdmission
from p2p.jobs.faults import JobFaults
from p2p.jobs.groups import is_needed
from p2p.jobs.knowledge import FinalRecords, JobKnowledge
from p2p.jobs.leading import JobLeading
from p2p.jobs.lifetimes import JobLifetimes
from p2p.jobs.locks import JobLocks
from p2p.jobs.outcomes import JobOutcomes
from p2p.jobs.restarts import JobRestarts
from p2p.jobs.results import ResultKeeper
from p2p.jobs.submissions import JobIntake, Submissions
from p2p.jobs.vetting import JobVetting
from p2p.messages.ring import ClockIs
from p2p.peer.effects import EffectPerformer
from p2p.peer.routing import HANDLES, MessageRouter
from p2p.storage.job_files import JobFiles
from p2p.storage.segments import SPEC_STAGE
from p2p.storage.store import Store
from p2p.storage.votes import VoteStore
from p2p.tasks.runner import RunnerEvent, TaskRunner
from p2p.traces.keeper import TraceKeeper
from p2p.transfers.bulk import Bulk
from p2p.transfers.inbound import Answer, Stored
from p2p.transfers.outgoing import Transfers
from p2p.transport.addresses import host_of
from p2p.transport.interface import BulkArrival

__all__ = ["JobService", "OwnLimits"]

HOUSEKEEPING_S = 1.0
WARM_AFTER_S = 0.3


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnLimits:
    """What this peer gives to jobs.

    Attributes:
        slots: attempts at a time.
        memory_bytes: for each of them.
        short_circuits: peers on one machine read each other's outputs from disk.
    """

    slots: int
    memory_bytes: int
    short_circuits: bool = True


class JobService:
    """The engine of a peer (`p2p.engine.service.Engine`).

    Args:
        swim: our membership, which is only read.
        store: outputs on disk.
        votes: the acceptor's, on disk.
        files: the jobs' own files.
        limits: what we give to jobs.
        jobs: settings of leaders and workers.
        registers: settings of registers and elections.
        send_chunk: sends parts to a peer's bulk inbox; False if the link takes no more now.
        log: takes one line of text; must not block.
        warn: the same, for what somebody should look at; None: `log`.
        now: monotonic seconds.
        clock: the ring's time, as this peer knows it.
        names: of the ring's files, on disk; None: they are kept in memory only.
        stopwatch: seconds, to cut long work into turns; without it a turn does all there is.
        history: where traces of finished jobs are stored; None: only the last few are kept, in memory.

    Raises:
        OSError: the votes cannot be read.
    """

    handles = HANDLES

    def __init__(
        self,
        *,
        swim: Swim,
        store: Store,
        votes: VoteStore,
        files: JobFiles,
        limits: OwnLimits,
        jobs: JobsConfig,
        registers: RegisterConfig,
        send_chunk: Callable[[NodeId, Sequence[bytes]], bool],
        log: Callable[[str], None],
        now: float,
        clock: RingClock,
        names: NameFiles | None = None,
        warn: Callable[[str], None] | None = None,
        stopwatch: Callable[[], float] = float,
        history: Archive | None = None,
    ) -> None:
        self.me = swim.me.id
        self.swim = swim
        self.store = store
        self.files = files
        self.clock = clock
        self._parts: list[JobPart] = []
        self._queue = EffectQueue(
            perform=lambda effect, now: self._performer.perform(effect, now),
            caught=lambda error, subject, now: self.faults.caught(error, subject, now),
            stopwatch=stopwatch,
        )
        self.context = Context(swim, clock, log, self._hear_ourselves, warn)
        self.table = JobTable(store)
        self.runner = TaskRunner(
            me=self.me, slots=limits.slots, memory_bytes=limits.memory_bytes, files=files, store=store
        )
        self.bulk = Bulk(
            me=self.me,
            session=swim.me.session,
            store=store,
            send_chunk=send_chunk,
            refuse=self._refuse,
            is_beside=self._is_beside if limits.short_circuits else None,
        )
        self.transfers = Transfers(self.bulk)
        self.registers = JobRegisters(
            self.context,
            self.table,
            self._queue,
            votes,
            registers,
            now,
            send_early=self._send_early,
            saved=lambda key, now: self._router.on_vote_saved(key, now),
            told=lambda event, now: self._router.on_register(event, now),
        )
        self.worker = Worker(
            me=self.me, session=swim.me.session, slots=limits.slots, view=swim.view, config=jobs
        )
        self._compose(limits, jobs, names, history, now)
        self._perform_early: Callable[[Sequence[Effect], float], None] = self._perform_later
        self._view_version = -1
        self._refusing: frozenset[NodeId] = frozenset()
        self._next_housekeeping = now
        self._warm_at = now + WARM_AFTER_S
        self.warmth_is_wanted = True  # children that wait for work; otherwise they start with it
        self._ticked_at = now
        self._draining_since = inf

    def _compose(
        self,
        limits: OwnLimits,
        jobs: JobsConfig,
        names: NameFiles | None,
        history: Archive | None,
        now: float,
    ) -> None:
        """Make the parts, each from earlier ones; what one has to tell a later one it tells by a function."""
        context, table, queue, store = self.context, self.table, self._queue, self.store
        registers, worker, runner, transfers = self.registers, self.worker, self.runner, self.transfers
        session = self.swim.me.session
        self.arrivals = JobArrivals(context, table, store, self.files, self.bulk, transfers)
        self.leading = JobLeading(
            context,
            table,
            queue,
            registers,
            self.arrivals,
            jobs,
            keep_only=lambda job, digest: self.vetting.keep_only(job, digest),
            begun=lambda job, record, now: self.locks.lead(job, record, now),
            moved=lambda job, now: self._router.on_job_moved(job, now),
            proposing=lambda job, now: self.traces.share(job, now),
        )
        self.admission = JobAdmission(context, table, registers, self.leading)
        self.finals = FinalRecords(table, registers, worker, self.leading)
        self.lifetimes = JobLifetimes(
            context, table, queue, registers, store, runner, worker, self.arrivals, self._parts
        )
        self.ring_files = RingFiles(
            context,
            table,
            worker,
            store,
            transfers,
            self.bulk.repairs,
            names,
            random.Random(session),
            now=now,
        )
        blocks = self.ring_files.blocks
        self.results = ResultKeeper(
            context, table, store, transfers, registers, self.lifetimes, self.finals, blocks
        )
        self.lifetimes.remains = self.results
        self.ring_inputs = RingInputs(context, store, runner, self.arrivals, blocks, self._task_failed)
        self.locks = JobLocks(context, table, registers, runner, self.leading, jobs)
        knowledge = JobKnowledge(context, table, registers, self.leading, self.finals, self.admission)
        self.watches = JobWatches(context, table, queue, registers, self.leading, knowledge)
        gatherings = Gatherings(context)
        submissions = Submissions()
        self.vetting = JobVetting(
            context,
            table,
            registers,
            store,
            self.files,
            runner,
            self.arrivals,
            self.lifetimes,
            submissions.digest_of,
        )
        intake = JobIntake(
            context, table, registers, self.lifetimes, self.vetting, submissions, born=self.watches.learn
        )
        self.restarts = JobRestarts(
            context, table, registers, store, worker, random.Random(f"{self.me} {session}")
        )
        self.traces = TraceKeeper(context, table, registers, self.leading, self.finals, runner.logs, history)
        self.outcomes = JobOutcomes(context, table, registers, worker, self.lifetimes, self.finals)
        self.faults = JobFaults(
            context, table, registers, self.leading, self.lifetimes, tell_fate=self.outcomes.tell
        )
        self._parts += [
            *(self.leading, self.admission, self.arrivals, intake, self.vetting, self.finals),
            *(self.watches, gatherings),
            *(self.results, self.ring_files, self.ring_inputs, self.locks, self.faults, self.restarts),
            self.traces,
        ]
        self._router = MessageRouter(
            context=context,
            table=table,
            queue=queue,
            registers=registers,
            bulk=self.bulk,
            transfers=transfers,
            worker=worker,
            leading=self.leading,
            locks=self.locks,
            lifetimes=self.lifetimes,
            arrivals=self.arrivals,
            finals=self.finals,
            results=self.results,
            ring_files=self.ring_files,
            vetting=self.vetting,
            intake=intake,
            restarts=self.restarts,
            admission=self.admission,
            outcomes=self.outcomes,
            faults=self.faults,
            runner=runner,
            ring_inputs=self.ring_inputs,
            traces=self.traces,
            knowledge=knowledge,
            watches=self.watches,
            gatherings=gatherings,
            job_list=JobList(context, knowledge, gatherings),
            parts=ResultParts(
                context=context,
                table=table,
                knowledge=knowledge,
                finals=self.finals,
                results=self.results,
                store=store,
                gatherings=gatherings,
                keepers=self.watches.keepers,
                short_circuits=limits.short_circuits,
            ),
            clock_said=self._clock_said,
        )
        self._performer = EffectPerformer(
            context=context,
            table=table,
            queue=queue,
            store=store,
            runner=runner,
            transfers=transfers,
            worker=worker,
            leading=self.leading,
            locks=self.locks,
            lifetimes=self.lifetimes,
            arrivals=self.arrivals,
            ring_inputs=self.ring_inputs,
            results=self.results,
            vetting=self.vetting,
            watches=self.watches,
        )

    # ---- a service of the loop -----------------------------------------------------------------------------

    def start(self, now: float) -> Sequence[Effect]:
        """See `Service.start`."""
        self.registers.start(now)
        self.lifetimes.start(now)
        self.admission.start(now)
        self._look_around(now)
        return self._performed(now)

    def receive(self, message: Any, origin: Origin, now: float) -> Sequence[Effect]:
        """See `Service.receive`."""
        self._queue.guard(message, partial(self._router.receive, message, origin), now)
        return self._performed(now)

    def hear(self, event: Event, now: float) -> Sequence[Effect]:
        """See `Service.hear`."""
        if isinstance(event, MemberDied | MemberLeft):
            node = event.member.id
            self.transfers.ended(self.bulk.peer_is_gone(node), now)
            for part in self._parts:
                part.peer_is_gone(node, now)
        self._look_around(now)
        return self._performed(now)

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        self._ticked_at = now
        if self._view_version != self.swim.version:
            self._look_around(now)
        for tick in (self.registers.tick, self._tick_worker, self._tick_bulk):
            self._queue.guard(None, tick, now)
        for part in self._parts:
            self._queue.guard(None, part.tick, now)
        self.store.sweep()
        if now >= self._next_housekeeping:
            self._next_housekeeping = now + HOUSEKEEPING_S
            self._keep_house(now)
        if self.warmth_is_wanted and now >= self._warm_at:
            self._warm_at = now + WARM_AFTER_S if self.runner.warm() else inf
        return self._performed(now)

    def _tick_worker(self, now: float) -> None:
        if self.worker.next_deadline() <= now:
            self._queue.perform(self.worker.tick(now))

    def _tick_bulk(self, now: float) -> None:
        self.transfers.ended(self.bulk.tick(now), now)

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        due = min(
            self._next_housekeeping,
            self._ticked_at if self._queue.is_waiting or self.store.needs_sweeping else inf,
            self._warm_at if self.warmth_is_wanted else inf,
            self.registers.next_deadline(),
            self.worker.next_deadline(),
            self.bulk.next_deadline(self._ticked_at),
            *[part.next_deadline() for part in self._parts],
            self._ticked_at + self.runner.until_deadline(HOUSEKEEPING_S),
        )
        return max(due, self.faults.paused_until)

    def set_early(self, perform: Callable[[Sequence[Effect], float], None]) -> None:
        """See `Engine.set_early`."""
        self._perform_early = perform

    def pump(self, arrivals: Sequence[BulkArrival], now: float) -> Sequence[Effect]:
        """See `Engine.pump`."""
        # Of several chunks of a transfer, what is said of the last says it of those before it.
        answers: dict[tuple[NodeId, int, int], Answer] = {}
        said = [answer for arrival in arrivals for answer in self.bulk.inbound.take(arrival.parts, now)]
        said += self.bulk.copy(now)  # what was offered just now, too
        for node, answer in said:
            answers[node, answer.session, answer.transfer] = answer
        for (node, _, _), answer in answers.items():
            self.context.say(node, answer)
            if isinstance(answer, Stored) and not answer.reason:
                self.arrivals.something_arrived(now)
        for event in self._children_said(now):
            self._queue.guard(event, partial(self._router.on_child, event), now)
        if self._refusing != self.swim.refusing:  # more evidence about a suspect is no event
            self._look_around(now)
        return self._performed(now)

    def _children_said(self, now: float) -> Sequence[RunnerEvent]:
        try:
            return self.runner.pump()
        except Exception as error:
            self.faults.caught(error, None, now)
            return ()

    def _is_beside(self, node: NodeId) -> bool:
        """Whether a peer is on our machine: then it has our host."""
        member = self.swim.get(node)
        return member is not None and host_of(member.address) == host_of(self.swim.me.address)

    def _refuse(self, job: str, stage: int, sender: NodeId) -> str:
        """Say why an output is not taken from a peer, or "".

        A peer that was paused while its job ended keeps pushing outputs that nobody needs.
        """
        if self.table.is_gone(job):
            return "the job's time to live is over"
        over = self.worker.fate_of(job)
        if over is None:
            if stage >= 0 and not self.lifetimes.is_over(job):
                # Should nobody ever tell us of the job, somebody has to be asked what became of it.
                self.worker.on_stored(job, self._ticked_at, source=sender)
            return ""
        if stage in (SPEC_STAGE, over.keep_stage):
            return ""
        self.outcomes.tell(job, sender, self._ticked_at)
        return "the job is over"

    def counters(self) -> Mapping[str, int]:
        """See `Engine.counters`."""
        return {
            "tasks": sum(self.worker.held_count(job) for job in self.worker.jobs),
            "bytes_held": self.store.bytes_held,
            "damaged_segments": self.store.damaged,
            "block_copies_made": self.ring_files.blocks.copies_made,
            "result_copies_made": self.results.copies_made,
            "unexpected_errors": self.faults.count,
        }

    def drain(self, now: float) -> Sequence[Effect]:
        """See `Engine.drain`."""
        self._draining_since = now
        self._queue.guard(None, lambda now: self._queue.perform(self.worker.drain(now)), now)
        self.ring_files.drain(now)
        self.results.drain(now)
        return self._performed(now)

    def is_drained(self, now: float) -> bool:
        """See `Engine.is_drained`."""
        others = [member.id for member in self.swim.view.ring_members if can_hold(member)]
        if not others:
            return True  # nobody is left to take it, as where all peers leave at once
        has_blocks_elsewhere = self.ring_files.blocks.has_handed_over(now)
        is_free = self.worker.may_leave and has_blocks_elsewhere and self.results.has_handed_over()
        return is_free and not is_needed(
            self.context, self.table, self.registers, self.lifetimes, now - self._draining_since, now
        )

    def left_here(self) -> LeftHere:
        """See `Engine.left_here`."""
        acceptor, worker = self.registers.acceptor, self.worker
        running = {name for name in worker.jobs if worker.held_count(name)}
        for key in acceptor:
            vote, job = acceptor.get(key), key.rpartition("/")[2]
            is_kept_here = vote is not None and self.registers.me in vote.record.members
            is_over = (vote is not None and vote.record.terminal) or self.lifetimes.is_over(job)
            if is_kept_here and not is_over and not self.table.is_gone(job):
                running.add(job)
        plans = (self.table.plan(job) for job in {*self.store.jobs, *running})
        replicas = [plan.replicas for plan in plans if plan is not None]
        replicas += [entry.replicas for entry in self.ring_files.catalogue.entries()]
        return LeftHere(
            tasks=sum(worker.held_count(name) for name in running),
            jobs=len(running),
            results=self.results.to_hand_over,
            blocks=self.ring_files.blocks.to_hand_over(),
            replicas=max(replicas, default=0),
        )

    def leave(self, now: float) -> Sequence[Effect]:
        """See `Engine.leave`."""
        self.leading.resign(now)
        return self._performed(now)

    def close(self) -> None:
        """End all children, remove all that can be made again."""
        self.runner.close()
        self.ring_files.blocks.close()
        self.bulk.close()
        self.files.close()

    def fileno(self) -> int:
        """Return a descriptor that is readable when `pump` has something to do."""
        return self.runner.fileno()

    # ---- what parts ask of the others ----------------------------------------------------------------------

    def _hear_ourselves(self, message: Any) -> None:
        self._queue.add(message, lambda now: self._router.hear(message, self.me, now))

    def _clock_said(self, message: ClockIs, sender: NodeId, now: float) -> None:
        """A peer says what time it is."""
        for to, answer in self.clock.receive(message, sender, now):
            self.context.say(to, answer)
        self._compare_clocks(now)

    def _send_early(self, now: float) -> None:
        """Send what waits at once: others can do what is asked of them while this peer waits for its disk."""
        self._perform_early(self.context.taken(), now)

    def _task_failed(self, job: str, attempt: int, failure: Failure, now: float) -> None:
        """An attempt has failed before it was begun."""
        self._queue.perform(self.worker.on_task_failed(job, attempt, failure, now))

    # ---- the queue -----------------------------------------------------------------------------------------

    def _performed(self, now: float) -> Sequence[Effect]:
        """Do what waits, and return what the loop has to send."""
        if self.store.rotted:
            self._performer.tell_what_rotted(now)
        self._queue.run(now)
        return self.context.taken()

    def _perform_later(self, effects: Sequence[Effect], _now: float) -> None:
        self.context.leave_to_others(effects)

    def _look_around(self, now: float) -> None:
        """Membership has news."""
        self._view_version, self._refusing = self.swim.version, self.swim.refusing
        view = self.swim.view
        here = {member.id for member in view.alive}
        suspected = [member.id for member in view if member.id not in here]
        gone = self._refusing.union(member.id for member in view if not member.status.in_ring)
        self.registers.observe(suspected, self.swim.health, now, gone)
        self._queue.guard(None, lambda now: self._queue.perform(self.worker.on_view(view, now)), now)
        host = host_of(self.swim.me.address)
        self.runner.share_machine(member for member in view.alive if host_of(member.address) == host)
        self.leading.on_view(view, now)
        self.admission.look_soon(now)

    # ---- house-keeping -------------------------------------------------------------------------------------

    def _compare_clocks(self, now: float) -> None:
        before = self.clock.offset_s, self.clock.is_sure
        has_data = self.clock.is_sure or self.lifetimes.has_jobs or self.ring_files.has_names
        others = self.context.here() - {self.me}
        for to, message in self.clock.look(others, now, is_joining=self.swim.is_joining, has_data=has_data):
            self.context.say(to, message)
        if before != (self.clock.offset_s, self.clock.is_sure):
            self.leading.clock_was_set()
            self.lifetimes.clock_was_set()
            self.results.clock_was_set(now)

    def _keep_house(self, now: float) -> None:
        self._compare_clocks(now)
        self.leading.heal(now)
        for keep in (self.admission.heal, self.locks.heal, self.lifetimes.tick):
            self._queue.guard(None, keep, now)
