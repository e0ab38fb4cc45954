"""A transport that can be cut off: what a failpoint with the action ``cut`` needs, and nothing else uses it.

While the cut lasts, nothing that is sent leaves and nothing that arrives is seen; both sides find out as they
would with a pulled cable, by silence.  What arrives is taken from the sockets and thrown away, since a real
network would not keep it either.  A bulk message counts as sent: a full link would only be tried again.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, cast

from p2p.transport.interface import Arrival, BulkArrival, Connection, Notice, Transport
from tools.chaos.injectors.hook import is_cut

if TYPE_CHECKING:
    from p2p.transport.zmq_transport import ZmqTransport


class CutTransport:
    """A `p2p.transport.interface.Transport` around another one.

    Args:
        inner: the real one; the caller closes it.
    """

    def __init__(self, inner: Transport) -> None:
        self._inner = inner

    @property
    def address(self) -> str:
        """See `Transport.address`."""
        return self._inner.address

    @property
    def bulk_address(self) -> str:
        """See `Transport.bulk_address`."""
        return self._inner.bulk_address

    def connect(self, to: str) -> None:
        """See `Transport.connect`."""
        if not is_cut():
            self._inner.connect(to)

    def send(self, to: str, frame: bytes) -> bool:
        """See `Transport.send`."""
        return is_cut() or self._inner.send(to, frame)

    def reply(self, connection: Connection, frame: bytes) -> bool:
        """See `Transport.reply`."""
        return is_cut() or self._inner.reply(connection, frame)

    def send_bulk(self, to: str, parts: Sequence[bytes | memoryview]) -> bool:
        """See `Transport.send_bulk`."""
        return is_cut() or self._inner.send_bulk(to, parts)

    def receive(self, most: int) -> list[Arrival]:
        """See `Transport.receive`."""
        arrivals = self._inner.receive(most)
        return [] if is_cut() else arrivals

    def receive_bulk(self, most: int) -> list[BulkArrival]:
        """See `Transport.receive_bulk`."""
        arrivals = self._inner.receive_bulk(most)
        return [] if is_cut() else arrivals

    def take_notices(self) -> list[Notice]:
        """See `Transport.take_notices`."""
        notices = self._inner.take_notices()
        return [] if is_cut() else notices

    def is_link_idle(self, to: str, /) -> bool:
        """See `Transport.is_link_idle`."""
        return self._inner.is_link_idle(to)

    def knock(self, address: str) -> None:
        """See `Transport.knock`."""
        if not is_cut():
            self._inner.knock(address)

    def wait(self, timeout_s: float) -> None:
        """See `Transport.wait`."""
        self._inner.wait(timeout_s)

    def watch(self, descriptor: int) -> None:
        """See `Transport.watch`."""
        self._inner.watch(descriptor)

    def unwatch(self, descriptor: int) -> None:
        """Undo `watch`, as a client does that passes its transport on."""
        cast("ZmqTransport", self._inner).unwatch(descriptor)

    def is_connected(self, address: str) -> bool:
        """See `ZmqTransport.is_connected`. A cut is silent, so it does not show here."""
        return cast("ZmqTransport", self._inner).is_connected(address)

    def maintain(self, now: float) -> None:
        """See `Transport.maintain`."""
        self._inner.maintain(now)

    def forget(self, address: str) -> None:
        """See `Transport.forget`."""
        self._inner.forget(address)

    def counters(self) -> Mapping[str, int]:
        """See `Transport.counters`."""
        return self._inner.counters()

    def close(self) -> None:
        """See `Transport.close`."""
        self._inner.close()
