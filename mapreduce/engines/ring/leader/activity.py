"""Aggregates routine activity into per-second lines for a job's event log.

Losses and elections are rare and get one line each. Claims, grants, pushes, commits and repairs number in the
thousands, and the log is part of the job's record, which is written with every commit. So they are counted
per peer and second, and added to the next write after that second, or when the stage ends. Each line has its
start time. These lines never cause a write by themselves. If the leader dies, its unwritten counts are
missing only from the log.
"""

from __future__ import annotations

from dataclasses import dataclass

from mapreduce.engines.protocol.outcome import EventRecord
from membership.bounds import NodeId

WINDOW_S = 1.0
MAX_OPEN = 256  # peers and kinds at a time; beyond that nothing is counted until the next writing


@dataclass(slots=True)
class _Tally:
    since: float
    count: int = 0
    size_bytes: int = 0


class Activity:
    """The counts that are not yet logged, by kind and peer."""

    def __init__(self) -> None:
        self._open: dict[tuple[str, NodeId], _Tally] = {}

    def note(self, kind: str, node: NodeId, count: int, now: float, *, size_bytes: int = 0) -> None:
        """Count something, unless there is nothing to count.

        Args:
            kind: It is one of `mapreduce.reports.traces.event_kinds.ROUTINE_KINDS`.
            count: The activity concerned this many tasks.
            size_bytes: It moved this much data.
        """
        if count and ((kind, node) in self._open or len(self._open) < MAX_OPEN):
            tally = self._open.get((kind, node)) or self._open.setdefault((kind, node), _Tally(now))
            tally.count += count
            tally.size_bytes += size_bytes

    def take(self, now: float, wall_offset_s: float, *, everything: bool) -> list[EventRecord]:
        """Return the events that are due, in order of their start, and reset their counts.

        Args:
            wall_offset_s: Adding it to `now` gives the wall-clock time.
            everything: Counts that began less than a second ago are returned too.
        """
        due = [key for key, tally in self._open.items() if everything or now - tally.since >= WINDOW_S]
        events = []
        for kind, node in due:
            tally = self._open.pop((kind, node))
            text = "1 task" if tally.count == 1 else f"{tally.count:,} tasks"
            if tally.size_bytes:
                text += f", {tally.size_bytes:,} bytes"
            events.append(EventRecord(at_s=tally.since + wall_offset_s, kind=kind, node=node, text=text))
        return events
