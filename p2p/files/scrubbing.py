"""Scrubbing: periodically verifies stored segments to detect silent corruption.

Every segment, whether a block or a part of a result, is read once per `SCRUB_PERIOD_S`, within the repair
budget. A damaged one is removed and counted. Its contents are then restored from another holder by the rules
for blocks (`p2p.files.replication`) and results (`p2p.jobs.results.result_keeper`).

A peer may receive a block that it already has, as after a restart, before its report has reached the others.
Such a duplicate is removed here, because only now is the segment that stays known to be intact.

An operator can request an immediate pass (`ringreduce scrub`, `p2p.messages.ring.AskScrub`), within the same
budget. A request joins any pass in progress, so that other waiting clients do not lose its counts.

Reads and removes segments, through the store.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from p2p.storage.segments import COPY_BYTES
from p2p.storage.store import Store
from p2p.transfers.repair_budget import RepairBudget

__all__ = ["SCRUB_PERIOD_S", "Scrubber"]

SCRUB_PERIOD_S = 3600.0
SCRUB_TURN_S = 0.25


class Scrubber:
    """Reads through the store of one peer, again and again.

    Args:
        store: is read.
        repairs: how much may be read.
        log: takes one line of text.
        now: in seconds.

    Attributes:
        due_at: when to be ticked again.
        checked: how many segments the present or last pass has read.
        damaged: how many of them were damaged, or not there any more.
    """

    def __init__(self, store: Store, repairs: RepairBudget, log: Callable[[str], None], now: float) -> None:
        self._store = store
        self._repairs = repairs
        self._log = log
        self.due_at = now + SCRUB_TURN_S
        self._under_way: Iterator[bool] | None = None
        self._path = ""
        self._waits: list[str] = []
        self._next_pass_at = now + SCRUB_PERIOD_S
        self.checked = 0
        self.damaged = 0

    def begin(self, now: float) -> None:
        """Start a pass now, or join the one in progress."""
        if self.waiting:
            return
        self._next_pass_at = now + SCRUB_PERIOD_S
        self._waits = self._store.segments()
        self.checked = self.damaged = 0
        self.due_at = now

    @property
    def waiting(self) -> int:
        """How many segments the present pass has not read to their end."""
        if self._under_way is None:
            return len(self._waits)
        return len(self._waits) + 1

    def tick(self, now: float) -> None:
        """Check a little more, if it is due and the budget has room."""
        store = self._store
        if now < self.due_at:
            return
        self.due_at = now + SCRUB_TURN_S
        while True:
            if self._under_way is None:
                if not self._waits:
                    if now < self._next_pass_at:
                        self.due_at = self._next_pass_at
                        return
                    self.begin(now)
                    self.due_at = now + SCRUB_TURN_S
                    if not self._waits:
                        return
                self._path = self._waits.pop()
                if not store.holds_path(self._path):
                    continue
                self._under_way = store.verifying(self._path)
            if not self._repairs.take(COPY_BYTES, now):
                return
            damaged_before = store.damaged
            try:
                goes_on = next(self._under_way, False)
            except OSError:  # out of descriptors: retry in a later turn, and count it then
                self._waits.append(self._path)
                self._under_way = None
                return
            if not goes_on:
                self._under_way = None
                self.checked += 1
                # A damaged segment has left the store by now, so it has no duplicates.
                for duplicate in store.duplicates_of_block(self._path):
                    store.remove_segment(duplicate, is_damaged=False)
            if store.damaged > damaged_before:  # not one that was dropped before its turn came
                self.damaged += 1
                self._log("a damaged segment was found by scrubbing and removed; copies are made again")
