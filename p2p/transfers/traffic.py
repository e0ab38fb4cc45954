"""Decides at which end a saturated link is slow, from the traffic that both ends have seen.

Theory
------
A sender knows that a link is saturated (`p2p.transfers.pace`), but not whose connection limits it. The peak
of a peer's recent traffic with all other machines is a lower bound for its own speed. So:

==========  ========================================================================================
the sender  reports its peak, if it moves `FACTOR` times less at present: the limit is not its own
receiver    calls itself slow, if it also moves `FACTOR` times less, and if its own peak is below half of
            the sender's
==========  ========================================================================================

A link delivers chunks one by one, while a busy loop finds several in each turn. So an end that reads much of
its traffic in bunches blames no link. For the same reason, a peak is the most that has moved in a whole
second.

This finds a link that collapses during a job. `p2p.core.own_link` measures links before jobs.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass
from math import inf
from typing import Final

from membership.bounds import NodeId

BUCKET_S: Final = 0.1
PRESENT_S: Final = 1.0
REMEMBERED_S: Final = 10.0
FACTOR: Final = 4
LOOP_BYTES_PER_S: Final = 40_000_000  # a busy peer may move no more than this on any link
BUNCHED_SHARE: Final = 1 / 3


@dataclass(slots=True)
class _Bucket:
    began_at: float
    size_bytes: int = 0
    bunched_bytes: int = 0  # read behind other bytes in one turn


class Traffic:
    """The bytes that one peer has exchanged with other machines."""

    def __init__(self) -> None:
        self.total_bytes = 0
        self._buckets: deque[_Bucket] = deque(maxlen=round(REMEMBERED_S / BUCKET_S))
        self._added_at = -inf
        self._partners: dict[NodeId, None] = {}

    def add(self, count: int, now: float, partner: NodeId | None = None) -> None:
        """Count bytes that have arrived here, or were acknowledged. A client is no `partner`."""
        if not count:
            return
        if not self._buckets or now - self._buckets[-1].began_at >= BUCKET_S:
            self._buckets.append(_Bucket(now))
        self.total_bytes += count
        self._buckets[-1].size_bytes += count
        if now == self._added_at:
            self._buckets[-1].bunched_bytes += count
        self._added_at = now
        if partner is not None:
            self._partners[partner] = None

    def take_partners(self) -> list[NodeId]:
        """Return the peers with which data has moved since the last call."""
        partners, self._partners = self._partners, {}
        return list(partners)

    def present(self, now: float) -> float:
        """Return the bytes per second of both directions together."""
        return sum(bucket.size_bytes for bucket in self._recent(now)) / PRESENT_S

    def unused_peak(self, now: float) -> int:
        """Return the peak in bytes per second if a link keeps the present rate far below it, else 0."""
        peak = self._peak(now)
        return int(peak) if peak >= FACTOR * self.present(now) and not self._is_busy(now) else 0

    def is_slow_beside(self, peak_bytes_per_s: int, now: float) -> bool:
        """Whether this peer's link limits a saturated path from a sender with this peak."""
        moves_little = FACTOR * self.present(now) < min(LOOP_BYTES_PER_S, peak_bytes_per_s)
        return moves_little and 2 * self._peak(now) < peak_bytes_per_s and not self._is_busy(now)

    def _is_busy(self, now: float) -> bool:
        bunched_bytes = sum(bucket.bunched_bytes for bucket in self._recent(now))
        return bunched_bytes / PRESENT_S > BUNCHED_SHARE * self.present(now)

    def _peak(self, now: float) -> float:
        times = (bucket.began_at for bucket in self._buckets if now - bucket.began_at < REMEMBERED_S)
        return max(map(self.present, times), default=0.0)

    def _recent(self, now: float) -> list[_Bucket]:
        return [bucket for bucket in self._buckets if 0 <= now - bucket.began_at < PRESENT_S]
