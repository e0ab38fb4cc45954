"""One measurement of this peer's link: trials with a few partners, one after another.

A path is as slow as its slower end, and load only slows trains down (see "link trial"). So the
link is at least as fast as the best samples. It is *no faster* only if `AGREEING` of the best are clear and
alike, as a link always delays by the same time, and if a second partner was tried. Otherwise the result is
*vague*: a lower bound.

A measurement ends early if a train confirms the known speed, or a trial shows a fast link or much noise.
It never sends more than its budget. A larger one allows longer trains, which tell faster links apart.

The messages are chunks of no transfer, padded in place of a header. Every release answers them with
`Received`, and stores nothing. A train that is lost or refused ends its trial after `PATIENCE_S`.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from hashlib import shake_128
from math import inf
from statistics import median
from typing import Final, NamedTuple

import msgpack

from mapreduce.engines.ring.replicas.link_shares import FAST_BYTES_PER_S
from membership.bounds import NodeId
from p2p.transfers.inbound import Received

NO_SESSION: Final = 0  # tells the answers from those of transfers
PATIENCE_S: Final = 1.0
CONNECTING_S: Final = 0.01
TRAINS: Final = 12  # of the largest size, in a budget
GIGABIT_BYTES_PER_S: Final = 120_000_000  # faster links count as equal: a peer's loop limits them
AGREEING: Final = 3
MOST_UNCLEAR: Final = 1  # in more noise, samples agree by chance
SPREAD: Final = 1.3  # between samples of one speed


class LinkMeter:
    """One measurement. Call `tick` at `due_at` and `hear` with each answer, until it `is_over`.

    Args:
        partners: They are peers on other machines, the most promising first.
        known_bytes_per_s: It is the speed to confirm, or 0.
        send_chunk: See `p2p.transfers.bulk.Bulk`.
        fresh_number: It never returns a number twice.
    """

    def __init__(
        self,
        me: NodeId,
        partners: Sequence[NodeId],
        known_bytes_per_s: int,
        send_chunk: Callable[[NodeId, Sequence[bytes]], bool],
        fresh_number: Callable[[], int],
        now: float,
        *,
        budget_bytes: int,
    ) -> None:
        self.due_at = now
        self.sent_bytes = 0
        self._budget_bytes = budget_bytes
        self._padding = shake_128().digest(budget_bytes // TRAINS)  # no tunnel can compress it
        self._me = me
        self._partners = deque(partners)
        self._trials_needed = min(2, len(partners))
        self._known = known_bytes_per_s
        self._send_chunk = send_chunk
        self._fresh_number = fresh_number
        self._is_confirmed = False
        self._earlier: list[Sample] = []
        self._trial = LinkTrial(len(self._padding))
        self._train: dict[int, tuple[float, float] | None] = {}  # by number, the times of its answer
        self._sent_at = now

    @property
    def is_over(self) -> bool:
        """Whether all partners that are needed have been tried."""
        return not self._partners

    @property
    def bytes_per_s(self) -> int:
        """What the link carries at least; 0 if nothing is known yet."""
        if self._is_confirmed:
            return self._known
        # A loop reads its clock once in a turn, so a single sample may be too fast.
        samples = self._best_first()
        return min(GIGABIT_BYTES_PER_S, round(samples[1].bytes_per_s)) if len(samples) > 1 else 0

    @property
    def is_vague(self) -> bool:
        """Whether something else than the link may have kept the speed low."""
        if self._is_confirmed or self.bytes_per_s >= FAST_BYTES_PER_S:
            return False
        if not self.is_over or self._trials_needed > 0 or self._is_noisy():
            return True
        clear = [one.bytes_per_s for one in self._best_first() if one.is_clear]
        return sum(_agree(speed, self.bytes_per_s) for speed in clear) < AGREEING

    def tick(self, now: float) -> None:
        """Send a train that had to wait for its connection, or give up a silent partner."""
        if now >= self._sent_at + PATIENCE_S:
            self._next_partner(now)
        elif not self._train:
            self._send(now)

    def hear(self, answer: Received, now: float) -> None:
        """Take an answer. Late and repeated ones are ignored."""
        if answer.transfer not in self._train or self._train[answer.transfer] or answer.sent_at_s is None:
            return
        self._train[answer.transfer] = answer.sent_at_s, now
        times = [one for one in self._train.values() if one is not None]
        if len(times) < len(self._train):
            return
        trial = self._trial
        trial.answered(self._sent_at, times)
        self._is_confirmed = self.bytes_per_s < SPREAD * self._known and any(
            one.is_clear and _agree(one.bytes_per_s, self._known) for one in trial.samples
        )
        is_settled = trial.is_over and (self.bytes_per_s >= FAST_BYTES_PER_S or self._is_noisy())
        if self._is_confirmed or is_settled:
            self._partners.clear()
        elif trial.is_over:
            self._trials_needed -= 1
            self._next_partner(now)
        else:
            self._send(now)

    def _is_noisy(self) -> bool:
        return sum(not one.is_clear for one in self._best_first()) > MOST_UNCLEAR

    def _best_first(self) -> list[Sample]:
        return sorted([*self._earlier, *self._trial.samples], reverse=True)

    def _next_partner(self, now: float) -> None:
        self._partners.popleft()
        self._earlier += self._trial.samples
        self._trial = LinkTrial(len(self._padding))
        self._sent_at = now
        if self._partners:
            self._send(now)

    def _send(self, now: float) -> None:
        self._train = {}
        if self.sent_bytes + sum(self._trial.sizes) > self._budget_bytes:
            self._partners.clear()
            return
        for size_bytes in self._trial.sizes:
            number = self._fresh_number()
            head: bytes = msgpack.packb([self._me, NO_SESSION, number, 1, ()])
            is_sent = self._send_chunk(self._partners[0], (head, self._padding[:size_bytes], b""))
            if not is_sent and not self._train:
                self.due_at = now + CONNECTING_S
                return
            self._train[number] = None
            self.sent_bytes += size_bytes
        self._sent_at = now
        self.due_at = now + PATIENCE_S


def _agree(one: float, other: float) -> bool:
    return max(one, other) < SPREAD * min(one, other)


# -- link trial -----------------------------------------------------------------------------------------
#
# Times a few messages on the path to one peer.
#
# Theory
# ------
# A *train* is three messages in a row: an empty one, a small one and a large one. The receiver answers each
# with its time. The empty one shows what the way and both loops cost. The small one uses up the burst that a
# shaper allows. Trains begin small, and grow until they take `LONG_S` or have the largest size.
#
# A train's speed is its bytes over its whole time, or that of its large message alone if that is lower.
# No delay is subtracted, so a busy machine or a long way can only make the path look slower than it is.
#
# The two clocks differ. Adding the quickest way back cancels that, and leaves out the time that answers wait
# behind the receiver's own trains.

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
