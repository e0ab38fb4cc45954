"""What a leader writes into its job's record, and when.

Only one proposal is pending at a time, and tasks that finish meanwhile wait for the next. A proposal is made
when the stage's last task finishes, or `JobsConfig.commit_window_s` after the first waiting winner. Winners
before a shuffle wait for `gather_window_s`, since nothing reads their outputs until the stage ends.
A proposal carries winners, moved targets, losses, their consequences
(`mapreduce.engines.ring.leader.openings`) and pending event log lines. A *final change* (a failure or a
cancellation) takes priority over all of these.

A proposal that would make the record too large is *refused*, and the job must then fail. The record is nearly
full at that point, so the final change may be refused too. It is then retried in a shorter form, and finally
in a bare form that clears space in the record (`mapreduce.engines.protocol.change_kinds.Fail`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from math import inf

from msgspec.structs import replace

from mapreduce.engines.protocol.change_kinds import (
    AddEvents,
    Cancel,
    Change,
    Commit,
    CommitTasks,
    CountCalls,
    Fail,
    Finish,
    NoteDeaths,
    Proposal,
)
from mapreduce.engines.protocol.changes import changed
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import AttemptResult
from mapreduce.engines.protocol.outcome import EventRecord, Failure, StageKind
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.leader.leader_counts import LeaderCounts
from mapreduce.engines.ring.leader.openings import changes_after
from mapreduce.engines.ring.leader.stage_run import StageRun
from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from membership.bounds import NodeId
from membership.view import View

MAX_WAITING_EVENTS = 256
# The length of a shortened failure. A record with this much room is not nearly full.
SHORT_CHARS = 2 << 10
# Whole, short, bare: there is no retry after three refusals.
MAX_FINAL_TRIES = 3


@dataclass(eq=False, repr=False)
class Proposals:
    """The proposals of one leadership.

    Args:
        leader, token: They name this peer and its leadership in each proposal.
        tracker: It knows who holds each output, and which targets have moved.
        wall_offset_s: Adding it to `now` gives the wall-clock time.
    """

    _leader: NodeId
    _token: str
    _graph: StageGraph
    _tracker: OutputTracker
    _counts: LeaderCounts
    _config: JobsConfig
    wall_offset_s: float

    def __post_init__(self) -> None:
        self.under_way: Proposal | None = None
        self.final_change: Fail | Cancel | None = None
        self._skips_tasks = False
        self._count = 0
        self._final_tries = 0
        self.due_at = inf
        self.holders_may_be_absent = False  # during a takeover, before the tracker knows any holders
        self._finish_by = inf
        self._events: list[EventRecord] = []

    # -- what is to be written -----------------------------------------------------------------------------

    def note(self, event: EventRecord) -> None:
        """Queue a line for the event log, or drop it if the queue is full."""
        if len(self._events) < MAX_WAITING_EVENTS:
            self._events.append(event)

    def decide(self, end: Fail | Cancel) -> bool:
        """End the job so; return False if its end is already decided."""
        self.final_change = self.final_change or end
        return self.final_change is end

    def skip_tasks(self, now: float) -> None:
        """Commit the tasks as empty without running them, which is how a carrier job succeeds."""
        self._skips_tasks = True
        self.due_at = now

    def gather(self, run: StageRun, now: float) -> None:
        """Schedule a proposal for the attempts that have finished."""
        # Idle slots, or a failed call's retry, wait for a tape.
        is_awaited = run.is_finished or run.ready_tapes or len(run.ready) >= self._config.commit_batch
        if run.stage.has_shuffle and not is_awaited:
            self.due_at = min(self.due_at, now + max(self._config.gather_window_s, self._window_s(run)))
        else:
            self.soon(run, now)

    def soon(self, run: StageRun | None, now: float) -> None:
        """Schedule a proposal; immediately if the stage's last task has finished."""
        if run is not None and run.is_finished:
            self.due_at = now
            return
        self.due_at = min(self.due_at, now + self._window_s(run))

    def _window_s(self, run: StageRun | None) -> float:
        tasks = 0 if run is None else run.pool.count
        return self._config.commit_window_s + self._config.commit_window_task_s * tasks

    # -- making them -----------------------------------------------------------------------------------------

    def next(
        self,
        record: JobRecord,
        run: StageRun | None,
        view: View,
        losses: Sequence[Change],
        now: float,
        *,
        is_urgent: bool,
        deaths: NoteDeaths | None = None,
    ) -> Proposal | None:
        """Return the next proposal if it is due or urgent.

        Args:
            record: It must be the newest record.
            view: A new stage draws its targets from these members.
            losses: These changes take back the winners whose outputs are lost.
            is_urgent: The proposal is made now, even without changes, as a takeover requires.
            deaths: It updates the record's list of crashes; see `mapreduce.engines.ring.leader.peer_deaths`.
        """
        if self.final_change is not None:
            return self._begin_final(self.final_change, run, now)
        if now < self.due_at and not losses and not is_urgent:
            return None
        if now >= self.due_at:
            self.due_at = inf
        changes = self._changes(record, run, view, losses if deaths is None else [*losses, deaths], now)
        return self._begin(changes) if changes or is_urgent else None

    def ended(self) -> Proposal | None:
        """Clear and return the pending proposal, which was chosen or never will be."""
        proposal, self.under_way = self.under_way, None
        return proposal

    def refused(self) -> None:
        """The pending proposal does not fit in the record and will never be chosen."""
        self.under_way = None
        if self._count == 1:
            self._count = 0  # the next proposal must be the takeover

    def _begin_final(self, final: Fail | Cancel, run: StageRun | None, now: float) -> Proposal | None:
        self._final_tries += 1
        if self._final_tries > MAX_FINAL_TRIES:
            return None
        if self._final_tries == 1:
            counted = self._with_counts(run, (), now) if run is not None else []
            return self._begin([*counted, *self._take_events(now, all_=True), final])
        if isinstance(final, Fail):
            final = replace(final, failure=_short(final.failure))
        return self._begin([replace(final, is_bare=self._final_tries == MAX_FINAL_TRIES)])

    def _begin(self, changes: Sequence[Change]) -> Proposal:
        if self._counts.calls.counters:  # they are worth no vote of their own
            changes = [CountCalls(counters=self._counts.calls.counters), *changes]
        self._count += 1
        self.under_way = Proposal(
            leader=self._leader, token=self._token, number=self._count, changes=tuple(changes)
        )
        return self.under_way

    def _changes(
        self, record: JobRecord, run: StageRun | None, view: View, losses: Sequence[Change], now: float
    ) -> list[Change]:
        changes: list[Change] = self._commits(run, now) if run is not None else []
        changes += self._tracker.take_moves()
        changes += losses
        following = changes_after(
            self._graph,
            changed(record, changes),
            view=view,
            target_lists=self._tracker.target_lists,
            samples=run.samples if run is not None else {},
            at_s=now + self.wall_offset_s,
        )
        if following and isinstance(following[-1], Finish) and self._waits_for_copies(changes, now):
            del following[-1]
        if following and isinstance(following[-1], Fail):
            # Winners that exceed the job's limits (on counters, for example) could make the record
            # unreadable.
            changes = [
                replace(change, commits=()) if isinstance(change, CommitTasks) else change
                for change in changes
            ]
        events = self._take_events(now, all_=bool(following))
        if following and isinstance(following[-1], Finish):
            return [*changes, *following[:-1], *events, following[-1]]  # the end absorbs what comes after
        return [*changes, *following, *events]

    def _waits_for_copies(self, changes: Iterable[Change], now: float) -> bool:
        """Whether the job, which is done, should not end yet: its result has fewer copies than it could."""
        if self.holders_may_be_absent or self._tracker.gone():
            # Once it has ended, nothing would compute a part again whose holders never return.
            self.due_at = now + self._config.retry_s
            return True
        new = [commit for change in changes if isinstance(change, CommitTasks) for commit in change.commits]
        enough = self._tracker.copies_possible
        lasting = (self._graph.result_stage, *self._graph.kept_stages)
        if not any(map(self._tracker.is_short, lasting)) and all(
            commit.result.is_empty or len(commit.places) >= enough for commit in new
        ):
            return False
        self._finish_by = min(self._finish_by, now + self._config.finish_wait_s)
        self.due_at = min(now + self._config.retry_s, self._finish_by)
        return now < self._finish_by

    def _commits(self, run: StageRun, now: float) -> list[Change]:
        """The winners that are ready; those of a sampling stage only all together."""
        ready: tuple[Commit, ...] = ()
        if self._skips_tasks:
            empty = AttemptResult(is_empty=True)
            tasks = range(run.pool.count)
            ready = tuple(
                Commit(task=task, attempt=task + 1, worker=self._leader, result=empty) for task in tasks
            )
        elif run.stage.kind is not StageKind.SAMPLE or run.is_finished:
            ready = run.take_ready(self._config.commit_batch)
        return [*self._with_counts(run, ready, now), *run.take_tapes()]

    def _with_counts(self, run: StageRun, ready: tuple[Commit, ...], now: float) -> list[Change]:
        """These winners, and what was counted since the last proposal."""
        counts = self._counts
        if not ready and not any(counts.unsaved.values()):
            return []
        for commit in ready:
            counts.activity.note("committed", commit.worker, 1, now, size_bytes=commit.result.size_bytes)
        unsaved, counts.unsaved = counts.unsaved, Counter()
        is_result = run.stage.index == self._graph.result_stage
        return [CommitTasks(stage=run.stage.index, commits=ready, is_result=is_result, **unsaved)]

    def _take_events(self, now: float, *, all_: bool) -> list[Change]:
        events, self._events = self._events, []
        events += self._counts.activity.take(now, self.wall_offset_s, everything=all_)
        return [AddEvents(events=tuple(events))] if events else []


def _short(failure: Failure) -> Failure:
    """Shorten a failure, keeping the end of its traceback."""
    return replace(
        failure,
        message=failure.message[:SHORT_CHARS],
        details=failure.details[-SHORT_CHARS:],
        position=failure.position[:SHORT_CHARS],
        left_out=(),
        notices=(),
    )
