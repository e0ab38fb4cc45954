"""The transport interface, which carries frames between processes.

Theory
------
A transport moves frames and reports the authenticated role of each sender.  Nothing above it sees a socket,
nothing below it sees a message.  `p2p.transport.zmq_transport` does it over authenticated TCP,
`tests/p2p/memory_transport.py` within one process; one test suite (`tests/p2p/transport/test_transport.py`)
states what both promise:

* **Only `wait` blocks.** A frame that cannot be sent now is queued briefly or dropped; `send` says which.
* **Delivery is at most once.** Frames from one sender to one receiver keep their order.
* **Every queue is bounded.** Overflow is dropped and counted.
* **Each frame has a role**: that of the key that authenticated its connection. Unauthenticated frames are
  never delivered.
* **A reply** (`reply`) uses the connection of its request, so the requester needs no inbox.
* **A closed active connection is reported** (`HungUp`), and so is a closed port after `knock` (`PortClosed`).
  Both are immediate if a process dies and its host stays up.

Control frames and bulk frames have an inbox each, so that a question never waits behind megabytes of data.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import inf
from typing import Protocol

from msgspec import Struct

from p2p.errors import OversizedFrame
from p2p.messages.roles import Role

MAX_BULK_BYTES = 5 * 1024 * 1024  # of all parts of a message
MAX_BULK_PARTS = 64
IN_USE_S = 45.0  # a connection idle for this long may close just because it is unused


def check_bulk(parts: Sequence[bytes | memoryview]) -> None:
    """Reject a message that exceeds the limits of a bulk inbox.

    Raises:
        OversizedFrame: too many parts, or too large together.
    """
    size = sum(len(part) for part in parts)
    if size > MAX_BULK_BYTES or not 0 < len(parts) <= MAX_BULK_PARTS:
        raise OversizedFrame(size, MAX_BULK_BYTES)


class Connection:
    """The destination of a reply; opaque outside the transport that created it.

    All frames from one connection refer to the same object. The receiver may store the sender's identity in
    `speaker` and read it again from that connection's `HungUp`, whose time it notes in `closed_at`. In
    `is_foreign` it notes that the sender is a client of another release, and in `has_foreign_work` that it
    was refused for that.
    """

    __slots__ = ("closed_at", "has_foreign_work", "is_foreign", "speaker")

    def __init__(self) -> None:
        self.speaker = ""
        self.closed_at = inf
        self.is_foreign = False
        self.has_foreign_work = False

    def is_link_idle(self) -> bool:
        """Like `Transport.is_link_idle`, for replies. Ask this when a frame has just arrived."""
        return False


class Arrival(Struct, frozen=True):
    """One control frame.

    `connection` is where an answer to it goes; None when the frame itself is an answer.  `remote` is for the
    log.
    """

    frame: bytes
    role: Role
    connection: Connection | None
    remote: str


class BulkArrival(Struct, frozen=True):
    """The parts of one bulk message; buffers that live as long as they are referred to."""

    parts: tuple[memoryview, ...]
    role: Role
    remote: str


class StrangerRefused(Struct, frozen=True):
    """An incoming connection was rejected. `kind` names the counter, and `remote` the source if known."""

    kind: str
    remote: str


NOBODY_THERE = "no response"


class LinkFailed(Struct, frozen=True):
    """An outgoing connection to `address` failed; `reason` is `NOBODY_THERE` if nothing listens."""

    address: str
    reason: str
    timed_out: bool = False


class LinkEnded(Struct, frozen=True):
    """An established connection to `address` has closed. Reported only to clients, which have no inbox.

    The peer may be dead or restarting. The link reconnects automatically.
    """

    address: str


class HungUp(Struct, frozen=True):
    """A connection that delivered a control frame within the last `IN_USE_S` has closed."""

    connection: Connection


class PortClosed(Struct, frozen=True):
    """The result of `Transport.knock`: the host refused a connection to `address`."""

    address: str


Notice = StrangerRefused | LinkFailed | LinkEnded | HungUp | PortClosed


class Transport(Protocol):
    """One endpoint. Not thread-safe: call it only from the loop that owns it."""

    @property
    def address(self) -> str:
        """Where others send control frames to, ``host:port``; empty without an inbox."""

    @property
    def bulk_address(self) -> str:
        """Where others send bulk frames to, ``host:port``; empty without an inbox."""

    def connect(self, to: str) -> None:
        """Begin to connect, so that the first `send` need not wait for it. A transport may ignore this."""

    def send(self, to: str, frame: bytes) -> bool:
        """Send a control frame to an address, connecting if need be.

        Returns:
            False if it was dropped at once.

        Raises:
            OversizedFrame: the frame exceeds the size limit.
        """

    def reply(self, connection: Connection, frame: bytes) -> bool:
        """Reply over the connection of a request; return False if it is closed or full.

        Raises:
            OversizedFrame: the frame exceeds the size limit.
        """

    def send_bulk(self, to: str, parts: Sequence[bytes | memoryview]) -> bool:
        """Send parts as one message to a bulk address; the buffers must not change afterwards.

        Returns:
            False if the link takes no more now; nothing was sent, try again after `wait`.

        Raises:
            OversizedFrame: all together are larger than `MAX_BULK_BYTES`, or more than `MAX_BULK_PARTS`.
        """

    def receive(self, most: int) -> list[Arrival]:
        """Take what has arrived, at most `most` frames."""

    def receive_bulk(self, most: int) -> list[BulkArrival]:
        """Take the bulk messages that have arrived, at most `most`; those after `wait` may come next time."""

    def take_notices(self) -> list[Notice]:
        """Return the connection events since the last call. On overflow the oldest are dropped."""

    def is_link_idle(self, to: str, /) -> bool:
        """Whether the link to an address is known to wait for processors (`p2p.transport.idle_links`)."""

    def knock(self, address: str) -> None:
        """Test whether an address accepts connections. A refusal is reported as `PortClosed`.

        Does nothing if a link to the address is connected, or if too many tests are in progress.
        """

    def wait(self, timeout_s: float) -> None:
        """Return when something has arrived, a watched descriptor is readable, or the time has passed."""

    def watch(self, descriptor: int) -> None:
        """Let `wait` also return when this file descriptor is readable."""

    def maintain(self, now: float) -> None:
        """Close idle links and drop what has waited too long; to be called about once a second."""

    def forget(self, address: str) -> None:
        """Close the link to a peer that is gone; a later `send` makes a fresh one."""

    def counters(self) -> Mapping[str, int]:
        """What was dropped, how many links there are; for `members --format json`."""

    def close(self) -> None:
        """Close everything; what is still queued is lost."""
