"""A route says where the transport connects to reach an address.

Addresses on the wire, in views and in messages are always those that peers advertise. Only the transport
sees endpoints, so no other code can mistake a forwarded peer for a local one. The transport asks its route
again several times a second, and reopens each link whose way has changed.
"""

from __future__ import annotations

from msgspec import Struct


class Way(Struct, frozen=True, kw_only=True):
    """How one address is reached at present. At most one attribute is set.

    Attributes:
        address: The transport connects to this HOST:PORT over TCP.
        path: The transport connects to this Unix socket, which ssh forwards.
        failure: It says why the address cannot be reached.
    """

    address: str = ""
    path: str = ""
    failure: str = ""


PENDING = Way()  # ssh is still logging in


class Route:
    """The direct route, and the base of all others. Only `prepare` and `recover` may block.

    Attributes:
        changes: Searches have replaced the route this often.
        trouble: It says why the last search failed.
    """

    changes = 0
    trouble = ""

    @property
    def is_tunnelled(self) -> bool:
        """Whether connections go through SSH."""
        return False

    @property
    def logs_in_to_each_host(self) -> bool:
        """Whether peers have no open port, so that a gateway can serve only as a jump host."""
        return False

    def way(self, address: str) -> Way:
        """Return the way to an address, and begin to make one if there is none."""
        return Way(address=address)

    def prepare(self, address: str, /) -> None:
        """Wait for a client's first login, so that it does not count against a question's timeout."""

    def tend(self, now: float, /) -> None:
        """Do what is due."""

    def asked(self, now: float) -> None:
        """Note that a frame was sent."""

    def heard(self) -> None:
        """Note that a peer has answered."""

    def recover(self) -> None:
        """Search for another route, as no peer answers, and wait for the outcome."""

    def close(self) -> None:
        """End all logins."""


DIRECT = Route()
