"""Syncs tapes some seconds after they are stored, so that no fragment and no retry waits for the disk.

A tape holds the results of slow calls (`mapreduce.tasks.division`). One that replaces none has about a minute
of them at most, so it may be acknowledged first: a power cut within `DELAY_S` costs only that. A tape that is
dropped sooner is never synced.

This module opens files. Time comes in as `now`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from math import inf
from typing import Final

from p2p.storage.disk import is_want_of_ours
from p2p.storage.syncing import Syncing, Syncs

DELAY_S: Final = 10.0
# A sync that some peer waits for queues behind at most so many, and each holds a descriptor.
MAX_UNDER_WAY: Final = 32


class LateSyncs:
    """The segments of one store that count before they are durable.

    Args:
        is_held: It says whether the store still has the segment at a path.
        lost: It is called with the path of a segment that cannot be synced.
    """

    def __init__(self, syncs: Syncs, is_held: Callable[[str], bool], lost: Callable[[str], None]) -> None:
        self._syncs = syncs
        self._is_held = is_held
        self._lost = lost
        self._gathered: list[str] = []
        self._gathered_until = inf
        self._due: deque[str] = deque()
        self._under_way: deque[Syncing] = deque()

    def add(self, path: str) -> None:
        """Have a stored segment synced soon."""
        self._gathered.append(path)

    def tick(self, now: float) -> None:
        """Collect the syncs that have ended, and begin those that are due."""
        if self._gathered:
            self._gathered_until = min(self._gathered_until, now + DELAY_S)
        if now >= self._gathered_until:
            self._due += self._gathered
            self._gathered, self._gathered_until = [], inf
        self._take_ended()
        while self._due and len(self._under_way) < MAX_UNDER_WAY and self._begin(self._due[0]):
            self._due.popleft()
            self._take_ended()

    def _begin(self, path: str) -> bool:
        """Return False if this process lacks descriptors or memory, so that a later tick must try again."""
        if not self._is_held(path):
            return True
        try:
            one = Syncing(open(path, "rb", buffering=0), path)  # noqa: SIM115 - closed when it is synced
        except OSError as error:
            if is_want_of_ours(error):
                return False
            self._lost(path)
            return True
        self._under_way.append(one)
        self._syncs.begin(one)
        return True

    def _take_ended(self) -> None:
        while self._under_way and self._under_way[0].is_over:
            if (one := self._under_way.popleft()).error is not None:
                self._lost(one.path)
