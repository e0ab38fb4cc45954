"""The probe order: a lazily shuffled list of members that also supports random sampling.

SWIM (section 4.3) probes in rounds: the list of members is shuffled, walked through, and shuffled again, and
a newcomer is put in at a random index. Done literally, that costs each peer a list of all members; ten
thousand simulated peers would need ten thousand lists of ten thousand.

Here the list is virtual. It is the shared, sorted tuple of ids that all peers start from, plus the indexes
where this peer's list differs from it, in a dictionary. The shuffle is Fisher and Yates's, one step at a
time: indexes below the cursor were probed in this round, and the next one is drawn at random from the rest,
which stays in the order it had. Newcomers are appended to that undecided rest, so they come up at a random
index without being put there.

    index     0 … cursor-1     cursor … count-1
              probed           not yet probed in this round

Every operation takes constant time; memory grows with the number of differences only.
"""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence

from membership.bounds import NodeId


class Roster:
    """The other members that are in the ring, as a list with a round-robin cursor.

    Args:
        base: The list starts with these ids. Rosters share them, so they are never changed.
        position: It maps each id to its index in `base`, and is shared in the same way.
    """

    __slots__ = ("_base", "_count", "_cursor", "_moved", "_position", "_where")

    def __init__(self, base: Sequence[NodeId] = (), position: Mapping[NodeId, int] | None = None) -> None:
        self._base = base
        self._position: Mapping[NodeId, int] = {} if position is None else position
        self._moved: dict[int, NodeId] = {}  # index -> id, where it is not base[index]
        self._where: dict[NodeId, int] = {}  # id -> index, where it is not position[id]; _NOWHERE if removed
        self._count = len(base)
        self._cursor = 0

    def __len__(self) -> int:
        return self._count

    def __contains__(self, node: NodeId) -> bool:
        return self._position_of(node) >= 0

    def __getitem__(self, position: int) -> NodeId:
        if not 0 <= position < self._count:
            raise IndexError(position)
        return self._at(position)

    def add(self, node: NodeId) -> None:
        """Add a member, to be probed at a random time in this round. An existing one is not moved."""
        if node not in self:
            self._put(self._count, node)
            self._count += 1

    def remove(self, node: NodeId) -> None:
        """Take a member out, without disturbing the round of the others. Unknown ones are ignored."""
        position = self._position_of(node)
        if position < 0:
            return
        if position < self._cursor:
            # Close the gap among the probed with the last probed one: the gap moves to the border.
            self._cursor -= 1
            position = self._fill(position, self._cursor)
        self._count -= 1
        gap = self._fill(position, self._count)
        self._moved.pop(gap, None)
        if node in self._position:
            self._where[node] = _NOWHERE
        else:
            self._where.pop(node, None)

    def next(self, rng: random.Random) -> NodeId | None:
        """Return the next target: each member once per round, in random order; None if there are none."""
        if self._count == 0:
            return None
        if self._cursor >= self._count:
            self._cursor = 0
        drawn = self._cursor + int(rng.random() * (self._count - self._cursor))
        node = self._at(drawn)
        displaced = self._at(self._cursor)
        if drawn != self._cursor:
            self._put(drawn, displaced)
            self._put(self._cursor, node)
        self._cursor += 1
        return node

    def sample(self, k: int, rng: random.Random, without: NodeId | None = None) -> list[NodeId]:
        """Return up to k distinct members in random order, `without` not among them; takes O(k)."""
        positions = rng.sample(range(self._count), min(k + 1, self._count))
        return [node for node in map(self._at, positions) if node != without][:k]

    def _fill(self, gap: int, source: int) -> int:
        """Move what is at `source` into the gap; return where the gap is now."""
        if gap != source:
            self._put(gap, self._at(source))
        return source

    def _at(self, position: int) -> NodeId:
        node = self._moved.get(position)
        return self._base[position] if node is None else node

    def _position_of(self, node: NodeId) -> int:
        position = self._where.get(node)
        return self._position.get(node, _NOWHERE) if position is None else position

    def _put(self, position: int, node: NodeId) -> None:
        if self._position.get(node) == position:
            # Same position as in the base, so there is no difference to store.
            self._moved.pop(position, None)
            self._where.pop(node, None)
        else:
            self._moved[position] = node
            self._where[node] = position


_NOWHERE = -1
