"""When a peer rests because work keeps failing on it. The leader of a job and the owner of calls share this.

Theory
------
An unfit peer fails quickly, so it is always the free one, and would attract all work.

=====================================================  ==================================================
event                                                  the peer
=====================================================  ==================================================
work fails there that has failed nowhere before        gets a strike; with `STRIKES` in a row it rests
it refuses work                                        rests
either happens while it rests                          is unchanged: that work was mostly sent earlier
its rest is over                                       gets work; one more strike doubles the rest
work succeeds there, or is found to be at fault        is cleared
=====================================================  ==================================================

Work that fails everywhere gives one strike to one peer, so it makes no healthy peer rest. A rest only chooses
among the peers that may take some work: if all of them rest, none does. So it never stops work.

Calls use this through `mapreduce.extensions.calls.direct.owner`. A peer that cannot even load a job is left
out at its submission (`p2p.client.sending.unfit_peers`).

Pure: the time is an argument.
"""

from __future__ import annotations

from collections.abc import Hashable
from math import inf
from typing import Generic, TypeVar

STRIKES = 3
FIRST_REST_S = 1.0
LONGEST_REST_S = 30.0

Peer = TypeVar("Peer", bound=Hashable)


class Rests(Generic[Peer]):
    """Tracks which peers rest, for one stage or one program. Call `wake` at `next_deadline`."""

    def __init__(self) -> None:
        self._strikes: dict[Peer, int] = {}
        self._next_rest_s: dict[Peer, float] = {}
        self._until: dict[Peer, float] = {}

    @property
    def next_deadline(self) -> float:
        """When the next rest is over, or infinity."""
        return min(self._until.values(), default=inf)

    def is_resting(self, peer: Peer) -> bool:
        """Whether work should go to other peers."""
        return peer in self._until

    def has_strikes(self, peer: Peer) -> bool:
        """Whether work has failed on a peer since it was last cleared."""
        return peer in self._strikes

    def preferred(self, peers: frozenset[Peer]) -> frozenset[Peer]:
        """Return those that do not rest, or else all."""
        return peers.difference(self._until) or peers

    def strike(self, peer: Peer, now: float) -> None:
        """Note the first failure of a task or call."""
        self._strikes[peer] = self._strikes.get(peer, 0) + 1
        if self._strikes[peer] >= STRIKES:
            self.rest(peer, now)

    def rest(self, peer: Peer, now: float) -> None:
        """Begin a peer's next rest, unless it rests."""
        if peer not in self._until:
            rest_s = self._next_rest_s.get(peer, FIRST_REST_S)
            self._until[peer] = now + rest_s
            self._next_rest_s[peer] = min(2 * rest_s, LONGEST_REST_S)

    def clear(self, peer: Peer) -> None:
        """Forget a peer's failures."""
        self._strikes.pop(peer, None)
        self._next_rest_s.pop(peer, None)
        self._until.pop(peer, None)

    def wake(self, now: float) -> bool:
        """End the rests that are over, and return whether there were any."""
        over = [peer for peer, until in self._until.items() if until <= now]
        for peer in over:
            del self._until[peer]
        return bool(over)
