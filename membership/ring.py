"""The consistent-hash ring: which peers own a key.

Theory
------
The ring is the circle of 64-bit integers. A peer of weight w has round(64 w) points on it, derived from
blake2b of its id. A key's position is blake2b of its bytes. It belongs to the first point clockwise at or
after it (Karger et al., *Consistent Hashing and Random Trees*, 1997, section 4). Point i of a peer depends on
its id and on i alone, so more weight adds points and never moves one.

**Immutable.** A ring depends only on the set of peers, not on their order, the process or its hash seed. So
two peers with the same view compute the same owners. The points are two parallel arrays, sorted by position:
positions (8 bytes) and peer numbers (4 bytes). Such a number is an index into the peers, which are sorted by
id.

**Owners** are the next distinct peers clockwise. Where peers name zones, owners come in rounds: first the
next peer of each zone in clockwise order, then the second of each zone, and so on. ``owners(key, n)`` is
thus always the beginning of ``owners(key, n + 1)``, and a zone is used twice only when every other zone
that still has a peer has been used as often. A peer without a zone counts as a zone of its own.

Many keys at once, with bounded loads: `membership.ring_loads`.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import chain, count

from membership.bounds import NodeId
from membership.errors import EmptyRing
from membership.ring_types import CIRCLE, Placeable, RingPeer, key_position, peer_positions, zone_of


class Ring:
    """An immutable consistent-hash ring; build one with ``Ring.of``.

    Attributes:
        peers: They are sorted by id.
    """

    __slots__ = ("_number_of", "_numbers", "_positions", "_zone_sizes", "peers")

    def __init__(self, peers: Iterable[RingPeer] = ()) -> None:
        self.peers = tuple(sorted(peers, key=lambda peer: peer.id))
        self._number_of: dict[NodeId, int] = {}  # It has each peer's index in `peers`.
        self._zone_sizes = Counter(map(zone_of, self.peers))  # It counts the peers of each zone.
        points: list[int] = []
        for number, peer in enumerate(self.peers):
            if self._number_of.setdefault(peer.id, number) != number:
                raise ValueError(f"peer {peer.id} was given twice")
            points += [position << 32 | number for position in peer_positions(peer)]
        points.sort()  # plain integers: by position, then by number, which is by id
        self._positions = array("Q", [point >> 32 for point in points])  # They are sorted.
        # They name the peer of each position.
        self._numbers = array("I", [point & 0xFFFF_FFFF for point in points])

    @classmethod
    def of(cls, peers: Iterable[Placeable]) -> Ring:
        """The ring of ``peers``, in any order; those of weight 0 own nothing and are left out.

        Raises ``ValueError`` for a weight outside [0, MAX_WEIGHT] or an id given twice.
        """
        return cls(RingPeer(peer.id, peer.weight, peer.zone) for peer in peers if peer.weight)

    def owners(self, key: str | bytes, n: int) -> tuple[NodeId, ...]:
        """The ``n`` distinct owners of ``key``, nearest first, in distinct zones if possible.

        A smaller ring gives all its peers. Raises ``ValueError`` for ``n`` < 1 and ``EmptyRing`` if there are
        no peers.
        """
        if not self._number_of:
            raise EmptyRing(f"no peer owns {key!r}: the ring has no peers")
        return tuple([self.peers[number].id for number in self._owner_numbers(key_position(key), n)])

    def apart(self, nodes: Iterable[NodeId], beside: Collection[NodeId]) -> list[NodeId]:
        """The ``nodes`` that are not in ``beside``: those of its least used zones first, else in order."""
        turns: defaultdict[str, Iterator[int]] = defaultdict(count)
        present = filter(self.__contains__, dict.fromkeys(chain(beside, nodes)))
        round_ = {node: next(turns[zone_of(self.peer(node))]) for node in present}
        return sorted((node for node in round_ if node not in beside), key=round_.__getitem__)

    def share(self, peer_id: NodeId) -> float:
        """The fraction of the key space that ``peer_id`` owns first; ``KeyError`` where it is not here."""
        return sum(length for _, length in self.arcs(peer_id)) / CIRCLE

    def arcs(self, peer_id: NodeId) -> Iterator[tuple[int, int]]:
        """The arcs of the circle that ``peer_id`` owns first, as (last position, length); they may touch.

        Raises ``KeyError`` where the peer is not on the ring.
        """
        for index in self._indexes(self._number_of[peer_id]):
            end = self._positions[index]
            before = self._positions[index - 1]  # index 0 wraps to the last point by itself
            yield end, (end - before) % CIRCLE if len(self._positions) > 1 else CIRCLE

    def owner_at(self, position: int) -> NodeId:
        """The first owner of a position (0 ≤ position < 2**64); ``EmptyRing`` if there are no peers."""
        if not self._number_of:
            raise EmptyRing("no peer owns any position: the ring has no peers")
        return self.peers[self._numbers[self._successor(position)]].id

    def walk(self, position: int) -> Iterator[RingPeer]:
        """Every peer once, clockwise from ``position`` (0 ≤ position < 2**64)."""
        for _, number in self._walk(self._successor(position)):
            yield self.peers[number]

    def explain(self, key: str | bytes, n: int = 1) -> list[str]:
        """Why ``owners(key, n)`` is what it is, one readable step a line."""
        position = key_position(key)
        lines = [f"key {key!r} is at {position:#018x}, {position / CIRCLE:.2%} of the way round"]
        if not self._number_of:
            return [*lines, "the ring is empty: no peer owns it"]
        wanted = self._owner_numbers(position, n)
        open_numbers = set(wanted)
        rank_of = {number: rank for rank, number in enumerate(wanted, start=1)}
        for index, number in self._walk(self._successor(position)):
            peer = self.peers[number]
            zone = f" in zone {peer.zone}" if peer.zone else ""
            point = f"point {self._positions[index]:#018x} belongs to {peer.id}{zone}"
            if number in open_numbers:
                lines.append(f"{point}: owner {rank_of[number]}")
                open_numbers.discard(number)
            else:
                lines.append(f"{point}: skipped, another owner is in zone {peer.zone}")
            if not open_numbers:
                break
        zones = Counter(self.peers[number].zone for number in wanted)
        if repeated := sorted(zone for zone, count in zones.items() if zone and count > 1):
            lines.append(f"too few zones for {n} owners: {', '.join(repeated)} used more than once")
        if len(wanted) < n:
            lines.append(f"{n} owners were asked for, the ring has only {len(wanted)}")
        return lines

    def peer(self, peer_id: NodeId) -> RingPeer:
        """The peer as the ring keeps it; ``KeyError`` where it is not on the ring."""
        return self.peers[self._number_of[peer_id]]

    def points(self) -> Iterator[tuple[int, NodeId]]:
        """All points clockwise from zero as (position, peer id)."""
        for position, number in zip(self._positions, self._numbers, strict=True):
            yield position, self.peers[number].id

    def __len__(self) -> int:
        return len(self._number_of)

    def __contains__(self, peer_id: object) -> bool:
        return peer_id in self._number_of

    # -- the walk ----------------------------------------------------------------------------------

    def _successor(self, position: int) -> int:
        """The index of the point that owns ``position``, wrapping around after the last point."""
        index = bisect_left(self._positions, position)
        return index if index < len(self._positions) else 0

    def _walk(self, start: int) -> Iterator[tuple[int, int]]:
        """Each peer once, clockwise from index ``start``, as (index of its first point met, its number)."""
        numbers = self._numbers
        peers = len(self._number_of)
        seen: set[int] = set()
        for index in chain(range(start, len(numbers)), range(start)):
            number = numbers[index]
            if number not in seen:
                seen.add(number)
                yield index, number
                if len(seen) == peers:
                    return

    def _owner_numbers(self, position: int, n: int) -> list[int]:
        """The numbers of the first ``n`` owners, round by round over the zones."""
        if n < 1:
            raise ValueError(f"{n} owners were asked for; it must be at least 1")
        n = min(n, len(self._number_of))
        full_rounds = self._full_rounds(n)
        # There are nearly always enough zones, and then their sizes are not needed.
        sizes = self._zone_sizes.values() if full_rounds else ()
        due_in_full_rounds = sum(min(size, full_rounds) for size in sizes)
        rounds: list[list[int]] = [[] for _ in range(full_rounds + 1)]
        taken: dict[str, int] = {}
        complete = 0
        for _, number in self._walk(self._successor(position)):
            zone = zone_of(self.peers[number])
            round_ = taken.get(zone, 0)
            taken[zone] = round_ + 1
            if round_ > full_rounds:
                continue
            rounds[round_].append(number)
            if round_ < full_rounds:
                complete += 1
            if complete == due_in_full_rounds and complete + len(rounds[full_rounds]) >= n:
                break
        return [number for round_ in rounds for number in round_][:n]

    def _full_rounds(self, n: int) -> int:
        """The number of complete rounds over the zones before the ``n``-th owner; 0 with enough zones."""
        if n <= len(self._zone_sizes):
            return 0
        rounds = 0
        while sum(min(size, rounds + 1) for size in self._zone_sizes.values()) < n:
            rounds += 1
        return rounds

    def _indexes(self, number: int) -> list[int]:
        """The sorted indices of the points of the peer with this ``number``."""
        indexes = []
        for position in peer_positions(self.peers[number]):
            index = bisect_left(self._positions, position)
            while self._numbers[index] != number:
                index += 1
            indexes.append(index)
        return sorted(indexes)
