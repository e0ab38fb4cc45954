"""Asks the workers for *inventories*, the lists of a job's outputs that they store, and finds lost outputs.

Only the holders know which outputs they have. A new leader asks all workers (`AskInventory`) and retries
every `retry_s`. It grants nothing until all live workers have answered or `gather_s` has passed, because a
task that seems undone may be in progress. It declares no output lost until *all* members have answered,
however long that takes, and then only by the rules of `mapreduce.engines.ring.replicas.losses`.
Nor is any output lost while a peer is awaited (`mapreduce.engines.ring.leader.absent_peers`).
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from mapreduce.engines.protocol.change_kinds import Change
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import AskInventory
from mapreduce.engines.ring.leader.absent_peers import AbsentPeers
from mapreduce.engines.ring.leader.workers import PeerStates
from mapreduce.engines.ring.replicas.losses import Losses
from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from membership.bounds import NodeId
from membership.view import View


@dataclass(eq=False, repr=False)
class Inventories:
    """The inventories that a job's workers have reported.

    Args:
        tracker: It knows the outputs that the workers have reported.
        absent: It is told which outputs the job waits for.

    Attributes:
        gather_until: The leader sets this time, at which it stops waiting for workers to answer.
        losses: It tracks the outputs that have no known holder.
    """

    _job: str
    _peers: PeerStates
    _tracker: OutputTracker
    _config: JobsConfig
    _absent: AbsentPeers

    def __post_init__(self) -> None:
        self.gather_until = inf
        self.losses = Losses(self._config.lost_grace_s)

    @property
    def knows_all(self) -> bool:
        """Whether every member has reported its inventory."""
        return all(peer.knows_inventory for peer in self._peers)

    @property
    def silent(self) -> list[NodeId]:
        """The members that have not reported their inventory."""
        return [peer.node for peer in self._peers if not peer.knows_inventory]

    @property
    def loss_due_at(self) -> float:
        """When the first missing output can be declared lost."""
        return self.losses.due_at if self.knows_all else inf

    def has_gathered(self, view: View, now: float) -> bool:
        """Whether all live workers have answered or the wait has timed out."""
        if now >= self.gather_until:
            return True
        alive = {member.id for member in view.alive}
        return all(peer.knows_inventory for peer in self._peers if peer.node in alive)

    def requests(self, ballot: int, now: float) -> list[tuple[NodeId, AskInventory]]:
        """Return the requests that are due for the silent workers."""
        messages = []
        for peer in self._peers:
            if not peer.knows_inventory and now - peer.asked_at >= self._config.retry_s:
                peer.asked_at = now
                messages.append((peer.node, AskInventory(job=self._job, ballot=ballot)))
        return messages

    def declare_lost(self, now: float) -> list[Change]:
        """Return the changes that revoke outputs without holders.

        Returns none if an output is newly missing: all workers must first be asked again.
        Call this only if it `knows_all`.
        """
        gone = self._tracker.gone()
        self._absent.outputs = gone if self._absent.may_have_outputs else frozenset()
        if self._absent.outputs:
            self.losses.reset_missing()
            return []
        if self.losses.miss(gone, now):
            for peer in self._peers:
                peer.knows_inventory = False
                peer.asked_at = -inf
            return []
        return self._tracker.declare_lost(self.losses.due())
