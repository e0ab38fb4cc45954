"""The open connections to a peer's inbox.

A reply is addressed by the ROUTER socket's identity, but the socket's monitor reports a closed connection by
its file descriptor only. Every frame carries both, so this table can tell which connection has closed.
"""

from __future__ import annotations

from p2p.transport.idle_links import is_link_idle
from p2p.transport.interface import IN_USE_S, Connection


class RouterConnection(Connection):
    """A connection to the inbox, with the identity that replies are sent to."""

    __slots__ = ("_descriptor", "heard_at", "identity")

    def __init__(self, identity: bytes, descriptor: int) -> None:
        super().__init__()
        self.identity = identity
        self.heard_at = 0.0
        self._descriptor = descriptor

    def is_link_idle(self) -> bool:
        """See `Connection.is_link_idle`."""
        return is_link_idle(self._descriptor)


class Callers:
    """The connections that have sent a frame. The limit on descriptors bounds their number."""

    def __init__(self) -> None:
        self._by_descriptor: dict[int, RouterConnection] = {}

    def heard(self, descriptor: int, identity: bytes, now: float) -> RouterConnection:
        """Record a frame, and return the connection that it came over."""
        caller = self._by_descriptor.get(descriptor)
        if caller is None or caller.identity != identity:  # the system reuses descriptors
            caller = self._by_descriptor[descriptor] = RouterConnection(identity, descriptor)
        caller.heard_at = now
        return caller

    def closed(self, descriptor: int, now: float) -> RouterConnection | None:
        """Forget a connection. Return it if it was in use, because its peer may have crashed."""
        caller = self._by_descriptor.pop(descriptor, None)
        if caller is not None and now - caller.heard_at < IN_USE_S:
            return caller
        return None
