"""Takes back the attempts and copies of workers that die, leave or restart, and logs these events."""

from __future__ import annotations

from dataclasses import dataclass
from math import inf

from mapreduce.engines.ring.leader.current_stage import CurrentStage
from mapreduce.engines.ring.leader.leader_counts import LeaderCounts
from mapreduce.engines.ring.leader.outbox import Outbox
from mapreduce.engines.ring.leader.peer_deaths import PeerDeaths
from mapreduce.engines.ring.leader.workers import PeerState
from mapreduce.engines.ring.replicas.broken_disks import why_broken
from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from membership.bounds import NodeId
from membership.view import Status, View


@dataclass(frozen=True, slots=True)
class Departures:
    """The parts of a leader that a worker's departure affects."""

    stage: CurrentStage
    tracker: OutputTracker
    deaths: PeerDeaths
    counts: LeaderCounts
    out: Outbox

    def restarted(self, peer: PeerState, session: int, now: float) -> None:
        """A worker has a new process, which has no attempts and may have lost its outputs."""
        self.out.event("restarted", peer.node, "has restarted", now)
        self._take_back(peer)
        if self.stage.run is not None:
            self.stage.run.targets_gone()
        peer.begin_session(session)

    def gone(self, peer: PeerState, view: View, now: float) -> None:
        """A worker has died or left, with its attempts and outputs."""
        member = view.get(peer.node)
        if member is not None and member.status is Status.LEFT:
            why = why_broken(member)
            self.out.event("left", peer.node, f"cannot read its disk: {why}" if why else "has left", now)
        else:
            self.log_death(peer.node, view, now)
        self._take_back(peer)

    def silent(self, peer: PeerState, now: float) -> None:
        """A worker is silent. It gets no tasks until it claims again, and others get its own if they may."""
        self.out.event("silent", peer.node, "does not answer: other peers take over its work", now)
        peer.room = 0
        peer.idle = 0
        peer.is_stuck = True
        peer.awaits_input = False
        if (run := self.stage.run) is not None and run.grants.has_backups:
            self.deaths.note_silent([peer], run, inf)
            run.leave(peer)

    def left_out(self, peer: PeerState, reason: str, now: float, *, has_had_warning: bool) -> None:
        """Follow whether a worker is left out ("": it is not). It may be unable to finish what it holds."""
        if reason and not peer.is_left_out:
            if not has_had_warning:
                self.out.event("warning", peer.node, f"{reason}, so it is left out", now)
            if self.stage.run is not None:
                self.stage.run.leave(peer)
        peer.is_left_out = bool(reason)

    def log_death(self, node: NodeId, view: View, now: float) -> None:
        """Log and count a peer's death."""
        member = view.get(node)
        self.out.event("lost", node, f"is dead ({member.address})" if member else "is dead", now)
        self.counts.unsaved["peers_lost"] += 1

    def _take_back(self, peer: PeerState) -> None:
        if self.stage.run is not None:
            self.deaths.worker_gone(peer, self.stage.run)
            self.stage.run.leave(peer)
        self.tracker.forget(peer.node)
