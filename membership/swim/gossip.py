"""The gossip queue: the least sent rumours go first, and each is sent a limited number of times.

SWIM (section 4.1) piggy-backs rumours on the failure detector's own messages, and prefers those that were
sent least. An epidemic reaches everybody with high probability when each infected peer passes a rumour on
lambda · log N times, so each is dropped after that. Rumours are keyed by their subject: a newer rumour about
a node replaces the older one, so the queue is bounded by the number of members.

Rumours are stored in tiers by send count. `take` starts at the lowest tier, oldest rumour first, and moves
each rumour it returns up one tier.
"""

from __future__ import annotations

from math import ceil, log10

from membership.bounds import NodeId
from membership.swim.messages import Rumour


def transmissions_max(retransmit_mult: int, members: int) -> int:
    """Return how often each peer sends a rumour: lambda · ceil(log10(N + 1)) (SWIM 4.1, memberlist)."""
    return retransmit_mult * ceil(log10(members + 1))


def rumour_bytes(rumour: Rumour) -> int:
    """Return about how many bytes a rumour takes on the wire: its strings, and 9 bytes a number at worst."""
    member = rumour.member
    texts = len(member.id) + len(member.address) + len(member.zone)
    texts += sum(len(key) + len(value) + 4 for key, value in member.meta)
    return 64 + texts + sum(len(accuser) + 2 for accuser in rumour.accusers)


class GossipQueue:
    """The rumours that this peer still has to spread."""

    __slots__ = ("_tier_of", "_tiers")

    def __init__(self) -> None:
        self._tiers: list[dict[NodeId, tuple[Rumour, int]]] = []
        self._tier_of: dict[NodeId, int] = {}

    def __len__(self) -> int:
        return len(self._tier_of)

    def __contains__(self, node: NodeId) -> bool:
        return node in self._tier_of

    def put(self, rumour: Rumour) -> None:
        """Queue a rumour, replacing any older one about the same node."""
        node = rumour.member.id
        self.drop(node)
        self._move(node, (rumour, rumour_bytes(rumour)), 0)

    def drop(self, node: NodeId) -> None:
        """Drop the rumour about a node."""
        tier = self._tier_of.pop(node, None)
        if tier is not None:
            del self._tiers[tier][node]

    def take(self, bytes_max: int, transmissions: int, but: NodeId | None = None) -> tuple[Rumour, ...]:
        """Return the rumours for one message and count them as sent.

        Args:
            bytes_max: The rumours may take about this much together. The first is returned even if it is
                larger.
            transmissions: A rumour is dropped after this many sends.
            but: The rumour about this node is skipped, because the message already carries it.
        """
        if not self._tier_of:
            return ()
        taken: list[tuple[NodeId, tuple[Rumour, int], int]] = []
        room = bytes_max
        for tier, waiting in enumerate(self._tiers):
            if room <= 0 or len(taken) == len(self._tier_of):
                break
            for node, entry in waiting.items():
                if node == but:
                    continue
                if entry[1] > room and taken:
                    room = 0
                    break
                room -= entry[1]
                taken.append((node, entry, tier))
        for node, entry, tier in taken:
            self.drop(node)
            if tier + 1 < transmissions:
                self._move(node, entry, tier + 1)
        return tuple([entry[0] for _, entry, _ in taken])

    def _move(self, node: NodeId, entry: tuple[Rumour, int], tier: int) -> None:
        while len(self._tiers) <= tier:
            self._tiers.append({})
        self._tiers[tier][node] = entry
        self._tier_of[node] = tier
