"""Lets routine turns skip the search for the engine's next deadline.

A *routine* input is a direct call, a chunk of a transfer, or a chunk's acknowledgement. Asking every part
takes a quarter of such a turn, and these inputs seldom change the answer. So it is reused for `REUSE_S`, and
the loop wakes by then to ask again. A deadline that they do create, such as for a lock or a fetch, is
therefore met at most that late. Any other message or report ends the reuse, as does the end of a transfer.

A turn that has reached the last deadline needs no search before its tick. At worst that tick is idle.

Pure: the time is an argument.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf

REUSE_S = 0.02


class DeadlineCache:
    """Remembers what `search` has returned."""

    def __init__(self, search: Callable[[], float]) -> None:
        self._search = search
        self._due_at = -inf  # the deadline, or the end of its reuse
        self._routine_at: float | None = None
        self._found = inf
        self._is_reached = False

    def note_turn(self, now: float) -> None:
        """The loop takes a turn."""
        self._is_reached = self._found <= now

    def note_input(self, now: float, *, is_routine: bool) -> None:
        """The engine has taken an input."""
        if is_routine:
            self._routine_at = now
        else:
            self._due_at = -inf

    def deadline(self) -> float:
        """Return when to look again. Only the first answer after a turn's inputs can be an old one."""
        now = self._routine_at
        self._routine_at = None
        if self._is_reached:
            self._is_reached = False
            return self._found
        if now is not None and now < self._due_at:
            return self._due_at
        found = self._found = self._search()
        self._due_at = -inf if now is None else min(found, now + REUSE_S)
        return found
