"""Suspicion timeouts, which shrink as more peers independently accuse the suspect.

Lifeguard (section IV-B, "Local Health Aware Suspicion"): an accusation by one peer may be that peer's own
fault, so it lasts `max_s`; each further accuser that failed to reach the suspect by a probe of its own
shrinks it, logarithmically, until with `expected` of them it lasts `min_s`, counted from the start of the
suspicion.

    confirmations  0        1        2 (expected = 2)
    lasts          max_s    …        min_s

If the suspect's host refused our connection, the suspicion ends early regardless of confirmations; see
`membership.probing.hints`.

Suspicions are values; `Suspicions` keeps those under way, with their deadlines in a heap from which outdated
entries are dropped when they come to the top.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from heapq import heappop, heappush
from math import inf, log

from membership.bounds import NodeId


def suspicion_timeout_s(confirmations: int, expected: int, min_s: float, max_s: float) -> float:
    """Return how long a suspicion lasts from its start.

    Args:
        confirmations: This many accusers have joined the first.
        expected: This many confirmations shorten it from `max_s` to `min_s`. It is 0 if no peer could
            confirm.
    """
    if expected <= 0 or confirmations >= expected:
        return min_s
    return max_s - (max_s - min_s) * log(confirmations + 1) / log(expected + 1)


@dataclass(frozen=True, slots=True)
class Suspicion:
    """One suspicion under way.

    Attributes:
        accusers: Each is listed once, in the order in which we heard of them. At most `expected` + 1 count.
        started_s: The suspicion began on this peer at this time.
        expected, min_s, max_s: See `suspicion_timeout_s`.
        latest_s: The suspicion ends by this time, however few confirm it.
    """

    accusers: tuple[NodeId, ...]
    started_s: float
    expected: int
    min_s: float
    max_s: float
    latest_s: float = inf

    @property
    def deadline_s(self) -> float:
        """When the suspect is dead."""
        confirmations = max(0, len(self.accusers) - 1)  # a state exchange names no accusers
        lasts_s = suspicion_timeout_s(confirmations, self.expected, self.min_s, self.max_s)
        return min(self.started_s + lasts_s, self.latest_s)

    def confirm(self, accusers: Iterable[NodeId], accusers_max: int) -> Suspicion:
        """Return the suspicion with further accusers; itself if they are not new, or enough are known."""
        merged = tuple(dict.fromkeys((*self.accusers, *accusers)))[:accusers_max]
        return self if len(merged) <= len(self.accusers) else replace(self, accusers=merged)


class Suspicions:
    """The suspicions under way, by suspect.

    Attributes:
        deadline_s: The first suspicion runs out at this time. It is infinity if there is none.
    """

    __slots__ = ("_by_node", "_entries", "_heap", "deadline_s")

    def __init__(self) -> None:
        self._by_node: dict[NodeId, Suspicion] = {}
        self._heap: list[tuple[float, int, NodeId, Suspicion]] = []  # the int only keeps entries comparable
        self._entries = 0
        self.deadline_s = inf

    def __len__(self) -> int:
        return len(self._by_node)

    def get(self, node: NodeId) -> Suspicion | None:
        """Return the suspicion of a node, if it is under way."""
        return self._by_node.get(node)

    def refusing(self) -> frozenset[NodeId]:
        """Return the suspects whose hosts have refused us."""
        return frozenset(node for node, suspicion in self._by_node.items() if suspicion.latest_s < inf)

    def starts(self) -> dict[NodeId, float]:
        """Return when each suspicion began."""
        return {node: suspicion.started_s for node, suspicion in self._by_node.items()}

    def put(self, node: NodeId, suspicion: Suspicion) -> None:
        """Begin or replace the suspicion of a node."""
        self._by_node[node] = suspicion
        self._entries += 1
        heappush(self._heap, (suspicion.deadline_s, self._entries, node, suspicion))
        self._tidy()

    def drop(self, node: NodeId) -> Suspicion | None:
        """End the suspicion of a node, if there is one, and return it."""
        suspicion = self._by_node.pop(node, None)
        if suspicion is not None:
            self._tidy()
        return suspicion

    def pop_due(self, now: float) -> list[tuple[NodeId, Suspicion]]:
        """End and return the suspicions whose time is up, in order of their deadlines."""
        due = []
        while self.deadline_s <= now:
            _, _, node, suspicion = heappop(self._heap)
            del self._by_node[node]
            due.append((node, suspicion))
            self._tidy()
        return due

    def postpone(self, by_s: float) -> None:
        """Extend all suspicions, since we could not receive refutations while paused."""
        waiting = list(self._by_node.items())
        self._heap.clear()
        for node, suspicion in waiting:
            started_s = suspicion.started_s + by_s
            latest_s = suspicion.latest_s + by_s
            self.put(node, replace(suspicion, started_s=started_s, latest_s=latest_s))

    def _tidy(self) -> None:
        """Drop entries that were ended or replaced from the top of the heap, and note the deadline."""
        heap = self._heap
        while heap and self._by_node.get(heap[0][2]) is not heap[0][3]:
            heappop(heap)
        self.deadline_s = heap[0][0] if heap else inf
