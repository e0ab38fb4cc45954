"""Collects a leader's effects in order until the shell takes them.

Messages go to workers. Events go to the clients that follow the job; important ones are also written to the
record's event log with the next proposal. The shell performs the effects in the order in which they were
added.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from mapreduce.engines.protocol.effects import Announce, Happened, LeaderEffect, Send
from mapreduce.engines.protocol.messages import ToWorker
from mapreduce.engines.protocol.outcome import EventRecord
from mapreduce.engines.protocol.record import MAX_EVENT_CHARS
from mapreduce.engines.protocol.report_limits import plain
from membership.bounds import NodeId


class Outbox:
    """The effects of one leadership.

    Args:
        wall_offset_s: Adding it to `now` gives the wall-clock time that events show.
        note: It queues an event for the log in the job's record.
    """

    def __init__(self, job: str, wall_offset_s: float, note: Callable[[EventRecord], None]) -> None:
        self._job = job
        self.wall_offset_s = wall_offset_s
        self._note = note
        self._effects: list[LeaderEffect] = []

    def add(self, *effects: LeaderEffect) -> None:
        """Append effects."""
        self._effects += effects

    def send(self, to: NodeId, message: ToWorker) -> None:
        """Send a worker a message."""
        self._effects.append(Send(to=to, message=message))

    def send_all(self, messages: Iterable[tuple[NodeId, ToWorker]]) -> None:
        """Send each worker its message."""
        self._effects += [Send(to=to, message=message) for to, message in messages]

    def event(
        self, kind: str, node: NodeId, text: str, now: float, *, subject: str = "", is_recorded: bool = True
    ) -> None:
        """Announce an event. With `is_recorded`, also write it to the record.

        Args:
            kind, subject: See `EventRecord`.
            text: It is cut to `MAX_EVENT_CHARS`.
        """
        shown = plain(text, MAX_EVENT_CHARS)
        event = EventRecord(at_s=now + self.wall_offset_s, kind=kind, node=node, text=shown, subject=subject)
        self._effects.append(Announce(event=Happened(job=self._job, event=event)))
        if is_recorded:
            self._note(event)

    def take(self) -> list[LeaderEffect]:
        """Return and clear the effects."""
        effects, self._effects = self._effects, []
        return effects
