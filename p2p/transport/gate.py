"""Validates and authorises each incoming frame before it reaches a state machine.

The transport has already authenticated the connection and determined its role. A frame passes if it has our
format, version and cluster, matches its type, and the role may send that message. The order matters: nothing
after the header of another version is read, and no frame of another cluster reaches a state machine.
"""

from __future__ import annotations

from p2p.errors import MalformedFrame, NotAllowed, NotOurFrame, WireError, WrongCluster
from p2p.messages.pages import MAX_MESSAGE_BYTES, PageMessage
from p2p.messages.roles import Role
from p2p.messages.wire import Envelope, WireFormat


class FrameGate:
    """Judges frames for one cluster.

    Args:
        wire: It is the format of our version.
    """

    def __init__(self, wire: WireFormat, cluster: str) -> None:
        self._wire = wire
        self._cluster = cluster

    def admit(self, frame: bytes, role: Role, *, is_joined: bool = False) -> Envelope:
        """The envelope of a frame that may come in.

        Args:
            role: The frame came over a connection with this role.
            is_joined: It has come in pages, so it may be longer.

        Raises:
            WireError: it may not; the type says why.
        """
        envelope = self._wire.decode(frame, MAX_MESSAGE_BYTES if is_joined else 0)
        if is_joined and isinstance(envelope.message, PageMessage):
            raise MalformedFrame("pages cannot hold a message about pages")
        if envelope.cluster != self._cluster:
            raise WrongCluster(envelope.cluster, self._cluster)
        needed = self._wire.least_role(envelope.message)
        if role < needed:
            raise NotAllowed(type(envelope.message).__name__, role.label, needed.label)
        return envelope


def worth_telling(refusal: WireError) -> bool:
    """Whether the sender could understand a refusal: it uses some version of our protocol."""
    return not isinstance(refusal, NotOurFrame)
