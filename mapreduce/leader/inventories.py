"""Collects the workers' inventories of a job's outputs, and finds the outputs without holders.

Only the holders know which outputs they have. A new leader asks all workers (`AskInventory`) and retries
every `retry_s`. It grants nothing until all live workers have answered or `gather_s` has passed, because a
task that seems undone may be in progress. It declares no output lost until *all* members have answered,
however long that takes, and then only by the rules of `mapreduce.copies.losses`.
"""

from __future__ import annotations

from math import inf

from mapreduce.copies.keeper import Keeper
from mapreduce.copies.losses import Losses
from mapreduce.leader.workers import PeerStates
from mapreduce.protocol.changes import Change
from mapreduce.protocol.config import JobsConfig
from mapreduce.protocol.messages import AskInventory
from membership.view import NodeId, View

__all__ = ["Inventories"]


class Inventories:
    """The inventories that a job's workers have reported.

    Args:
        job: its id.
        peers: the workers.
        keeper: records the reported holdings.
        config: see there.

    Attributes:
        gather_until: when to stop waiting for silent workers.
    """

    def __init__(self, job: str, peers: PeerStates, keeper: Keeper, config: JobsConfig) -> None:
        self.gather_until = inf
        self._job = job
        self._peers = peers
        self._keeper = keeper
        self._config = config
        self._losses = Losses(config.lost_grace_s)

    @property
    def knows_all(self) -> bool:
        """Whether every member has reported its inventory."""
        return all(peer.knows_inventory for peer in self._peers)

    @property
    def silent(self) -> list[NodeId]:
        """The members that have not reported their inventory."""
        return [peer.node for peer in self._peers if not peer.knows_inventory]

    @property
    def missed(self) -> int:
        """How many outputs have no known holder."""
        return self._losses.missed

    @property
    def loss_due_at(self) -> float:
        """When the first of them can be declared lost."""
        return self._losses.due_at if self.knows_all else inf

    def begin_gathering(self, now: float) -> None:
        """Start the bounded wait for all live workers."""
        self.gather_until = now + self._config.gather_s

    def has_gathered(self, view: View, now: float) -> bool:
        """Whether all live workers have answered or the wait has timed out."""
        if now >= self.gather_until:
            return True
        alive = {member.id for member in view.alive}
        return all(peer.knows_inventory for peer in self._peers if peer.node in alive)

    def end_gathering(self) -> None:
        """Stop waiting."""
        self.gather_until = inf

    def requests(self, ballot: int, now: float) -> list[tuple[NodeId, AskInventory]]:
        """Return the requests that are due for the silent workers."""
        messages = []
        for peer in self._peers:
            if not peer.knows_inventory and now - peer.asked_at >= self._config.retry_s:
                peer.asked_at = now
                messages.append((peer.node, AskInventory(job=self._job, ballot=ballot)))
        return messages

    def reset_missing(self) -> None:
        """Clear the missing outputs, because only we may be cut off from their holders."""
        self._losses.reset_missing()

    def declare_lost(self, now: float) -> list[Change]:
        """Return the changes that revoke outputs without holders.

        Returns none if an output is newly missing: all workers must first be asked again.
        """
        if not self.knows_all:
            return []
        if self._losses.miss(self._keeper.gone(), now):
            for peer in self._peers:
                peer.knows_inventory = False
                peer.asked_at = -inf
            return []
        return self._keeper.declare_lost(self._losses.due())
