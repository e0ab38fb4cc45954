"""Adapts `membership.swim.swim.Swim` to the service interface of the peer's loop."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, get_args

from membership.swim.messages import Message
from membership.swim.swim import Swim
from p2p.core.service import Effect, Origin, Service


class MembershipService(Service):
    """Runs a `Swim` as a service."""

    handles = frozenset(get_args(Message))

    def __init__(self, swim: Swim) -> None:
        self._swim = swim

    def start(self, now: float) -> Sequence[Effect]:
        """See `Service.start`."""
        return self._swim.start(now)

    def receive(self, message: Any, origin: Origin, now: float) -> Sequence[Effect]:
        """See `Service.receive`."""
        return self._swim.receive(message, origin.node, now)

    def tick(self, now: float) -> Sequence[Effect]:
        """See `Service.tick`."""
        return self._swim.tick(now)

    def next_deadline(self) -> float:
        """See `Service.next_deadline`."""
        return self._swim.next_deadline()
