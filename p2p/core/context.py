"""What all parts of a peer's engine share: its identity, the members, the clock, outbox and router."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Protocol

from mapreduce.system.failpoints import before_sending
from membership.bounds import NodeId
from membership.consensus.effects import RegisterEvent
from membership.swim.swim import Swim
from membership.view import View
from p2p.core.ring_clock import RingClock
from p2p.core.service import Effect, Reply, Say
from p2p.transport.interface import Connection

if TYPE_CHECKING:
    from p2p.messages.jobs import JobView
    from p2p.messages.shortfall import Shortfall


# The request numbers of consecutive sessions (milliseconds, see `p2p.storage.directory`) start
# `NUMBERS_A_LIFE` apart. `NUMBERS` bounds them, so they can be encoded even if the clock is wrong by
# millennia.
NUMBERS_A_LIFE = 1 << 20
NUMBERS = 1 << 62


class Router(Protocol):
    """Routes the events that arise within a peer; see `p2p.peer.engine`."""

    def on_own_message(self, message: Any) -> None:
        """This peer has sent itself a message."""

    def on_register(self, event: RegisterEvent, now: float) -> None:
        """A register has news."""

    def on_vote_saved(self, key: str, now: float) -> None:
        """A vote is on disk."""

    def on_job_moved(self, job: str, now: float) -> None:
        """The record or quorum of a job that is led here has changed."""


class Context:
    """The surroundings of one engine.

    Args:
        swim: It is only read.
        clock: It gives the ring's time, as this peer knows it.
        log: It logs one line for the operator, and must not block.
        warn: It does the same for warnings. With None they go to `log`.
    """

    router: Router  # set by the engine

    def __init__(
        self,
        swim: Swim,
        clock: RingClock,
        log: Callable[[str], None],
        warn: Callable[[str], None] | None = None,
    ) -> None:
        self.me = swim.me.id
        self.swim = swim
        self.clock = clock
        self.log = log
        self.warn = warn or log
        self.perform_early: Callable[[Sequence[Effect], float], None] | None = None  # set by the loop
        self.absent_voters: Callable[[], Sequence[NodeId]] = tuple  # remembered, and not in the ring
        self.shortfall_of: Callable[[JobView, float], Shortfall | None] = lambda _view, _now: None
        self._out: list[Effect] = []
        self._number = swim.me.session * NUMBERS_A_LIFE % NUMBERS

    @property
    def view(self) -> View:
        """The members, as this peer sees them."""
        return self.swim.view

    def member_ids(self) -> set[NodeId]:
        """Return the ids of the ring's members."""
        return {member.id for member in self.swim.view.ring_members}

    def send(self, to: NodeId, message: Any) -> None:
        """Send a message to a peer, which may be this one."""
        before_sending(message)
        if to == self.me:
            self.router.on_own_message(message)
            return
        member = self.swim.get(to)
        if member is not None:
            self._out.append(Say(to, member.address, message))

    def answer(self, connection: Connection, message: Any) -> None:
        """Answer a client."""
        self._out.append(Reply(connection, message))

    def set_own_meta(self, meta: tuple[tuple[str, str], ...], now: float) -> None:
        """Change our gossiped meta."""
        self._out += self.swim.update_self(now, meta=meta)

    def doubt(self, node: NodeId, now: float) -> None:
        """Have membership probe a member out of turn."""
        self._out += self.swim.doubt(node, now)

    def exchanged_data(self, node: NodeId, now: float) -> None:
        """Tell membership that a member has sent or acknowledged data."""
        self._out += self.swim.exchanged_data(node, now)

    def fresh_number(self) -> int:
        """Return a number that is unique even across restarts, since old replies may still arrive."""
        self._number += 1
        return self._number

    def flush(self, now: float) -> None:
        """Send the queued messages now, so that others can work while this peer waits for its disk."""
        if self.perform_early is not None:
            self.perform_early(self.taken(), now)

    def taken(self) -> list[Effect]:
        """Return and clear the effects queued for the loop."""
        out, self._out = self._out, []
        return out
