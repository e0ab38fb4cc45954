"""The leader's record of which nodes hold a stage's outputs.

Sets of tasks are bitmaps in an int, so unions and comparisons run in C and thousands of tasks cost about as
much as one. The portion of a task's output that a node holds is a *coverage*: some partitions of a map
output, or all of it. A node has at most one coverage for each mapper, and more each time
targets move. Partitions that no coverage tells apart are of one *kind*, and are looked up once.

This record may be stale in both directions. An output counts as held only after its holder has confirmed it.
A loss is detected when the output is read, and reported with `Missing`.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import count

from mapreduce.bitmaps import union
from membership.bounds import NodeId


class Coverage:
    """An interned set of partitions, compared and hashed by identity."""

    __slots__ = ("_members", "partitions")

    def __init__(self, partitions: tuple[int, ...]) -> None:
        self.partitions = partitions
        self._members = frozenset(partitions)

    def covers(self, partition: int) -> bool:
        """Whether the partition is among them; the empty coverage is the whole output."""
        return not self.partitions or partition in self._members

    def covers_all(self, other: Coverage) -> bool:
        """Whether everything that `other` covers is covered."""
        if not self.partitions:
            return True
        return bool(other.partitions) and other._members <= self._members

    def meets(self, other: Coverage) -> bool:
        """Whether something is covered by both."""
        return not self.partitions or not other.partitions or not self._members.isdisjoint(other._members)


WHOLE = Coverage(())


class Holdings:
    """The outputs of one stage, by holder."""

    def __init__(self) -> None:
        self._held: dict[NodeId, dict[Coverage, int]] = {}
        self._interned: dict[tuple[int, ...], Coverage] = {(): WHOLE}
        self._in_use: set[Coverage] = set()
        self._kinds: dict[int, int] = {}  # by partition; 0 if no coverage names it
        self._new_kinds = count(1)
        self._looked_up: defaultdict[NodeId, dict[int, int]] = defaultdict(dict)  # tasks by kind

    def coverage(self, partitions: tuple[int, ...]) -> Coverage:
        """The one coverage of these partitions; empty: the whole output."""
        return self._interned.get(partitions) or self._interned.setdefault(partitions, Coverage(partitions))

    def add(self, node: NodeId, coverage: Coverage, tasks: int) -> None:
        """Record that a node also holds this coverage of these tasks' outputs."""
        held = self._held.setdefault(node, {})
        held[coverage] = held.get(coverage, 0) | tasks
        self._looked_up.pop(node, None)
        if coverage not in self._in_use:
            self._in_use.add(coverage)
            split: defaultdict[int, int] = defaultdict(self._new_kinds.__next__)
            for partition in dict.fromkeys(coverage.partitions):
                self._kinds[partition] = split[self.kind(partition)]

    def kind(self, partition: int) -> int:
        """Return a number that only partitions with the same holders share."""
        return self._kinds.get(partition, 0)

    def remove(self, node: NodeId, tasks: int) -> None:
        """A node does not hold these tasks' outputs after all, or not whole."""
        held = self._held.get(node, {})
        for coverage in held:
            held[coverage] &= ~tasks
        self._looked_up.pop(node, None)

    def forget_tasks(self, tasks: int) -> None:
        """Forget all holders of these tasks' outputs."""
        for node in self._held:
            self.remove(node, tasks)

    def forget_partitions(self, partitions: frozenset[int]) -> None:
        """Forget all holders of these partitions' runs."""
        before, self._held = self._held, {}
        self._looked_up.clear()
        for node, held in before.items():
            for coverage, tasks in held.items():
                if others := tuple([one for one in coverage.partitions if one not in partitions]):
                    self.add(node, self.coverage(others), tasks)

    def forget_node(self, node: NodeId) -> None:
        """Forget all that a node holds."""
        self._held.pop(node, None)
        self._looked_up.pop(node, None)

    @property
    def nodes(self) -> tuple[NodeId, ...]:
        """All nodes that hold an output, in a fixed order."""
        return tuple(sorted(self._held))

    def held(self, node: NodeId, partition: int) -> int:
        """The tasks of which a node holds the partition."""
        known = self._looked_up[node]
        kind = self._kinds.get(partition, 0)
        if kind not in known:
            known[kind] = union(bits for c, bits in self._held.get(node, {}).items() if c.covers(partition))
        return known[kind]

    def held_all(self, node: NodeId, wanted: Coverage) -> int:
        """The tasks of which a node holds everything in a coverage."""
        held = self._held.get(node, {})
        whole = union(bits for c, bits in held.items() if c.covers_all(wanted))
        if len(held) < 2 or not wanted.partitions:
            return whole
        each = -1  # every bit set
        for partition in wanted.partitions:
            each &= self.held(node, partition)
        return whole | each

    def copies(self, partition: int, task_bit: int) -> int:
        """How many nodes hold this partition of this task."""
        return sum(1 for node in self._held if self.held(node, partition) & task_bit)

    def somewhere(self, partition: int) -> int:
        """The tasks of which any node holds the partition."""
        return union(self.held(node, partition) for node in self._held)
