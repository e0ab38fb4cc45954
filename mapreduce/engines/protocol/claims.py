"""Assigns each task a *home*, the peer that should run it, by its position on the ring.

A task's key (its split's, see `mapreduce.packing.specs.spec.InputSplit`) goes to the first peer clockwise
whose load stays within 1.25 times its fair load (Mirrokni, Thorup, Zadimoghaddam, *Consistent Hashing with
Bounded Loads*, 2016, section 2). `membership.ring_loads.assign` does it without slack for a few keys, with
replicas and zones. This is the form for the thousands of tasks of a stage, which need only a first owner. It
is cheap per key and per peer, and never scans all points of the ring (64 per peer).

Tasks are placed in the order of their numbers, which are the same at every peer.  So peers with the same view
agree on each task's home without communicating; peers with different views may claim the same task, and the
leader grants it once.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from membership.bounds import NodeId
from membership.ring import Ring
from membership.ring_types import key_position

CAPACITY_FACTOR = 1.25


def homes(keys: Sequence[str], ring: Ring) -> list[NodeId]:
    """Return the peer that should run each task.

    Args:
        keys: Each task has one key, in task order.
        ring: Its peers take the tasks. If it is empty, so is the result.
    """
    peers = ring.peers
    if not peers:
        return []
    points = sum([peer.points for peer in peers])
    room = {peer.id: math.ceil(CAPACITY_FACTOR * len(keys) * peer.points / points) for peer in peers}
    owner_at = ring.owner_at
    found: list[NodeId] = []
    for key in keys:
        position = key_position(key)
        home = owner_at(position)
        if not room[home]:
            # One always exists: the total capacity exceeds the number of keys.
            home = next(peer.id for peer in ring.walk(position) if room[peer.id])
        room[home] -= 1
        found.append(home)
    return found
