"""Queues, batches and retries the pushes of one job's outputs from one worker.

A *push* sends the same partitions of many attempts to one *target*, a peer that should store them. While a
worker is busy, small outputs wait for each other, because a transfer, with its file and syncs, costs as much
as several small tasks. What waits is bounded by the worker, which begins no task while too many outputs are
unacknowledged.

Targets may move while an output waits or travels. So the partitions of a push are chosen when it begins:
those that the target is owed (`Held.owed`), less those on their way. A failed push queues its attempts again,
so each owed partition is always queued or under way. A push is cancelled once none of it is owed.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from math import inf

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import HeldGroup, most_attempts
from mapreduce.engines.protocol.stages import tape_stage
from mapreduce.engines.ring.worker.held import WHOLE, Held, Partitions, remainder
from membership.bounds import NodeId

# An output of this size gains nothing from waiting for others.
LARGE_BYTES = 256 << 10


@dataclass(frozen=True, slots=True)
class OutPush:
    """A push under way.

    Attributes:
        copy_order: The push carries out the `CopyOrder` with this number. It is 0 for this worker's own
            outputs.
        ballot: It identifies the leader that gave the order, since each leader numbers its own orders.
        is_doubtful: The target has restarted, so an acknowledgement may come from its old process.
    """

    number: int
    to: NodeId
    group: HeldGroup
    copy_order: int = 0
    ballot: int = 0
    is_doubtful: bool = False


class Outgoing:
    """The pushes of one job.

    Args:
        numbers: It yields the numbers of pushes. This worker never uses one twice.
    """

    def __init__(self, config: JobsConfig, numbers: Iterator[int]) -> None:
        self.due_at = inf
        self._config = config
        self._numbers = numbers
        self._lanes: dict[NodeId, dict[int, None]] = {}  # the attempts that wait, by target
        self._under_way: dict[int, OutPush] = {}
        self._again: list[tuple[float, int, NodeId, Sequence[int]]] = []

    def add(self, to: NodeId, attempt: int, now: float, wait_s: float) -> None:
        """Queue an output for a target, for at most `wait_s`. A full batch is due at once."""
        lane = self._lanes.setdefault(to, {})
        lane[attempt] = None
        self.due_at = min(self.due_at, now + wait_s if len(lane) < self._config.push_batch else now)

    @property
    def has_waiting(self) -> bool:
        """Whether outputs wait for later ones."""
        return bool(self._lanes)

    def flush(self, stage: int, now: float, in_hand: Mapping[int, Held]) -> list[OutPush]:
        """Begin what is due.

        Args:
            in_hand: Only these attempts are still pushed. Others may have been settled while they waited for
                a dead target. Their outputs are no longer here, and no peer waits for them.
        """
        while self._again and self._again[0][0] <= now:
            _, _, to, waiting = heapq.heappop(self._again)
            self._lanes.setdefault(to, {}).update(dict.fromkeys(waiting))
            self.due_at = now
        begun: list[OutPush] = []
        if now < self.due_at:
            return begun
        self.due_at = inf
        lanes, self._lanes = self._lanes, {}
        for to, lane in lanes.items():
            held = [in_hand[attempt] for attempt in lane if attempt in in_hand]
            begun += self._begin_all(stage, to, [one for one in held if not one.has_tape])
            if tapes := [one for one in held if one.has_tape and not one.saved_by]:
                begun += self._begin_all(tape_stage(stage), to, tapes)
            for save in [
                one for one in held if one.saved_by
            ]:  # each is freed alone, so it needs its own file
                begun += self._begin_all(tape_stage(stage), to, [save])
        return begun

    def _begin_all(self, stage: int, to: NodeId, waiting: Iterable[Held]) -> Iterator[OutPush]:
        for partitions, outputs in self._unsent(to, waiting).items():
            most = most_attempts(self._config.push_batch, len(partitions))
            for start in range(0, len(outputs), most):
                tasks, attempts = zip(*outputs[start : start + most], strict=True)
                yield self.begin(
                    to, HeldGroup(stage=stage, partitions=partitions, tasks=tasks, attempts=attempts)
                )

    def _unsent(self, to: NodeId, waiting: Iterable[Held]) -> dict[Partitions, list[tuple[int, int]]]:
        """Return (task, attempt) by the partitions that a target is owed and that are not on their way."""
        owing = {held.attempt: held for held in waiting if to in held.owed}
        travelling: dict[int, list[Partitions]] = {}
        for push in self._under_way.values():
            if push.to == to and not push.copy_order and not push.is_doubtful:
                for attempt in filter(owing.__contains__, push.group.attempts):
                    travelling.setdefault(attempt, []).append(push.group.partitions)
        unsent: dict[Partitions, list[tuple[int, int]]] = {}
        for attempt, held in owing.items():
            left = remainder(held.owed[to], travelling.get(attempt, ()))
            if left is not None:
                unsent.setdefault(left, []).append((held.task, attempt))
        return unsent

    def drop_needless(self, in_hand: Mapping[int, Held], silent: Container[NodeId]) -> list[int]:
        """Forget and return the pushes of which nothing is owed.

        Those to a `silent` peer go on while their attempts are in hand, since it may become a target again.
        """

        def is_needless(push: OutPush) -> bool:
            attempts = (in_hand[attempt] for attempt in push.group.attempts if attempt in in_hand)
            return not push.copy_order and not any(
                push.to in silent or _is_owed(push, one) for one in attempts
            )

        return self._drop(is_needless)

    def drop_copy(self, copy_order: int, ballot: int) -> list[int]:
        """Forget and return the push that answers an order, if it is under way."""
        return self._drop(lambda push: (push.copy_order, push.ballot) == (copy_order, ballot))

    def begin(self, to: NodeId, group: HeldGroup, copy_order: int = 0, ballot: int = 0) -> OutPush:
        """Number a push and keep it until it is answered."""
        push = OutPush(next(self._numbers), to, group, copy_order, ballot)
        self._under_way[push.number] = push
        return push

    def answered(self, number: int) -> OutPush | None:
        """A push succeeded or failed; None for one that nobody waits for any more."""
        return self._under_way.pop(number, None)

    def doubt(self, nodes: Container[NodeId]) -> None:
        """Distrust these restarted nodes' acknowledgements of pending pushes."""
        for number, push in self._under_way.items():
            if push.to in nodes:
                self._under_way[number] = replace(push, is_doubtful=True)

    def again(self, to: NodeId, attempts: Sequence[int], now: float) -> None:
        """After a while, push what a target is then owed of these attempts."""
        # A number breaks ties between equal times.
        due = now + self._config.push_retry_s
        heapq.heappush(self._again, (due, next(self._numbers), to, attempts))

    def drop(self, *, also_copies: bool = False) -> list[int]:
        """Forget the outputs of a stage; gives the pushes that nobody waits for."""
        self._lanes.clear()
        self._again.clear()
        self.due_at = inf
        return self._drop(lambda push: also_copies or not push.copy_order)

    def _drop(self, is_needless: Callable[[OutPush], bool]) -> list[int]:
        dropped = [number for number, push in self._under_way.items() if is_needless(push)]
        for number in dropped:
            del self._under_way[number]
        return dropped

    @property
    def next_deadline(self) -> float:
        """When something is due."""
        return min(self.due_at, self._again[0][0] if self._again else inf)


def _is_owed(push: OutPush, held: Held) -> bool:
    """Whether a push carries something of an attempt that its target is owed."""
    owed = held.owed.get(push.to)
    if owed is None:
        return False
    return push.group.partitions in (owed, WHOLE) or not set(owed).isdisjoint(push.group.partitions)
