"""The last figures of a stage's running attempts, as their workers have reported them.

They are shown to clients and keep a slow task that advances from counting as a stall.  They are in no record:
a new leader has them again after one beat.
"""

from __future__ import annotations

from collections.abc import Container, Sequence

from mapreduce.engines.protocol.messages import HeldAttempt
from mapreduce.engines.protocol.stages import TaskInput
from mapreduce.packing.specs.spec import InputSplit
from mapreduce.reports.traces.live import Live, input_name, unpack_live
from mapreduce.system.plain_text import plain
from membership.bounds import NodeId

MAX_SHOWN = 128


class RunningAttempts:
    """The figures of one stage."""

    def __init__(self) -> None:
        self._of_peer: dict[NodeId, dict[int, tuple[HeldAttempt, int]]] = {}

    def reported(self, peer: NodeId, held: Sequence[HeldAttempt]) -> bool:
        """Take all that a worker holds; return whether an attempt has advanced since its last report."""
        before = self._of_peer.get(peer, {})
        now = self._of_peer[peer] = {
            one.attempt: (one, live.advances) for one in held if one.live and (live := unpack_live(one.live))
        }
        return any(attempt in before and before[attempt][1] < count for attempt, (_, count) in now.items())

    def live(self, peer: NodeId, attempt: int) -> Live:
        """Return an attempt's figures, which are 0 if it has reported none."""
        reported = self._of_peer.get(peer, {}).get(attempt)
        return (unpack_live(reported[0].live) if reported else None) or Live()

    def position(self, peer: NodeId, attempt: int, reads: TaskInput | None, *, is_reduce: bool) -> str:
        """Say where an attempt is in its input and its code, as far as that is known."""
        live = self.live(peer, attempt)
        facts = []
        if reads is not None:
            start = f" from byte {reads.start:,}" if isinstance(reads, InputSplit) and reads.start else ""
            facts.append(f"input {live.input or input_name(reads.name)}{start}")
        if live.records:
            facts.append(f"{'key' if is_reduce else 'record'} {live.records:,} of the task")
        if live.line:
            facts.append(f"at {live.line}")
        return plain(", ".join(facts))

    def lives(self, granted: Container[int]) -> dict[int, Live]:
        """Return the figures of the attempts that are still granted, by their numbers."""
        return {one.attempt: unpack_live(one.live) or Live() for _, one in self.shown(granted)}

    def shown(self, granted: Container[int]) -> list[tuple[NodeId, HeldAttempt]]:
        """Return the oldest of the attempts that are still granted, with their peers."""
        found = [
            (peer, one)
            for peer, attempts in self._of_peer.items()
            for one, _ in attempts.values()
            if one.attempt in granted
        ]
        return sorted(found, key=lambda pair: pair[1].attempt)[:MAX_SHOWN]
