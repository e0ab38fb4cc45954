"""The history of each member's status changes, with their sources and times.

Each member has its own bounded history, so a flapping member neither evicts the entries of others nor fills
the memory.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from enum import StrEnum
from math import inf

from membership.bounds import NodeId
from membership.view import Status


class Cause(StrEnum):
    """The cause of a change to a member's record."""

    JOINED = "joined"
    PROBE_FAILED = "probe failed"
    REFUSED = "connection refused"
    ACCUSED = "accused"
    CONFIRMED = "confirmed"
    REFUTED = "refuted"
    TIMED_OUT = "suspicion timed out"
    DECLARED_DEAD = "declared dead"
    LEFT = "left"
    RETURNED = "returned"
    UPDATED = "updated"
    REAPED = "reaped"  # never sent, but part of the released wire format


@dataclass(frozen=True, slots=True)
class WhyEntry:
    """One entry in a member's history.

    Attributes:
        at_s: We learned of the change at this time, by our own clock.
        by: The news came from these nodes: the accusers, ourselves, or the member itself. It is empty if they
            are not known.
        status: The member had this status afterwards.
    """

    at_s: float
    cause: Cause
    by: tuple[NodeId, ...]
    status: Status
    incarnation: int


class History:
    """The last entries for each member.

    Attributes:
        heard_at: Each member's last message came at this time.
    """

    def __init__(self, entries_max: int) -> None:
        self.heard_at: dict[NodeId, float] = {}
        self._entries_max = entries_max
        self._entries: dict[NodeId, deque[WhyEntry]] = {}

    def add(self, node: NodeId, entry: WhyEntry) -> None:
        """Append an entry; the node's oldest one goes when it has too many."""
        self._entries.setdefault(node, deque(maxlen=self._entries_max)).append(entry)

    def of(self, node: NodeId) -> tuple[WhyEntry, ...]:
        """Return the node's entries, oldest first."""
        return tuple(self._entries.get(node, ()))

    def forget(self, node: NodeId) -> None:
        """Drop the node's entries."""
        self._entries.pop(node, None)
        self.heard_at.pop(node, None)

    def joined_after(self, node: NodeId) -> set[NodeId]:
        """Return the members that have joined since a node's last message; none if it has sent us none."""
        firsts = ((one, entries[0]) for one, entries in self._entries.items())
        heard_at = self.heard_at.get(node, inf)
        return {one for one, first in firsts if first.cause is Cause.JOINED and first.at_s > heard_at}
