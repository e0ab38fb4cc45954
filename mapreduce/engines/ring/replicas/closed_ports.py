"""Reads from a view which data ports are closed, and to whom; `p2p.core.data_ports` finds them.

A member lists the senders that do not reach its data port in one entry of its meta. The key is `CLOSED` if
the member is left out, else `UNREACHED`: meta has room for few entries. For the same reason a member
says `SLOW`, or its link's speed, only while it says neither.
"""

from __future__ import annotations

from collections import Counter

from mapreduce.system.plain_text import some_of
from membership.bounds import NodeId
from membership.view import BULK_PORT_META, Member, View

CLOSED = "closed"
UNREACHED = "unreached"
SLOW = "slow"
MAX_SENDERS = 14  # short ids in a value of 128 characters
MAX_NAMED = 4


def short_id(node: NodeId) -> str:
    """Return a sender's name in meta."""
    return node[:8]


def is_left_out(member: Member) -> bool:
    """Whether a member gets no tasks and no copies because of a closed data port."""
    return any(key == CLOSED for key, _ in member.meta)


def is_slow(member: Member) -> bool:
    """Whether a member's link is much slower than those of others."""
    return any(key == SLOW for key, _ in member.meta)


def closed_directions(view: View) -> list[tuple[NodeId, NodeId]]:
    """Return (sender, receiver) for the living members between which no data gets through."""
    return [
        (sender.id, receiver.id)
        for receiver in view.ring_members
        for key, value in receiver.meta
        if key in (CLOSED, UNREACHED)
        for sender in view.ring_members
        if sender is not receiver and short_id(sender.id) in value.split()
    ]


def to_leave_out(view: View) -> list[NodeId]:
    """Return members without which all others reach each other: a greedy vertex cover, receivers first."""
    directions = closed_directions(view)
    chosen: list[NodeId] = []
    while directions:
        closed = Counter(node for direction in directions for node in direction)
        inward = Counter(receiver for _, receiver in directions)
        chosen.append(max((count, inward[node], node) for node, count in closed.items())[2])
        directions = [direction for direction in directions if chosen[-1] not in direction]
    return chosen


def describe(member: Member, view: View) -> str:
    """Name the closed ports that leave a member out, continuing "peer X …"; "" if it is not left out."""
    if not is_left_out(member):
        return ""
    directions = closed_directions(view)
    senders = [_host(one) for one in view if (one.id, member.id) in directions]
    ports = [_data_port(one) for one in view if (member.id, one.id) in directions]
    if len(ports) > len(senders):
        return f"cannot reach the data port at {some_of(sorted(set(ports)), MAX_NAMED)} from {_host(member)}"
    closed = f"has a closed data port: {_data_port(member)} cannot be reached"
    return f"{closed} from {some_of(sorted(set(senders)), MAX_NAMED)}" if senders else closed


def _host(member: Member) -> str:
    return member.address.rpartition(":")[0]


def _data_port(member: Member) -> str:
    return f"{_host(member)}:{dict(member.meta).get(BULK_PORT_META, '?')}"
