"""The ordered work queue for a peer's jobs, which isolates the failure of each item.

Theory
------
Leaders, the worker and registers return effects, and any work that an effect causes is appended to the
queue. Each item's *subject*, an effect or a message, identifies its job. An exception aborts only that item,
and `p2p.jobs.faults` decides whether the job fails or the peer stops.

*The bound.* Queued work is never dropped, since later items rely on earlier ones. Instead, while
`MAX_WAITING` items wait, the engine takes on no new work: it discards incoming messages, which their senders
repeat as after a loss, and postpones its timers. Membership is not affected. The queue then grows only by
what its own items and the running tasks and transfers cause.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from math import inf

from mapreduce.engines.protocol import effects as e
from membership.consensus.register import Record

# The rest waits for the next turn, so that other services can run.
MAX_PER_TURN = 100_000
MAX_TURN_S = 0.04
MAX_WAITING = 50_000

Work = Callable[[float], None]


class EffectQueue:
    """Pieces of work of one peer.

    Args:
        perform: It performs an effect of a leader or the worker; see `p2p.peer.effects`.
        caught: It receives what a piece of work raises; see `JobFaults.caught`.
        stopwatch: It returns seconds. A turn begins nothing after `MAX_TURN_S`.
    """

    def __init__(
        self,
        perform: Callable[[e.Effect, float], None],
        caught: Callable[[Exception, object, float], None],
        stopwatch: Callable[[], float] = float,
    ) -> None:
        self._perform = perform
        self._caught = caught
        self._stopwatch = stopwatch
        self._waiting: deque[tuple[object, Work]] = deque()
        self._turn_at = -inf
        self._left_s = MAX_TURN_S

    @property
    def is_waiting(self) -> bool:
        """Whether `run` has left something for the next turn."""
        return bool(self._waiting)

    @property
    def is_full(self) -> bool:
        """Whether the peer must take on no new work."""
        return len(self._waiting) >= MAX_WAITING

    def add(self, subject: object, work: Work) -> None:
        """Append work to the queue; `subject` is as in `JobFaults.caught`."""
        self._waiting.append((subject, work))

    def perform(self, effects: Iterable[e.Effect]) -> None:
        """Queue the effects of a leader or the worker."""
        for effect in effects:
            self._waiting.append((effect, partial(self._perform, effect)))

    def guard(self, subject: object, work: Work, now: float) -> None:
        """Run work immediately. An exception aborts only this work."""
        try:
            work(now)
        except Exception as error:
            self._caught(error, subject, now)

    def guarded(self, job: str, change: Callable[[Record], bytes], now: float) -> Callable[[Record], bytes]:
        """Wrap a change so that an exception leaves the record unchanged and fails the job."""

        def try_change(record: Record) -> bytes:
            try:
                return change(record)
            except Exception as error:
                self._caught(error, job, now)
                return record.payload

        return try_change

    def run(self, now: float) -> None:
        """Run the queued work, including any that it adds. Calls with the same `now` share one budget."""
        waiting = self._waiting
        if not waiting:
            return
        if now != self._turn_at:
            self._turn_at = now
            self._left_s = MAX_TURN_S
        ends_at = self._stopwatch() + self._left_s
        for _ in range(MAX_PER_TURN):
            if not waiting or self._left_s < 0:
                return
            self.guard(*waiting.popleft(), now)
            self._left_s = ends_at - self._stopwatch()
