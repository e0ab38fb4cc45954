"""Warns of a job that may not fit on the ring, as soon as its first tasks show its size.

Theory
------
The committed outputs of the running stage are extrapolated to all its tasks. Two sizes follow from that
(`mapreduce.engines.disk_estimate`):

========  ===========================================  ====================================================
size      counts the outputs of later stages           use
========  ===========================================  ====================================================
observed  as nothing                                   The job gets a warning if this does not fit.
assumed   as if each step wrote as much as it reads    Messages ask for this, so that a rerun has enough.
========  ===========================================  ====================================================

A forecast never fails a job. Later tasks may write less, uploads may yield, and the user may add a peer. Only
real refusals do (`mapreduce.engines.ring.leader.room_watch`).

A leader gives one warning, and another only if a later stage needs more than that has asked for.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from math import ceil, inf
from typing import NamedTuple

from mapreduce.engines.disk_estimate import MARGIN, JobSize, StepSize, assumed_parts_bytes, assumed_step
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.protocol.stages import Stage, StageGraph
from mapreduce.engines.ring.leader.room_watch import ADVICE
from mapreduce.engines.ring.replicas.placement import can_work
from mapreduce.plan import default_partitions
from mapreduce.system.plain_text import size_text
from membership.bounds import NodeId
from membership.view import View

LEAST_TASKS = 3  # fewer say too little for a warning

Slots = Mapping[NodeId, int]
"""The peers that may hold the job's outputs, each with its slots."""


class StoredInputs(NamedTuple):
    """The size of one copy of the inputs and of the side files that the ring stores for a job."""

    input_bytes: int = 0
    side_bytes: int = 0


NOTHING_STORED = StoredInputs()


class RoomForecast:
    """Compares one job's size with the peers' room."""

    def __init__(self, graph: StageGraph, inputs: StoredInputs) -> None:
        self._room_bytes: dict[NodeId, int] = {}
        self._graph = graph
        self._plan = graph.plan
        self._inputs = inputs
        self._warned_of: tuple[int, bool] | None = None  # a stage, and whether its size was known
        self._asked_bytes = 0

    def reported(self, node: NodeId, room_bytes: int | None) -> None:
        """A peer has so much room for the job, including what it holds of it. None: not yet measured."""
        if room_bytes is not None:
            self._room_bytes[node] = room_bytes

    def warning(self, record: JobRecord, view: View) -> str:
        """Return a warning that is due, or "". `view` is the one from which holders are drawn."""
        peers = _holders(view)
        evidence = (
            record.stage,
            self._output_bytes(record, self._graph[record.stage], LEAST_TASKS) is not None,
        )
        if evidence == self._warned_of or not peers or not peers.keys() <= self._room_bytes.keys():
            return ""
        rooms = [self._room_bytes[node] for node in peers]
        observed = self._size(record, peers, LEAST_TASKS, assumes=False)
        if observed.fits(rooms) or MARGIN * observed.peak_bytes(len(peers)) <= self._asked_bytes:
            return ""
        assumed = self._size(record, peers, LEAST_TASKS, assumes=True)
        self._warned_of = evidence
        self._asked_bytes = assumed.enough_bytes(len(peers))
        text = f"estimates that the job may not fit on the ring. {self._need(record, peers, assumed)}"
        if self._plan.reads_blobs and self._plan.may_yield and self._plan.replicas > 1:
            text += "Less may do while its client waits for it, since uploaded input goes once it is mapped. "
        return f"{text}The job continues. {ADVICE}"

    def need(self, record: JobRecord, view: View, refused_bytes: int) -> str:
        """Say what a rerun needs, after outputs of this size have found no room."""
        peers = _holders(view)
        size = self._size(record, peers, 1, assumes=True)
        # The tasks that were refused may be the first, or write far more than the others.
        stage = self._graph[record.stage]
        opened = record.stages[stage.index]
        at_a_time = max(1, min(len(peers), opened.tasks))
        least_bytes = refused_bytes if opened.done else refused_bytes * opened.tasks / at_a_time
        least_bytes += sum(winner.size_bytes for winner in opened.winners if winner)
        steps = list(size.steps)
        step = steps[stage.step]
        if stage.has_shuffle and least_bytes > step.shuffle_bytes:
            steps[stage.step] = replace(step, shuffle_bytes=least_bytes, parts_bytes=least_bytes)
        elif stage.is_parts and least_bytes > step.parts_bytes:
            steps[stage.step] = replace(step, parts_bytes=least_bytes)
        size = replace(size, steps=steps)
        if not size.fits(self._room_bytes.get(node, -inf) / MARGIN for node in peers):
            return self._need(record, peers, size)
        in_one_piece = replace(size, steps=[replace(one, parts=1) for one in steps])
        return "An even spread would have fitted, so some partition may be very large. " + self._need(
            record, peers, in_one_piece
        )

    def _need(self, record: JobRecord, peers: Slots, size: JobSize) -> str:
        opened = record.stages[record.stage]
        count = max(1, len(peers))
        each_bytes = size.enough_bytes(count)
        text = f"With {opened.done:,} of this stage's {opened.tasks:,} tasks done, it needs about "
        text += size_text(count * each_bytes)
        if count > 1:
            text += f", which is {size_text(each_bytes)} on each of {count} peers"
        if rooms := sorted(self._room_bytes[node] for node in peers if node in self._room_bytes):
            span = " to ".join(dict.fromkeys(map(size_text, (rooms[0], rooms[-1]))))
            text += f"; a peer has {span} for it"
        stored_bytes = size.input_bytes + size.side_bytes
        of_input = f" and {size_text(stored_bytes)} of stored input" if stored_bytes else ""
        result = size_text(ceil(size.steps[-1].parts_bytes))
        return f"{text}. That includes all copies{of_input}, and assumes a stored result of {result}. "

    def _size(self, record: JobRecord, peers: Slots, least_tasks: int, *, assumes: bool) -> JobSize:
        steps: list[StepSize] = []
        for index, step in enumerate(self._plan.steps):
            read_bytes = sum(steps[before].parts_bytes for before in step.after)
            read_bytes += sum(split.size_bytes for split in step.splits)
            parts = len(step.splits) if step.map_only else step.partitions
            parts = parts or default_partitions(ceil(read_bytes), step.width)
            size = assumed_step(
                read_bytes if assumes else 0, parts, step.after, map_only=step.map_only, is_kept=step.keep
            )
            for stage in (one for one in self._graph.stages[: len(record.stages)] if one.step == index):
                output_bytes = self._output_bytes(record, stage, least_tasks)
                opened = record.stages[stage.index]
                if output_bytes is not None and stage.is_parts:
                    size = replace(size, parts_bytes=output_bytes, parts=max(1, opened.tasks))
                elif output_bytes is not None and stage.has_shuffle:
                    plain_bytes = assumed_parts_bytes(output_bytes, read_bytes)
                    size = replace(size, shuffle_bytes=output_bytes, parts=opened.partitions)
                    size = replace(size, parts_bytes=plain_bytes if assumes else 0)
            steps.append(size)
        return JobSize(
            steps=steps,
            input_bytes=self._inputs.input_bytes,
            side_bytes=self._inputs.side_bytes,
            replicas=self._plan.replicas,
            slots=sum(peers.values()),
        )

    def _output_bytes(self, record: JobRecord, stage: Stage, least_tasks: int) -> float | None:
        """Return what all tasks of an opened stage will store, or None if too few have shown it."""
        opened = record.stages[stage.index]
        ran = {task: winner for task, winner in enumerate(opened.winners) if winner and winner.attempt}
        stored_bytes = sum(winner.size_bytes for winner in ran.values() if not winner.is_empty)
        if opened.is_complete:
            return stored_bytes
        if len(ran) < least_tasks:
            return None
        splits = self._plan.steps[stage.step].splits if stage.kind is StageKind.MAP else ()
        weights = [split.size_bytes + 1 for split in splits] or [1] * opened.tasks
        coming = sum(weight for weight, winner in zip(weights, opened.winners, strict=True) if winner is None)
        return stored_bytes * (1 + coming / sum(weights[task] for task in ran))


def _holders(view: View) -> Slots:
    return {one.id: one.slots for one in view.ring_members if one.weight and can_work(one)}
