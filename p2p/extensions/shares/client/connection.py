"""The channels of a shared folder.

They are opened and given up by the rules of `p2p.extensions.calls.client.links`.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence

from msgspec.msgpack import Decoder

from p2p.extensions.calls.client.connection import LinkConnection
from p2p.extensions.calls.client.links import PeerLinks
from p2p.extensions.calls.peer.channel import Channel
from p2p.messages.calls import ChannelClosed, Packet
from p2p.messages.shares import MAX_MESSAGE_BYTES, FromFolder, ShareClosed, SharePacket, ToFolder


class FolderLinks(PeerLinks[ToFolder, FromFolder]):
    """The links of one shared folder to the peers. A link has one slot while its peer answers."""

    def _new_end(self, site: int, now: float) -> Channel[ToFolder, FromFolder]:
        return Channel(site, Decoder(FromFolder), MAX_MESSAGE_BYTES, now)

    def _slots_after(self, messages: Sequence[FromFolder], slots: int) -> int:  # noqa: ARG002
        return 1


class FolderConnection(LinkConnection[ToFolder, FromFolder]):
    """The connection of a shared folder. Its frames are wrapped, so that peers can tell them from calls."""

    topics = frozenset({"shares"})

    def keep_alive(self) -> None:
        """Transmit without receiving. Each peer then stops after one window of bytes."""
        self._flush(time.monotonic())

    def _transmit(self, address: str, frame: object) -> None:
        if isinstance(frame, Packet):
            frame = SharePacket(frame)
        elif isinstance(frame, ChannelClosed):
            frame = ShareClosed(frame)
        super()._transmit(address, frame)

    def _frames(self) -> Iterator[tuple[str, object]]:
        for address, frame in super()._frames():
            yield address, frame.frame if isinstance(frame, SharePacket | ShareClosed) else frame
