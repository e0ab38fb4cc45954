"""Notices that calls keep waiting for a worker, so that the user can be told of a limit."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

LASTING_S = 2.0
ASK_AGAIN_S = 5.0


class Backlog:
    """Tracks for how long the calls of one executor have been waiting for a worker.

    Attributes:
        on_lasting: gets the most calls that may run and the slots of all sites, when calls have waited for
            `LASTING_S` without a break. It is called again only if it returns True.
    """

    def __init__(self) -> None:
        self.on_lasting: Callable[[int, int], bool | None] | None = None
        self._due_at = inf

    def advance(self, now: float, *, calls: int, slots: int, max_workers: int | None) -> float:
        """Take the number of unfinished calls, and return when to look again."""
        limit = min(slots, max_workers or slots)
        if self.on_lasting is None or not slots or calls <= limit:
            self._due_at = inf
        elif now < self._due_at:
            self._due_at = min(self._due_at, now + LASTING_S)
        elif self.on_lasting(limit, slots):
            self._due_at = now + ASK_AGAIN_S
        else:
            self.on_lasting = None
            self._due_at = inf
        return self._due_at
