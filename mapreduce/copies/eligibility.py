"""Decides which member may run which task, and says why not.

Theory
------
Eligibility is a function of the job's plan and the membership view. It has no state, so a leader that takes
over decides as its predecessor did, and workers compute the same homes as the leader.

scope     rules            a member that a rule refuses
job       `JOB_RULES`      runs no task of the job, and is no place for its outputs. A reduce task
                           runs where its partition is stored, so every place must be able to run it.
stage     `STAGE_RULES`    runs no task of that stage. Reduce stages have no such rules.

A rule returns "" or a reason that continues the sentence "peer X …". A member that is left out may still lead
the job and keep its record: neither runs the job's code.

The leader asks before every grant, backups included. If no living member may run an unfinished task, the job
waits and `Eligibility.unserved` says for what. It continues when the view has such a member again.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence

from msgspec.structs import replace

from mapreduce.copies.closed_ports import closed_port_rule
from mapreduce.copies.environment_rules import unfit_for
from mapreduce.copies.placement import can_work, workers_ring
from mapreduce.plan import IDENTIFIED
from mapreduce.protocol.claims import homes
from mapreduce.protocol.record import NOBODY, StageKind
from mapreduce.protocol.stages import Stage
from mapreduce.specs.spec import InputSplit, JobPlan, StepPlan
from membership.features import LEVELS, level_of
from membership.view import Member, NodeId, View

__all__ = ["JOB_RULES", "STAGE_RULES", "Eligibility", "left_out", "view_for_places"]

MAX_NAMED = 4

JobRule = Callable[[JobPlan, Member, View], str]
StageRule = Callable[[StepPlan, Member], str]


def _cannot_read_in_place(step: StepPlan, member: Member) -> str:
    if level_of(member) >= LEVELS["input_checks"]:
        return ""
    paths = (file.path for split in step.splits for file in split.files or (split,))
    is_in_place = any(path.startswith(IDENTIFIED) for path in paths)
    return "runs an earlier release, which cannot read inputs in place" if is_in_place else ""


JOB_RULES: tuple[JobRule, ...] = (closed_port_rule, unfit_for)
STAGE_RULES: tuple[StageRule, ...] = (_cannot_read_in_place,)


def left_out(plan: JobPlan, view: View) -> dict[NodeId, str]:
    """Return {member: reason} for the living members that take no part in a job."""
    reasons = {one.id: _first(rule(plan, one, view) for rule in JOB_RULES) for one in view.ring_members}
    return {node: reason for node, reason in reasons.items() if reason}


def view_for_places(plan: JobPlan, view: View) -> View:
    """Return the view from which a job's places are drawn: members that are left out have weight 0.

    They stay in the view, because the outputs that they already hold can still be copied from them.
    """
    return _without_weight(view, left_out(plan, view))


class Eligibility:
    """Which members may run the tasks of one stage, in one view.

    Attributes:
        workers: the members that may run tasks of the stage.
        refused: {member: reason} for the other living members.
    """

    def __init__(self, plan: JobPlan, stage: Stage, view: View) -> None:
        self._step = step = plan.steps[stage.step]
        self._view = view
        splits = {StageKind.MAP: step.splits, StageKind.SAMPLE: step.samples}
        self._splits: Sequence[InputSplit] = splits.get(stage.kind, ())
        self.refused = _refused(plan, None if stage.kind is StageKind.REDUCE else step, view)
        self.workers = frozenset(one.id for one in view.ring_members if one.id not in self.refused)

    def ring_homes(self, tasks: int) -> list[NodeId]:
        """Return the home of each of the stage's tasks, if they read the job's inputs."""
        keys = [split.key for split in self._splits[:tasks]]
        return homes(keys, workers_ring(_without_weight(self._view, self.refused))) or [NOBODY] * len(keys)

    def unserved(self) -> str:
        """Say what the stage waits for if no living member may run it; else return ""."""
        if self.workers:
            return ""
        return f"waiting for a peer that can run step {self._step.name!r}: {_reasons(self.refused)}"


def _refused(plan: JobPlan, step: StepPlan | None, view: View) -> dict[NodeId, str]:
    """Return {member: reason} for the living members that may not run a step's maps (None: its reduces)."""
    refused = left_out(plan, view)
    for member in view.ring_members:
        if not can_work(member):
            refused.setdefault(member.id, "is leaving")
        elif step is not None and (reason := _first(rule(step, member) for rule in STAGE_RULES)):
            refused.setdefault(member.id, reason)
    return refused


def _without_weight(view: View, nodes: Mapping[NodeId, str]) -> View:
    if not nodes:
        return view
    return View(view.version, tuple([replace(one, weight=0) if one.id in nodes else one for one in view]))


def _first(reasons: Iterable[str]) -> str:
    return next(filter(None, reasons), "")


def _reasons(refused: Mapping[NodeId, str]) -> str:
    named = [f"peer {node} {reason}" for node, reason in sorted(refused.items())]
    more = f"; and {len(named) - MAX_NAMED} more" if len(named) > MAX_NAMED else ""
    return "; ".join(named[:MAX_NAMED]) + more
