"""Limits repairs of idle data to a share of a peer's time, and of its disk.

Such *calm* copies are timed, and followed by a pause in proportion. They thus take a share of whatever limits
them, be it either peer's link, disk or processor, and no rate has to be set. The share is smaller while a job
runs. A little credit builds up, so a small repair is not delayed.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from typing import Final

IDLE_SHARE: Final = 0.5
BUSY_SHARE: Final = 0.05  # several peers may send to one
MOST_CREDIT_S: Final = 1.0  # on an idle ring
LONGEST_PAUSE_S: Final = 60.0  # a stalled copy must not stop all repairs
KEPT_FOR_JOBS: Final = 0.1  # of what a store can hold


class RepairShare:
    """When one peer may begin calm copies. Times are in seconds.

    Attributes:
        is_busy: This peer works on a job, so the smaller share applies.
        under_way: So many calm copies have begun and not ended.
    """

    def __init__(self) -> None:
        self.is_busy = False
        self.under_way = 0
        self._credit_s = MOST_CREDIT_S
        self._counted_at = 0.0

    def may_begin(self, now: float) -> bool:
        """Whether earlier copies have had their pause."""
        self._count(now)
        return self._credit_s > 0

    def began(self, now: float) -> None:
        """A calm copy has begun."""
        self._count(now)
        self.under_way += 1

    def ended(self, now: float) -> None:
        """It is over, well or not."""
        self._count(now)
        self.under_way -= 1

    def _count(self, now: float) -> None:
        share = BUSY_SHARE if self.is_busy else IDLE_SHARE
        passed_s = max(0.0, now - self._counted_at)
        self._counted_at = now
        credit_s = self._credit_s + share * passed_s
        if self.under_way:
            credit_s -= passed_s
        self._credit_s = max(-share * LONGEST_PAUSE_S, min(credit_s, MOST_CREDIT_S * share / IDLE_SHARE))


def room_for_repairs(held_bytes: int, room_bytes: int) -> int:
    """Return how much of a store's room repairs may take. If they filled every store, no job could run."""
    return max(0, room_bytes - int(KEPT_FOR_JOBS * (held_bytes + room_bytes)))
