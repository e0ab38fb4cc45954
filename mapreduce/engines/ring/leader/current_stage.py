"""Sets up a job's current stage for its leader, and builds the `Offer` that describes it to the workers.

A stage is *entered* when the record names a new one, or when a complete stage loses winners. Task inputs
follow from the record's winners, so every leader derives the same tasks with the same numbers. Afterwards
targets may move, and the tasks' homes with them. Each such change creates a new version of the offer, while
the run (`mapreduce.engines.ring.leader.stage_run`) continues.

A task's *home* is its preferred worker, near its data. A reduce task's home holds its partition. A map task's
home holds the blocks or the part that it reads (`mapreduce.engines.ring.leader.locality`). If no peer stores
its input, a task that writes a part prefers the part's first target. For all other tasks, every peer computes
the home from the ring (`mapreduce.engines.protocol.claims`).
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import Offer, Piece
from mapreduce.engines.protocol.outcome import NOBODY, Failure, StageKind
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.protocol.stages import Stage, StageGraph, TaskInput
from mapreduce.engines.ring.leader.absent_peers import AbsentPeers
from mapreduce.engines.ring.leader.leader_counts import LeaderCounts
from mapreduce.engines.ring.leader.locality import Locate, StoredInput, homes_at
from mapreduce.engines.ring.leader.permits import Permits
from mapreduce.engines.ring.leader.stage_run import StageRun
from mapreduce.engines.ring.leader.weak_links import input_bytes
from mapreduce.engines.ring.leader.workers import PeerStates
from mapreduce.engines.ring.replicas.eligibility import Eligibility
from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from mapreduce.packing.specs.spec import InputSplit, JobPlan
from mapreduce.system.plain_text import counted
from membership.bounds import NodeId
from membership.view import View


@dataclass(eq=False, repr=False)
class CurrentStage:
    """The current stage of a job that is led.

    Args:
        run_type: An instance of this class runs each stage.
        locate: It returns the peers that store the blocks of each split.

    Attributes:
        run: It is None before the first stage is entered, and after the job's end.
        offer: The workers were last sent this offer.
        permits: They limit the attempts of all stages.
    """

    _plan: JobPlan
    _graph: StageGraph
    _peers: PeerStates
    _tracker: OutputTracker
    _counts: LeaderCounts
    _config: JobsConfig
    _run_type: type[StageRun]
    _locate: Locate
    _absent: AbsentPeers

    def __post_init__(self) -> None:
        self.run: StageRun | None = None
        self.offer: Offer | None = None
        self.permits = Permits(self._plan, self._peers, self._config.lease_s)
        self._inputs: Sequence[TaskInput] = ()
        self._stored: Sequence[StoredInput | None] = ()

    def enter(self, record: JobRecord, view: View, now: float) -> Failure | None:
        """Begin the record's current stage.

        Returns:
            Why the job has to fail, if the stage cannot be begun.
        """
        stage = self._graph[record.stage]
        opened = record.stages[stage.index]
        inputs = self._graph.inputs_of(record, stage)
        if inputs and len(inputs) != opened.tasks:
            name = self._plan.steps[stage.step].name
            message = (
                f"step {name!r} produced different output when it ran again: the job is not deterministic"
            )
            return Failure(kind="JobDefinitionError", message=message)
        self._inputs = inputs
        self._tracker.expect(stage.index, sum(map(input_bytes, inputs)))
        self._stored = self._located()
        for peer in self._peers:
            peer.begin_stage()
        eligible = Eligibility(self._plan, stage, view)
        self.permits.enter(stage)
        self.run = self._run_type(
            plan=self._plan,
            stage=stage,
            opened=opened,
            inputs=inputs,
            homes=self._local_homes(stage, record, eligible) or eligible.ring_homes(opened.tasks),
            eligible=eligible,
            peers=self._peers,
            permits=self.permits,
            tracker=self._tracker,
            absent=self._absent,
            counts=self._counts,
            config=self._config,
            now=now,
        )
        self.run.suitability.locality.inputs = self._stored
        return None

    def describe(self) -> str:
        """Describe the stage for the event log."""
        assert self.run is not None
        stage = self.run.stage
        name = self._plan.steps[stage.step].name
        return f"{stage.kind} of step {name!r}: {counted(self.run.pool.count, 'task')}"

    def begin(self, record: JobRecord, now: float) -> None:
        """Start granting tasks, now that the locations of their inputs are known."""
        if self.run is not None:
            if self._plan.steps[self.run.stage.step].after:  # a new leader has just learnt who holds parts
                self._stored = self.run.suitability.locality.inputs = self._located()
            self.run.grants.begin(
                self._local_homes(self.run.stage, record, self.run.suitability.eligible), now
            )

    def follow_view(self, record: JobRecord, view: View, *, anyone_gone: bool) -> None:
        """Update the workers and the tasks' homes after a membership change."""
        if self.run is None:
            return
        self.run.suitability.eligible = Eligibility(self._plan, self.run.stage, view)
        self.run.targets_gone()
        if anyone_gone:
            self._stored = self.run.suitability.locality.inputs = self._located()
        if anyone_gone and (
            local := self._local_homes(self.run.stage, record, self.run.suitability.eligible)
        ):
            self.run.pool.rehome(local)
        elif self.run.suitability.eligible.has_pinned:
            self.run.pool.rehome(self.run.suitability.eligible.ring_homes(self.run.pool.count))

    def new_offer(self, record: JobRecord, view: View, members: tuple[NodeId, ...]) -> Offer:
        """Return a new version of the stage's offer, including the targets of its outputs.

        Args:
            members: These peers store the job's record.
        """
        assert self.run is not None
        stage = self.run.stage
        index = self.run.stage.index
        opened = record.stages[index]
        target_lists = self._tracker.target_lists(index).lists
        local = self._local_homes(stage, record, self.run.suitability.eligible)
        keeping = self._tracker.keeping(index)
        nodes = list(
            dict.fromkeys([*(node for group in (*target_lists, *keeping) for node in group), *local])
        )
        where = {node: number for number, node in enumerate(nodes)}
        reads = tuple(dict.fromkeys(one.attempt for one in self._inputs if isinstance(one, Piece)))
        if stage.kind is StageKind.REDUCE:
            winners = record.stages[index - 1].winners
            reads = tuple([0 if winner is None or winner.is_empty else winner.attempt for winner in winners])
        self.offer = Offer(
            job=record.job,
            ballot=record.ballot,
            spec_digest=record.spec_digest,
            stage=index,
            version=self._tracker.new_version(index),
            kind=opened.kind,
            tasks=opened.tasks,
            partitions=opened.partitions,
            borders=opened.borders,
            nodes=tuple(nodes),
            sessions=tuple([self._peers.session(node, view) for node in nodes]),
            places=tuple([tuple([where[node] for node in target_list]) for target_list in target_lists]),
            homes=tuple([where[node] for node in local]),
            reads=reads,
            members=members,
            keeping=tuple([tuple([where[node] for node in zone]) for zone in keeping]),
        )
        return self.offer

    def _located(self) -> Sequence[StoredInput | None]:
        """Return where each task's input is stored now; nothing if no peer stores any."""
        pieces = [one for one in self._inputs if isinstance(one, Piece)]
        if not pieces:
            splits = [one for one in self._inputs if isinstance(one, InputSplit)]
            located = self._locate(splits, self._plan.replicas)
            return located if any(located) else ()
        keys = [f"{one.job}/{one.stage}/{one.attempt}" for one in pieces]
        part_bytes = {key: one.end for key, one in zip(keys, pieces, strict=True)}  # a fetch brings all of it
        return [
            StoredInput(key=key, held_bytes=dict.fromkeys(self._holders(one), max(1, part_bytes[key])))
            for key, one in zip(keys, pieces, strict=True)
        ]

    def _holders(self, piece: Piece) -> Sequence[NodeId]:
        return piece.holders if piece.job else self._tracker.holders(piece.stage, piece.part)

    def _local_homes(self, stage: Stage, record: JobRecord, eligible: Eligibility) -> list[NodeId]:
        """Return the worker that holds each task's data, or `NOBODY`; none if the ring decides."""
        tracker = self._tracker
        tasks = range(record.stages[stage.index].tasks)
        if self._stored:
            near = homes_at(self._stored, eligible.workers, eligible.shares)
            by_ring = eligible.ring_homes(len(near)) if NOBODY in near else []  # none for pieces
            return eligible.with_pinned(
                [home or other for home, other in zip(near, by_ring or near, strict=True)]
            )
        if stage.kind is StageKind.REDUCE:
            lists = tracker.target_lists(stage.index - 1)  # a new owner is about to hold its partition
            holders = [
                tracker.reducers(stage.index - 1, partition) + lists.of(partition) for partition in tasks
            ]
        else:
            holders = list(map(tracker.target_lists(stage.index).of, tasks)) if stage.is_parts else []
        homes = [next((node for node in nodes if node in eligible.workers), NOBODY) for nodes in holders]
        return eligible.with_pinned(homes)
