"""Performs the effects of a peer's leaders and worker, and reports the outcomes back to them.

Theory
------
The worker asks for tasks to be run and outputs to be pushed or fetched. Child processes, transfers and the
store do this asynchronously. This module gives each effect to its performer, and the outcomes of transfers
back to the worker. What children report takes the way of all input (`p2p.peer.engine`).

A disk error fails one attempt, push or fetch, which is retried elsewhere. A damaged output counts as missing,
and its leader is notified. If it was damaged before any target had stored it, its attempt fails.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, assert_never

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.failures import NO_ROOM, NOT_HELD
from mapreduce.engines.protocol.messages import HeldGroup, Piece
from mapreduce.engines.protocol.outcome import Failure, FailureKind
from mapreduce.errors import Cause
from membership.bounds import NodeId
from p2p.storage.segments import SPEC_STAGE, Covers
from p2p.transfers import bulk as b

if TYPE_CHECKING:
    from p2p.peer.parts import EngineParts


@dataclass(frozen=True, slots=True)
class EffectPerformer:
    """Connects a peer's state machines with the components that do the I/O."""

    parts: EngineParts

    def perform(self, effect: e.Effect, now: float) -> None:
        """Do what a leader or the worker wants."""
        parts = self.parts
        match effect:
            case e.Send(to=to, message=message):
                parts.context.send(to, message)
            case e.Propose(job=job, proposal=proposal):
                parts.leading.propose(job, proposal, now)
            case e.StepDown(job=job):
                parts.leading.step_down(job, now)
            case e.RunTask():
                self._run(effect, now)
            case e.CancelTask(job=job, attempt=attempt):
                parts.extensions.forget_attempt(job, attempt)
                parts.ring_inputs.cancel(job, attempt)
                parts.runner.cancel(job, attempt)
                parts.extensions.batch_cancelled(job, attempt, now)
                parts.locks.attempt_ended(job, attempt, now)
            case e.RequestRest(job=job, attempt=attempt, request=request):
                parts.runner.request_rest(job, attempt, request)
            case e.Forget(job=job, attempts=attempts):
                parts.runner.release(job, attempts)
                for attempt in attempts:  # a launched script holds its lock until now
                    parts.locks.attempt_ended(job, attempt, now)
            case e.Push():
                self._push(effect, now)
            case e.CancelPush(job=job, number=number):
                parts.transfers.cancel(("push", job, number))
            case e.Fetch(job=job, attempt=attempt, piece=piece):
                self._fetch_piece(job, attempt, piece, now)
            case e.FetchPlan(job=job, spec_digest=digest, sources=sources):
                self._fetch_plan(job, digest, sources, now)
            case e.ReadInventory(job=job):
                parts.queue.perform(parts.worker.on_inventory(job, self._inventory(job), now))
            case e.FreeRuns(job=job, stage=stage):
                parts.store.runs.free(job, stage, effect.partitions, effect.last_attempt)
            case e.FreeTapes(job=job, tapes=tapes):
                parts.store.drop_outputs(job, tapes)
            case e.Drop(job=job, stages=stages):
                parts.runner.drop(job, stages)
                parts.store.drop(job, stages)
            case e.DropJob():
                parts.context.flush(now)  # no client need wait while files are removed
                parts.lifetimes.drop(effect, now)
            case e.Announce(event=event):
                self._announce(event, now)
            case _:
                assert_never(effect)

    def tell_what_rotted(self, now: float) -> None:
        """Report damaged outputs to their leaders, and have the copies of their results counted again."""
        parts = self.parts
        gone: dict[tuple[str, int], list[tuple[int, int]]] = {}
        for job, stage, task, attempt in parts.store.rotted:
            gone.setdefault((job, stage), []).append((task, attempt))
        parts.store.rotted.clear()
        for (job, stage), outputs in gone.items():
            tasks = [task for task, _ in outputs]
            attempts = [attempt for _, attempt in outputs]
            if stage >= 0:
                parts.queue.perform(parts.worker.on_missing(job, stage, tasks, attempts, now))
        for job in sorted({job for job, stage in gone if stage >= SPEC_STAGE} | parts.store.restored):
            parts.results.report_damage(job)
        parts.store.restored.clear()

    def _run(self, task: e.RunTask, now: float) -> None:
        opened = self.parts.files.get(task.setup.job)
        if opened is not None and opened.plan.share:
            self.parts.extensions.run_shared(task, now)
        else:
            self.parts.ring_inputs.run(task, now)

    def _push(self, push: e.Push, now: float) -> None:
        parts = self.parts
        sources = parts.runner.sources(push.job, push.group)
        if sources is None:
            parts.queue.perform(parts.worker.on_push_failed(push.job, push.number, NOT_HELD, now))
            return
        group = push.group
        parts.transfers.send(
            push.job,
            group.stage,
            sources,
            push.to,
            ("push", push.job, push.number),
            partial(self._push_ended, push.job, push.number),
            now,
            covers=Covers(partitions=group.partitions, tasks=group.tasks, attempts=group.attempts),
            is_repair=push.is_repair,
            is_in_line=not push.is_repair,
            syncs_first=push.syncs_first,
        )

    def _push_ended(self, job: str, number: int, event: b.BulkEvent, now: float) -> None:
        parts = self.parts
        if isinstance(event, b.Sent):
            parts.queue.perform(parts.worker.on_pushed(job, number, now, sent_bytes=event.size_bytes))
            return
        if event.damaged_attempt:  # every retry of the push would fail too
            message = f"the output was damaged on disk: {event.reason}"
            failure = Failure(kind=FailureKind.ENVIRONMENT_FAILED, message=message, node=parts.context.me)
            parts.queue.perform(parts.worker.on_task_failed(job, event.damaged_attempt, failure, now))
        parts.queue.perform(parts.worker.on_push_failed(job, number, event.reason, now))

    def _fetch_plan(self, job: str, digest: str, sources: tuple[NodeId, ...], now: float) -> None:
        self.parts.vetting.keep_only(job, digest)
        if self.parts.table.plan(job) is not None:
            self._plan_sought(job, "", now)
            return
        others = [node for node in sources if node != self.parts.context.me]
        self.parts.arrivals.want_spec(job, others, partial(self._spec_fetched, job, digest), now)

    def _spec_fetched(self, job: str, digest: str, reason: str, now: float) -> None:
        self.parts.vetting.keep_only(job, digest)
        self._plan_sought(job, reason, now)

    def _plan_sought(self, job: str, reason: str, now: float) -> None:
        """A job's spec has come, or has not (`reason`)."""
        parts = self.parts
        failure = None if reason else parts.vetting.open_files(job)
        if not reason and not parts.vetting.has_packages(job, now):
            reason = "its packages are not here yet"
        plan = parts.table.plan(job)
        if not reason and failure is None and plan is not None:
            parts.queue.perform(parts.worker.on_plan(job, plan, now))
            return
        if not reason:
            parts.context.warn(
                f"job {job[:12]} cannot be opened: {failure.message if failure else 'no spec'}"
            )
        parts.queue.perform(parts.worker.on_plan_failed(job, now))

    def _fetch_piece(self, job: str, attempt: int, piece: Piece, now: float) -> None:
        if self.parts.store.find(piece.job or job, piece.stage, piece.attempt) is not None:
            self._piece_sought(job, attempt, "", now)
            return
        holders = [node for node in piece.holders if node != self.parts.context.me]
        sought = partial(self._piece_sought, job, attempt)
        self.parts.arrivals.want(
            piece.job or job, piece.stage, piece.attempt, holders, sought, now, is_kept=bool(piece.job)
        )

    def _piece_sought(self, job: str, attempt: int, reason: str, now: float) -> None:
        """A part that an attempt reads has come, or has not (`reason`)."""
        parts = self.parts
        if reason:
            cause = Cause.NO_ROOM if reason == NO_ROOM else Cause.OTHER
            parts.queue.perform(parts.worker.on_fetch_failed(job, attempt, reason, now, cause))
        else:
            parts.queue.perform(parts.worker.on_fetched(job, attempt, now))

    def _inventory(self, job: str) -> list[HeldGroup]:
        # Segments with the same partitions of other attempts are one group: there may be thousands of both.
        held: dict[tuple[int, tuple[int, ...]], dict[int, int]] = {}
        for stage, covers in self.parts.store.held(job):
            if stage >= 0:
                tasks = held.setdefault((stage, covers.partitions), {})
                tasks.update(zip(covers.attempts, covers.tasks, strict=True))
        return [
            HeldGroup(stage=stage, partitions=partitions, tasks=tuple(tasks.values()), attempts=tuple(tasks))
            for (stage, partitions), tasks in held.items()
        ]

    def _announce(self, event: e.Happened | e.Stalled | e.JobEnded, now: float) -> None:
        parts = self.parts
        match event:
            case e.Happened(job=job, event=record):
                if record.kind in ("leader", "lost", "again", "failed", "quorum", "healed"):
                    parts.context.log(f"job {job[:12]}: {record.node} {record.text}")
            case e.Stalled(job=job, text=text):
                parts.context.log(f"job {job[:12]}: {text or 'it makes progress again'}")
                parts.table.stalled[job] = text
                parts.watches.job_moved(job, now)
            case e.JobEnded(job=job, status=status):
                parts.context.log(f"job {job[:12]} has ended: {status}")
                parts.watches.job_moved(job, now)
            case _:
                assert_never(event)
