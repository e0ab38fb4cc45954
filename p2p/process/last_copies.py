"""Decides whether a peer without `--data` that has stopped may hold the last copy of a user's data.

It counts on another peer's copy only if that peer answers after our own loop has ended. That peer stops
later, and then cannot count on ours. So of peers that stop together, the last holder keeps its folder.

Asks peers.
"""

from __future__ import annotations

from membership.view import NodeId
from p2p.client.connection import Client
from p2p.errors import PeerError
from p2p.messages.questions import AskMembers, MembersAre
from p2p.peer.handover import Handover
from p2p.peer.parts import EngineParts
from p2p.transport.keys import KeySet

__all__ = ["may_hold_last_copy"]

PATIENCE_S = 1.0


def may_hold_last_copy(parts: EngineParts, keys: KeySet, now: float) -> bool:
    """Call this once the peer answers nobody any more."""
    handover = Handover(parts)
    if not handover.has_last_copy([], now):
        return False
    return handover.has_last_copy(_still_running(parts, keys), now)


def _still_running(parts: EngineParts, keys: KeySet) -> list[NodeId]:
    addresses = [member.address for member in parts.swim.view.ring_members if member.id != parts.me]
    if not addresses:
        return []
    try:
        with Client(keys, addresses, timeout_s=PATIENCE_S) as client:
            questions = [(address, AskMembers(number=0)) for address in addresses]
            answers = client.gather(questions, MembersAre, lambda _: PATIENCE_S)
    except PeerError:
        return []
    return [NodeId(answer.me) for answer in answers if answer is not None]
