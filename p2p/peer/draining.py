"""A peer that is asked from elsewhere to leave: `ringreduce drain`.

It leaves as after SIGTERM (`p2p.peer.loop`), with two differences.  It is not expected back
(`p2p.files.absences`), and takes the time that it needs, since the user wants all copies moved.  And it does
not go while too few others could take them, unless it is forced: neither at the beginning nor when others are
lost meanwhile.

Any peer may be asked about any other, and passes the question on.  It remembers whose questions it has passed
on, the last `MAX_PASSED_ON`; an answer that is lost is asked for again.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Any

from msgspec.structs import replace

from mapreduce.engines.ring.replicas.placement import can_hold
from mapreduce.system.plain_text import counted
from membership.bounds import NodeId
from membership.swim.swim import Swim
from p2p.bounds import Recent
from p2p.core.service import Effect, EngineService, LeftHere, Origin, Reply, Say, Service
from p2p.files.absences import DRAINED, REPAIR_AFTER_META
from p2p.messages.ring import AskDrain, DrainIs
from p2p.transport.interface import Connection

MAX_PASSED_ON = 256
TASKS_LIMIT_S = 20.0
"""So long a peer that is forced to leave waits for its tasks, as after SIGTERM; others run them again."""

USUAL_REPLICAS = 2
"""The default number of copies of jobs and files."""


class Draining(Service):
    """The service of the peer's loop that answers `ringreduce drain`.

    Args:
        engine: It holds the data and jobs, and is None on a peer without them.
    """

    handles = frozenset({AskDrain, DrainIs})

    def __init__(self, swim: Swim, engine: EngineService | None) -> None:
        self._swim = swim
        self._engine = engine
        self._passed_on = Recent[int, tuple[Connection, int]](MAX_PASSED_ON)
        self._number = 0
        self._is_forced = False
        self._forced_at = inf
        self.is_wanted = False
        """Whether this peer has been asked to leave."""

    @property
    def is_thorough(self) -> bool:
        """Whether this peer leaves for good, and only once nothing would be lost."""
        return self.is_wanted and not self._is_forced

    def may_end(self, now: float, *, is_drained: bool) -> bool:
        """Whether the peer may say goodbye.

        Args:
            is_drained: It tells whether the engine has handed on all that it can.
        """
        if not self._is_forced:
            return is_drained and not self._too_few()
        self._forced_at = min(self._forced_at, now)
        if is_drained or now - self._forced_at < TASKS_LIMIT_S or self._engine is None:
            return is_drained
        here = self._engine.left_here()
        return not here.results and not here.blocks

    def receive(self, message: Any, origin: Origin, now: float) -> Sequence[Effect]:
        """See `Service.receive`."""
        if isinstance(message, DrainIs):
            connection, number = self._passed_on.pop(message.number, (None, 0))
            return () if connection is None else (Reply(connection, replace(message, number=number)),)
        question: AskDrain = message
        if question.node == self._swim.me.id:
            answer = self._answer(question)
            effects = list(self._withdraw_wait(now))
            asking = self._swim.get(origin.node)
            # It may have come by way of a third peer, which could not use the answer.
            if asking is not None:
                effects.append(Say(asking.id, asking.address, answer))
            elif origin.connection is not None:
                effects.append(Reply(origin.connection, answer))
            return effects
        if origin.connection is None or self._swim.get(origin.node) is not None:
            return ()  # what is passed on is not passed on once more
        target = self._swim.get(NodeId(question.node))
        if target is None or not target.status.in_ring:
            text = f"{question.node} is not in the ring"
            return (Reply(origin.connection, DrainIs(number=question.number, refusal=text)),)
        self._number += 1
        self._passed_on[self._number] = origin.connection, question.number
        return (Say(target.id, target.address, replace(question, number=self._number)),)

    def _withdraw_wait(self, now: float) -> Sequence[Effect]:
        if not self.is_wanted or self._swim.stopped:
            return ()
        meta = {**dict(self._swim.me.meta), REPAIR_AFTER_META: DRAINED}
        return self._swim.update_self(now, meta=tuple(sorted(meta.items())))

    def _answer(self, question: AskDrain) -> DrainIs:
        too_few = self._too_few()
        if question.begins:
            self._is_forced |= question.is_forced
            if too_few and not self._is_forced and not self.is_wanted:
                return DrainIs(number=question.number, refusal=too_few)
            self.is_wanted = True
        here = self._engine.left_here() if self._engine is not None else LeftHere()
        return DrainIs(
            number=question.number,
            is_draining=self.is_wanted,
            waits_for="" if self._is_forced else too_few,
            tasks=here.tasks,
            jobs=here.jobs,
            results=here.results,
            blocks=here.blocks,
        )

    def _too_few(self) -> str:
        """Say why the others could not keep all copies, "" if they can."""
        here = self._engine.left_here() if self._engine is not None else LeftHere()
        wanted = here.replicas or USUAL_REPLICAS
        others = sum(can_hold(member) for member in self._swim.view if member.id != self._swim.me.id)
        if others >= wanted:
            return ""
        return f"{counted(others, 'other peer')} can take copies, and {wanted} are needed"
