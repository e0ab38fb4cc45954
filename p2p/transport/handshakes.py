"""Classifies rejected connections from libzmq's monitor events for an inbox.

Theory
------
libzmq does not report every failed handshake. A connection that does not even start like ZMTP yields only
"disconnected", as does the end of every normal connection. A success event does not name its descriptor. So
we keep counts, and classify a closed connection as the first of these that applies:

* one that sent us frames, which we know because frames carry their descriptor;
* one whose failure was reported just before;
* one that was admitted but sent nothing;
* garbage.

Simultaneous connections may be confused with each other, but the totals are correct.
"""

from __future__ import annotations

import enum

CRYPTOGRAPHIC = 0x11000001  # ZMQ_PROTOCOL_ERROR_ZMTP_CRYPTOGRAPHIC: it expects another ring's public key here
MECHANISM_MISMATCH = 0x11000002  # ZMQ_PROTOCOL_ERROR_ZMTP_MECHANISM_MISMATCH: NULL or PLAIN instead of CURVE


class ConnectionEvent(enum.Enum):
    """An event from a socket monitor."""

    SUCCEEDED = enum.auto()
    REFUSED = enum.auto()  # rejected, and already counted, by the ZAP handler
    PROTOCOL = enum.auto()
    UNFINISHED = enum.auto()
    ENDED = enum.auto()


class ConnectionCounts:
    """The connection counts of one inbox."""

    def __init__(self) -> None:
        self.ended = 0  # connections, of whatever kind
        self._talking: set[int] = set()
        self._failing = 0
        self._silent = 0

    def heard(self, descriptor: int) -> None:
        """A frame came over this descriptor."""
        if descriptor not in self._talking:
            self._talking.add(descriptor)
            self._silent -= 1  # below zero for a moment, where the frame was faster than the event

    def note(self, event: ConnectionEvent, value: int) -> str | None:
        """Take an event.

        Args:
            value: It is the descriptor of ENDED, the error code of PROTOCOL.

        Returns:
            The kind of refusal to be counted, if this was one.
        """
        if event is ConnectionEvent.ENDED:
            return self._end(value)
        if event is ConnectionEvent.SUCCEEDED:
            self._silent += 1
            return None
        self._failing += 1
        if event is ConnectionEvent.PROTOCOL:
            return {CRYPTOGRAPHIC: "other_ring", MECHANISM_MISMATCH: "no_key"}.get(value, "garbage")
        return "unfinished" if event is ConnectionEvent.UNFINISHED else None

    def _end(self, descriptor: int) -> str | None:
        self.ended += 1
        if descriptor in self._talking:
            self._talking.discard(descriptor)
        elif self._failing > 0:
            self._failing -= 1
        elif self._silent > 0:
            self._silent -= 1
        else:
            return "garbage"
        return None
