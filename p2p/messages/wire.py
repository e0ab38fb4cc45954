"""Frames: how a message becomes bytes, and what bytes may become a message.

Theory
------
A frame is four bytes, ``RR``, the protocol version and a zero, followed by one msgpack list::

    cluster, ring digest, sender, incarnation, tag, fields

The tag names a message type in a table (`Kind`).  Messages are `msgspec.Struct`s that travel as the list of
their fields, in order and without names; each field's type sets its limits (`membership.bounds`).

How messages change
-------------------
A ring runs one release. But clients may put questions to the peers of another (`p2p.messages.releases`). Such
a question, its answer, and `Refused` may only change in these ways:

- A new field goes last and has a default.  A release that does not know it ignores it; one that expects it
  from an earlier release takes the default.  Fields never move, disappear or change their meaning.
- A new message gets a new tag.  A receiver that does not know a tag counts the message (`unknown_message`),
  drops it, and tells a sender that waits for an answer.  Tags are never used again.
- A new member of an enum is unknown to earlier releases: they refuse that one message, unless the enum has a
  fallback (`_missing_`).
- The members of a union are structs with an explicit `tag`, which is never used again either.
- A limit may grow, and never shrinks.

All this also holds for what is stored (`p2p.messages.stored`).  The four bytes and the first four items
never change their meaning, so peers of any two releases can name each other, and tell a peer from a client
(`speaking_peer`).

What it costs
-------------
Whatever the bytes are, `WireFormat.decode` returns an `Envelope` or raises a `WireError`.  The receiver's
limit bounds the size of a frame.  The first pass steps over the fields without building them, so a length
that the bytes do not hold ends there; then each list is checked against its own limit before it is built.

The sender and its incarnation are claims.  Rights come from the connection (`p2p.transport.gate`), never from
here.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Annotated, Any

from msgspec import Meta, MsgspecError, Raw, Struct
from msgspec.msgpack import Decoder, Encoder

from membership.bounds import MemberId, NodeId, UInt
from membership.features import LEVEL
from p2p.errors import MalformedFrame, NotOurFrame, OversizedFrame, UnknownMessage, WrongVersion
from p2p.messages.roles import Role

PROTOCOL_VERSION = LEVEL  # see `p2p.messages.releases`
MAX_CONTROL_BYTES = 1024 * 1024

_MAGIC = b"RR"
_HEADER_BYTES = 4


class Envelope(Struct, frozen=True, kw_only=True):
    """A message and what its sender says about itself.

    `ring_digest` is the digest of the sender's view, by which two peers notice that they see different rings.
    """

    cluster: str
    ring_digest: bytes
    sender: NodeId
    incarnation: int
    message: Any


class Kind(Struct, frozen=True, kw_only=True):
    """One row of the table of messages.

    `tag` is the message's number on the wire and is never used again for another; `role` is the least role
    whose holder may send it.
    """

    tag: int
    message: type[Struct]
    role: Role


def exchange(tag: int, question: type[Struct], answer: type[Struct], role: Role) -> tuple[Kind, ...]:
    """Return the rows of a question that needs this role, and of a peer's answer, which has the next tag."""
    return Kind(tag=tag, message=question, role=role), Kind(tag=tag + 1, message=answer, role=Role.PEER)


def among_peers(*rows: tuple[int, type[Struct]]) -> tuple[Kind, ...]:
    """Return the rows of messages that only peers may send, from (tag, type)."""
    return tuple(Kind(tag=tag, message=message, role=Role.PEER) for tag, message in rows)


class Speaker(Struct, frozen=True, array_like=True):
    """The fields that identify the sender in every protocol version."""

    cluster: Annotated[str, Meta(max_length=63)]
    ring_digest: Annotated[bytes, Meta(max_length=16)]
    sender: MemberId
    incarnation: UInt


class Frame(Speaker, frozen=True, array_like=True):
    """What is read first; `fields` are those of the message."""

    tag: UInt
    fields: Raw


class WireFormat:
    """Packs and unpacks the messages of one table.

    Args:
        kinds: Their tags and types must be unique.
        version: It is from 0 to 255, and differs from ours only in tests of the refusal.
        max_bytes: No larger frame is made or read.

    Raises:
        ValueError: two rows share a tag or a type.
    """

    def __init__(
        self,
        kinds: Iterable[Kind],
        *,
        version: int = PROTOCOL_VERSION,
        max_bytes: int = MAX_CONTROL_BYTES,
    ) -> None:
        self.version = version
        self.max_bytes = max_bytes
        self._header = _MAGIC + bytes((version, 0))
        self._by_tag: dict[int, Kind] = {}
        self._by_type: dict[type, Kind] = {}
        self._decoders: dict[int, Decoder[Any]] = {}  # made at the first message of their kind
        self._frame = Decoder(Frame)
        self._encoder = Encoder()
        for kind in kinds:
            if kind.tag in self._by_tag or kind.message in self._by_type:
                raise ValueError(
                    f"tag {kind.tag} or message {kind.message.__name__} stands in the table twice"
                )
            self._by_tag[kind.tag] = self._by_type[kind.message] = kind

    def encode(self, envelope: Envelope, max_bytes: int = 0) -> bytes:
        """The frame of an envelope; `max_bytes` replaces the format's limit, for a frame that may have pages.

        Raises:
            OversizedFrame: it is longer than `max_bytes`.
            MalformedFrame: a value that msgpack cannot carry, as half a surrogate pair.
            KeyError: the message's type is not in the table; a mistake of ours.
        """
        message = envelope.message
        tag = self._by_type[type(message)].tag
        speaker = envelope.cluster, envelope.ring_digest, envelope.sender, envelope.incarnation
        try:
            body = self._encoder.encode((*speaker, tag, message))
        except (ValueError, OverflowError, TypeError) as error:
            raise MalformedFrame(f"{type(message).__name__} cannot be sent: {error}") from None
        max_bytes = max_bytes or self.max_bytes
        if _HEADER_BYTES + len(body) > max_bytes:
            raise OversizedFrame(_HEADER_BYTES + len(body), max_bytes)
        return self._header + body

    def decode(self, frame: bytes, max_bytes: int = 0) -> Envelope:
        """The envelope in a frame; `max_bytes` is as in `encode`.

        Raises:
            WireError: and nothing else, whatever the bytes are.
        """
        max_bytes = max_bytes or self.max_bytes
        if len(frame) > max_bytes:
            raise OversizedFrame(len(frame), max_bytes)
        version = peek_version(frame)
        if version != self.version:
            raise WrongVersion(version, self.version)
        try:
            outer = self._frame.decode(memoryview(frame)[_HEADER_BYTES:])
        except (MsgspecError, RecursionError) as error:
            raise MalformedFrame.of(Frame, error) from None
        kind = self._by_tag.get(outer.tag)
        if kind is None:
            raise UnknownMessage(outer.tag)
        decoder = self._decoders.get(outer.tag)
        if decoder is None:
            decoder = self._decoders[outer.tag] = Decoder(kind.message)
        try:
            message = decoder.decode(outer.fields)
        except (MsgspecError, RecursionError) as error:
            raise MalformedFrame.of(kind.message, error) from None
        return Envelope(
            cluster=outer.cluster,
            ring_digest=outer.ring_digest,
            sender=outer.sender,
            incarnation=outer.incarnation,
            message=message,
        )

    def least_role(self, message: object) -> Role:
        """The least role whose holder may send this message."""
        return self._by_type[type(message)].role


def peek_version(frame: bytes) -> int:
    """The protocol version of a frame of any version.

    Raises:
        NotOurFrame: the bytes are not a frame of any version.
    """
    if len(frame) < _HEADER_BYTES or frame[:2] != _MAGIC or frame[3] != 0:
        raise NotOurFrame("the bytes are not a ringreduce frame")
    return frame[2]


def speaking_peer(frame: bytes) -> NodeId | None:
    """Return the claimed sender of a frame of any version; None for a client, which has no incarnation."""
    try:
        speaker = _SPEAKER.decode(memoryview(frame)[_HEADER_BYTES:])
    except (MsgspecError, RecursionError):
        return None
    return speaker.sender if speaker.incarnation > 0 else None


_SPEAKER = Decoder(Speaker)
