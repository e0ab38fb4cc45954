"""How peers get blocks of read-only files from each other.

See `p2p.extensions.shares.peer.readonly.blocks`.
"""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import Hex
from membership.bounds import Many, UInt
from p2p.messages.readonly import BLOCK_BYTES, VERSION_BYTES, Unread
from p2p.messages.wire import among_peers


class Block(Struct, frozen=True, array_like=True, gc=False):
    """A block of one version of a file."""

    path: Annotated[bytes, Meta(min_length=1, max_length=4_096)]
    version: Annotated[bytes, Meta(max_length=VERSION_BYTES)]
    index: UInt
    size_bytes: Annotated[int, Meta(ge=1, le=BLOCK_BYTES)]


class AskRelay(Struct, frozen=True, array_like=True):
    """Send these blocks from your cache, or get them from the share's client."""

    share: Hex
    number: UInt
    blocks: Many[Block]


class Relayed(Struct, frozen=True, array_like=True):
    """The blocks in their order; none at all if the peer does not serve the share."""

    share: Hex
    number: UInt
    parts: Many[Annotated[bytes, Meta(max_length=BLOCK_BYTES)] | Unread] = ()


RELAY_KINDS = among_peers((250, AskRelay), (251, Relayed))
