"""When a peer gives up the channel of a silent client.

The connection of a process that has ended closes right after its last packet. That of a sleeping laptop falls
silent first. Such a channel stays for `MAX_SILENCE_S`, and its work goes on.

Pure: times go in, a time comes out.
"""

from __future__ import annotations

from p2p.extensions.calls.peer.channel import KEEP_ALIVE_S

MAX_SILENCE_S = 600.0
AWAKE_S = 4 * KEEP_ALIVE_S  # a client that was heard so recently is not asleep
RECONNECT_S = 5.0


def expiry(*, heard_at: float, closed_at: float) -> float:
    """Return when a channel ends, given its last packet and the end of its connection."""
    if closed_at < heard_at + AWAKE_S:
        return closed_at + RECONNECT_S
    return heard_at + MAX_SILENCE_S
