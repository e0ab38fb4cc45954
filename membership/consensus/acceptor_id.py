"""The identity of an acceptor.

Separate from `membership.consensus.register` because clients need this type and nothing else from there.
"""

from __future__ import annotations

from msgspec import Struct

from membership.bounds import DiskId, MaybeNode


class AcceptorId(Struct, frozen=True, order=True, array_like=True):
    """A node together with the disk that stores its promises.

    Attributes:
        node: Messages for the acceptor go to this node.
        disk: It identifies the data directory. An empty disk gets a new id.
    """

    node: MaybeNode
    disk: DiskId
