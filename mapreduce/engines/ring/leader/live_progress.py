"""What a leader shows of its running stage, beyond the record. Nothing but views depends on it."""

from __future__ import annotations

from dataclasses import dataclass

from mapreduce.engines.protocol.messages import HeldAttempt
from mapreduce.engines.ring.leader.current_stage import CurrentStage
from mapreduce.engines.ring.leader.leader_counts import LeaderCounts
from mapreduce.packing.specs.spec import JobPlan
from mapreduce.reports.report.idle_slots import why_idle
from membership.bounds import NodeId


@dataclass(eq=False, repr=False)
class LiveProgress:
    """The progress of one leader's job."""

    _plan: JobPlan
    _stage: CurrentStage
    _counts: LeaderCounts

    @property
    def task_status(self) -> str:
        """The last line that a task of the running stage gave to `task.status`; or a script's news."""
        if self._plan.is_carrier:
            return self._counts.calls.status
        return "" if self._stage.run is None else self._stage.run.status

    @property
    def running(self) -> list[tuple[NodeId, HeldAttempt]]:
        """The attempts that have reported figures, with their peers."""
        if self._plan.is_carrier:
            return self._counts.calls.running()
        run = self._stage.run
        return [] if run is None else run.running.shown(run.pool.attempts)

    @property
    def divided(self) -> tuple[tuple[int, float], ...]:
        """The divided tasks of the running stage, with the fraction of each that is done."""
        if (run := self._stage.run) is None or not run.fragments.is_in_use:
            return ()
        return tuple(run.fragments.divisions.shares_done(run.running.lives(run.pool.attempts)).items())

    @property
    def why_idle(self) -> str:
        """Why the running stage leaves most slots idle, with the remedy; else ""."""
        if (run := self._stage.run) is None:
            return ""
        step = self._plan.steps[run.stage.step].name
        lives = list(run.running.lives(run.pool.attempts).values())
        return why_idle(run.stage.kind, step, lives, idle=run.fragments.idle_slots, slots=run.fragments.slots)
