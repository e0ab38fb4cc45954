"""Decides when an output is lost. The decision is cautious because it undoes committed work.

An output without known holders may still exist: on a partitioned peer that is believed dead, on a restarting
peer, or on a peer that received a copy after reporting its inventory. So the output is first marked
*missing*, and all peers are asked again. After `lost_grace_s` they are asked a last time, since a copy may
have been in flight when its sender died. The output is lost only when all members have answered that request
and none has it. Nothing is marked missing while the register lacks a quorum, because the leader itself is
then probably cut off.
"""

from __future__ import annotations

from math import inf

Output = tuple[int, int]
"""(stage, task)"""


class Losses:
    """The missing outputs, and since when each has been missing.

    Args:
        grace_s: An output must be missing for this long before it is declared lost.
    """

    def __init__(self, grace_s: float) -> None:
        self._grace_s = grace_s
        self._since: dict[Output, float] = {}
        self._asked_for: frozenset[Output] = frozenset()
        self._asked_last: frozenset[Output] = frozenset()

    def reset_missing(self) -> None:
        """Clear the missing outputs, because only we may be cut off from their holders."""
        self._since.clear()
        self._asked_for = self._asked_last = frozenset()

    def miss(self, gone: frozenset[Output], now: float) -> bool:
        """Record the outputs without holders after all peers have answered; return True to ask again."""
        self._since = {output: self._since.get(output, now) for output in sorted(gone)}
        last = frozenset(output for output, since in self._since.items() if now >= since + self._grace_s)
        ask = not gone <= self._asked_for or not last <= self._asked_last
        # An output that is found and goes missing again needs a new request.
        self._asked_for = gone
        self._asked_last = last
        return ask

    def due(self) -> list[Output]:
        """Return the outputs that are still missing after all peers have answered the last request."""
        return sorted(self._asked_last)

    @property
    def missed(self) -> int:
        """How many outputs are missing."""
        return len(self._since)

    @property
    def due_at(self) -> float:
        """When the first of them can be declared lost."""
        return min(self._since.values(), default=inf) + self._grace_s
