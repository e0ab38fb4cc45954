"""The keys for jobs in registers and in the store, and for a peer's meta."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from membership.bounds import NodeId
    from membership.consensus.acceptor_id import AcceptorId


JOB_KEY = "job/"
LOCK_KEY = "locks/"
DISK_META = "disk"
ALONE_META = "alone"  # "wait" for `--when-alone wait`
NAMES_META = "names"  # some of the peer's names are suspect, see `p2p.files.lost_names`
NAMES_LOST = "lost"  # its value while no member can restore them
GIVEN_UP_META = "given_up"  # the dead peers that no longer count, see `p2p.jobs.recovery.pair_rules.given_up`
# A spec is stored as the only attempt of its stage.
SPEC_ATTEMPT = 1


def nodes_of(members: Iterable[AcceptorId]) -> tuple[NodeId, ...]:
    """Return the nodes of a group's acceptors, in its order."""
    return tuple(member.node for member in members)
