"""Consistent hashing with bounded loads: places many keys at once without overloading a peer.

`mapreduce.engines.ring.replicas.placement` uses it to choose the peers that store a stage's outputs. A peer's
*points* are its positions on the ring, in proportion to its weight.

Plain hashing gives the busiest of ten peers about 1.2 times the mean, now and then 1.5. `assign` caps it: no
peer gets more than ``ceil(keys * its share of the points)``, and a key whose peer is full goes to the next
one with room (Mirrokni, Thorup, Zadimoghaddam, *Consistent Hashing with Bounded Loads*, 2016, section 2,
without their *slack*, a margin above that share). Second owners are chosen next, and the bound then applies
to a peer's first and second copies together.

With few keys, a bound alone leaves some peers without any. So all peers first get their share rounded down.

If peers have different *speeds*, one key too many costs a slow peer much more time than a fast one. The
bounds are then those with which the last peer finishes soonest (D'Hondt's method of allotting seats).

Which keys are displaced depends on the order in which keys are placed. To make the result a function of the
*set* of keys and the *set* of peers, keys are placed in the order of a second, independent hash of their own:
a fixed random priority, whatever the order in which the caller gave them. Without slack, a join or leave also
moves some keys of other peers. So this is for placements that are computed once. When a peer leaves, the
caller replaces only that peer.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping

from membership.bounds import NodeId
from membership.ring import Ring
from membership.ring_types import RingPeer, key_position, key_priority, zone_of

_Bounds = tuple[dict[NodeId, int], dict[NodeId, int]]
"""The load that each peer gets first, and the most that it gets."""


def assign(
    ring: Ring, keys: Iterable[str], replicas: int = 1, speeds: Mapping[NodeId, float] | None = None
) -> dict[str, tuple[NodeId, ...]]:
    """Give every key its owners, no peer above its bounded load.

    Args:
        ring: If it has fewer peers than `replicas`, keys get fewer owners.
        keys: A key that is given twice counts once.
        replicas: Each key gets this many distinct owners. The bound is strict for first owners. For the
            others, distinct zones and distinct peers take precedence over it.
        speeds: The shares of these peers are multiplied by these positive factors.
    """
    chosen: dict[str, list[RingPeer]] = {key: [] for key in sorted(set(keys), key=key_priority)}
    loads = {peer.id: 0 for peer in ring.peers}
    for rank in range(1, min(replicas, len(ring)) + 1):
        count = len(chosen)
        bounds = _by_speed(ring, count, rank, speeds) if speeds and count else _by_points(ring, rank * count)
        _Rank(ring, chosen, loads, rank).place_all(bounds)
    return {key: tuple([peer.id for peer in owners]) for key, owners in chosen.items()}


def _by_points(ring: Ring, copies: int) -> _Bounds:
    points = sum(peer.points for peer in ring.peers)
    # In integers: a float's last bit must not decide.
    shares = {peer.id: copies * peer.points for peer in ring.peers}
    rounded_down = {node: share // points for node, share in shares.items()}
    rounded_up = {node: -(-share // points) for node, share in shares.items()}
    return rounded_down, rounded_up


def _by_speed(ring: Ring, keys: int, rank: int, speeds: Mapping[NodeId, float]) -> _Bounds:
    # When each peer would finish 1, 2, … keys. `last` is the earliest time by which all copies can be done.
    ends = {
        peer.id: [load / (peer.points * speeds.get(peer.id, 1.0)) for load in range(1, keys + 1)]
        for peer in ring.peers
    }
    last = sorted(end for of_peer in ends.values() for end in of_peer)[rank * keys - 1]
    before_last = {node: bisect_left(of_peer, last) for node, of_peer in ends.items()}
    until_last = {node: bisect_right(of_peer, last) for node, of_peer in ends.items()}
    return before_last, until_last


class _Rank:
    """Gives every key one more owner: its first, its second, and so on."""

    def __init__(
        self, ring: Ring, chosen: Mapping[str, list[RingPeer]], loads: dict[NodeId, int], rank: int
    ) -> None:
        self._ring = ring
        self._chosen = chosen
        self._loads = loads
        self._rank = rank
        self._zone_count = len({zone_of(peer) for peer in ring.peers})

    def place_all(self, bounds: _Bounds) -> None:
        waiting = list(self._chosen)
        for capacities in bounds:
            waiting = self._fill(waiting, capacities)
        for key in waiting:  # the zone takes priority over the load: copies in one zone fail together
            self._add(key, next(self._candidates(key)))

    def _fill(self, keys: list[str], capacities: Mapping[NodeId, int]) -> list[str]:
        """Place keys within these capacities, and return those that find no room."""
        free = {peer.id: peer for peer in self._ring.peers if self._loads[peer.id] < capacities[peer.id]}
        waiting = []
        for key in keys:
            if not free:
                waiting.append(key)
                continue
            peer = next((one for one in self._candidates(key) if one.id in free), None)
            if peer is not None:
                self._add(key, peer)
            elif (peer := self._swap(key, free.values())) is None:
                waiting.append(key)
                continue
            if self._loads[peer.id] >= capacities[peer.id]:
                del free[peer.id]
        return waiting

    def _swap(self, key: str, free: Iterable[RingPeer]) -> RingPeer | None:
        """Give a key another key's new owner, and that key a free peer, which is returned."""
        for peer in free:
            for owners in self._chosen.values():
                if len(owners) < self._rank:
                    continue
                if self._fits(peer, owners[:-1]) and self._fits(owners[-1], self._chosen[key]):
                    self._chosen[key].append(owners[-1])
                    owners[-1] = peer
                    self._loads[peer.id] += 1
                    return peer
        return None

    def _add(self, key: str, peer: RingPeer) -> None:
        self._chosen[key].append(peer)
        self._loads[peer.id] += 1

    def _candidates(self, key: str) -> Iterator[RingPeer]:
        return (peer for peer in self._ring.walk(key_position(key)) if self._fits(peer, self._chosen[key]))

    def _fits(self, peer: RingPeer, owners: list[RingPeer]) -> bool:
        """Whether a peer is no owner yet, and is in a new zone while there is one."""
        zones = {zone_of(owner) for owner in owners}
        return peer not in owners and (len(zones) == self._zone_count or zone_of(peer) not in zones)
