"""Decides whether a peer without `--data` that has stopped may hold the last copy of a user's data.

It counts on another peer's copy only if that peer answers after our own loop has ended. That peer stops
later, and then cannot count on ours. So of peers that stop together, the last holder keeps its folder.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from membership.bounds import NodeId
from p2p.peer.handover import Handover
from p2p.peer.parts import EngineParts
from p2p.transport.keys import KeySet

RollCall = Callable[[KeySet, Sequence[str]], list[NodeId]]
"""Returns the ids of the peers that answer at some addresses."""


def may_hold_last_copy(parts: EngineParts, keys: KeySet, roll_call: RollCall, now: float) -> bool:
    """Call this once the peer answers nobody any more."""
    handover = Handover(parts)
    if not handover.has_last_copy([], now):
        return False
    addresses = [member.address for member in parts.swim.view.ring_members if member.id != parts.me]
    return not addresses or handover.has_last_copy(roll_call(keys, addresses), now)
