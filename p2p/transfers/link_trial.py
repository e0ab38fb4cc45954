"""Times a few messages on the path to one peer.

Theory
------
A *train* is three messages in a row: an empty one, a small one and a large one. The receiver answers each
with its time. The empty one shows what the way and both loops cost. The small one uses up the burst that a
shaper allows. Trains begin small, and grow until they take `LONG_S` or have the largest size.

A train's speed is its bytes over its whole time, or that of its large message alone if that is lower.
No delay is subtracted, so a busy machine or a long way can only make the path look slower than it is.

The two clocks differ. Adding the quickest way back cancels that, and leaves out the time that answers wait
behind the receiver's own trains.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from statistics import median
from typing import Final, NamedTuple

FIRST_PADDING_BYTES: Final = 8 << 10
PRIMER_BYTES: Final = 32 << 10
LONG_S: Final = 0.02
LEAST_CLEAR_S: Final = 0.007  # a shorter train shows the machines as much as the link
CLEAR_FACTOR: Final = 3  # so delays make a clear sample at most 1.5 times too slow
SAMPLES: Final = 3


class Sample(NamedTuple):
    """A train's speed. It `is_clear` if the train took much longer than empty messages do."""

    bytes_per_s: float
    is_clear: bool


class LinkTrial:
    """The trains to one peer. The caller sends one of `sizes`, and gives its times to `answered`."""

    def __init__(self, largest_bytes: int) -> None:
        self._largest_bytes = largest_bytes
        self.samples: list[Sample] = []
        self._size_bytes = FIRST_PADDING_BYTES
        self._empties_s: list[float] = []  # like the way back, these include the offset between the clocks
        self._least_back_s = inf

    @property
    def sizes(self) -> tuple[int, int, int]:
        """The sizes of the next train's messages, in bytes."""
        return 0, min(PRIMER_BYTES, self._size_bytes), self._size_bytes

    @property
    def is_over(self) -> bool:
        """Whether no further train is to be sent."""
        return len(self.samples) >= SAMPLES

    def answered(self, sent_at: float, times: Sequence[tuple[float, float]]) -> None:
        """Take a train's times.

        Args:
            times: They say when each message arrived by the receiver's clock, and its answer by ours.
        """
        empty_s, small_s, large_s = (arrived_at - sent_at for arrived_at, _ in times)
        self._empties_s.append(empty_s)
        self._least_back_s = min(self._least_back_s, *(back_at - arrived_at for arrived_at, back_at in times))
        back_s = max(self._least_back_s, -min(self._empties_s))  # no round trip is negative
        whole_s = max(1e-4, large_s + back_s)
        clear_s = CLEAR_FACTOR * (max(empty_s, median(self._empties_s)) + back_s)
        needed_s = max(LONG_S, clear_s)
        if whole_s < needed_s and self._size_bytes < self._largest_bytes:
            most_bytes = PRIMER_BYTES if self._size_bytes < PRIMER_BYTES else self._largest_bytes
            self._size_bytes = min(most_bytes, int(2 * self._size_bytes * needed_s / whole_s))
            self.samples.clear()  # those trains were only delayed
            return
        speed = min(sum(self.sizes) / whole_s, self._size_bytes / max(1e-4, large_s - small_s))
        self.samples.append(Sample(speed, is_clear=whole_s >= max(LEAST_CLEAR_S, clear_s)))
