"""Ring time: the shared clock by which files, results and records expire.

Theory
------
Expiry times are stored as wall-clock times in name entries and job records, and any peer may read them after
a restart. A peer's own wall clock is unreliable: it may be days off, jump or go backwards. So all expiry
times and displayed ages use *ring time*. A peer reads its wall clock once, at start. From then on ring time
is its monotonic clock plus an offset, and only the offset is corrected.

*A clock is unsure after a start*, unless the machine has stayed up (`p2p.process.clock_file`). While it is
unsure, the peer deletes nothing, hides no name, tells other peers to keep their data for `UNSURE_S`, and asks
all peers for their time. The clock becomes sure in one of two ways:

1. If any member is sure, the ring already has a time, and this peer adopts it.
2. If none is (all have restarted, as after a power cut), the time is derived from the clocks of all
   previously known peers. After `MAJORITY_AFTER_S` a majority of them suffices, and after `ANYHOW_S` any
   number.

Several times are combined by their lower median. One wrong clock among three has no effect. Of two different
times the earlier wins, so data lives longer rather than expiring early. A peer that has never known another
uses its own clock.

Why it is safe
--------------
*What may be deleted when:*

=============================  ==========================================================================
a name with a time to live     hidden when it expires; its blocks are deleted later
its entry, removals            `catalogue.REMOVAL_KEPT_S` later
a result, a job's record       at `ended_at_s` plus its time to live, by each keeper of the record
a result without the record    after the remaining seconds that a keeper of the record has reported
=============================  ==========================================================================

All of these require a sure clock. Messages about results and replies to clients carry remaining seconds and
ages, so their receivers do not need ring time.

*Sure clocks stay synchronised.* Each peer compares its clock with one other every `COMPARE_EVERY_S`. If it is
more than `TOLERANCE_S` from the lower median of the sure clocks, as after a suspend, it adopts that median.
Ring time need not be the true time: a ring founded with a wrong clock keeps it, and its expiry times are
consistent with it.

*A late message looks like a clock that is behind*, as when it has waited for a stopped peer or a cut link. So
a sure clock that is behind counts only when two messages that came at different times agree on it.

A peer that stores nothing has nothing to expire. It stays unsure until another peer is sure, so that the
first peer of a new ring does not impose its clock on those that start a moment later.

Pure: no clock, socket, file or process.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from math import inf
from typing import Final

from membership.bounds import NodeId
from p2p.messages.ring import ClockIs

ALONE_S: Final = 3.0
MAJORITY_AFTER_S: Final = 30.0
ANYHOW_S: Final = 24 * 3600.0
UNSURE_S: Final = 3600.0
TOLERANCE_S: Final = 5.0
COMPARE_EVERY_S: Final = 10.0
ASK_AGAIN_S: Final = 1.0
MAX_TRIES: Final = 5

Letters = list[tuple[NodeId, ClockIs]]


@dataclass(slots=True)
class _Other:
    """Another peer's clock: what to add to our `now` for it; None until it has answered."""

    offset_s: float | None = None
    is_sure: bool = False
    tries: int = 0
    asked_at: float = -inf
    heard: tuple[float, float] = (inf, -inf)  # the last offset, believed or not, and when it came


class RingClock:
    """Ring time on one peer.

    Args:
        wall_s: It is this peer's estimate of the time.
        now: It is the monotonic time of the same moment, in seconds.
        others_known: This many other peers were known before the restart.
        is_sure: The estimate is known to be ring time.

    Attributes:
        offset_s: Adding it to the monotonic time gives ring time.
        is_sure: The clock may be used to delete data.
    """

    def __init__(self, wall_s: float, now: float, *, others_known: int = 0, is_sure: bool = False) -> None:
        self.offset_s = self._own_s = wall_s - now
        self.is_sure = is_sure
        self._others_known = others_known
        self._others: dict[NodeId, _Other] = {}
        self._began_at = self._now = now
        self._compare_at = now + COMPARE_EVERY_S

    def at(self, now: float) -> float:
        """Return the ring time, as well as it is known."""
        return now + self.offset_s

    def own_at(self, now: float) -> float:
        """Return the time to pass on: uncorrected while unsure, or some clocks would be counted twice."""
        return now + (self.offset_s if self.is_sure else self._own_s)

    def expires(self, now: float) -> float:
        """Return the ring time for expiry checks: 0.0, so that nothing expires, while the clock is unsure."""
        return self.at(now) if self.is_sure else 0.0

    def is_new(self, now: float) -> bool:
        """Whether it is unsure, and may soon be sure."""
        return not self.is_sure and now < self._began_at + 2 * MAJORITY_AFTER_S

    def moment(self, end_s: float) -> float:
        """Return when, in monotonic seconds, a time to live ends; an unsure clock gives it `UNSURE_S`."""
        moment = end_s - self.offset_s
        return moment if self.is_sure else max(moment, self._now + UNSURE_S)

    # ---- comparing -----------------------------------------------------------------------------------------

    def receive(self, message: ClockIs, sender: NodeId, now: float) -> Letters:
        """Record another peer's time; return a reply if it asks for ours."""
        other = self._others.setdefault(sender, _Other())
        offset_s = message.time_s - now
        before_s, before_at = other.heard
        is_steady = abs(offset_s - before_s) < min(ASK_AGAIN_S, (now - before_at) / 2)
        may_be_late = message.is_sure and offset_s < self.offset_s - TOLERANCE_S and not is_steady
        other.offset_s = None if may_be_late else offset_s
        other.is_sure = message.is_sure
        other.heard = offset_s, now
        return [(sender, self._said(now))] if message.asks else []

    def look(self, others: Collection[NodeId], now: float, *, is_joining: bool, has_data: bool) -> Letters:
        """Correct the clock from the times received, and return the messages to send.

        Args:
            others: They are the other peers of the ring.
            is_joining: A seed still has to answer.
            has_data: Something is stored on this peer.
        """
        self._now = now
        self._others = {node: self._others.get(node) or _Other() for node in others}
        was_sure = self.is_sure
        self._correct(now, is_joining=is_joining, has_data=has_data)
        if self.is_sure and not was_sure:
            return [(node, self._said(now)) for node in sorted(self._others)]
        return [(node, self._said(now, asks=True)) for node in self._whom_to_ask(now)]

    def _correct(self, now: float, *, is_joining: bool, has_data: bool) -> None:
        known = [(one.offset_s, one.is_sure) for one in self._others.values() if one.offset_s is not None]
        sure = [offset_s for offset_s, is_sure in known if is_sure]
        if self.is_sure:
            ring_s = _lower_median((self.offset_s, *sure))
            if abs(ring_s - self.offset_s) > TOLERANCE_S:
                self.offset_s = ring_s
            return
        self.offset_s = _lower_median(sure or (self._own_s, *(offset_s for offset_s, _ in known)))
        if any(one.offset_s is None and one.tries <= MAX_TRIES for one in self._others.values()):
            return  # a peer may still answer
        self.is_sure = bool(sure) or (has_data and self._are_enough(1 + len(known), now, is_joining))

    def _are_enough(self, clocks: int, now: float, is_joining: bool) -> bool:
        """Whether this many clocks suffice to re-establish ring time."""
        lasts_s = now - self._began_at
        all_known = 1 + self._others_known
        if clocks >= all_known and not is_joining:
            return lasts_s >= ALONE_S
        return lasts_s >= (MAJORITY_AFTER_S if 2 * clocks > all_known else ANYHOW_S)

    def _whom_to_ask(self, now: float) -> list[NodeId]:
        asked = [
            node
            for node, one in sorted(self._others.items())
            if one.offset_s is None and one.tries <= MAX_TRIES and now - one.asked_at >= ASK_AGAIN_S
        ]
        if now >= self._compare_at:
            self._compare_at = now + COMPARE_EVERY_S
            asked += sorted(self._others, key=lambda node: (self._others[node].asked_at, node))[:1]
        for node in asked:
            self._others[node].tries += 1
            self._others[node].asked_at = now
        return list(dict.fromkeys(asked))

    def _said(self, now: float, *, asks: bool = False) -> ClockIs:
        return ClockIs(time_s=self.own_at(now), is_sure=self.is_sure, asks=asks)


def _lower_median(offsets_s: Iterable[float]) -> float:
    found = sorted(offsets_s)
    return found[(len(found) - 1) // 2]
