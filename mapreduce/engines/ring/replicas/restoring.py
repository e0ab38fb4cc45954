"""Schedules the copies of a job's outputs: what to copy, in which order and from which peer.

If a target (an intended holder) lacks an output (`mapreduce.engines.ring.replicas.output_tracker`), a holder
is ordered to push it there. Outputs with the fewest copies go first, and the least busy holder sends. The
number of pending orders is bounded, so repair never starves the job. A partition that an idle worker is to
reduce (`mapreduce.engines.ring.leader.reducers`) is copied in the same way, after all repairs.

Targets and holdings are compared every `retry_s`, so no missing copy depends on an event to be noticed: a
holder may go before its output is committed, or fill up without being in any target list. `is_dirty` only
brings the next comparison forward.

Orders and replies may be lost. An order is resent until it is answered; the holder recognises duplicates by
their number. After a timeout the order is abandoned, since another holder may do better. Its late answer
still counts, and it is resumed if the same holder is chosen again. Otherwise ever more duplicates would share
a slow link. An order that nothing needs any more is withdrawn, as when a silent target returns and its
stand-in steps back.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from math import inf

from msgspec.structs import replace

from mapreduce.bitmaps import bits_of, is_set, numbers_in, union
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.failures import NOT_HELD
from mapreduce.engines.protocol.messages import CopyOrder, most_attempts
from mapreduce.engines.protocol.record import Tape, Winner
from mapreduce.engines.protocol.stages import Stage
from mapreduce.engines.ring.replicas.holdings import WHOLE, Coverage, Holdings
from mapreduce.engines.ring.replicas.placement import TargetList, TargetLists, Zone
from mapreduce.engines.ring.replicas.run_targets import lacking_runs
from membership.bounds import NodeId
from membership.ring import Ring

ORDER_BYTES = 16 << 20  # of runs, unless one task has more
ONE_SOURCE_BYTES = 1 << 20  # less is not worth several transfers
PATIENT_BYTES_PER_S = 256 << 10  # an order's timeout allows for this speed
MAX_ABANDONED = 1_024


@dataclass(slots=True)
class StageOutputs:
    """One stage whose outputs are needed.

    Attributes:
        items: The stage has this many partitions or parts.
        target_lists: They name the current targets, with stand-ins for the silent ones.
        need: It has a bit for each task whose winner has an output.
        attempts: It holds each task's winning attempt, or 0 if the task has none.
        reduced: The parts of these partitions are committed, so their runs are no longer needed.
        is_merged: One task reduces all partitions, so the first one's targets are to hold them all.
        may_be_freed: Peers delete such runs before the step ends; see
            `mapreduce.engines.ring.replicas.spent_runs`.
        lasting: It holds the target lists without stand-ins, or None before the first repair.
        keeping: These peers, grouped by zone, may keep the runs that they compute.
        input_bytes: The stage's tasks read this much. It is 0 unless this leader has run the stage.
        run_bytes: One partition of one map output has this mean size, among the tasks in `sized_for`.
        guests: It maps a partition to a further peer that is to get all of it, in order to reduce it.
        failed_targets: The last copy to each of these peers has failed. The value says when that is
            forgotten.
        tapes, numbers: For a stage of tapes, they are the record's list, and each attempt's position in it.
    """

    stage: Stage
    items: int
    target_lists: TargetLists
    holdings: Holdings
    need: int
    attempts: list[int]
    reduced: frozenset[int] = frozenset()
    is_merged: bool = False
    may_be_freed: bool = False
    lasting: TargetLists | None = None
    keeping: tuple[Zone, ...] = ()
    input_bytes: int = 0
    run_bytes: float = 0.0
    sized_for: int = 0
    guests: Mapping[int, NodeId] = field(default_factory=dict)
    failed_targets: dict[NodeId, float] = field(default_factory=dict)
    tapes: Sequence[Tape | None] = ()
    numbers: dict[int, int] = field(default_factory=dict)

    @property
    def gone(self) -> int:
        """The tasks of which some needed output has no holder."""
        if not self.need:
            return 0
        partitions = range(self.items if self.stage.has_shuffle else 1)
        kinds = {self.holdings.kind(one): one for one in partitions if one not in self.reduced}
        return union(self.need & ~self.holdings.somewhere(one) for one in kinds.values())

    @property
    def expected_bytes(self) -> float:
        """The size of a shuffle once all tasks have ended. Until one has, that of their input."""
        return self.run_bytes * self.items * len(self.attempts) or self.input_bytes

    def take_sizes(self, winners: Iterable[Winner | None]) -> None:
        """Learn the size of runs from the record."""
        self.sized_for = self.need
        size_bytes = sum([winner.size_bytes for winner in winners if winner is not None])
        self.run_bytes = size_bytes / max(1, self.need.bit_count() * self.items)

    def lacking_runs(self, partition: int) -> dict[NodeId, int]:
        """Return the tasks whose run of a partition each target has yet to get."""
        held = {node: self.holdings.held(node, partition) for node in self.holdings.nodes}
        return lacking_runs(
            self.target_lists.of(0 if self.is_merged else partition), self.need, held, self.keeping
        )

    def partitions_of(self, task: int) -> Sequence[int]:
        """Return the partitions that a reduce task reads."""
        return range(self.items) if self.is_merged else (task,)


@dataclass(slots=True)
class _Copy:
    """A pending order, last sent at `resent_at`."""

    source: NodeId
    coverage: Coverage
    tasks: int
    order: CopyOrder
    expires_at: float
    resent_at: float
    is_for_guest: bool


@dataclass(frozen=True, slots=True)
class _Wanted:
    """A copy to make. `copies` is the count of its least replicated output.

    A peer that holds a task's run of one of these partitions holds its runs of all.
    """

    copies: int
    kept: StageOutputs
    to: NodeId
    coverage: Coverage
    tasks: int
    is_for_guest: bool = False

    @property
    def task_bytes(self) -> float:
        """The mean size of one task's runs; 0 for parts."""
        return self.kept.run_bytes * len(self.coverage.partitions)


class Copies:
    """The copy orders of one job.

    Args:
        replicas: Each output should have this many copies.
    """

    def __init__(self, job: str, replicas: int, config: JobsConfig) -> None:
        self.check_at = inf
        self.is_dirty = True
        self.has_guest_news = False  # unlike `is_dirty`, this needs no look at all partitions
        self._is_repairing = False
        self._job = job
        self._replicas = replicas
        self._config = config
        self._numbers = 0
        self._under_way: dict[int, _Copy] = {}
        self._abandoned: dict[int, _Copy] = {}
        self._withdrawn: list[_Copy] = []
        self._backoff_until: dict[tuple[int, NodeId], float] = {}

    def orders(
        self, stages: Iterable[StageOutputs], ring: Ring, present: frozenset[NodeId], now: float
    ) -> list[tuple[NodeId, CopyOrder]]:
        """Choose the next copies, as (source peer, order without its ballot).

        Args:
            stages: The outputs of these stages are still needed.
            ring: Its peers accept copies, and are not leaving.
            present: These members can send a copy.
        """
        compares = self.is_dirty or now >= self.check_at or (self.has_guest_news and self._is_repairing)
        if not compares and not self.has_guest_news:
            return []
        self.is_dirty = self.has_guest_news = False
        for number, copy in list(self._under_way.items()):
            if now > copy.expires_at:
                self._abandoned[number] = self._under_way.pop(number)
        while len(self._abandoned) > MAX_ABANDONED:
            del self._abandoned[next(iter(self._abandoned))]
        self._backoff_until = {key: until for key, until in self._backoff_until.items() if until > now}
        by_index = {kept.stage.index: kept for kept in stages}
        for kept in by_index.values():
            kept.failed_targets = {node: until for node, until in kept.failed_targets.items() if until > now}
        self._drop(lambda copy: not _is_needed(copy, by_index[copy.order.stage]))
        given: list[tuple[NodeId, CopyOrder]] = []
        wanted = []
        if compares:
            self.check_at = now + self._config.retry_s
            wanted = [one for kept in by_index.values() for one in self._wanted(kept, ring)]
            self._is_repairing = bool(wanted)
        wanted += [one for kept in by_index.values() for one in self._for_guests(kept)]
        for one in sorted(wanted, key=lambda w: (w.is_for_guest, w.copies, w.kept.stage.index, w.to)):
            if (one.kept.stage.index, one.to) not in self._backoff_until:
                given += self._order(one, present, now)
        return given

    def withdrawals(self) -> list[tuple[NodeId, CopyOrder]]:
        """Return the orders that were dropped since the last call, marked as such."""
        withdrawn, self._withdrawn = self._withdrawn, []
        return [(copy.source, replace(copy.order, is_withdrawn=True)) for copy in withdrawn]

    def unanswered(self, now: float) -> list[tuple[NodeId, CopyOrder]]:
        """Orders that have not been answered for a while: they, or their answers, may have been lost."""
        again = [copy for copy in self._under_way.values() if now - copy.resent_at >= self._config.retry_s]
        for copy in again:
            copy.resent_at = now
        return [(copy.source, copy.order) for copy in again]

    def answered(self, number: int, reason: str, stages: Mapping[int, StageOutputs], now: float) -> str:
        """Handle the reply to an order; return a description of what was done, or "".

        Args:
            reason: It says why the copy failed, or is "" after a success.
            stages: The outputs of these stages are still needed.
        """
        copy = self._under_way.pop(number, None) or self._abandoned.pop(number, None)
        if copy is None:
            return ""
        self.has_guest_news = True
        self.is_dirty |= not copy.is_for_guest
        order = copy.order
        kept = stages.get(copy.order.stage)
        if kept is None:
            return ""
        if reason == NOT_HELD and kept.may_be_freed:  # the same order would fail for ever
            kept.holdings.remove(copy.source, copy.tasks)
            return ""
        if reason:
            kept.failed_targets[order.to] = now + self._config.stall_s
            self._backoff_until[order.stage, order.to] = now + self._config.retry_s
            return ""
        kept.failed_targets.pop(order.to, None)
        # A winner that was lost and replaced meanwhile is another output.
        same = [t for t, a in zip(order.tasks, order.attempts, strict=True) if kept.attempts[t] == a]
        kept.holdings.add(order.to, copy.coverage, bits_of(same))
        return f"{len(same)} outputs from {copy.source}"

    def depends_on(self, node: NodeId, stages: Iterable[StageOutputs], ring: Ring) -> bool:
        """Whether copies are still to be made of what a node holds."""
        stages = list(stages)
        holdings = {kept.stage.index: kept.holdings for kept in stages}
        for copy in self._under_way.values():
            if copy.source == node or copy.tasks & holdings[copy.order.stage].held_all(node, copy.coverage):
                return True
        return any(
            wanted.tasks & kept.holdings.held_all(node, wanted.coverage)
            for kept in stages
            for wanted in self._wanted(kept, ring)
        )

    def partitions_in_transit(self, stage: int) -> set[int]:
        """Return the partitions of a stage that pending orders read."""
        orders = (copy.order for copy in (*self._under_way.values(), *self._abandoned.values()))
        return {partition for order in orders if order.stage == stage for partition in order.partitions}

    def is_short(self, kept: StageOutputs, ring: Ring) -> bool:
        """Whether there are copies to be made of a stage's outputs, or on their way."""
        ordered = any(
            copy.order.stage == kept.stage.index and not copy.is_for_guest
            for copy in self._under_way.values()
        )
        return ordered or bool(self._wanted(kept, ring))

    def forget(self, node: NodeId) -> None:
        """A node is gone: orders from or to it will not be answered."""
        self._drop(lambda copy: node in (copy.source, copy.order.to))

    def forget_stages(self, but: Iterable[int]) -> None:
        """Only the outputs of these stages are needed any more."""
        stages = frozenset(but)
        self._drop(lambda copy: copy.order.stage not in stages)

    def _drop(self, is_needless: Callable[[_Copy], bool]) -> None:
        for copies in (self._under_way, self._abandoned):
            for copy in list(filter(is_needless, copies.values())):
                self._withdrawn.append(copies.pop(copy.order.number))

    # -- what is wanted ------------------------------------------------------------------------------------

    def _wanted(self, kept: StageOutputs, ring: Ring) -> list[_Wanted]:
        if not kept.need:
            return []
        return self._wanted_runs(kept) if kept.stage.has_shuffle else self._wanted_parts(kept, ring)

    def _wanted_runs(self, kept: StageOutputs) -> list[_Wanted]:
        """Return the runs that the targets of partitions lack."""
        alike: dict[tuple[TargetList, int], list[int]] = {}
        for partition in range(kept.items):
            if partition not in kept.reduced:
                alike.setdefault((kept.target_lists.of(partition), kept.holdings.kind(partition)), []).append(
                    partition
                )
        lacks = [
            (node, tasks, partitions)
            for partitions in alike.values()
            for node, tasks in kept.lacking_runs(partitions[0]).items()
        ]
        return self._grouped(kept, lacks)

    def _for_guests(self, kept: StageOutputs) -> list[_Wanted]:
        """Return the runs that guests lack."""
        lacks = [
            (node, kept.need & ~kept.holdings.held(node, partition), [partition])
            for partition, node in kept.guests.items()
            if partition not in kept.reduced
        ]
        return self._grouped(kept, lacks, is_for_guest=True)

    def _grouped(
        self,
        kept: StageOutputs,
        lacks: Iterable[tuple[NodeId, int, list[int]]],
        *,
        is_for_guest: bool = False,
    ) -> list[_Wanted]:
        """Join those (target, tasks, partitions of one kind) that the same sources can serve."""
        held = kept.holdings
        groups: dict[tuple[NodeId, int, tuple[int, ...]], list[int]] = {}
        for node, tasks, partitions in lacks:
            if tasks and (left := tasks & ~self._ordered(kept, node, held.coverage(tuple(partitions)))):
                at_sources = tuple([left & held.held(source, partitions[0]) for source in held.nodes])
                groups.setdefault((node, left, at_sources), []).extend(partitions)
        wanted = []
        for (node, tasks, _), partitions in groups.items():
            copies = held.copies(partitions[0], tasks & -tasks)
            coverage = held.coverage(tuple(sorted(partitions)))
            wanted.append(_Wanted(copies, kept, node, coverage, tasks, is_for_guest))
        return wanted

    def _wanted_parts(self, kept: StageOutputs, ring: Ring) -> list[_Wanted]:
        """Parts with fewer copies than there could be, by target."""
        copies = min(self._replicas, len(ring))
        levels = [kept.need] + [0] * copies  # levels[k]: the tasks with at least k copies at peers that stay
        for node in kept.holdings.nodes:
            if node in ring:
                bits = kept.holdings.held_all(node, WHOLE)
                for level in range(copies, 0, -1):
                    levels[level] |= levels[level - 1] & bits
        wanted: dict[NodeId, int] = {}
        for task in numbers_in(kept.need & ~levels[copies]):
            short = copies - sum(is_set(levels[level], task) for level in range(1, copies + 1))
            target_list = kept.target_lists.of(task)
            lacking = [node for node in target_list if not is_set(kept.holdings.held_all(node, WHOLE), task)]
            for node in lacking[:short]:
                wanted[node] = wanted.get(node, 0) | 1 << task
        return [
            _Wanted(copies - 1, kept, node, WHOLE, left)
            for node, tasks in wanted.items()
            if (left := tasks & ~self._ordered(kept, node, WHOLE))
        ]

    def _ordered(self, kept: StageOutputs, to: NodeId, coverage: Coverage) -> int:
        """The tasks of which a target is about to get some of what it lacks."""
        ours = (one for one in self._under_way.values() if one.order.stage == kept.stage.index)
        return union(one.tasks for one in ours if one.order.to == to and one.coverage.meets(coverage))

    # -- sources -------------------------------------------------------------------------------------------

    def _order(
        self, wanted: _Wanted, present: frozenset[NodeId], now: float
    ) -> list[tuple[NodeId, CopyOrder]]:
        """Divide a wanted copy among its possible sources."""
        held = wanted.kept.holdings
        busy = Counter(copy.source for copy in self._under_way.values())
        sources = sorted((n for n in held.nodes if n != wanted.to and n in present), key=busy.__getitem__)
        given: list[tuple[NodeId, CopyOrder]] = []
        coverage = wanted.coverage
        most = most_attempts(self._config.copy_batch, len(coverage.partitions))
        if wanted.task_bytes:
            most = max(1, min(most, int(ORDER_BYTES / wanted.task_bytes)))
        left = wanted.tasks & ~self._ordered(wanted.kept, wanted.to, coverage)  # a guest may be a target too
        if wanted.is_for_guest and left.bit_count() * wanted.task_bytes < ONE_SOURCE_BYTES:
            sources.sort(key=lambda source: bool(left & ~held.held_all(source, coverage)))
        for source in sources:
            if not self._has_room_for(wanted):
                break
            if tasks := list(islice(numbers_in(left & held.held_all(source, coverage)), most)):
                order = self._resume(wanted, source, left, now) or self._begin(wanted, source, tasks, now)
                given.append((source, order))
                left &= ~bits_of(order.tasks)
        return given

    def _resume(self, wanted: _Wanted, source: NodeId, tasks: int, now: float) -> CopyOrder | None:
        """Wait again for a source's abandoned order that brings some of these tasks, if there is one."""
        route = source, wanted.to, wanted.kept.stage.index
        for number, copy in self._abandoned.items():
            is_same_route = (copy.source, copy.order.to, copy.order.stage) == route
            if is_same_route and copy.tasks & tasks and copy.coverage.meets(wanted.coverage):
                copy.expires_at = now + self._config.copy_timeout_s
                self._under_way[number] = self._abandoned.pop(number)
                return copy.order
        return None

    def _has_room_for(self, wanted: _Wanted) -> bool:
        """Whether another order may be pending. Those for guests never keep a repair waiting."""
        pending = sum(wanted.is_for_guest or not copy.is_for_guest for copy in self._under_way.values())
        return pending < self._config.copies_in_flight

    def _begin(self, wanted: _Wanted, source: NodeId, tasks: Sequence[int], now: float) -> CopyOrder:
        coverage = wanted.coverage
        self._numbers += 1
        order = CopyOrder(
            job=self._job,
            ballot=0,
            number=self._numbers,
            stage=wanted.kept.stage.index,
            to=wanted.to,
            partitions=coverage.partitions,
            tasks=tuple(tasks),
            attempts=tuple([wanted.kept.attempts[task] for task in tasks]),
        )
        expires_at = now + self._config.copy_timeout_s + len(tasks) * wanted.task_bytes / PATIENT_BYTES_PER_S
        copy = _Copy(source, coverage, bits_of(tasks), order, expires_at, now, wanted.is_for_guest)
        self._under_way[order.number] = copy
        return order


def _is_needed(copy: _Copy, kept: StageOutputs) -> bool:
    """Whether some of a copy is still lacking at its target."""
    to = copy.order.to
    if not kept.stage.has_shuffle:
        return any(to in kept.target_lists.of(task) for task in copy.order.tasks)
    return any(
        kept.guests.get(partition) == to or copy.tasks & kept.lacking_runs(partition).get(to, 0)
        for partition in copy.order.partitions
        if partition not in kept.reduced
    )
