"""Takes back the attempts and copies of workers that die, leave or restart, and logs these events."""

from __future__ import annotations

from dataclasses import dataclass

from mapreduce.copies.keeper import Keeper
from mapreduce.leader.counts import Numbers
from mapreduce.leader.current_stage import CurrentStage
from mapreduce.leader.outbox import Outbox
from mapreduce.leader.peer_deaths import PeerDeaths
from mapreduce.leader.workers import Seat
from membership.view import NodeId, Status, View

__all__ = ["Departures", "session_of"]


@dataclass(frozen=True, slots=True)
class Departures:
    """The parts of a leader that a worker's departure affects."""

    stage: CurrentStage
    keeper: Keeper
    deaths: PeerDeaths
    numbers: Numbers
    out: Outbox

    def restarted(self, seat: Seat, session: int, now: float) -> None:
        """A worker has a new process, which has no attempts and may have lost its outputs."""
        self.out.event("restarted", seat.node, "is another process than before", now)
        self._take_back(seat)
        if self.stage.run is not None:
            self.stage.run.places_gone()
        seat.begin_session(session)

    def gone(self, seat: Seat, view: View, now: float) -> None:
        """A worker has died or left, with its attempts and outputs."""
        member = view.get(seat.node)
        if member is not None and member.status is Status.LEFT:
            self.out.event("left", seat.node, "has left", now)
        else:
            self.log_death(seat.node, now)
        self._take_back(seat)

    def log_death(self, node: NodeId, now: float) -> None:
        """Log and count a peer's death."""
        self.out.event("lost", node, "is dead", now)
        self.numbers.unsaved_peers_lost += 1

    def _take_back(self, seat: Seat) -> None:
        if self.stage.run is not None:
            self.deaths.worker_gone(seat, self.stage.run)
            self.stage.run.leave(seat)
        self.keeper.forget(seat.node)


def session_of(seat: Seat, view: View) -> int:
    """Return a worker's latest known session, from its own messages or from membership."""
    member = view.get(seat.node)
    return max(seat.session, member.session if member is not None else 0)
