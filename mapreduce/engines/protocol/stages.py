"""The stages of a job and the tasks of each.

A step becomes up to three stages, one after the other: sample (a `TotalOrder` chooses the keys that separate
its partitions), map, and reduce (not in a map-only step). Steps follow each other in execution order. The
*parts stage* of a step is the one whose outputs are the step's parts: its reduce stage, or the map stage of a
map-only step. A map task reads a split of the job's input, or a *piece*: a range of an earlier step's part.

Everything here is a function of the plan and the record, so that every leader, whenever it takes over,
finds the same tasks with the same numbers; and the same that `mapreduce.engines.local.run` would give the
job, up to `MAX_TASKS` (`mapreduce.packing.specs.split_growth`).

*Kept steps.*  The parts of a kept step are never dropped, and outlive the job like its result.  A *reused*
task never runs, and counts as committed when its stage is opened: the plan names a part of an earlier job
instead. This job neither copies nor recomputes such a part; if it is lost, the job fails with `KeptLost`.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from msgspec.structs import replace

from mapreduce.engines.protocol.change_kinds import Change, Redo
from mapreduce.engines.protocol.messages import Piece
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.record import JobRecord, Winner
from mapreduce.packing.specs.bounds import FIRST_TAPE_STAGE
from mapreduce.packing.specs.spec import InputSplit, JobPlan, KeptPart
from mapreduce.packing.specs.task_counts import foreseen_excess
from mapreduce.plan import (
    GROWN_TASKS,
    MAX_TASKS,
    default_partitions,
    joined_pieces,
    reduce_tasks,
    sampled,
    small_pieces_joined,
    weight_counter,
)
from mapreduce.records.inputs.sample_plan import quotas_of_pieces

TaskInput = InputSplit | Piece


@dataclass(frozen=True, slots=True, kw_only=True)
class Stage:
    """One stage: its index among all stages, the index of its step, what its tasks do.

    `has_shuffle` is whether its outputs are cut into partitions, `is_parts` whether they are parts.
    """

    index: int
    step: int
    kind: StageKind
    has_shuffle: bool
    is_parts: bool


class StageGraph:
    """The stages of a plan, in order."""

    def __init__(self, plan: JobPlan) -> None:
        self.plan = plan
        self.stages = tuple(_stages(plan))
        self._parts_stage = {stage.step: stage.index for stage in self.stages if stage.is_parts}
        self.kept_stages = tuple(
            [index for step, index in self._parts_stage.items() if plan.steps[step].keep]
        )

    def __len__(self) -> int:
        return len(self.stages)

    def __getitem__(self, index: int) -> Stage:
        return self.stages[index]

    @property
    def result_stage(self) -> int:
        """The index of the stage whose outputs are the job's result."""
        return self._parts_stage[self.plan.last_step]

    def inputs_of(self, record: JobRecord, stage: Stage) -> list[TaskInput]:
        """Return what the tasks of a map or sample stage read, by task.

        The stages it reads from must be complete and not dropped. Pieces of this job name no holders, because
        these change; the leader tracks them.
        """
        step = self.plan.steps[stage.step]
        if stage.kind is StageKind.REDUCE:
            return []
        if not step.after:
            if stage.kind is StageKind.MAP:
                return list(step.splits)
            return list(step.samples) if self.partitions_of(record, stage.step) > 1 else []
        pieces = [
            piece for before in step.after for piece in self._pieces(record, before, step.reads_whole_parts)
        ]
        if step.pieces_per_task > 1:
            joined = small_pieces_joined(pieces, step.pieces_per_task)
            pieces = [replace(first, end=last.end) for first, last in joined]
        if stage.kind is StageKind.MAP:
            return list(self._fitting(record, stage.step, pieces))
        partitions = self.partitions_of(record, stage.step)
        if partitions == 1:
            return []
        if not step.spreads_sample:
            return sampled(pieces)
        quotas = quotas_of_pieces((piece.end - piece.start for piece in pieces), partitions, step.sample_keys)
        return [replace(pieces[number], quotas=(quota,)) for number, quota in quotas.items()]

    def _fitting(self, record: JobRecord, step: int, pieces: list[Piece]) -> list[Piece]:
        """Join pieces that are too many for this step or a later one, as when a compressed input expands."""
        fitting = pieces
        if len(pieces) > MAX_TASKS:
            fitting = _joined(pieces, GROWN_TASKS)
        if self.plan.reuse is not None and self.plan.steps[step].map_only:
            return fitting  # a job with other readers may reuse these parts by their numbers
        steps = self.plan.steps
        # Count the parts of each earlier step, to predict whether this step or a later one exceeds a limit.
        parts = [
            max(record.stages[self._parts_stage[before]].tasks, len(steps[before].reused))
            for before in range(step)
        ]
        # Empty parts take no task. Subtract them only for this step's inputs: others may have been dropped.
        for before in steps[step].after:
            parts[before] = sum(len(part.cuts) > 1 for part in self.parts_of(record, before))
        if not foreseen_excess(steps, parts, len(fitting)):
            return fitting
        if foreseen_excess(steps, parts, len(_joined(pieces, 1))):
            # Even the largest pieces are too many. Fit only this step: later ones may get empty parts.
            steps = steps[: step + 1]
        # Halve the number of tasks until no limit is exceeded.
        most = GROWN_TASKS
        while most and foreseen_excess(steps, parts, len(fitting)):
            fitting = _joined(pieces, most)
            most //= 2
        return fitting

    def partitions_of(self, record: JobRecord, step: int) -> int:
        """Return the number of reduce tasks of a step; it follows from the size of what the step reads."""
        planned = self.plan.steps[step]
        if planned.map_only:
            return 1
        if planned.partitions:
            return planned.partitions
        if not planned.after:
            return default_partitions(sum(split.size_bytes for split in planned.splits), planned.width)
        for stage in self.stages:
            if stage.step == step and stage.index < len(record.stages):
                return record.stages[stage.index].partitions  # what it read may be dropped by now
        pieces = (piece for before in planned.after for piece in self._pieces(record, before))
        return default_partitions(sum(piece.end - piece.start for piece in pieces), planned.width)

    def task_count(self, record: JobRecord, stage: Stage) -> int:
        """Return how many tasks a stage has whose predecessors are complete."""
        if stage.kind is not StageKind.REDUCE:
            return len(self.inputs_of(record, stage))
        step, partitions = self.plan.steps[stage.step], self.partitions_of(record, stage.step)
        if not step.may_merge:
            return partitions
        if stage.index < len(record.stages):
            return record.stages[stage.index].tasks
        return reduce_tasks(partitions, record.counters.get(weight_counter(step.name), 0), step.width)

    def sample_keys(self, stage: Stage, tasks: int) -> int:
        """Return how many keys each of so many tasks of a sampling stage reports."""
        return -(-self.plan.steps[stage.step].sample_keys // max(1, tasks))

    def is_needed(self, record: JobRecord, stage: Stage) -> bool:
        """Whether somebody will, or may have to, read the outputs of a stage that was opened.

        Map outputs are needed until all parts of their step are committed. Parts are needed until every
        step that reads them is complete, not only its map stage: until then its maps may have to run again.
        """
        if stage.kind is StageKind.SAMPLE:
            return False
        if stage.has_shuffle:
            return not is_complete(record, stage.index + 1)
        if stage.step == self.plan.last_step or self.plan.steps[stage.step].keep:
            return True
        readers = (number for number, step in enumerate(self.plan.steps) if stage.step in step.after)
        return any(not is_complete(record, self._parts_stage[reader]) for reader in readers)

    def droppable(self, record: JobRecord) -> list[int]:
        """Return the stages whose outputs can be dropped now."""
        return [
            stage.index
            for stage in self.stages[: max(0, record.stage)]
            if is_complete(record, stage.index)
            and not record.stages[stage.index].is_dropped
            and not self.is_needed(record, stage)
        ]

    def revival(self, record: JobRecord, stage: int) -> list[Change]:
        """Return a `Redo` for each stage that must be repeated if tasks of this stage run again.

        They need their inputs, which may have been dropped. And code that is not deterministic gives other
        outputs the second time, so whatever reads them must not keep what it made of the first ones. Samples
        stay, since any borders are right. Both rules apply again to each stage that is repeated.
        """
        opened = self.stages[: len(record.stages)]
        waiting = [stage]
        again: set[int] = set()
        while waiting:  # ends: a stage is added once
            index = waiting.pop()
            found = {one for one in self._input_stages(opened[index]) if record.stages[one].is_dropped}
            readers = (one for one in opened[index:] if index in self._input_stages(one))
            found.update(one.index for one in readers if one.kind is not StageKind.SAMPLE)
            waiting += sorted(found - again)
            again |= found
        return [Redo(stage=index) for index in sorted(again)]

    def first_incomplete(self, record: JobRecord) -> int:
        """Return the first stage that is not complete; the number of stages when all are."""
        return next((s.index for s in self.stages if not is_complete(record, s.index)), len(self.stages))

    def part_name(self, step: int, part: int) -> str:
        """Return what a part is called where it is an input."""
        return f"{self.plan.steps[step].name}/part-{part:05d}"

    def _input_stages(self, stage: Stage) -> list[int]:
        if stage.kind is StageKind.REDUCE:
            return [stage.index - 1]
        return [self._parts_stage[before] for before in self.plan.steps[stage.step].after]

    def parts_of(self, record: JobRecord, step: int) -> list[Winner | KeptPart]:
        """Return the parts of a complete step, in order."""
        winners = record.stages[self._parts_stage[step]].winners
        parts: dict[int, Winner | KeptPart] = {task: one for task, one in enumerate(winners) if one}
        parts.update((one.task, one) for one in self.plan.steps[step].reused)
        return [parts[task] for task in sorted(parts)]

    def _pieces(self, record: JobRecord, step: int, is_whole: bool = False) -> Iterator[Piece]:
        """A step's parts, whole or cut at the offsets where their writer said they can be cut."""
        for number, part in enumerate(self.parts_of(record, step)):
            kept = part if isinstance(part, KeptPart) else None
            cuts = part.cuts
            if is_whole:
                cuts = (cuts[0], cuts[-1]) if cuts else (0, 0)
            for start, end in pairwise(cuts):
                yield Piece(
                    stage=kept.stage if kept else self._parts_stage[step],
                    part=number,
                    attempt=part.attempt if part.cuts else 0,
                    start=start,
                    end=end,
                    name=self.part_name(step, number),
                    holders=kept.holders if kept else (),
                    job=kept.job if kept else "",
                )


def tape_stage(stage: int) -> int:
    """Return the index under which a stage's tapes are stored, copied and dropped, like parts."""
    return FIRST_TAPE_STAGE + stage


def dropped_stages(before: JobRecord, after: JobRecord) -> tuple[int, ...]:
    """Return the stages, also those of tapes, whose outputs a proposal has made needless."""
    both = list(enumerate(zip(before.stages, after.stages, strict=False)))
    dropped = [index for index, (old, new) in both if new.is_dropped and not old.is_dropped]
    return (*dropped, *(tape_stage(index) for index, (old, new) in both if old.tapes and not new.tapes))


def is_complete(record: JobRecord, stage: int) -> bool:
    """Whether a stage was opened and all its tasks have their winners."""
    return stage < len(record.stages) and record.stages[stage].is_complete


def _joined(pieces: list[Piece], most: int) -> list[Piece]:
    return [replace(first, end=last.end) for first, last in joined_pieces(pieces, most)]


def _stages(plan: JobPlan) -> Iterator[Stage]:
    index = 0
    for number, step in enumerate(plan.steps):
        kinds = [StageKind.MAP] if step.map_only else [StageKind.MAP, StageKind.REDUCE]
        if step.sample_keys and not step.map_only:
            kinds.insert(0, StageKind.SAMPLE)
        for kind in kinds:
            yield Stage(
                index=index,
                step=number,
                kind=kind,
                has_shuffle=kind is StageKind.MAP and not step.map_only,
                is_parts=kind is kinds[-1],
            )
            index += 1
