"""Tracks a job's outputs: their intended and actual holders, the copies to make, and losses.

The job's leader uses it. A *target* is a peer that should hold an output, a *target list* names the targets
of some outputs, and the `Holdings` say which peers really have them.

Theory of operation
-------------------
For each stage whose outputs are still needed, the tracker has the target lists
(`mapreduce.engines.ring.replicas.placement`) and the holdings (`mapreduce.engines.ring.replicas.holdings`).
The lists are repaired when members join or leave. The resulting difference between targets and holdings
determines:

* *Copies.* A holder pushes an output to each target that lacks it. Outputs with the fewest copies go first.
  The number of pending orders is bounded, so repair never starves the job.
* *Losses.* An output without holders counts as missing and eventually declared lost
  (`mapreduce.engines.ring.leader.inventories`). Its task then runs again.

Each set of target lists sent to workers has a version. A worker reports the version that it has satisfied,
which implies the holders without listing them. A target that has restarted since may have lost what it
acknowledged. So no report of a version from before the restart counts for that target, however late it
arrives.

Map outputs are held by partition: a peer must hold all winners of a partition, or it cannot reduce it
(`mapreduce.engines.ring.replicas.run_targets`). A merged stage's only task needs all partitions. Parts are
held whole, by any R peers (`mapreduce.engines.ring.replicas.placement.output_targets`).

The tapes of a stage count as the parts of a further stage (`tape_stage`), with their numbers as tasks.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from mapreduce.bitmaps import bits_of, is_set, numbers_in
from mapreduce.engines.protocol.change_kinds import Change, LoseTapes, Lost, LostTask, MoveTargets
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.failures import NOT_HELD
from mapreduce.engines.protocol.messages import CopyOrder, HeldGroup
from mapreduce.engines.protocol.record import JobRecord, Tape, Winner, changed_tapes
from mapreduce.engines.protocol.stages import Stage, StageGraph, tape_stage
from mapreduce.engines.ring.replicas.holdings import WHOLE, Coverage, Holdings
from mapreduce.engines.ring.replicas.placement import (
    TargetList,
    TargetLists,
    Zone,
    holders_ring,
    lacks_room,
    output_targets,
    repair_target_lists,
    zones_of,
)
from mapreduce.engines.ring.replicas.restoring import Copies, StageOutputs
from mapreduce.engines.ring.replicas.run_targets import run_duties, with_ample_room
from mapreduce.engines.ring.replicas.spent_runs import spent_bitmap
from mapreduce.packing.specs.bounds import FIRST_TAPE_STAGE
from mapreduce.system.plain_text import counted
from membership.bounds import NodeId
from membership.view import View


@dataclass(slots=True)
class _Version:
    """A set of target lists sent to workers.

    Attributes:
        stage, target_lists: They are the stage's index and its lists.
        keeping: These peers, grouped by zone, keep the outputs that they compute.
        duties: It lists, by mapper, what each node holds of an output.
        forgotten: That does not apply to these nodes, which have left or restarted since.
    """

    stage: int
    target_lists: TargetLists
    keeping: tuple[Zone, ...]
    duties: dict[NodeId, list[tuple[NodeId, Coverage]]] = field(default_factory=dict)
    forgotten: set[NodeId] = field(default_factory=set)


class OutputTracker:
    """Keeps the outputs of one job, for its leader.

    Attributes:
        free_bytes: It holds the free space in the store of each peer that has reported it.
        version: It numbers the target lists that were last sent to workers.
        generation: It grows whenever holders or targets change.
        copies: It has the pending copy orders.
    """

    def __init__(self, graph: StageGraph, job: str, view: View, config: JobsConfig) -> None:
        self.free_bytes: dict[NodeId, int] = {}
        self.version = 0
        self.generation = 0
        self.targets_generation = 0  # the same, without the copies that only move a reduce task
        self._graph = graph  # It has the job's stages.
        self._job = job  # The job's id is part of each target list's key.
        self._config = config  # It has the limits.
        self._kept: dict[int, StageOutputs] = {}  # These outputs are still needed, by stage.
        self._versions: dict[int, _Version] = {}  # Workers may still report these.
        self.copies = Copies(job, graph.plan.replicas, config)
        # The record lacks these lists, by stage and number.
        self._moved: dict[int, dict[int, TargetList]] = {}
        self._record: JobRecord | None = None  # It is the one that was last followed.
        self._gone_generation = -1  # `_gone_outputs` was computed at this generation.
        # Each (stage, task) has no complete copy.
        self._gone_outputs: frozenset[tuple[int, int]] = frozenset()
        self._silent: frozenset[NodeId] = frozenset()  # These members were silent in the last view.
        self.on_view(view)

    # -- following the record ----------------------------------------------------------------------------

    def follow(self, record: JobRecord) -> None:
        """Track exactly the stages that the record still needs. Also used to initialise."""
        for stage in self._graph.stages[: len(record.stages)]:
            opened = record.stages[stage.index]
            if opened.is_dropped or not self._graph.is_needed(record, stage):
                self._kept.pop(stage.index, None)
                self._kept.pop(tape_stage(stage.index), None)
                continue
            kept = self._kept.get(stage.index)
            if kept is None:
                kept = self._track(record, stage)
            self._follow_tapes(kept, opened.tapes)
            if stage.has_shuffle and kept.sized_for != kept.need:
                kept.take_sizes(opened.winners)
            has_begun_reducing = stage.has_shuffle and stage.index + 1 < len(record.stages)
            if has_begun_reducing:
                self._follow_parts(kept, record.stages[stage.index + 1].winners)
        self._record = record
        if self._gone_outputs:
            self._gone_generation = -1  # what is reduced meanwhile is not needed any more
        self.copies.forget_stages(self._kept)
        self._moved = {stage: lists for stage, lists in self._moved.items() if stage in self._kept}

    def _follow_tapes(self, outputs: StageOutputs, tapes: Sequence[Tape | None]) -> None:
        index = tape_stage(outputs.stage.index)
        if not tapes:
            self._kept.pop(index, None)
            return
        if index not in self._kept:
            stage = replace(outputs.stage, index=index, has_shuffle=False, is_parts=True)
            self._kept[index] = StageOutputs(stage, 0, outputs.target_lists, Holdings(), 0, [])
        kept = self._kept[index]
        kept.items = len(tapes)
        changes = changed_tapes(kept.tapes, tapes)
        kept.tapes = tapes
        kept.attempts += [0] * (len(tapes) - len(kept.attempts))
        for number, old, new in changes:
            kept.attempts[number] = new.attempt if new else 0
            if old is not None:
                kept.numbers.pop(old.attempt, None)
        added = {new.attempt: number for number, _, new in changes if new}
        kept.numbers |= added
        if changed := bits_of(number for number, _, _ in changes):
            kept.need = kept.need & ~changed | bits_of(added.values())
            kept.holdings.forget_tasks(changed)
            self._changed()

    def _follow_parts(self, runs: StageOutputs, parts: Sequence[Winner | None]) -> None:
        """Note which partitions have their parts. The runs of one that has lost its part may be freed."""
        if len(parts) < runs.items and not runs.is_merged:
            runs.is_merged = True
            self._changed()
        done = (task for task, winner in enumerate(parts) if winner is not None)
        reduced = frozenset(partition for task in done for partition in runs.partitions_of(task))
        if runs.may_be_freed and (taken_back := runs.reduced - reduced):
            runs.holdings.forget_partitions(taken_back)
            self._changed()
        runs.reduced = reduced
        config = self._config
        is_large = (
            runs.expected_bytes >= config.freed_shuffle_bytes and runs.run_bytes >= config.freed_run_bytes
        )
        runs.may_be_freed = is_large and not runs.is_merged

    def _track(self, record: JobRecord, stage: Stage) -> StageOutputs:
        """Begin to track the copies of a stage's outputs."""
        opened = record.stages[stage.index]
        winners = opened.winners
        attempts = [winner.attempt if winner else 0 for winner in winners]
        need = bits_of(task for task, won in enumerate(winners) if won is not None and not won.is_empty)
        items = opened.partitions if stage.has_shuffle else opened.tasks
        target_lists = TargetLists(tuple(record.targets(stage.index)))
        kept = self._kept[stage.index] = StageOutputs(stage, items, target_lists, Holdings(), need, attempts)
        self._repair(stage.index)  # members may have come or gone since its targets were drawn
        self.copies.is_dirty = True
        return kept

    def expect(self, stage: int, input_bytes: int) -> None:
        """A stage begins, whose tasks read so much."""
        if (kept := self._kept.get(stage)) is not None:
            kept.input_bytes = input_bytes

    def lost(self, stage: int, tasks: Iterable[int]) -> None:
        """The record has revoked these winners."""
        kept = self._kept.get(stage)
        if kept is None:
            return
        bits = bits_of(tasks)
        kept.need &= ~bits
        kept.guests = {}
        kept.holdings.forget_tasks(bits)
        for task in numbers_in(bits):
            kept.attempts[task] = 0
        self._changed()

    def committed(self, stage: int, task: int, attempt: int, *, is_empty: bool) -> None:
        """The record has committed this winner. `finished` has already registered its holders."""
        kept = self._kept.get(stage)
        if kept is not None:
            kept.attempts[task] = attempt
            if not is_empty:
                kept.need |= 1 << task

    # -- holdings ------------------------------------------------------------------------------------------

    def finished(self, stage: int, task: int, version: int, worker: NodeId) -> tuple[NodeId, ...]:
        """Record that an uncommitted attempt's output is at a version's targets; return those present.

        If part of it was only at targets that are gone or restarted, nothing is recorded or returned. The
        worker still has the output and reports it again for the next version.
        """
        kept = self._kept.get(stage)
        offered = self._versions.get(version)
        if kept is None or offered is None or offered.stage != stage:
            return ()
        duties = self._duties(kept, offered, task, worker)
        sure = [one for one in duties if one[0] in self._present and one[0] not in offered.forgotten]
        if len(sure) < len(duties) and not _cover(sure, kept.items if kept.stage.has_shuffle else 1):
            return ()
        kept.holdings.forget_tasks(1 << task)
        for node, coverage in sure:
            kept.holdings.add(node, coverage, 1 << task)
        if version != self.version or offered.forgotten:
            self._changed()
        return tuple([node for node, _ in sure])

    def tape_holders(self, stage: int, task: int, version: int, worker: NodeId) -> list[NodeId]:
        """Return the present peers that have a tape which satisfies a version."""
        offered = self._versions.get(version)
        if offered is None or offered.stage != stage:
            return []
        targets = output_targets(
            offered.target_lists.of(task), worker, self._graph.plan.replicas, offered.keeping
        )
        return [node for node in targets if node in self._present and node not in offered.forgotten]

    def tape_committed(self, stage: int, attempt: int, holders: Iterable[NodeId]) -> None:
        """The record, which has been followed, may have this attempt's tape now."""
        if (kept := self._kept.get(tape_stage(stage))) is not None:
            for node in holders:
                kept.holdings.add(node, WHOLE, bits_of(_numbers_of(kept, (attempt,))))
            self._changed()

    def _duties(
        self, kept: StageOutputs, offered: _Version, task: int, worker: NodeId
    ) -> list[tuple[NodeId, Coverage]]:
        """Return where a worker has put an output that satisfies a version."""
        if not kept.stage.has_shuffle:
            targets = output_targets(
                offered.target_lists.of(task), worker, self._graph.plan.replicas, offered.keeping
            )
            return [(node, WHOLE) for node in targets]
        if worker not in offered.duties:
            duties = run_duties(offered.target_lists, kept.items, worker, offered.keeping)
            offered.duties[worker] = [(node, kept.holdings.coverage(duty)) for node, duty in duties.items()]
        return offered.duties[worker]

    def inventory(self, node: NodeId, groups: Sequence[HeldGroup]) -> None:
        """Record a node's inventory; only outputs of winners count."""
        for group in groups:
            kept = self._kept.get(group.stage)
            if kept is None:
                continue
            known = [
                task
                for task, attempt in zip(group.tasks, group.attempts, strict=False)
                if task < len(kept.attempts) and kept.attempts[task] == attempt
            ]
            if group.stage >= FIRST_TAPE_STAGE:
                known = _numbers_of(kept, group.attempts)
            kept.holdings.add(node, kept.holdings.coverage(group.partitions), bits_of(known))
        self._changed()

    def missing(self, node: NodeId, stage: int, tasks: Sequence[int], attempts: Sequence[int] = ()) -> None:
        """A node does not hold these outputs, or they are damaged."""
        kept = self._kept.get(stage)
        if kept is not None:
            if stage >= FIRST_TAPE_STAGE:
                tasks = _numbers_of(kept, attempts)
            kept.holdings.remove(node, bits_of(tasks))
            self._changed()

    def forget(self, node: NodeId) -> None:
        """Forget what a node holds, because it is gone or has restarted.

        Only reports of a new version count for it again.
        """
        for kept in self._kept.values():
            kept.holdings.forget_node(node)
        for offered in self._versions.values():
            offered.forgotten.add(node)
        self.copies.forget(node)
        self._changed()

    def is_forgotten(self, node: NodeId) -> bool:
        """Whether a node was forgotten since the present version was made."""
        offered = self._versions.get(self.version)
        return offered is not None and node in offered.forgotten

    def holders(self, stage: int, task: int) -> tuple[NodeId, ...]:
        """Return the holders of a part, those in its target list first."""
        kept = self._kept.get(stage)
        if kept is None:
            return ()
        targets = kept.target_lists.of(task)
        holding = [n for n in kept.holdings.nodes if is_set(kept.holdings.held_all(n, WHOLE), task)]
        return tuple(sorted(holding, key=lambda n: (targets.index(n) if n in targets else len(targets), n)))

    def parts_at(self, stage: int, node: NodeId) -> int:
        """Return the bitmap of the parts, or the numbers of the tapes, that a node holds."""
        kept = self._kept.get(stage)
        return 0 if kept is None else kept.holdings.held_all(node, WHOLE)

    def is_held(self, stage: int, task: int) -> bool:
        """Whether every partition of an output, or the whole part, has a holder."""
        kept = self._kept.get(stage)
        if kept is None:
            return False
        partitions = range(kept.items) if kept.stage.has_shuffle else (0,)
        return all(is_set(kept.holdings.somewhere(partition), task) for partition in partitions)

    def can_reduce(self, stage: int, task: int, node: NodeId) -> bool:
        """Whether a node holds all winners of a map stage for the partitions of a reduce task."""
        kept = self._kept.get(stage)
        if kept is None:
            return False
        return not any(kept.need & ~kept.holdings.held(node, one) for one in kept.partitions_of(task))

    def reducers(self, stage: int, partition: int) -> tuple[NodeId, ...]:
        """Return the nodes that can reduce a partition: its targets in order, then the others."""
        kept = self._kept.get(stage)
        if kept is None:
            return ()
        target_list = kept.target_lists.of(partition)
        if not kept.need:  # nothing to read: any peer will do
            return target_list
        others = [node for node in kept.holdings.nodes if node not in target_list]
        return tuple([node for node in (*target_list, *others) if self.can_reduce(stage, partition, node)])

    def spent(self) -> bytes:
        """Return the bitmap of the partitions whose runs the current stage no longer needs."""
        if self._record is None:
            return b""
        runs = self._kept.get(self._record.stage - 1)
        parts = self._kept.get(self._record.stage)
        if runs is None or parts is None or not runs.may_be_freed or self.gone():
            return b""
        copies = min(self._graph.plan.replicas, len(self._lasting_ring))
        return spent_bitmap(runs, parts, copies, self.copies.partitions_in_transit(runs.stage.index))

    def partition_bytes(self, stage: int) -> float:
        """Return how much a reduce task reads of a map stage, on average."""
        kept = self._kept.get(stage)
        return 0.0 if kept is None else kept.run_bytes * kept.need.bit_count() * len(kept.partitions_of(0))

    def takes_runs(self, stage: int, node: NodeId) -> bool:
        """Whether a copy of a stage's runs to a node is likely to succeed."""
        kept = self._kept.get(stage)
        return kept is not None and node in self._with_room and node not in kept.failed_targets

    def set_guests(self, stage: int, guests: Mapping[int, NodeId]) -> None:
        """Have the partitions of exactly these reduce tasks copied to a further peer."""
        kept = self._kept.get(stage)
        if kept is None:
            return
        guests = {one: guest for task, guest in guests.items() for one in kept.partitions_of(task)}
        if kept.guests != guests:
            kept.guests = guests
            self.copies.has_guest_news = True

    # -- targets ------------------------------------------------------------------------------------------

    def target_lists(self, stage: int) -> TargetLists:
        """The target lists of a stage, as repaired."""
        kept = self._kept.get(stage)
        return kept.target_lists if kept is not None else TargetLists(())

    def keeping(self, stage: int) -> tuple[Zone, ...]:
        """Return the peers that keep a copy of the outputs which they compute, by zone."""
        zones = self._able_to_keep(stage)
        kept = self._kept.get(stage)
        if kept is None or not kept.stage.has_shuffle:
            return zones
        return with_ample_room(zones, kept.target_lists, kept.expected_bytes, self.free_bytes)

    def _able_to_keep(self, stage: int) -> tuple[Zone, ...]:
        return zones_of(self._ring) if self._graph[stage].has_shuffle or self._graph[stage].is_parts else ()

    @property
    def has_other_keeping(self) -> bool:
        """Whether these differ from the ones that workers were last sent."""
        offered = self._versions.get(self.version)
        return offered is not None and offered.keeping != self.keeping(offered.stage)

    def new_version(self, stage: int) -> int:
        """Assign a version to the target lists that are about to be sent to workers."""
        self.version += 1
        self._versions[self.version] = _Version(stage, self.target_lists(stage), self.keeping(stage))
        if len(self._versions) > 256:  # a worker so far behind reports again, with a version that counts
            del self._versions[next(iter(self._versions))]
        return self.version

    def on_view(self, view: View) -> bool:
        """Repair all target lists; True if any has moved."""
        self._ring = holders_ring(view)
        self._lasting_ring = holders_ring(view, with_silent=True)
        self._present = frozenset(member.id for member in view.ring_members)
        self._with_room = {one.id for one in view.ring_members if not lacks_room(one)} - view.silent
        for node in view.silent:
            self.copies.forget(node)
        moved = [index for index in self._kept if self._repair(index)]
        if moved or view.silent != self._silent:
            self._changed()
        self._silent = view.silent
        return bool(moved)

    def _repair(self, index: int) -> bool:
        kept = self._kept[index]
        if index >= FIRST_TAPE_STAGE:  # its stage comes earlier in `_kept`, and is repaired already
            kept.target_lists = self.target_lists(index - FIRST_TAPE_STAGE)
            return False
        kept.keeping = self._able_to_keep(index)
        replicas = self._graph.plan.replicas
        repair = partial(repair_target_lists, self._job, kept.stage.step)
        kept.lasting = repair(kept.lasting or kept.target_lists, replicas, self._lasting_ring, self._present)
        before = kept.target_lists.lists
        kept.target_lists = repair(kept.lasting, replicas, self._ring, self._present)
        changes = {number: new for number, new in enumerate(kept.target_lists.lists) if new != before[number]}
        if changes:
            self._moved.setdefault(index, {}).update(changes)
        return bool(changes)

    def moves_text(self) -> str:
        """The moves that the record does not know yet, in words."""
        moved = [targets for of_stage in self._moved.values() for targets in of_stage.values()]
        nodes = sorted({node for targets in moved for node in targets})
        return f"{counted(len(moved), 'group')} of outputs, now at {', '.join(nodes) or 'nobody'}"

    def take_moves(self) -> list[Change]:
        """The moves that the record does not know yet; forgets them."""
        moved, self._moved = sorted(self._moved.items()), {}
        return [MoveTargets(stage=stage, lists=tuple(sorted(lists.items()))) for stage, lists in moved]

    @property
    def copies_possible(self) -> int:
        """How many copies of a part there can be."""
        return min(self._graph.plan.replicas, len(self._ring))

    # -- copies ------------------------------------------------------------------------------------------

    def orders(self, now: float) -> list[tuple[NodeId, CopyOrder]]:
        """Choose the next copies, as (source peer, order without its ballot)."""
        return self.copies.orders(self._kept.values(), self._ring, self._present - self._silent, now)

    def withdrawals(self) -> list[tuple[NodeId, CopyOrder]]:
        """Return the orders to withdraw, in the same form."""
        return [(source, order) for source, order in self.copies.withdrawals() if source in self._present]

    def copied(self, number: int, reason: str, now: float) -> str:
        """Handle the reply to a copy order; return a description of what was done, or ""."""
        text = self.copies.answered(number, reason, self._kept, now)
        if reason == NOT_HELD:
            self._changed()
        elif text:
            self.generation += 1
            if self.copies.is_dirty:
                self.targets_generation += 1
        return text

    def depends_on(self, node: NodeId) -> bool:
        """Whether copies are still to be made of what a node holds."""
        return self.copies.depends_on(node, self._kept.values(), self._ring)

    def is_short(self, stage: int) -> bool:
        """Whether outputs or tapes of a stage have fewer copies than they could have."""
        both = map(self._kept.get, (stage, tape_stage(stage)))
        return any(kept is not None and self.copies.is_short(kept, self._ring) for kept in both)

    # -- losses ------------------------------------------------------------------------------------------

    def gone(self) -> frozenset[tuple[int, int]]:
        """The (stage, task) of winners' outputs that are needed and have no complete known copy."""
        if self._gone_generation != self.generation:
            self._gone_generation = self.generation
            self._gone_outputs = frozenset(
                (index, task) for index, kept in self._kept.items() for task in numbers_in(kept.gone)
            )
        return self._gone_outputs

    def declare_lost(self, outputs: Sequence[tuple[int, int]]) -> list[Change]:
        """Return the changes that revoke these lost outputs and the outputs they were made from."""
        assert self._record is not None
        changes: list[Change] = []
        for index in sorted({stage for stage, _ in outputs}):
            attempts = self._kept[index].attempts
            tasks = [LostTask(task=task, attempt=attempts[task]) for stage, task in outputs if stage == index]
            if index >= FIRST_TAPE_STAGE:
                lost = frozenset(one.attempt for one in tasks)
                changes.append(LoseTapes(stage=index - FIRST_TAPE_STAGE, attempts=lost))
                continue
            changes.append(Lost(stage=index, tasks=tuple(tasks)))
            changes += self._graph.revival(self._record, index)
        return changes

    def _changed(self) -> None:
        self.copies.is_dirty = True
        self.generation += 1
        self.targets_generation += 1


def _numbers_of(tapes: StageOutputs, attempts: Iterable[int]) -> list[int]:
    """Return the numbers of these attempts' tapes, which were stored before they had one."""
    return [tapes.numbers[attempt] for attempt in attempts if attempt in tapes.numbers]


def _cover(duties: Iterable[tuple[NodeId, Coverage]], items: int) -> bool:
    """Whether these targets hold every item together."""
    coverages = [coverage for _, coverage in duties]
    return all(any(coverage.covers(item) for coverage in coverages) for item in range(items))
