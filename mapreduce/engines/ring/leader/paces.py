"""Learns how fast each worker is, and keeps a stage's last tasks from slow ones.

Theory
------
A worker's *pace* is the logarithm of its task durations, relative to those of the stage: 0 is usual, and 1 is
e times slower. It is the mean over the worker's attempts in this stage and its earlier pace, which counts as
one attempt, so one long task does not mark a worker. An attempt that lost to a backup counts with the time
that it had run. A job's last leader tells all peers the paces (`Dissolve`), so the next job begins with them.

A worker is *outpaced* if faster ones can finish all waiting tasks before it would finish one. It then
gets only the tasks that they cannot run. The estimate may be wrong, so this ends when no task has been
granted for as long as one would take there.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Container
from math import exp, inf, log

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import MAX_PACE
from mapreduce.engines.ring.leader.workers import PeerState, PeerStates
from membership.bounds import NodeId

MARGIN = log(1.25)  # a smaller difference may be chance, and does not pay for fetching a task's input


class Paces:
    """The paces of the workers in one stage; they are stored in `PeerState.pace`.

    Attributes:
        granted_at: At this time a task was last granted for the first time, or else the stage began.
        due_at: A worker ceases to be outpaced at this time. `Grants` then resets it.
    """

    def __init__(self, peers: PeerStates, config: JobsConfig, now: float) -> None:
        self.granted_at = now
        self.due_at = inf
        self._peers = peers
        self._config = config
        self._earlier = {peer.node: peer.pace for peer in peers}
        self._counts: Counter[NodeId] = Counter()
        self._excess: dict[NodeId, float] = {}  # the sum of log durations beyond the earlier pace
        self._usual_s = 0.0
        self._least = min(self._earlier.values(), default=0.0)

    def took(self, node: NodeId, seconds: float) -> None:
        """Take an attempt's duration. A short one says more about its overhead than about the worker."""
        if seconds < self._config.queue_s:
            return
        self._counts[node] += 1
        self._excess[node] = self._excess.get(node, 0.0) + log(seconds) - self._earlier.get(node, 0.0)
        usual = sum(self._excess.values()) / self._counts.total()
        self._usual_s = exp(usual)
        for peer in self._peers:
            if count := self._counts[peer.node]:
                change = (self._excess[peer.node] - count * usual) / (count + 1)
                peer.pace = max(-MAX_PACE, min(MAX_PACE, self._earlier.get(peer.node, 0.0) + change))
                self._least = min(self._least, peer.pace)

    def outpacing(self, peer: PeerState, tasks: int, workers: Container[NodeId], now: float) -> list[NodeId]:
        """Return the workers that would finish so many more tasks before `peer` finishes one; or none."""
        until = self.granted_at + max(self._config.queue_s, self._usual_s * exp(peer.pace))
        bound = peer.pace - MARGIN
        if self._least >= bound:
            return []
        faster = [
            other
            for other in self._peers
            if other.pace < bound and other.node in workers and not other.is_stuck
        ]
        would_be_queued = len(peer.attempts) >= peer.slots
        turns = 2 if would_be_queued else 1
        room = [
            other.slots * int(turns * exp(peer.pace - other.pace)) - len(other.attempts) for other in faster
        ]
        if now >= until or not faster or sum(max(0, free) for free in room) < tasks:
            return []
        self.due_at = min(self.due_at, until)
        return [other.node for other in faster]
