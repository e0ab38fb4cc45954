"""Gives a row further tries while good rows fail too, as under a rate limit without a status.

Such a service lets some calls through, so every held row finds a witness, and its last try may still fail by
chance. Only the other rows can show that: some of them succeed only at their last try. Bad rows never
do, so they alone cause no further call.

A row's usual tries are its first round. Each further round is a pause, a try, a witness and a last try. The
pause lets a limit recover, and the witness outlasts an outage. A row gets three times as many rounds as any
of the latest rows on its machine has needed. So does a check.

Shell: shares a file with the stage's other attempts on this machine.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from mapreduce.system.wait_scale import scaled
from mapreduce.tasks.calls.retry_rule import pause_s

if TYPE_CHECKING:
    from mapreduce.tasks.calls.caller import Caller
    from mapreduce.tasks.calls.held_calls import HeldCall
    from mapreduce.tasks.calls.tries import Tried


LATEST_ROWS = 10
MARGIN = 3
MOST_ROUNDS = 20  # their pauses add up to two minutes
JITTER = 0.5  # with the usual one, a slot may call just behind another in every round
_FELL_BACK = 0


class Rounds:
    """The outcomes of the latest rows that have come to their last try, for the function with this name."""

    def __init__(self, caller: Caller, name: str) -> None:
        self._caller = caller  # It is that of the attempt.
        self._name = f"rounds.{name}"  # This file has the round of each row's success, or `_FELL_BACK`.

    @property
    def allowed(self) -> int:
        """A row has so many rounds for now."""
        needed = max(self._outcomes(), default=_FELL_BACK)
        return max(1, min(MARGIN * needed, MOST_ROUNDS))

    def succeeded(self, tried: Tried) -> None:
        """A call has returned. That counts if it has needed its last pause or its last try."""
        if tried.has_paused_early or tried.failures >= max(1, self._caller.tries.most - 1):
            self._add(tried.round)

    def fell_back(self, call: HeldCall) -> None:
        """A call has failed for good."""
        if call.has_last_try and any(self._outcomes()):
            self._add(_FELL_BACK)

    def begin_next(self, call: HeldCall) -> float | None:
        """A call's last try has failed. Begin another round if it gets one, and return its pause."""
        tried, most = call.tried, self._caller.tries.most
        if not call.has_last_try or most < 2 or tried.round >= self.allowed:
            return None
        tried.round += 1
        tried.failures = most - 2
        tried.is_witnessed, tried.has_paused_early = False, True
        return self.pause_s(tried)

    def pause_s(self, tried: Tried) -> float:
        """Return the pause before a call's round."""
        name = self._caller.name_of(tried)
        if not (name and tried.looks_slow):
            return 0.0
        return scaled(pause_s(2, f"{name}/{tried.round}", JITTER))

    def _outcomes(self) -> list[int]:
        outcomes: list[int] = self._caller.files.read(self._name, [])
        return outcomes

    def _add(self, outcome: int) -> None:
        with self._caller.outside():
            self._caller.files.write(self._name, [*self._outcomes(), outcome][-LATEST_ROWS:])
