"""Sends large control frames between machines over the data connection, compressed.

Theory
------
A connection delivers in order. On a slow link, a frame of half a megabyte (a sample of keys, a spec, a job's
record) would hold up the pings and votes behind it for seconds, and the peer would be declared dead. So such
frames go to the bulk inbox, as a message of two parts: a mark and the frame. Small frames may overtake them,
which every protocol between peers allows for.

=====================  =====================================  ==============================================
link                   goes aside from                        if the data connection takes no more
=====================  =====================================  ==============================================
one end is `SLOW`      `LARGE_IF_SLOW_BYTES`; a repeat that   dropped: the sender repeats it, or sends newer
                       may still be on its way is dropped     state
other machines         `LARGE_BYTES`                          the control connection
=====================  =====================================  ==============================================

Nothing goes aside within one machine, or while a data port of either end is closed.
"""

from __future__ import annotations

from typing import Final

import xxhash

from mapreduce.engines.ring.replicas.closed_ports import is_left_out, is_slow
from membership.view import Member
from p2p.messages.wire import MAX_CONTROL_BYTES
from p2p.transfers.chunk_codec import compress, decompress
from p2p.transfers.pace import SLOWEST_BYTES_PER_S
from p2p.transport.addresses import bulk_address, host_of
from p2p.transport.interface import Arrival, BulkArrival, Transport

LARGE_BYTES: Final = 64 << 10
LARGE_IF_SLOW_BYTES: Final = 8 << 10
PLAIN = b"frame"
COMPRESSED = b"packed frame"


class LargeFrames:
    """The large frames that one peer sends."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._on_its_way: dict[tuple[str, int, int], float] = {}  # until when, by receiver, session and hash

    def take(self, me: Member, to: Member | None, frame: bytes, now: float) -> bool:
        """Send a frame aside or drop it; False if it is to take the control connection."""
        if len(frame) < LARGE_IF_SLOW_BYTES or to is None:
            return False
        address = bulk_address(to)
        is_slow_link = is_slow(me) or is_slow(to)
        if not address or host_of(to.address) == host_of(me.address) or is_left_out(me) or is_left_out(to):
            return False
        if not is_slow_link and len(frame) < LARGE_BYTES:
            return False
        self._on_its_way = {key: until for key, until in self._on_its_way.items() if until > now}
        key = to.id, to.session, xxhash.xxh3_64_intdigest(frame)
        if key in self._on_its_way:
            return True
        compressed = compress(frame)
        is_sent = self._transport.send_bulk(
            address, (COMPRESSED, compressed) if compressed else (PLAIN, frame)
        )
        if is_sent and is_slow_link:
            self._on_its_way[key] = now + len(compressed or frame) / SLOWEST_BYTES_PER_S
        return is_sent or is_slow_link


def frame_in(arrival: BulkArrival) -> Arrival | None:
    """Return the control frame that a bulk message holds, if any. A malformed one is empty."""
    if len(arrival.parts) != 2 or arrival.parts[0] not in (PLAIN, COMPRESSED):
        return None
    mark, data = arrival.parts
    frame = decompress(data, MAX_CONTROL_BYTES) if mark == COMPRESSED else bytes(data)
    return Arrival(frame, arrival.role, None, arrival.remote)
