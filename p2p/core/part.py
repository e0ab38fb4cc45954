"""The hooks that `p2p.peer.engine` calls on each of its parts."""

from __future__ import annotations

from math import inf

from membership.bounds import NodeId


class JobPart:
    """A part of the engine. Subclasses override the hooks they need."""

    def tick(self, now: float) -> None:
        """Do what is due."""

    def next_deadline(self) -> float:
        """When to be ticked again; infinity when never."""
        return inf  # called in every turn of the loop: keep the idle case cheap

    def peer_is_gone(self, node: NodeId, now: float, /) -> None:
        """A peer has died or left."""

    def drop_job(self, job: str) -> None:
        """This peer has stopped working on the job; stored data stays."""

    def forget_job(self, job: str) -> None:
        """Nothing of the job is stored here any more."""

    def end_job(self, job: str) -> None:
        """The job has ended; drop what was needed only while it ran."""
