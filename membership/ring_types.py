"""The ring's value types, and the hashes that place peers and keys.

The hashes are blake2b with a separate personalisation string for each use, so a key's position is unrelated
to the points of a peer with the same name. They do not depend on the process, its hash seed or the byte
order.
"""

from __future__ import annotations

import struct
from hashlib import blake2b
from typing import Protocol

from msgspec import Struct

from membership.bounds import NodeId
from membership.view import MAX_WEIGHT

POINTS_PER_WEIGHT = 64
CIRCLE = 1 << 64

_POINTS_PER_HASH = 8  # one 64-byte blake2b gives eight positions: an eighth of the calls
_UNPACK_POINTS = struct.Struct("<8Q").unpack


class Placeable(Protocol):
    """What the ring needs to know of a peer; ``membership.view.Member`` is one."""

    @property
    def id(self) -> NodeId: ...
    @property
    def weight(self) -> float: ...
    @property
    def zone(self) -> str: ...


class RingPeer(Struct, frozen=True):
    """A peer as the ring keeps it: ``weight`` in units of 64 points, ``zone`` empty where it names none."""

    id: NodeId
    weight: float = 1.0
    zone: str = ""

    def __post_init__(self) -> None:
        if not 0.0 < self.weight <= MAX_WEIGHT:  # also refuses NaN
            raise ValueError(f"weight of peer {self.id} is {self.weight}; it must be in (0, {MAX_WEIGHT:g}]")

    @property
    def points(self) -> int:
        """How many points the peer has on the ring."""
        return max(1, round(POINTS_PER_WEIGHT * self.weight))


def zone_of(peer: RingPeer) -> str:
    """The failure domain of ``peer``; one that names no zone is its own."""
    # NUL keeps its id apart from every zone's name.
    return peer.zone or f"\0{peer.id}"


def key_position(key: str | bytes) -> int:
    """The position of ``key`` on the circle, 0 ≤ position < 2**64; text counts as its UTF-8 bytes."""
    return int.from_bytes(blake2b(_encoded(key), digest_size=8, person=b"ringreduce.key").digest(), "little")


def key_priority(key: str | bytes) -> tuple[bytes, bytes]:
    """In which order keys are placed under bounded loads: by a hash of their own, ties by the key itself."""
    data = _encoded(key)
    return blake2b(data, digest_size=8, person=b"ringreduce.order").digest(), data


def peer_positions(peer: RingPeer) -> list[int]:
    """All points of ``peer``, unsorted; the first k are the same whatever its weight."""
    positions: list[int] = []
    data = peer.id.encode()
    for block in range(-(-peer.points // _POINTS_PER_HASH)):
        salt = block.to_bytes(8, "little")
        positions += _UNPACK_POINTS(blake2b(data, salt=salt, person=b"ringreduce.point").digest())
    return positions[: peer.points]


def _encoded(key: str | bytes) -> bytes:
    # Undecodable file names arrive as lone surrogates; they are keys like any other.
    return key.encode("utf-8", "surrogatepass") if isinstance(key, str) else key
