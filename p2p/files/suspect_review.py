"""Checks a peer's suspect segments again, and deletes those that the ring no longer needs.

`p2p.storage.suspects` has the rule. The segments that readers have doubted are verified first.

A drive may retry a bad sector for seconds, and serves nothing else meanwhile. So suspects are read one at a
time, at growing intervals, and only while the ring lacks copies of what they hold. Apart from that, each is
read once when it is found, at a start, in a scrub, and when a broken disk answers again.

Why it is safe
--------------
A suspect block is *needless* if its file is not wanted, or if it is damaged and all that it held has its full
number of copies on present peers. One that merely cannot be read is never needless for that second reason:
peers that share a file server fail together, and each might still count the other's copy. A suspect is
deleted once it has been needless in every review for a while, which outlasts late names and stale reports.

Reads, writes and removes segments, through the store.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING

from mapreduce.bitmaps import all_below, is_set
from p2p.blocks import block_of, is_file_id
from p2p.files.anchor_rescue import rescuing
from p2p.messages.entries import Entry
from p2p.packs import MAX_PACKED_FILES, is_pack, packed_id
from p2p.storage.linked_names import is_anchor
from p2p.storage.store import Store
from p2p.storage.suspects import Suspect

if TYPE_CHECKING:
    from p2p.files.block_replicator import BlockReplicator


REVIEW_EVERY_S = 1.0
LONGEST_UNREADABLE_PAUSE_S = 30.0
LONGEST_DAMAGED_PAUSE_S = 600.0
STEPS_PER_TURN = 16
TURN_PAUSE_S = 0.01


@dataclass(slots=True)
class _Times:
    """When a suspect was found and is checked next, and since when it is needless."""

    found_at: float
    check_at: float
    needless_since: float = inf
    was_wanted: bool = False


@dataclass(eq=False, repr=False)
class SuspectReview:
    """Looks after the suspects of one store.

    Args:
        replicator: It knows which files are wanted, and their copies.
        must_stay: It tells whether nothing of a file may be deleted now.
        needless_s: A needless suspect stays this long.
        never_named_s: It stays this long if its put may still be going on.
    """

    _store: Store
    _replicator: BlockReplicator
    _must_stay: Callable[[str], bool]
    _needless_s: float
    _never_named_s: float

    def __post_init__(self) -> None:
        self._times: dict[Suspect, _Times] = {}
        self._borders: dict[str, set[int]] = {}  # see `rescuing`
        self._review_at = -inf
        self._checks: Iterator[object] | None = None

    def tick(self, now: float) -> None:
        """Do what is due."""
        if now >= self._review_at:
            self._review_at = now + REVIEW_EVERY_S
            self._times = {one: self._times.get(one) or _Times(now, now) for one in self._store.suspects}
            self._borders = {file: at for file, at in self._borders.items() if self._store.suspects.of(file)}
            for suspect, times in self._times.items():
                self._delete_if_due(suspect, times, now)
            self._checks = self._checks or self._checking(now)
        if self._store.suspects.doubted:
            self._checks = self._checks or self._checking(now)
        for _ in range(STEPS_PER_TURN):
            if self._checks is None:
                return
            if next(self._checks, None) is None:
                self._checks = None

    def next_deadline(self, now: float) -> float:
        """When to be ticked again."""
        if self._checks is not None or self._store.suspects.doubted:
            return now + TURN_PAUSE_S
        return max(now, self._review_at) if self._store.suspects else inf

    def _checking(self, now: float) -> Iterator[object]:
        store = self._store
        for path in sorted(store.suspects.doubted):
            if store.holds_path(path):
                with suppress(OSError):  # out of descriptors: the next reader reports it again
                    yield from store.checks.verifying(path, store.threads)
            store.suspects.doubted.discard(path)
            yield True
        for suspect, times in self._times.items():
            if now < times.check_at and not suspect.is_check_wanted:
                continue
            if suspect.is_check_wanted or not self._is_replaced(suspect):
                suspect.is_check_wanted = False
                yield from self._rechecking(suspect)
            longest_s = LONGEST_DAMAGED_PAUSE_S if suspect.is_damaged else LONGEST_UNREADABLE_PAUSE_S
            times.check_at = now + min(longest_s, (now - times.found_at) / 2)
            yield True

    def _rechecking(self, suspect: Suspect) -> Iterator[object]:
        if not is_anchor(suspect.path):
            yield from self._store.checks.rechecking(suspect)
        elif isinstance(entry := self._replicator.wanted(suspect.job), Entry):
            yield from rescuing(self._store, suspect, entry, self._borders.setdefault(suspect.job, set()))
        else:  # its name may come yet
            suspect.is_check_wanted = True

    def _is_replaced(self, suspect: Suspect) -> bool:
        if not is_file_id(suspect.job):
            return self._store.suspects.has_all_copies(suspect.job)
        is_named = self._replicator.wanted(suspect.job) is not None  # else its copies are not counted
        return is_named and self._is_repaired(suspect)

    def _delete_if_due(self, suspect: Suspect, times: _Times, now: float) -> None:
        if not is_file_id(suspect.job):  # it goes with its job
            return
        is_wanted = self._replicator.wanted(suspect.job) is not None
        times.was_wanted |= is_wanted
        is_needless = not is_wanted or (suspect.is_damaged and self._is_repaired(suspect))
        if not is_needless or self._must_stay(suspect.job):
            times.needless_since = inf
            return
        times.needless_since = min(times.needless_since, now)
        if now - times.needless_since >= (self._needless_s if times.was_wanted else self._never_named_s):
            self._store.suspects.delete(suspect)

    def _is_repaired(self, suspect: Suspect) -> bool:
        file = suspect.job
        if is_pack(file):
            return not any(self._short(packed_id(file, index + 1)) for index in range(MAX_PACKED_FILES))
        short = self._short(file)
        if suspect.header is None:  # it may be any block
            return not short
        return not any(is_set(short, block_of(attempt)) for attempt in suspect.header.covers.attempts)

    def _short(self, file: str) -> int:
        """Return the bitmap of a file's blocks that lack copies."""
        replicator = self._replicator
        if (entry := replicator.wanted(file)) is None:
            return 0
        whole = replicator.holdings.with_copies(file, entry.replicas, replicator.peers.present)
        return all_below(entry.blocks) & ~whole
