"""Tells whether a script has submitted all its calls, or feeds further ones as results arrive.

joblib and `imap` keep only a few calls waiting. A short queue then says little about the end of the run.
"""

from __future__ import annotations

from collections.abc import Hashable
from math import inf


class CallSupply:
    """How the calls of one executor arrive.

    Attributes:
        function: that of the newest call.
        progress_at: when a call last ended, or the present work began.
    """

    def __init__(self) -> None:
        self.function: Hashable = None
        self.progress_at = -inf
        self._is_beginning = False
        self._has_outcome = False  # since the present work began
        self._has_later_call = False  # since the last `advance`
        self._fed_at = -inf

    def note_call(self, function: Hashable, *, is_first: bool) -> None:
        """Take a submit. The first one finds no other call unfinished."""
        self.function = function
        if is_first:
            self._is_beginning = True
            self._has_outcome = False
        self._has_later_call = self._has_outcome

    def note_outcome(self, now: float) -> None:
        """A call has ended."""
        self._has_outcome = True
        self.progress_at = now

    def advance(self, now: float, call_s: float) -> bool:
        """Return whether the script has followed a result with a call, within about the time of a call."""
        if self._is_beginning:
            self.progress_at = now
            self._fed_at = -inf
        if self._has_later_call:
            self._fed_at = now
        self._is_beginning = self._has_later_call = False
        return now - self._fed_at <= 1.5 * call_s
