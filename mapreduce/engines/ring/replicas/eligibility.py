"""Decides which member may run which task, and says why not.

Theory
------
Eligibility is a function of the job's plan and the membership view. It has no state, so a leader that takes
over decides as its predecessor did, and workers compute the same homes as the leader.

========  ===============  ===========================================================================
scope     rules            a member that a rule refuses
========  ===============  ===========================================================================
job       `JOB_RULES`      runs no task of the job, and is not a target for its outputs. A reduce task
                           runs where its partition is stored, so every target must be able to run it.
stage     `STAGE_RULES`    runs no task of that stage. Reduce stages have no such rules.
task      its `peers`      does not run that task: its input is stored on another machine.
========  ===============  ===========================================================================

A rule returns "" or a reason that continues the sentence "peer X …". A member that is left out may still lead
the job and keep its record: neither runs the job's code.

The leader asks before every grant, backups included. If no living member may run an unfinished task, the job
waits and `Eligibility.lacking` says for what. It continues when the view has such a member again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress

from msgspec.structs import replace

from mapreduce.engines.protocol.claims import homes
from mapreduce.engines.protocol.outcome import NOBODY, StageKind
from mapreduce.engines.protocol.stages import Stage, StageGraph
from mapreduce.engines.ring.replicas.closed_ports import describe, is_slow
from mapreduce.engines.ring.replicas.environment_rules import unfit_for
from mapreduce.engines.ring.replicas.link_shares import shares_of
from mapreduce.engines.ring.replicas.placement import (
    avoided_links,
    can_work,
    lacks_room,
    with_reserves,
    workers_ring,
)
from mapreduce.needs import CPU, Amounts, amounts_text, parse_amounts, shortfall
from mapreduce.packing.specs.spec import InputSplit, JobPlan, StepPlan
from mapreduce.records.inputs.names import shown
from membership.bounds import NodeId
from membership.view import Member, View

MAX_NAMED = 4
HAS_META = "has"
MAX_HAS_CHARS = 128  # the limit of a value in `Member.meta`

JobRule = Callable[[JobPlan, Member, View], str]
StageRule = Callable[[StepPlan, Member], str]


def has_meta(has: Amounts) -> str:
    """Return what a member says under `HAS_META`. Its slots are a field of their own."""
    return ",".join(f"{name}={amount}" for name, amount in has.items() if name != CPU)


def resources_of(member: Member) -> dict[str, int]:
    """Return what a member has for steps with needs."""
    has = {CPU: member.slots}
    with suppress(ValueError):
        has |= parse_amounts([dict(member.meta).get(HAS_META, "")])
    return has


def _lacks_resources(step: StepPlan, member: Member) -> str:
    return shortfall(step.needs, resources_of(member)) if step.needs else ""


JOB_RULES: tuple[JobRule, ...] = (
    lambda _, one, view: describe(one, view),
    lambda plan, one, _: unfit_for(plan, one),
)
STAGE_RULES: tuple[StageRule, ...] = (_lacks_resources,)


def left_out(plan: JobPlan, view: View) -> dict[NodeId, str]:
    """Return {member: reason} for the living members that take no part in a job."""
    reasons = {one.id: _first(rule(plan, one, view) for rule in JOB_RULES) for one in view.ring_members}
    return {node: reason for node, reason in reasons.items() if reason}


def view_for_targets(plan: JobPlan, view: View) -> View:
    """Return the view from which a job's targets are drawn: members that are left out have weight 0.

    They stay in the view, because the outputs that they already hold can still be copied from them.
    Members with a slow link are not targets either, as long as enough others are.
    """
    able = _without_weight(view, left_out(plan, view))
    return with_reserves(_without_weight(able, avoided_links(able, plan.replicas)))


def refusal(plan: JobPlan, view: View) -> str:
    """Say why a job is not accepted by the ring as it is now; "" if it is."""
    for stage in StageGraph(plan).stages:
        if stage.kind is StageKind.MAP and (text := Eligibility(plan, stage, view).lacking(lambda _: True)):
            advice = "; a peer declares what it has with --has" if plan.steps[stage.step].needs else ""
            return f"it needs {text}{advice}"
    return ""


class Eligibility:
    """Which members may run the tasks of one stage, in one view.

    Attributes:
        workers: These members may run tasks of the stage.
        refused: It maps every other living member to the reason why it may not.
        slow: These members have announced that their link is slow.
        shares: Members with slower links get these shares of new data; see
            `mapreduce.engines.ring.replicas.link_shares`.
        full: The disks of these members are nearly full, or fail; see
            `mapreduce.engines.ring.leader.suitability`.
    """

    def __init__(self, plan: JobPlan, stage: Stage, view: View) -> None:
        self._step = step = plan.steps[stage.step]
        self._view = view
        splits = {StageKind.MAP: step.splits, StageKind.SAMPLE: step.samples}
        self._splits: Sequence[InputSplit] = splits.get(stage.kind, ())
        self._is_reduce = stage.kind is StageKind.REDUCE
        self.refused = _refused(plan, None if self._is_reduce else step, view)
        self.workers = frozenset(one.id for one in view.ring_members if one.id not in self.refused)
        self.slow = frozenset(one.id for one in view.ring_members if is_slow(one))
        self.shares = shares_of(view)
        self.full = frozenset(member.id for member in view.ring_members if lacks_room(member))
        self._pinned: dict[tuple[NodeId, ...], list[int]] = {}
        for task, split in enumerate(self._splits):
            if split.peers:
                self._pinned.setdefault(split.peers, []).append(task)
        self._able = {peers: self.workers.intersection(peers) for peers in self._pinned}
        self._is_all_pinned = sum(map(len, self._pinned.values())) == len(self._splits) > 0

    @property
    def has_pinned(self) -> bool:
        """Whether the input of some task is stored on one machine."""
        return bool(self._pinned)

    def pinned_to(self, task: int) -> frozenset[NodeId] | None:
        """Return the workers on the machine that has a task's input; None if any worker may run it."""
        return self._able.get(self._splits[task].peers) if self._able else None

    def preferring_room(self, workers: frozenset[NodeId]) -> frozenset[NodeId]:
        """Return those of these workers that have room, or all of them if none has."""
        if not self.full or workers <= self.full:
            return workers
        return workers - self.full

    def may_steal(self, node: NodeId) -> bool:
        """Whether a worker may run any task that has another home."""
        return not self._is_all_pinned or any(node in able and len(able) > 1 for able in self._able.values())

    def ring_homes(self, tasks: int) -> list[NodeId]:
        """Return the home of each of the stage's tasks, if they read the job's inputs."""
        keys = [split.key for split in self._splits[:tasks]]
        ring = workers_ring(_without_weight(self._view, self.refused))
        return self.with_pinned(homes(keys, ring) or [NOBODY] * len(keys))

    def with_pinned(self, preferred: list[NodeId]) -> list[NodeId]:
        """Return these homes, but for the tasks whose input is stored on one machine.

        Such a task keeps a home there while the machine is gone, so that it finds the task when it returns.
        """
        found = list(preferred)
        if not preferred:
            return found
        for peers, tasks in self._pinned.items():
            able = sorted(self._able[peers] or peers)
            for task in tasks:
                if task < len(found):
                    found[task] = able[task % len(able)]
        return found

    def lacking(self, is_unfinished: Callable[[int], bool]) -> str:
        """Describe the peer that an unfinished task lacks, if no living member may run it; else return ""."""
        lost = [
            (peers, task)
            for peers, tasks in self._pinned.items()
            if not self._able[peers] and (task := next(filter(is_unfinished, tasks), None)) is not None
        ]
        if lost:
            names = ", ".join(shown(self._splits[task].name) for _, task in lost[:MAX_NAMED])
            reasons = {node: self.refused.get(node, "is down") for peers, _ in lost for node in peers}
            return f"the machine{'s that have' if lost[1:] else ' that has'} {names}: {_reasons(reasons)}"
        if self.workers:
            return ""
        needs = "" if self._is_reduce else amounts_text(self._step.needs)
        what = f"with {needs} for" if needs else "that can run"
        return f"a peer {what} step {self._step.name!r}: {_reasons(self.refused)}"


def _refused(plan: JobPlan, step: StepPlan | None, view: View) -> dict[NodeId, str]:
    """Return {member: reason} for the living members that may not run a step's maps (None: its reduces)."""
    refused = left_out(plan, view)
    for member in view.ring_members:
        if not can_work(member):
            refused.setdefault(member.id, "is leaving")
        elif step is not None and (reason := _first(rule(step, member) for rule in STAGE_RULES)):
            refused.setdefault(member.id, reason)
    return refused


def _without_weight(view: View, nodes: Collection[NodeId]) -> View:
    if not nodes:
        return view
    return View.of(
        [replace(one, weight=0) if one.id in nodes else one for one in view], view.version, view.silent
    )


def _first(reasons: Iterable[str]) -> str:
    return next(filter(None, reasons), "")


def _reasons(refused: Mapping[NodeId, str]) -> str:
    named = [f"peer {node} {reason}" for node, reason in sorted(refused.items())]
    more = f"; and {len(named) - MAX_NAMED} more" if len(named) > MAX_NAMED else ""
    return "; ".join(named[:MAX_NAMED]) + more
