"""Asks the workers for *inventories*, the lists of a job's outputs that they store, and finds lost outputs.

Only the holders know which outputs they have. A new leader asks all workers (`AskInventory`) and retries
every `retry_s`. It grants nothing until all live workers have answered or `gather_s` has passed, because a
task that seems undone may be in progress. In a stage without backups it waits for suspects too, and for a
lease, as their last leader would have (G17). It declares no output lost until *all* members have answered,
however long that takes, and then only by the rules of the section "losses".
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
        gather_until: At this time the leader stops waiting for workers to answer.
        losses: It tracks the outputs that have no known holder.
    """

    _job: str
    _peers: PeerStates
    _tracker: OutputTracker
    _config: JobsConfig
    _absent: AbsentPeers

    def __post_init__(self) -> None:
        self.gather_until = inf
        self._waits_for_suspects = False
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

    def begin(self, now: float, *, may_repeat: bool) -> None:
        """Start to wait for the workers' answers. `may_repeat`: the stage's tasks may run twice."""
        self._waits_for_suspects = not may_repeat
        self.gather_until = now + (self._config.gather_s if may_repeat else self._config.lease_s)

    def has_gathered(self, view: View, now: float) -> bool:
        """Whether all live workers have answered or the wait has timed out."""
        if now >= self.gather_until:
            return True
        if self._waits_for_suspects:
            return self.knows_all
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


# -- losses ---------------------------------------------------------------------------------------------
#
# Decides when an output is lost. The decision is cautious because it undoes committed work.
#
# An output without known holders may still exist: on a partitioned peer that is believed dead, on a
# restarting peer, or on a peer that received a copy after reporting its inventory. So the output is first
# marked *missing*, and all peers are asked again. After `lost_grace_s` they are asked a last time, since a
# copy may have been in flight when its sender died. The output is lost only when all members have answered
# that request and none has it. Nothing is marked missing while the register lacks a quorum, because the
# leader itself is then probably cut off.

Output = tuple[int, int]
"""(stage, task)"""


class Losses:
    """The missing outputs, and since when each has been missing.

    Args:
        grace_s: An output must be missing for this long before it is declared lost.
    """

    def __init__(self, grace_s: float) -> None:
        self._grace_s = grace_s
        self._since: dict[Output, float] = {}
        self._asked_for: frozenset[Output] = frozenset()
        self._asked_last: frozenset[Output] = frozenset()

    def reset_missing(self) -> None:
        """Clear the missing outputs, because only we may be cut off from their holders."""
        self._since.clear()
        self._asked_for = self._asked_last = frozenset()

    def miss(self, gone: frozenset[Output], now: float) -> bool:
        """Record the outputs without holders after all peers have answered; return True to ask again."""
        self._since = {output: self._since.get(output, now) for output in sorted(gone)}
        last = frozenset(output for output, since in self._since.items() if now >= since + self._grace_s)
        ask = not gone <= self._asked_for or not last <= self._asked_last
        # An output that is found and goes missing again needs a new request.
        self._asked_for = gone
        self._asked_last = last
        return ask

    def due(self) -> list[Output]:
        """Return the outputs that are still missing after all peers have answered the last request."""
        return sorted(self._asked_last)

    @property
    def missed(self) -> int:
        """How many outputs are missing."""
        return len(self._since)

    @property
    def due_at(self) -> float:
        """When the first of them can be declared lost."""
        return min(self._since.values(), default=inf) + self._grace_s
