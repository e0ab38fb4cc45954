"""Decides whether stored data needs another copy, has one too many, or should wait for peers or room.

Theory
------
An *item* is a block of a file or a blob, or a part of a result or a kept step. It needs R copies, in as many
zones as possible. Hashing places a new copy, and then it counts wherever it is stored: a join or a full disk
moves nothing. Each peer applies `decide` to what the others have reported (`p2p.files.block_repair`,
`p2p.jobs.results.result_replicator`). A copy *counts* if its holder is present: it and its disk answer, it is
not leaving, and its current process has reported. An item is *short* if the copies that count are too few, or
in too few zones. *Awaited* peers are expected back (`p2p.files.absences`).

==============================================================  ==============================================
the item                                                        verdict
==============================================================  ==============================================
is short, even if the awaited peers return                      `Copy`, to present peers with room; or `Wait`
is short, and a job reads it or no copy counts                  the same
is short only until the awaited peers return                    `Wait`
has more than R copies that count                               `Drop`
==============================================================  ==============================================

Why drops are safe
------------------
Each item *ranks* all possible peers: its recorded holders first, then clockwise from its key. Whether one
peer ranks before another depends only on their ids and weights, never on who else is up, full or leaving.
Zones matter more than ranks: list the best holder of each zone, then the second best of each, and so on. The
first R are the *retained holders*. With R = 2 and the ranking a1, a2, b1 in zones a and b, they are a1 and
b1. A peer drops only its own copy, and only if R others are retained among the holders that it knows.

*Different views.* Adding a holder to a set moves no other holder forward. So a holder retained in a set is
retained in each subset that contains it. Take the set of all peers that hold the item or were reported to
hold it. Every view is a subset of it, however partial or stale. Its R retained holders therefore never drop,
whatever the others do.

*Zones.* The retained holders are in R zones, or in all zones that had a copy. So drops cost no zone that is
needed.

*Not covered.* A retained holder may lose its copy, begin to leave, or restart with another weight or zone,
just after its report. That counts as the loss of a peer. Callers keep this window short: they drop only on
fresh reports.

*Why a ring comes to rest.* A copy is made only if it adds to fewer than R copies or zones, and a drop reduces
neither below R.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import Enum, auto
from functools import lru_cache
from typing import Final

from msgspec import Struct

from mapreduce.engines.ring.replicas.broken_disks import without_broken
from mapreduce.engines.ring.replicas.placement import can_hold, can_work, failing_disks
from membership.bounds import NodeId
from membership.ring import Ring
from membership.ring_types import RingPeer, key_position
from membership.view import View

IN_USE_S: Final = 120.0  # a surplus copy stays this long after a job has read it, for the next job

_ring_of = lru_cache(maxsize=8)(Ring.of)


class Peers(Struct, frozen=True, kw_only=True):
    """What the rule needs to know of the peers.

    Attributes:
        ring: It has all members, and gives the ranks.
        zones: It has the zone of each peer that names one, even if the peer is absent.
        present: The copies on these peers count.
        takers: These peers answer and accept copies, but may not have reported what they hold yet.
        failing: The disks of these peers are failing, so no other peer relies on them when it drops a copy.
        awaited: These peers are absent or leaving, and are expected back.
        retiring: These peers are leaving, and are not expected back.
    """

    ring: Ring
    zones: Mapping[NodeId, str]
    present: frozenset[NodeId]
    takers: frozenset[NodeId]
    failing: frozenset[NodeId]
    awaited: frozenset[NodeId]
    retiring: frozenset[NodeId]

    @classmethod
    def of(cls, view: View, reported: Iterable[NodeId], awaited: Iterable[NodeId]) -> Peers:
        """Describe a view, given the peers that have said what they hold."""
        members = without_broken(view).ring_members
        heard = [one for one in members if one.id not in view.silent]
        present = frozenset(one.id for one in heard if can_work(one)).intersection(reported)
        expected = frozenset(awaited) - present
        return cls(
            ring=_ring_of(tuple([RingPeer(one.id, one.weight, one.zone) for one in members if one.weight])),
            zones={one.id: one.zone for one in view if one.zone},
            present=present,
            takers=frozenset(one.id for one in heard if can_hold(one)),
            failing=frozenset(failing_disks(view)),
            awaited=expected,
            retiring=frozenset(one.id for one in heard if not can_work(one)) - expected,
        )

    def may_keep(self, node: NodeId) -> bool:
        """False for a present peer of weight 0. It owns nothing, so its copies are replaced and dropped."""
        return node in self.ring or node not in self.present

    def zone(self, node: NodeId) -> str:
        """Return a peer's failure domain. One that names no zone is its own."""
        return self.zones.get(node, f"\0{node}")


class Item(Struct, frozen=True, kw_only=True):
    """A block or a part.

    Attributes:
        key: Its hash is the item's position on the ring. All peers must use the same key, and the same
            `recorded`.
        holders: These members answer and have the item. Some may be leaving.
        awaited: These peers are expected back, and have or may have the item.
        is_read: An unfinished job reads the item, so its repair does not wait for absent peers.
        targets: These peers get new copies first.
        recorded: A job's final record names these holders. Readers ask them first.
    """

    key: str
    replicas: int
    holders: frozenset[NodeId]
    awaited: frozenset[NodeId] = frozenset()
    is_read: bool = False
    targets: Sequence[NodeId] = ()
    recorded: Sequence[NodeId] = ()


class Copy(Struct, frozen=True):
    """One holder sends the item to these peers. A calm copy yields to jobs (`p2p.transfers.repair_share`)."""

    sender: NodeId
    targets: tuple[NodeId, ...]
    is_calm: bool


class Wait(Enum):
    """The item has too few or too many copies, and nothing is done about that yet."""

    FOR_PEERS = auto()  # to return or to report
    FOR_ROOM = auto()


class Drop(Struct, frozen=True):
    """The copies of these peers are surplus. Each must see that for itself before it drops its own."""

    holders: tuple[NodeId, ...]


def decide(item: Item, peers: Peers, has_room: Callable[[NodeId], bool]) -> Copy | Wait | Drop | None:
    """Return what an item needs; None if this ring can keep it no better.

    Args:
        has_room: It tells whether a copy would leave a peer enough space for jobs.
    """
    if not item.holders:
        return Wait.FOR_PEERS
    counted = item.holders & peers.present
    clockwise = [peer.id for peer in peers.ring.walk(key_position(item.key))]
    lacking = peers.takers - item.holders
    takers = [node for node in dict.fromkeys((*item.targets, *clockwise)) if node in lacking]
    wait = None
    if _additions(item, peers, counted, takers):
        repair = _repair(item, peers, takers, has_room)
        if isinstance(repair, Copy):
            return repair
        wait = repair
    if len(counted) <= item.replicas:
        return wait
    ranked = [node for node in dict.fromkeys((*item.recorded, *clockwise)) if node in counted]
    surplus = tuple([node for node in sorted(counted) if _is_surplus(node, ranked, item.replicas, peers)])
    return Drop(surplus) if surplus else wait


def _repair(
    item: Item, peers: Peers, takers: Sequence[NodeId], has_room: Callable[[NodeId], bool]
) -> Copy | Wait:
    counted = item.holders & peers.present
    # A handover cannot wait: no copy counts, or a holder is leaving for good.
    is_handed_over = not counted or not peers.retiring.isdisjoint(item.holders)
    is_calm = not is_handed_over and not item.is_read
    kept = counted | item.awaited if is_calm else counted
    reported = [node for node in takers if node in peers.present]
    if not _additions(item, peers, kept, reported):
        return Wait.FOR_PEERS
    roomy = list(filter(has_room, reported))
    if is_handed_over:  # a full disk is better than a lost copy
        roomy += [node for node in reported if node not in roomy]
    targets = _additions(item, peers, kept, roomy)
    if not targets:
        return Wait.FOR_ROOM
    if not counted:  # a leaving peer has little time, so the receiver makes the further copies
        targets = targets[:1]
    # All holders must choose the same sender, or each would wait for another.
    senders = counted or item.holders
    sender = next((node for node in item.targets if node in senders), min(senders))
    return Copy(sender, targets, is_calm)


def _additions(
    item: Item, peers: Peers, holders: Collection[NodeId], candidates: Sequence[NodeId]
) -> tuple[NodeId, ...]:
    """Choose the candidates that add a missing copy or zone: from the least used zones, else in order."""
    zones = [peers.zone(node) for node in holders if peers.may_keep(node)]
    left = list(candidates)
    chosen = []
    while left and len(set(zones)) < item.replicas:
        best = min(left, key=lambda node: zones.count(peers.zone(node)))
        if len(zones) >= item.replicas and peers.zone(best) in zones:
            break
        left.remove(best)
        chosen.append(best)
        zones.append(peers.zone(best))
    return tuple(chosen)


def _is_surplus(holder: NodeId, ranked: Sequence[NodeId], replicas: int, peers: Peers) -> bool:
    # A holder always counts itself. Others may not have heard that its disk fails, and rely on its copy.
    sound = [node for node in ranked if node == holder or node not in peers.failing]
    retained = peers.ring.apart(sound, ())[:replicas]  # a peer of weight 0 is never one
    return len(retained) == replicas and holder not in retained
