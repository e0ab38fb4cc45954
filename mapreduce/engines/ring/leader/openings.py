"""Derives follow-up changes from a record: open the next stage, end the job, drop old stages.

The leader computes them from the record as it will be once the winners that are ready are chosen, so that
they travel in the same proposal.  `mapreduce.engines.protocol.changes.changed` refuses any of them that does
not hold there.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from msgspec.structs import replace

from mapreduce.context import MAX_COUNTERS
from mapreduce.engines.protocol.change_kinds import Change, DropStages, Fail, Finish, OpenStage
from mapreduce.engines.protocol.changes import changed
from mapreduce.engines.protocol.key_columns import thinned
from mapreduce.engines.protocol.outcome import Failure, FailureKind, StageKind
from mapreduce.engines.protocol.record import JobRecord, StageTallies
from mapreduce.engines.protocol.stages import Stage, StageGraph
from mapreduce.engines.ring.replicas.link_shares import shares_of
from mapreduce.engines.ring.replicas.placement import TargetLists, draw_target_lists, holders_ring
from mapreduce.fallback_counts import why_nothing_works
from mapreduce.packing.specs.spec import JobPlan, PackedColumn, too_many_runs
from mapreduce.packing.specs.task_counts import too_many_tasks
from mapreduce.records.columns.none_results import forgotten_returns
from mapreduce.records.shuffle.partitioner import borders_of
from mapreduce.records.values.columns import pack_column, unpack_column
from membership.view import View


def changes_after(
    graph: StageGraph,
    record: JobRecord,
    *,
    view: View,
    target_lists: Callable[[int], TargetLists],
    samples: Mapping[int, PackedColumn],
    at_s: float,
) -> list[Change]:
    """Return the changes that follow from a record.

    Args:
        record: It already includes all other changes of the coming proposal.
        view: A new stage draws its targets from these members.
        target_lists: It returns an opened stage's current targets, in which lost peers have been replaced.
        samples: If a sampling stage has just completed, it holds the keys that each task has sampled.
        at_s: It is read from the wall clock.
    """
    changes: list[Change] = []
    failure = _exceeded_limit(graph, record)
    while failure is None and not record.status.is_final:
        following = graph.first_incomplete(record)
        if following == record.stage:
            break
        change: Change
        if following == len(graph):
            if failure := _empty_by_mistake(graph.plan, record):
                break
            change = Finish(stages=len(graph), at_s=at_s)
        elif following < len(record.stages):
            opened = record.stages[following]
            change = OpenStage(
                stage=following, kind=opened.kind, tasks=opened.tasks, partitions=opened.partitions, at_s=at_s
            )
        else:
            opening = _opening(graph, record, graph[following], view, target_lists, samples)
            if isinstance(opening, Failure):
                failure = opening
                break
            change = replace(opening, at_s=at_s)
        changes.append(change)
        before, record = record, changed(record, [change])
        if record is before:
            break  # refused: then nothing follows from it
    if failure is not None:
        return [Fail(failure=failure, at_s=at_s)]
    if not record.status.is_final and (droppable := graph.droppable(record)):
        changes.append(DropStages(stages=tuple(droppable)))
    return changes


def warnings_of(plan: JobPlan, peers: int) -> list[str]:
    """Return what a user should know before the job runs, one line each."""
    text = f"{too_few_peers(plan, peers)}: copies are missing until more join"
    return [text] if peers < plan.replicas else []


def too_few_peers(plan: JobPlan, peers: int) -> str:
    """Say that so many peers cannot hold all copies."""
    available = "1 peer is" if peers == 1 else f"{peers} peers are"
    return f"{plan.replicas} copies are required, but only {available} available"


def _opening(
    graph: StageGraph,
    record: JobRecord,
    stage: Stage,
    view: View,
    target_lists: Callable[[int], TargetLists],
    samples: Mapping[int, PackedColumn],
) -> OpenStage | Failure:
    plan = graph.plan
    if stage.index == 0 and plan.strict_replicas and len(view.ring_members) < plan.replicas:
        return Failure(
            kind=FailureKind.ENVIRONMENT_FAILED, message=warnings_of(plan, len(view.ring_members))[0]
        )
    partitions = graph.partitions_of(record, stage.step)
    tasks = graph.task_count(record, stage)
    if message := too_many_tasks(plan.steps[stage.step].name, tasks):
        return Failure(kind="JobDefinitionError", message=message)
    if stage.has_shuffle and (message := too_many_runs(plan.steps[stage.step].name, tasks, partitions)):
        return Failure(kind="JobDefinitionError", message=message)
    targets: tuple[tuple[Any, ...], ...] = ()
    if stage.kind is StageKind.REDUCE:
        targets = target_lists(stage.index - 1).lists or tuple(record.targets(stage.index - 1))
    elif stage.kind is StageKind.MAP:
        items = partitions if stage.has_shuffle else tasks
        targets = draw_target_lists(
            record.job, stage.step, items, plan.replicas, holders_ring(view), shares_of(view)
        ).lists
    borders = None
    if stage.kind is StageKind.MAP and plan.steps[stage.step].sample_keys and partitions > 1:
        borders = thinned(_borders(samples, partitions))
    step = plan.steps[stage.step]
    tallies = None
    if plan.reuse is not None and stage.kind is not StageKind.SAMPLE:
        tallies = StageTallies(by_task=((),) * tasks if step.keep and stage.is_parts else ())
    return OpenStage(
        stage=stage.index,
        kind=stage.kind,
        tasks=tasks,
        partitions=partitions,
        places=targets,
        borders=borders,
        reused=tuple([(one.task, one.bad_records) for one in step.reused]) if stage.is_parts else (),
        tallies=tallies,
    )


def _borders(samples: Mapping[int, PackedColumn], partitions: int) -> PackedColumn:
    keys: list[Any] = []
    for _, sample in sorted(samples.items(), key=lambda item: item[0]):
        keys += unpack_column(sample.form, sample.data)
    borders = borders_of(keys, partitions)
    form, data = pack_column(borders)
    return PackedColumn(form=form, data=data)


def _empty_by_mistake(plan: JobPlan, record: JobRecord) -> Failure | None:
    """Keep a forgotten `return` from replacing an output."""
    reused = () if plan.reuse is None else plan.reuse.tally
    problems = forgotten_returns(record.counters, reused) if plan.out_format else []
    return Failure(kind="JobDefinitionError", message=problems[0]) if problems else None


def _exceeded_limit(graph: StageGraph, record: JobRecord) -> Failure | None:
    """Check the limits that no single task can: bad records per step and counters per job."""
    if len(record.counters) > MAX_COUNTERS:
        message = f"the job has {len(record.counters):,} counters, more than {MAX_COUNTERS:,}"
        return Failure(kind="JobDefinitionError", message=message)
    too_large = [name for name, count in record.counters.items() if not -(1 << 63) <= count < 1 << 63]
    if too_large:
        name = too_large[0]
        message = f"the job's counter {name!r} is {record.counters[name]:,}: counters have 64 bits"
        return Failure(kind="JobDefinitionError", message=message)
    if record.stage < 0:
        return None
    stage = graph[record.stage]
    opened = record.stages[record.stage]
    reused = {} if graph.plan.reuse is None else graph.plan.reuse.tally
    if opened.is_complete and (problem := why_nothing_works(record.counters, reused)):
        return Failure(kind="TaskFailed", message=problem)
    limit = graph.plan.steps[stage.step].skip_limit
    if stage.kind is not StageKind.MAP or not limit or not opened.is_complete:
        return None
    bad = sum(winner.bad_records for winner in opened.winners if winner is not None)
    if bad <= limit:
        return None
    name = graph.plan.steps[stage.step].name
    return Failure(
        kind="TooManyBadRecords",
        message=f"step {name!r}: more than {limit} bad records",
        # The winners of this very proposal will not come into the record.
        left_out=tuple([row.line for row in record.left_out]),
    )
