"""A reliable stream of messages in each direction, over a transport that may lose frames.

Theory
------
Each end writes length-prefixed messages into a stream of bytes, and sends it in packets. It keeps bytes until
they are acknowledged, and has at most `WINDOW_BYTES` in flight. Every packet acknowledges the opposite
stream. An end that has nothing to send sends an empty packet now and then.

==============================  ======================================================================
a packet                        its receiver
==============================  ======================================================================
is from or for another end      ignores it
begins within what has arrived  appends the new bytes, and delivers the messages that they complete
begins behind that              drops its bytes, and reports a gap in the packet's round
acknowledges new bytes          forgets them
reports a gap in this round     begins the next round at the first unacknowledged byte (go-back-N)
==============================  ======================================================================

*Safety.* The byte at an offset never changes, and a receiver appends only at its own offset. So messages
arrive once and in order, whatever is lost, doubled or late. An end is bound to the first end that it hears,
and sends no bytes before. Ids are never used again, so a restarted peer cannot take part of an old stream.

*Progress.* Empty packets carry the sender's offset, so they reveal the loss of the last packet too. Only a
reported gap causes repetition. A timeout would fill a slow link with copies of bytes that are under way.

The stream outlasts a connection. Its users decide after how much silence they give it up, and bound
`backlog_bytes`.

Pure: packets and the time go in, packets and messages come out.
"""

from __future__ import annotations

import struct
from collections import deque
from math import inf
from typing import Generic, TypeVar

from msgspec import MsgspecError
from msgspec.msgpack import Decoder, encode

from p2p.errors import MalformedFrame, OversizedFrame
from p2p.messages.calls import ChannelClosed, Packet, ToClient, ToPeer

PACKET_BYTES = 128 << 10  # a second at 1 Mbit/s, so a slow link is not taken for a silent one
WINDOW_BYTES = 4 << 20
ACKNOWLEDGE_BYTES = WINDOW_BYTES // 8
PROBE_S = 0.2  # between empty packets, while bytes of either stream are unacknowledged
KEEP_ALIVE_S = 1.0
MAX_TO_PEER_BYTES = 256 << 20
MAX_TO_CLIENT_BYTES = 2 << 30

_LENGTH = struct.Struct("<I")
Sent = TypeVar("Sent")
Received = TypeVar("Received")


class Channel(Generic[Sent, Received]):
    """One end of a channel.

    Attributes:
        own_id: It is positive, and never used for another end.
        other_id: It is 0 until the other end was heard.
        heard_at: It says when its last packet arrived, or else when this end was made.
        backlog_bytes: This much is written and not yet acknowledged.
    """

    def __init__(self, own_id: int, decoder: Decoder[Received], max_message_bytes: int, now: float) -> None:
        self.own_id = own_id
        self.other_id = 0
        self.heard_at = now
        self.backlog_bytes = 0
        self._decoder = decoder
        self._max_message_bytes = max_message_bytes
        self._spoke_at = -inf
        # Our stream. The window holds the bytes from `_acknowledged` on; the rest waits without a copy.
        self._waiting: deque[memoryview] = deque()
        self._window = bytearray()
        self._acknowledged = 0
        self._sent = 0
        self._round = 1
        # The opposite stream.
        self._inbox = bytearray()
        self._received = 0
        self._reported = 0
        self._gap_round = 0

    def send(self, message: Sent) -> None:
        """Write a message into the stream. It leaves with the next `packets`."""
        data = encode(message)
        self._waiting.append(memoryview(_LENGTH.pack(len(data))))
        self._waiting.append(memoryview(data))
        self.backlog_bytes += _LENGTH.size + len(data)

    def receive(self, packet: Packet, now: float) -> list[Received]:
        """Take a packet, and return the messages that it completes.

        Raises:
            WireError: the other end has broken the protocol, and the channel must be closed.
        """
        if not self.is_addressed_by(packet):
            return []
        self.other_id = packet.sender
        self.heard_at = now
        self._take_acknowledgement(packet)
        if packet.offset > self._received:
            if packet.round > self._gap_round:
                self._gap_round = packet.round
                self._spoke_at = -inf
            return []
        new_bytes = packet.data[self._received - packet.offset :]
        self._inbox += new_bytes
        self._received += len(new_bytes)
        if self._received - self._reported >= ACKNOWLEDGE_BYTES:
            self._spoke_at = -inf
        return self._whole_messages()

    def is_addressed_by(self, frame: Packet | ChannelClosed) -> bool:
        """Whether a frame belongs to this channel."""
        return frame.receiver in (0, self.own_id) and self.other_id in (0, frame.sender)

    def packets(self, now: float) -> list[Packet]:
        """Return what to transmit. Call it after `send` and `receive`, and at `next_deadline`."""
        if self.other_id:
            self._fill_window()
        packets = []
        while self._sent < self._acknowledged + len(self._window):
            start = self._sent - self._acknowledged
            data = bytes(memoryview(self._window)[start : start + PACKET_BYTES])
            packets.append(self._packet(data, now))
        if now >= self.next_deadline():
            packets.append(self._packet(b"", now))
        return packets

    def next_deadline(self) -> float:
        """When an empty packet is due."""
        is_settled = self.other_id and not self._window and self._reported == self._received
        return self._spoke_at + (KEEP_ALIVE_S if is_settled else PROBE_S)

    def closing(self, reason: str = "") -> ChannelClosed:
        """Return the frame that tells the other end that this one is gone."""
        return ChannelClosed(sender=self.own_id, receiver=self.other_id, reason=reason)

    def _take_acknowledgement(self, packet: Packet) -> None:
        count = packet.received - self._acknowledged
        if count > len(self._window):
            raise MalformedFrame("a packet acknowledges bytes that were never sent")
        if count > 0:
            del self._window[:count]
            self.backlog_bytes -= count
            self._acknowledged = packet.received
            self._sent = max(self._sent, packet.received)
        if packet.gap_round == self._round:
            self._round += 1
            self._sent = self._acknowledged

    def _fill_window(self) -> None:
        while self._waiting and len(self._window) < WINDOW_BYTES:
            room = WINDOW_BYTES - len(self._window)
            data = self._waiting.popleft()
            self._window += data[:room]
            if len(data) > room:
                self._waiting.appendleft(data[room:])

    def _packet(self, data: bytes, now: float) -> Packet:
        packet = Packet(
            sender=self.own_id,
            receiver=self.other_id,
            offset=self._sent,
            round=self._round,
            received=self._received,
            gap_round=self._gap_round,
            data=data,
        )
        self._sent += len(data)
        self._reported = self._received
        self._spoke_at = now
        return packet

    def _whole_messages(self) -> list[Received]:
        messages = []
        while len(self._inbox) >= _LENGTH.size:
            (size,) = _LENGTH.unpack_from(self._inbox)
            if size > self._max_message_bytes:
                raise OversizedFrame(size, self._max_message_bytes)
            end = _LENGTH.size + size
            if len(self._inbox) < end:
                break
            try:
                messages.append(self._decoder.decode(memoryview(self._inbox)[_LENGTH.size : end]))
            except (MsgspecError, RecursionError, UnicodeError) as error:
                raise MalformedFrame.of(Packet, error) from None
            del self._inbox[:end]
        return messages


def client_end(own_id: int, now: float) -> Channel[ToPeer, ToClient]:
    """Return a client's end, whose first packet opens the channel. Choose the id at random."""
    return Channel(own_id, Decoder(ToClient), MAX_TO_CLIENT_BYTES, now)


def peer_end(own_id: int, now: float) -> Channel[ToClient, ToPeer]:
    """Return a peer's end, for a client's first packet."""
    return Channel(own_id, Decoder(ToPeer), MAX_TO_PEER_BYTES, now)
