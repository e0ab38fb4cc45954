"""Builds a stage's offer to the workers and chooses each task's home, its preferred worker.

A task should run near its data. A reduce task's home holds its partition. The home of a later step's map task
holds the part that it reads. A task that writes a part prefers the part's first place. For a task that reads
the job's inputs, every peer computes the home from the ring (`mapreduce.protocol.claims`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from mapreduce.copies.keeper import Keeper
from mapreduce.copies.placement import can_work, workers_ring
from mapreduce.plan import IDENTIFIED
from mapreduce.protocol.claims import homes
from mapreduce.protocol.messages import Offer, Piece
from mapreduce.protocol.record import NOBODY, JobRecord, StageKind
from mapreduce.protocol.stages import Stage, TaskInput
from mapreduce.specs.spec import InputSplit, JobPlan
from membership.features import LEVELS, level_of
from membership.view import NodeId, View

__all__ = ["able_to_read", "local_homes", "offer_of", "ring_homes", "workers_of"]


def workers_of(view: View) -> frozenset[NodeId]:
    """Return the peers that take tasks."""
    return frozenset(member.id for member in view if can_work(member))


def able_to_read(inputs: Sequence[TaskInput], view: View) -> frozenset[NodeId]:
    """Return the workers for a stage; peers of earlier releases cannot open files that are read in place."""
    older = {member.id for member in view if level_of(member) < LEVELS["input_checks"]}
    paths = (file.path for split in inputs if isinstance(split, InputSplit) for file in split.each)
    is_in_place = bool(older) and any(path.startswith(IDENTIFIED) for path in paths)
    return workers_of(view) - older if is_in_place else workers_of(view)


def local_homes(
    plan: JobPlan,
    record: JobRecord,
    stage: Stage,
    inputs: Sequence[TaskInput],
    keeper: Keeper,
    workers: frozenset[NodeId],
) -> list[NodeId]:
    """Return the peer that holds each task's data, or `NOBODY` if no worker does.

    Args:
        record: in which the stage is open.
        inputs: of the stage's tasks.
        keeper: tracks the holders of outputs.
        workers: the peers that accept tasks.

    Returns:
        Nothing for a stage that reads the job's inputs.
    """
    opened = record.stages[stage.index]
    holders: Sequence[Sequence[NodeId]]
    if stage.kind is StageKind.REDUCE:
        holders = [keeper.reducers(stage.index - 1, partition) for partition in range(opened.tasks)]
    elif plan.steps[stage.step].after:
        pieces = [piece for piece in inputs if isinstance(piece, Piece)]
        holders = [keeper.holders(piece.stage, piece.part) for piece in pieces]
    elif stage.is_parts:
        rows = keeper.rows(stage.index)
        holders = [rows.of(task) for task in range(opened.tasks)]
    else:
        return []
    return [next((node for node in nodes if node in workers), NOBODY) for nodes in holders]


def ring_homes(inputs: Sequence[TaskInput], view: View) -> list[NodeId]:
    """Return the peers to which the ring gives the tasks that read the job's inputs, by task."""
    ring = workers_ring(view)
    keys = [split.key for split in inputs if isinstance(split, InputSplit)]
    return homes(keys, ring) or [NOBODY] * len(keys)


def offer_of(
    record: JobRecord,
    stage: Stage,
    keeper: Keeper,
    local: Sequence[NodeId],
    members: tuple[NodeId, ...],
    session: Callable[[NodeId], int],
) -> Offer:
    """Return the offer of an open stage, as a new version of its places.

    Args:
        local: what `local_homes` gave.
        members: the job's group.
        session: returns a node's latest known session; 0 for an unknown node.
    """
    index, opened = stage.index, record.stages[stage.index]
    rows = keeper.rows(index).rows
    nodes = list(dict.fromkeys([*(node for row in rows for node in row), *local]))
    where = {node: number for number, node in enumerate(nodes)}
    reads: tuple[int, ...] = ()
    if stage.kind is StageKind.REDUCE:
        winners = record.stages[index - 1].winners
        reads = tuple([0 if winner is None or winner.is_empty else winner.attempt for winner in winners])
    return Offer(
        job=record.job,
        ballot=record.ballot,
        spec_digest=record.spec_digest,
        stage=index,
        version=keeper.new_version(index),
        kind=opened.kind,
        tasks=opened.tasks,
        partitions=opened.partitions,
        borders=opened.borders,
        nodes=tuple(nodes),
        sessions=tuple(map(session, nodes)),
        places=tuple([tuple([where[node] for node in row]) for row in rows]),
        homes=tuple([where[node] for node in local]),
        reads=reads,
        members=members,
    )
