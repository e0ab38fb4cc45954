"""Asks several peers one question and collects their replies, for a limited time."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from math import inf
from typing import Any

from msgspec.structs import replace

from membership.view import NodeId
from p2p.engine.context import Context
from p2p.engine.part import JobPart
from p2p.messages import inquiries as iq

__all__ = ["Gathering", "Gatherings"]

ASK_LIMIT_S = 1.0
MAX_GATHERINGS = 256
_REPLY_TO = {iq.FindJobs: iq.JobsFound, iq.ReadParts: iq.PartsRead}


@dataclass(slots=True)
class Gathering:
    """One question: the peers that have not replied yet, and the replies of the others."""

    reply_type: type
    waiting: set[NodeId]
    until: float
    done: Callable[[Gathering, float], None]
    is_enough: Callable[[Any], bool]
    replies: dict[NodeId, Any] = field(default_factory=dict)


class Gatherings(JobPart):
    """The open questions of one peer. Beyond `MAX_GATHERINGS` the oldest is dropped unanswered."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._open: OrderedDict[int, Gathering] = OrderedDict()

    def ask(
        self,
        peers: Iterable[NodeId],
        question: iq.FindJobs | iq.ReadParts,
        done: Callable[[Gathering, float], None],
        now: float,
        is_enough: Callable[[Any], bool] = lambda _reply: False,
    ) -> None:
        """Send a question; call `done` when all have replied, one reply `is_enough`, or time is over."""
        number = self._context.fresh_number()
        gathering = self._open[number] = Gathering(
            _REPLY_TO[type(question)], set(peers), now + ASK_LIMIT_S, done, is_enough
        )
        if len(self._open) > MAX_GATHERINGS:
            self._open.popitem(last=False)
        for node in sorted(gathering.waiting):
            self._context.say(node, replace(question, number=number))

    def on_reply(self, reply: iq.JobsFound | iq.PartsRead, sender: NodeId, now: float) -> None:
        """Take a peer's reply."""
        gathering = self._open.get(reply.number)
        if gathering is None or type(reply) is not gathering.reply_type:
            return
        gathering.waiting.discard(sender)
        gathering.replies[sender] = reply
        if not gathering.waiting or gathering.is_enough(reply):
            self._end(reply.number, now)

    def peer_is_gone(self, node: NodeId, now: float) -> None:
        """Do not wait for its answers."""
        for number, gathering in list(self._open.items()):
            if node in gathering.waiting:
                gathering.waiting.discard(node)
                if not gathering.waiting:
                    self._end(number, now)

    def tick(self, now: float) -> None:
        """Answer with what there is, where it has taken long enough."""
        for number, gathering in list(self._open.items()):
            if gathering.until <= now:
                self._end(number, now)

    def next_deadline(self) -> float:
        """When to be ticked again."""
        return min(gathering.until for gathering in self._open.values()) if self._open else inf

    def _end(self, number: int, now: float) -> None:
        gathering = self._open.pop(number)
        gathering.done(gathering, now)
