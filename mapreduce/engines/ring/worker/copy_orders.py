"""Carries out a leader's orders to copy stored outputs to another peer.

The leader repeats an order until it gets `Copied`. So the worker remembers the latest orders: it ignores one
that is in progress, answers a completed one again, and retries one that has failed.
"""

from __future__ import annotations

from collections import OrderedDict

from mapreduce.engines.protocol.effects import (
    CancelPush,
    Push,
    Send,
    WorkerEffect,
)
from mapreduce.engines.protocol.messages import (
    Copied,
    CopyOrder,
    HeldGroup,
)
from mapreduce.engines.ring.worker.outgoing import Outgoing, OutPush
from mapreduce.packing.specs.bounds import FIRST_TAPE_STAGE
from membership.bounds import NodeId

MAX_COPY_ORDERS = 1_024


class CopyOrders:
    """The copy orders of one leadership. Each leader numbers its orders from the start."""

    def __init__(self, job: str, outgoing: Outgoing) -> None:
        self._job = job
        self._outgoing = outgoing
        self._is_done: OrderedDict[int, bool] = OrderedDict()  # by the order's number

    def take(self, order: CopyOrder, ballot: int, leader: NodeId) -> list[WorkerEffect]:
        """Handle an order, which may be repeated or withdrawn."""
        if order.is_withdrawn:
            pushes = self._outgoing.drop_copy(order.number, order.ballot)
            return [CancelPush(job=self._job, number=number) for number in pushes]
        if order.number in self._is_done:
            return [self._answer(order.number, "", ballot, leader)] if self._is_done[order.number] else []
        self._is_done[order.number] = False
        if len(self._is_done) > MAX_COPY_ORDERS:
            self._is_done.popitem(last=False)
        group = HeldGroup(
            stage=order.stage, partitions=order.partitions, tasks=order.tasks, attempts=order.attempts
        )
        push = self._outgoing.begin(order.to, group, order.number, order.ballot)
        is_of_tapes = order.stage >= FIRST_TAPE_STAGE  # we may leave once the copy counts
        return [
            Push(
                job=self._job,
                number=push.number,
                to=order.to,
                group=group,
                is_repair=True,
                syncs_first=is_of_tapes,
            )
        ]

    def ended(self, push: OutPush, reason: str, ballot: int, leader: NodeId) -> list[WorkerEffect]:
        """Report the end of an ordered push. An empty reason means success."""
        if push.ballot != ballot:
            return []  # the leader that ordered it is deposed; its successor uses inventories
        if reason:
            self._is_done.pop(push.copy_order, None)
        else:
            self._is_done[push.copy_order] = True
        return [self._answer(push.copy_order, reason, ballot, leader)]

    def _answer(self, number: int, reason: str, ballot: int, leader: NodeId) -> Send:
        copied = Copied(job=self._job, ballot=ballot, number=number, reason=reason[:1024])
        return Send(to=leader, message=copied)
