"""Hands a leaving peer's tasks, records, results and blocks to the others, and counts what is left."""

from __future__ import annotations

from math import inf

from mapreduce.copies.placement import can_hold
from p2p.core.service import LeftHere
from p2p.jobs.groups import is_needed
from p2p.peer.parts import EngineParts

__all__ = ["Handover"]


class Handover:
    """The engine's side of a leave, whether by SIGTERM or by `ringreduce drain`."""

    def __init__(self, parts: EngineParts) -> None:
        self._parts = parts
        self._began_at = inf

    def begin(self, now: float) -> None:
        """Start nothing new, and copy the stored data to other peers."""
        parts = self._parts
        self._began_at = now
        parts.queue.guard(None, lambda now: parts.queue.perform(parts.worker.drain(now)), now)
        parts.ring_files.drain(now)
        parts.results.drain(now)
        # A peer that is alone leaves within this turn; its leaders must first record that this is no crash.
        parts.leading.on_view(parts.swim.view, now)

    def is_complete(self, now: float) -> bool:
        """Whether nothing would be missed if the peer left now."""
        parts = self._parts
        others = [member.id for member in parts.swim.view.ring_members if can_hold(member)]
        if not others:
            return True  # nobody is left to take it, as where all peers leave at once
        has_blocks_elsewhere = parts.ring_files.has_handed_over(now)
        is_free = parts.worker.may_leave and has_blocks_elsewhere and parts.results.has_handed_over()
        is_free = is_free and parts.admission.has_handed_over(now)
        return is_free and not is_needed(
            parts.context, parts.table, parts.registers, parts.lifetimes, now - self._began_at, now
        )

    def end(self) -> None:
        """Warn if the time for the handover has run out."""
        parts = self._parts
        if (results := parts.results.to_hand_over) and any(map(can_hold, parts.swim.view.ring_members)):
            parts.context.warn(
                f"leaves before {results:,} results are handed over; the other peers restore them from their "
                "copies. 'ringreduce drain' takes all the time it needs"
            )

    def left_here(self) -> LeftHere:
        """Count what would be missed if the peer left now."""
        parts = self._parts
        acceptor, worker = parts.registers.acceptor, parts.worker
        running = {name for name in worker.jobs if worker.held_count(name)}
        for key in acceptor:
            vote, job = acceptor.get(key), key.rpartition("/")[2]
            is_kept_here = vote is not None and parts.registers.me in vote.record.members
            is_over = (vote is not None and vote.record.terminal) or parts.lifetimes.is_over(job)
            if is_kept_here and not is_over and not parts.table.is_gone(job):
                running.add(job)
        plans = (parts.table.plan(job) for job in {*parts.store.jobs, *running})
        replicas = [plan.replicas for plan in plans if plan is not None]
        replicas += [entry.replicas for entry in parts.ring_files.catalogue.entries()]
        return LeftHere(
            tasks=sum(worker.held_count(name) for name in running),
            jobs=len(running),
            results=parts.results.to_hand_over,
            blocks=parts.ring_files.blocks.to_hand_over(),
            replicas=max(replicas, default=0),
        )
