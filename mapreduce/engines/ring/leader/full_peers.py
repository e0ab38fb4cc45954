"""Keeps a stage's tasks away from peers whose disks are full or failing.

Theory
------
Such a peer is a *last resort*: it gets a task only if no peer with room may run it. It is not left out of the
job, because it may have the only GPU or the only copy of an input, and many tasks need little space.

==================================  ======================================================================
event                               response
==================================  ======================================================================
a peer announces a full disk        Its queued tasks move. Its running ones go on, and may well succeed.
it cannot store a task's input      The task moves, and no attempt is counted. The peer does not get that
                                    task again while it is marked.
a running attempt finds no space,   The task moves, and no attempt is counted, if some peer has neither a
or cannot use its cache             mark nor failed so with it. A task that fills every disk still fails.
all candidates have returned it     The job waits, and says so at once. If all peers are full, it fails in
                                    the end (`mapreduce.engines.ring.leader.room_watch`).
the mark is withdrawn               The peer is a candidate like any other.
==================================  ======================================================================

These rules only choose among eligible workers, so a stale mark costs time and changes no answer. A leader
that takes over starts without this state, and each peer returns the task once more.
"""

from __future__ import annotations

from collections.abc import Callable

from mapreduce.engines.ring.leader.stalls import node_set
from mapreduce.engines.ring.replicas.placement import MAKE_ROOM
from membership.bounds import NodeId


class ReturnedTasks:
    """The unfinished tasks of one stage whose input some peer could not store."""

    def __init__(self) -> None:
        self._peers: dict[int, set[NodeId]] = {}

    def add(self, task: int, node: NodeId) -> None:
        """A peer had no room for a task's input."""
        self._peers.setdefault(task, set()).add(node)

    def finished(self, task: int) -> None:
        """The task needs no room any more."""
        self._peers.pop(task, None)

    def has_returned(self, node: NodeId, task: int) -> bool:
        """Whether a peer had no room for a task's input."""
        return node in self._peers.get(task, ())

    def lacking(self, candidates_of: Callable[[int], frozenset[NodeId]], full: frozenset[NodeId]) -> str:
        """Describe what a task waits for if all its candidates have returned it and are still full."""
        for task, peers in self._peers.items():
            candidates = candidates_of(task)
            if candidates and candidates <= peers & full:
                where = node_set(sorted(candidates))
                return f"room for a task's input: the disk is full on {where}; {MAKE_ROOM}"
        return ""
