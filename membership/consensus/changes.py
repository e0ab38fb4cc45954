"""A proposer's pending changes: those that wait and those in the current round.

Each change is in exactly one of the two. It is done when its round is chosen. If the round is aborted, the
change returns to the front of the queue and is applied again to the record that the next round reads.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from membership.bounds import MAX_PAGED_BYTES, PAGE_BREAK
from membership.consensus.config import RegisterConfig
from membership.consensus.register import Change, Record
from membership.errors import TooManyProposals


@dataclass(frozen=True, slots=True)
class Oversized:
    """A change whose payload is too large; it has been dropped."""

    number: int
    payload_bytes: int


class Changes:
    """A bounded queue of numbered changes, and a round's batch of them."""

    __slots__ = ("_config", "_last", "_under_way", "_waiting")

    def __init__(self, config: RegisterConfig) -> None:
        self._config = config
        self._last = 0
        self._waiting: deque[tuple[int, Change]] = deque()
        self._under_way: list[tuple[int, Change, Record]] = []

    @property
    def waiting(self) -> int:
        """The number of changes waiting for a round."""
        return len(self._waiting)

    def add(self, change: Change) -> int:
        """Queue a change; return its number.

        Raises:
            TooManyProposals: the queue is full.
        """
        if len(self._waiting) + len(self._under_way) >= self._config.proposals_max:
            raise TooManyProposals(f"{self._config.proposals_max} changes are waiting already")
        number = self.next_number()
        self._waiting.append((number, change))
        return number

    def next_number(self) -> int:
        """Return an unused change number."""
        self._last += 1
        return self._last

    def apply(
        self, base: Record, derive: Callable[[Record, Change], Record]
    ) -> tuple[Record, list[Oversized]]:
        """Apply up to one batch of waiting changes, in order.

        Args:
            base: The register holds this record. If it is sealed, all changes go on waiting.
            derive: It applies one change to a record.

        Returns:
            The record after all of them, and those that were dropped.
        """
        record = base
        dropped = []
        while self._waiting and not base.sealed and len(self._under_way) < self._config.batch_max:
            number, change = self._waiting.popleft()
            changed = derive(record, change)
            has_pages = changed.payload.endswith(PAGE_BREAK)
            if len(changed.payload) > (MAX_PAGED_BYTES if has_pages else self._config.payload_bytes_max):
                dropped.append(Oversized(number, len(changed.payload)))
                continue
            record = changed
            self._under_way.append((number, change, record))
        return record, dropped

    def finish(self) -> list[tuple[int, Record]]:
        """The round is chosen: return its changes' numbers, each with the record right after it."""
        done = [(number, record) for number, _, record in self._under_way]
        self._under_way.clear()
        return done

    def take_back(self) -> None:
        """Put the changes of an aborted round back at the front of the queue."""
        self._waiting.extendleft((number, change) for number, change, _ in reversed(self._under_way))
        self._under_way.clear()

    def abandon(self) -> tuple[tuple[int, ...], tuple[int, ...]]:
        """Drop all changes; return the numbers of those in the round (outcome unknown) and those waiting."""
        uncertain = tuple(number for number, _, _ in self._under_way)
        waiting = tuple(number for number, _ in self._waiting)
        self._under_way.clear()
        self._waiting.clear()
        return uncertain, waiting
