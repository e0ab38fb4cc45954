"""Says how long a function takes for a row, from the times that a `Taping` reports.

The pace is measured between *checks*, which lie `check_every_s` of the function's time apart. At each check
the `Taping` asks its `Judge` whether to go on.

Shell: its `Stalls` read /proc.
"""

from __future__ import annotations

from typing import NamedTuple

from mapreduce.tasks.calls.call_costs import (
    CHECK_EVERY_S,
    SLOW_ROW_S,
)
from mapreduce.tasks.division.own_time import Stalls


class _Check(NamedTuple):
    number: int
    function_s: float
    unproven_s: float


class Pace:
    """The pace of one attempt's calls, from row `start` on.

    Attributes:
        function_s: The function has run this long in all, without its waits for a core.
        failed_s: Beside that, failed calls and their pauses have taken this long.
        calls_s: The calls that have returned have taken this long.
        long_calls: So many calls have taken `LONG_CALL_S` or longer, failed ones included.
        row_s: The function has lately taken this long for a row.
        is_known: That figure leaves out the first calls, which may have loaded something, and is not
            due to stalls that may have been waits.
        check_at_s: The next check is due when `function_s` reaches this. 0 asks for one at the next row.
        check_every_s: Checks lie this much of the function's time apart.
        stalls: It takes the waits for a core out of the function's time.
    """

    __slots__ = (
        "_checks", "_slow_row_s", "_start", "calls_s", "check_at_s", "check_every_s", "failed_s",
        "function_s", "is_known", "long_calls", "row_s", "stalls",
    )  # fmt: skip

    def __init__(self, start: int, *, is_cached: bool) -> None:
        self.function_s = self.failed_s = self.calls_s = self.row_s = self.check_at_s = 0.0
        self.long_calls = 0
        self.is_known = False
        self.check_every_s = CHECK_EVERY_S
        self.stalls = Stalls()
        self._start = start  # The attempt's calls begin at this row.
        # Slow rows take this long. It is 0 with a cache, since stored results would hide the calls.
        self._slow_row_s = 0.0 if is_cached else SLOW_ROW_S
        self._checks: list[_Check] = []  # They are the last two.

    def is_slow(self, number: int) -> bool:
        """Whether the calls before this row were slow. A single long one may only have waited for a core."""
        rows = number - self._start
        is_sure = self.long_calls > 1 or self.calls_s >= CHECK_EVERY_S
        return rows > 0 and is_sure and self.calls_s >= rows * self._slow_row_s

    def check(self, number: int) -> None:
        """Before this row: measure, unless the last check was too recent, and set the next check."""
        if not self._checks or self.function_s >= self._checks[-1].function_s + self.check_every_s:
            self.measure(number)
        self.check_at_s = self._checks[-1].function_s + self.check_every_s

    def measure(self, number: int) -> None:
        """Before this row: update `row_s` and `is_known`."""
        later = [check for check in self._checks if self._start < check.number < number]
        since = (later or self._checks or [_Check(number, 0.0, 0.0)])[0]
        rows = number - since.number
        if rows > 0:
            self.row_s = (self.function_s - since.function_s) / rows
            unproven_row_s = (self.stalls.unproven_s - since.unproven_s) / rows
            is_proven = unproven_row_s <= self.row_s / 4 or self.row_s - unproven_row_s >= SLOW_ROW_S
            self.is_known = bool(later) and is_proven
        self._checks = [*self._checks[-1:], _Check(number, self.function_s, self.stalls.unproven_s)]
