"""What `p2p.jobs.results.result_replicator` remembers of an ended job's result, and of its current check.

A *check* asks all peers which parts they store, and orders the missing copies.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from math import inf

from membership.bounds import NodeId
from p2p.messages import results as r

Process = tuple[NodeId, int]
"""A peer and its session."""


@dataclass(frozen=True, slots=True)
class Part:
    """A part that is not empty. `recorded` are its holders at commit."""

    number: int
    size_bytes: int = 0
    recorded: tuple[NodeId, ...] = ()


@dataclass(slots=True)
class Check:
    """One check of a result: first the pending replies, then the pending copies.

    Attributes:
        awaited: These peers were awaited when the check began.
        held, records, room_bytes: They hold each peer's reply: its attempts, record number and room for
            repairs.
        may_drop: No leaving peer can be involved.
        orders: It maps each pending copy's (attempt, target) to the peer that was asked and the request.
        again_at: The orders are repeated at this time.
    """

    number: int
    until: float
    waiting: set[NodeId]
    awaited: frozenset[NodeId]
    may_drop: bool = True
    room_bytes: dict[NodeId, int] = field(default_factory=dict)
    held: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    records: dict[NodeId, int] = field(default_factory=dict)
    orders: dict[tuple[int, NodeId], tuple[NodeId, r.CopyPart | r.KeepRecord]] = field(default_factory=dict)
    again_at: float = inf
    has_copied: bool = False
    reviewed: int = 0  # so many of the result's parts have been looked at
    fresh_until: float = -inf  # until then, the replies serve for further orders


@dataclass(slots=True)
class ResultState:
    """A result that this peer maintains.

    Attributes:
        record, spec_digest: They hold the number of the job's final record and the digest of its spec, or 0
            and "" if these are unknown.
        attempts: It maps the winning attempts to their parts. Empty parts are omitted.
        held: Each peer stored these attempts at the last check that it answered.
        recorded: These peers had the final record at the last check.
        may_hold_more: A repair may have sent further parts to these peers since then.
        missed: These holders did not answer the last check. They may return with surplus copies.
        read_at: Another job was last known to read the result at this time.
        relies_on: These processes held parts or the record at the last check.
        is_short: Copies may be missing, so every membership change starts a check.
        needs_peers: Once the ring has this many peers, it has room for more copies, or may have an outdated
            record.
    """

    record: int = 0
    spec_digest: str = ""
    attempts: dict[int, Part] = field(default_factory=dict)
    held: dict[NodeId, frozenset[int]] = field(default_factory=dict)
    recorded: frozenset[NodeId] = frozenset()
    may_hold_more: frozenset[NodeId] = frozenset()
    missed: frozenset[NodeId] = frozenset()
    read_at: float = -inf
    relies_on: frozenset[Process] = frozenset()
    is_short: bool = True
    needs_peers: float = inf
    tries: int = 0
    is_postponed: bool = False

    def may_hold(self, node: NodeId, attempt: int) -> bool:
        """False only if the peer is known to lack this part."""
        return node not in self.held or node in self.may_hold_more or attempt in self.held[node]
