"""Member records, the precedence between them, and the immutable view of all members.

Theory of operation
-------------------
Everything a peer believes about another peer is one immutable `Member` record. Records travel through the
network in any order, late, twice, and from peers that disagree. What makes all peers agree in the end is that
any two records of the same node are comparable: a peer keeps the higher one, and as "the higher of two" is
commutative, associative and idempotent, the order of arrival does not matter (SWIM,
section 4.2, calls it the order of overriding).

The order is lexicographic: the incarnation, which only its owner raises, then the severity of the status,
then (only where two processes claim one id at the same incarnation) the process's start (`session`) and the
remaining fields. `supersedes` shows it as a table.

A `View` is the frozen, versioned, sorted snapshot that the rest of the program uses. The ring is built from
it, and its `digest` lets two peers detect that their views differ.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from hashlib import blake2b
from typing import Annotated

from msgspec import Meta, Struct

from membership.bounds import Address, MemberId, NodeId, UInt

BULK_PORT_META = "bulk"  # in a member's meta: the port of its inbox for data, at the same host
MAX_WEIGHT = 1000.0  # 64,000 positions on the ring; more would cost every peer too much memory


_Note = Annotated[str, Meta(max_length=128)]


class Status(StrEnum):
    """A member's status; see `in_ring` for the statuses that own keys."""

    ALIVE = "alive"
    SUSPECT = "suspect"
    DEAD = "dead"
    LEFT = "left"

    @property
    def in_ring(self) -> bool:
        """Whether a member with this status owns keys: a suspect keeps its keys until it is known dead."""
        return self is Status.ALIVE or self is Status.SUSPECT


# At equal incarnations the more severe status wins. LEFT outranks DEAD, so a peer that left gracefully is not
# declared dead when it stops answering.
_GRAVITY = {Status.ALIVE: 0, Status.SUSPECT: 1, Status.DEAD: 2, Status.LEFT: 3}


class Member(Struct, frozen=True, array_like=True):
    """The record of one peer.

    Attributes:
        id: It names the peer, and outlasts a restart.
        address: The peer receives messages at this "host:port".
        incarnation: Only the peer itself raises it, to outbid rumours about it. A peer persists it and starts
            with the persisted value + 1.
        zone: Peers of one zone, such as a rack, host or data centre, may fail together. It is empty where
            zones are not used.
        weight: It sets the member's fraction of the ring relative to others. With 0, the least, it owns
            nothing.
        slots: The peer runs this many tasks at a time.
        pid: People, and tools that kill, find the peer's process on its host by it.
        session: It identifies the process's start: of two processes with one id, the younger has the greater
            session. It is max(persisted session + 1, wall clock in ms); see `membership.swim.identity`.
        meta: Higher layers publish short notes here, such as (("draining", "1"),). They are sorted by key.
    """

    id: MemberId
    address: Address
    incarnation: Annotated[int, Meta(ge=0, le=(1 << 63) - 1)] = 1
    status: Status = Status.ALIVE
    zone: Annotated[str, Meta(max_length=64, pattern=r"\A[\x21-\x7e]*\Z")] = ""
    weight: Annotated[int, Meta(ge=0, le=int(MAX_WEIGHT))] = 1
    slots: Annotated[int, Meta(ge=0, le=1_000_000)] = 1
    pid: Annotated[int, Meta(ge=0, le=(1 << 32) - 1)] = 0
    session: UInt = 0
    meta: Annotated[tuple[tuple[_Note, _Note], ...], Meta(max_length=16)] = ()

    @property
    def description(self) -> tuple[int, str, str, int, int, int, tuple[tuple[str, str], ...]]:
        """The fields that the member sets itself: all but its id, incarnation and status."""
        return (self.session, self.address, self.zone, self.weight, self.slots, self.pid, self.meta)


def supersedes(new: Member, old: Member | None) -> bool:
    """Return whether `new` overrides the record `old` of the same node (None: an unknown node).

    With i the incarnation of `new` and j that of `old`:

    ==============  =====  =========  ===========  ========  ========
    new \\ old       none   Alive@j    Suspect@j    Dead@j    Left@j
    ==============  =====  =========  ===========  ========  ========
    Alive@i         yes    i > j (*)  i > j        i > j     i > j
    Suspect@i       yes    i >= j     i > j (*)    i > j     i > j
    Dead@i          yes    i >= j     i >= j       i > j (*) i > j
    Left@i          yes    i >= j     i >= j       i >= j    i > j (*)
    ==============  =====  =========  ===========  ========  ========

    (*) Also at i = j where the records differ otherwise, which only two processes with one id bring about:
    then the greater (session, address, zone, weight, slots, pid, meta) wins, the same one at all peers.

    This has two consequences. An accusation at a higher incarnation counts even against a dead member: after
    Dead@1 and Dead@10, Alive@2 is stale. And only the member itself can clear an accusation, with a higher
    incarnation.

    Source: SWIM (Das, Gupta, Motivala, 2002), section 4.2; but there "confirm" overrides every incarnation
    for ever, while here, as in memberlist, the dead return with a higher incarnation.
    """
    if old is None:
        return True
    if new.incarnation != old.incarnation:
        return new.incarnation > old.incarnation
    if new.status is not old.status:
        return _GRAVITY[new.status] > _GRAVITY[old.status]
    return new is not old and new.description > old.description


@dataclass(frozen=True)
class View:
    """An immutable snapshot of all members, sorted by id.

    Attributes:
        version: It grows with every change at this peer. Unlike `digest`, it is not comparable between peers.
        members: Dead and departed members are included.
        silent: These suspects have had time to refute, and have not (`SwimConfig.silent_s`). Other peers
            stand in for them as holders, keepers and workers before they are declared dead, since that can be
            undone.
    """

    version: int
    members: tuple[Member, ...]
    silent: frozenset[NodeId] = frozenset()

    @classmethod
    def of(cls, members: Iterable[Member], version: int = 0, silent: frozenset[NodeId] = frozenset()) -> View:
        """Build a view of members in any order."""
        return cls(version, tuple(sorted(members, key=lambda member: member.id)), silent)

    def __iter__(self) -> Iterator[Member]:
        return iter(self.members)

    def __len__(self) -> int:
        return len(self.members)

    def get(self, node: NodeId) -> Member | None:
        """Return a node's record, or None if the node is unknown."""
        return self._by_id.get(node)

    @cached_property
    def _by_id(self) -> dict[NodeId, Member]:
        return {member.id: member for member in self.members}

    @cached_property
    def ring_members(self) -> tuple[Member, ...]:
        """The members that own keys (alive or suspect), in order of id."""
        return tuple(member for member in self.members if member.status.in_ring)

    @cached_property
    def alive(self) -> tuple[Member, ...]:
        """The members with status ALIVE, in order of id."""
        return tuple(member for member in self.members if member.status is Status.ALIVE)

    @cached_property
    def digest(self) -> bytes:
        """A hash of sixteen bytes. Two peers with equal digests build the same ring.

        Covers (id, incarnation, address, weight, zone) of the ring's members in order of id.
        """
        state = blake2b(digest_size=16)
        for member in self.ring_members:
            fields = (member.id, str(member.incarnation), member.address, str(member.weight), member.zone)
            for text in fields:
                data = text.encode()
                # Length first: without it ("ab", "c") and ("a", "bc") would be the same bytes.
                state.update(len(data).to_bytes(4, "big") + data)
        return state.digest()
