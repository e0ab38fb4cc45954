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
from mapreduce.leader.workers import Seats
from mapreduce.protocol.changes import Change
from mapreduce.protocol.config import JobsConfig
from mapreduce.protocol.messages import AskInventory
from membership.view import NodeId, View

__all__ = ["Inventories"]


class Inventories:
    """The inventories that a job's workers have reported.

    Args:
        job: its id.
        seats: the workers.
        keeper: records the reported holdings.
        config: see there.

    Attributes:
        gather_until: when to stop waiting for silent workers.
    """

    def __init__(self, job: str, seats: Seats, keeper: Keeper, config: JobsConfig) -> None:
        self.gather_until = inf
        self._job = job
        self._seats = seats
        self._keeper = keeper
        self._config = config
        self._losses = Losses(config.lost_grace_s)

    @property
    def knows_all(self) -> bool:
        """Whether every member has reported its inventory."""
        return all(seat.knows_inventory for seat in self._seats)

    @property
    def silent(self) -> list[NodeId]:
        """The members that have not reported their inventory."""
        return [seat.node for seat in self._seats if not seat.knows_inventory]

    @property
    def missed(self) -> int:
        """How many outputs nobody seems to hold."""
        return self._losses.missed

    @property
    def gives_up_at(self) -> float:
        """When the first of them can be given up, if nobody is found to hold it."""
        return self._losses.due_at if self.knows_all else inf

    def begin_gathering(self, now: float) -> None:
        """Start the bounded wait for all live workers."""
        self.gather_until = now + self._config.gather_s

    def has_gathered(self, view: View, now: float) -> bool:
        """Whether all live workers have answered or the wait has timed out."""
        if now >= self.gather_until:
            return True
        alive = {member.id for member in view.alive}
        return all(seat.knows_inventory for seat in self._seats if seat.node in alive)

    def end_gathering(self) -> None:
        """Stop waiting."""
        self.gather_until = inf

    def requests(self, ballot: int, now: float) -> list[tuple[NodeId, AskInventory]]:
        """Return the requests that are due for the silent workers."""
        letters = []
        for seat in self._seats:
            if not seat.knows_inventory and now - seat.asked_at >= self._config.retry_s:
                seat.asked_at = now
                letters.append((seat.node, AskInventory(job=self._job, ballot=ballot)))
        return letters

    def doubt(self) -> None:
        """Clear the missing outputs, because only we may be cut off from their holders."""
        self._losses.doubt()

    def give_up(self, now: float) -> list[Change]:
        """Return the changes that revoke outputs without holders.

        Returns none if an output is newly missing: all workers must first be asked again.
        """
        if not self.knows_all:
            return []
        if self._losses.miss(self._keeper.gone(), now):
            for seat in self._seats:
                seat.knows_inventory = False
                seat.asked_at = -inf
            return []
        return self._keeper.give_up(self._losses.due())
