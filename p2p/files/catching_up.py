"""Decides when a newly started peer has learnt the names of the ring's files from the other peers.

A restarted peer's catalogue is stale, and a new peer has none. A peer has *caught up* once it has compared
its catalogue with every other member, which takes a round trip or two. A peer that is alone waits for its
seeds (the addresses that it joins) to answer, and briefly for peers that may know it (longer after a
restart). It stops waiting when no comparison has made progress for `LONGEST_S`.

`p2p.files.service` reports the comparisons. A client's question waits for them only if it is about an
uploaded input, or if the ring has no voters (`p2p.files.questions`). Otherwise a check with the voters
prevents stale answers (`p2p.files.confirming`).

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Collection
from math import inf
from typing import Final

from membership.bounds import NodeId

ALONE_S: Final = 0.5
ALONE_AGAIN_S: Final = 2.5  # after a restart: the others look for a lost peer every two seconds
LONGEST_S: Final = 10.0


class CatchingUp:
    """Tracks the catalogue comparisons since this peer started.

    Args:
        has_run_before: This peer has names from before its start.
    """

    def __init__(self, *, has_run_before: bool, now: float) -> None:
        self._alone_until = now + (ALONE_AGAIN_S if has_run_before else ALONE_S)
        self._until = now + LONGEST_S
        self._compared: set[NodeId] = set()
        self.is_done = False

    def compared(self, node: NodeId) -> None:
        """Note that we have all of a peer's entries."""
        self._compared.add(node)

    def progressed(self, now: float) -> None:
        """Note that a comparison is under way and has just got further."""
        self._until = max(self._until, now + LONGEST_S)

    def look(self, others: Collection[NodeId], now: float, *, is_joining: bool) -> None:
        """Check whether this peer has caught up. If so, `is_done` stays true from then on.

        Args:
            others: They are the other peers of the ring.
            is_joining: A seed still has to answer.
        """
        is_alone_too_soon = not others and (is_joining or now < self._alone_until)
        self.is_done |= now >= self._until or (self._compared.issuperset(others) and not is_alone_too_soon)

    def next_deadline(self, now: float) -> float:
        """When to call `look` again, unless a peer joins or answers first."""
        if self.is_done:
            return inf
        return self._alone_until if now < self._alone_until else self._until
