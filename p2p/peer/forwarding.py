"""Forwards messages to an unreachable peer through one relay that reaches both ends.

Theory
------
Membership knows which peers are reachable only through a relay (`membership.probing.detours`), and this
module routes messages that way. It is transparent to both ends: the original frame arrives, with its original
sender, on the relay's connection. Sender and relay are both peers, so the connection's role is correct.

*Control frames* travel inside a `Forward`.  One that would become too large for a frame goes the direct way,
where it is lost as it would be without this.

*Bulk messages* get an extra first part, the receiver's id. If the link is full, the relay buffers them for at
most `HELD_S`. The buffer holds `HELD_BYTES` in total and `LINK_HELD_BYTES` per link, so that one stalled link
leaves room for others. Overflow is dropped, and the sender retransmits it like any lost message.

A relay passes on over its own links alone, so nothing travels in circles and everything has one hop.
Membership's own messages never take a detour: they are what finds out whether one is needed.
"""

from __future__ import annotations

from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated, Final

from msgspec import Meta, Struct

from membership.bounds import MemberId, NodeId
from membership.swim.swim import Swim
from p2p.messages.roles import Role
from p2p.messages.wire import Kind
from p2p.transport.addresses import bulk_address
from p2p.transport.interface import MAX_BULK_BYTES, BulkArrival, Transport

HELD_BYTES: Final = 16 << 20
LINK_HELD_BYTES: Final = HELD_BYTES // 4  # any one message fits
HELD_S: Final = 10.0
HELD_PAUSE_S: Final = 0.02
# What a bulk message has, without the receiver's id.
CHUNK_PARTS: Final = 3
# The most that an envelope adds to the frame inside.
FORWARD_ROOM: Final = 512


class Forward(Struct, frozen=True, kw_only=True, array_like=True):
    """Ask a relay to forward a frame to a peer that the sender cannot reach.

    Attributes:
        to: This peer is the final receiver.
        frame: The final receiver gets these bytes unchanged.
    """

    to: MemberId
    frame: Annotated[bytes, Meta(max_length=1 << 20)]


FORWARD_KIND = Kind(tag=9, message=Forward, role=Role.PEER)


def is_link_idle(swim: Swim, transport: Transport, to: NodeId) -> bool:
    """Apply `Transport.is_link_idle` to the way of `send_chunk`. Nothing is known of a detour."""
    member = swim.get(to)
    return member is not None and swim.detour(to) is None and transport.is_link_idle(bulk_address(member))


def send_chunk(swim: Swim, transport: Transport, to: NodeId, parts: Sequence[bytes]) -> bool:
    """Send a bulk message to a peer, over its detour if there is one.

    Returns:
        False if the link takes no more now, or the member says no address: the transfer waits, and ends when
        the member is known to be gone.

    Raises:
        OversizedFrame: no peer would accept it.
    """
    relay = swim.detour(to)
    if relay is not None and (address := bulk_address(relay)):
        return transport.send_bulk(address, (to.encode(), *parts))
    member = swim.get(to)
    address = bulk_address(member) if member is not None else ""
    return bool(address) and transport.send_bulk(address, parts)


@dataclass(frozen=True, slots=True)
class _Held:
    """A bulk message that waits for its link."""

    parts: tuple[memoryview, ...]
    size_bytes: int
    until: float


class Forwarding:
    """What a peer does for others that do not reach each other.

    Args:
        swim: It is only read.
        counters: It receives the counts `frames_forwarded`, `bulk_forwarded` and `bulk_not_forwarded`.
    """

    def __init__(self, swim: Swim, transport: Transport, counters: Counter[str]) -> None:
        self._swim = swim
        self._transport = transport
        self._counters = counters
        self._held: dict[NodeId, deque[_Held]] = {}
        self._held_bytes: Counter[NodeId] = Counter()

    def pass_on(self, message: Forward) -> None:
        """Forward a control frame to its receiver, if that is a member."""
        member = self._swim.get(message.to)
        if member is not None and member.status.in_ring:
            self._counters["frames_forwarded"] += 1
            self._transport.send(member.address, message.frame)

    def take_bulk(self, arrival: BulkArrival, now: float) -> bool:
        """Take a bulk message that is for another peer; False if it is for this one."""
        if len(arrival.parts) != CHUNK_PARTS + 1:
            return False
        try:
            to = NodeId(bytes(arrival.parts[0]).decode())
        except UnicodeDecodeError:
            return True  # the receiver's id is malformed
        parts = arrival.parts[1:]
        size_bytes = sum(len(part) for part in parts)
        # A link refuses what is too large, though its parts may come in one by one.
        if (
            size_bytes > MAX_BULK_BYTES
            or self._held_bytes.total() + size_bytes > HELD_BYTES
            or self._held_bytes[to] + size_bytes > LINK_HELD_BYTES
        ):
            self._counters["bulk_not_forwarded"] += 1
            return True
        self._held.setdefault(to, deque()).append(_Held(parts, size_bytes, now + HELD_S))
        self._held_bytes[to] += size_bytes
        return True

    def flush(self, now: float) -> None:
        """Send what the links take, and drop what has waited too long, or for a peer that is gone."""
        for to, waiting in list(self._held.items()):
            member = self._swim.get(to)
            address = bulk_address(member) if member is not None and member.status.in_ring else ""
            while waiting:
                held = waiting[0]
                is_late = not address or held.until <= now
                if not is_late and not self._transport.send_bulk(address, held.parts):
                    break  # the link takes no more
                waiting.popleft()
                self._held_bytes[to] -= held.size_bytes
                self._counters["bulk_not_forwarded" if is_late else "bulk_forwarded"] += 1
            if not waiting:
                del self._held[to], self._held_bytes[to]

    def next_deadline(self, now: float) -> float:
        """When to be flushed again."""
        return now + HELD_PAUSE_S if self._held else float("inf")
