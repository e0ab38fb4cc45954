"""Which site has room for a batch, and which of several gets it."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from math import inf
from typing import Protocol, TypeVar

from mapreduce.extensions.calls.direct.site_speeds import SpeedVerdict


@dataclass(slots=True, eq=False)
class SiteRoom:
    """The slots of one site, and what the owner has put into them."""

    number: int
    slots: int
    limit: int | None = None  # `Owner.limit_sites`
    batches: int = 0
    workers: int = 0  # see "headcount"
    stalled_at: float = -inf  # when it gave a batch back, unless it has run one since
    is_reported: bool = False
    verdict: SpeedVerdict | None = None  # None: its speed does not matter now

    @property
    def is_passed_over(self) -> bool:
        """Whether it is too slow for the last calls."""
        return self.verdict is not None and self.verdict.depth == 0

    @property
    def is_slow(self) -> bool:
        """Whether its speed puts it behind other sites."""
        return self.verdict is not None and self.verdict.is_slow

    @property
    def is_full(self) -> bool:
        """Whether a further batch would wait for a slot."""
        return self.batches >= self.usable_slots

    @property
    def usable_slots(self) -> int:
        """Its slots within the limit."""
        return min(self.slots, self.limit or self.slots)

    def has_room(self, batches_per_slot: int) -> bool:
        """Whether the site may get another batch. Usually some wait there, so that no slot falls idle."""
        if self.usable_slots < self.slots:
            # No batch can wait here: the site would start it in a free slot, and so exceed the pool's limit.
            return self.batches < self.usable_slots
        depth = batches_per_slot if self.verdict is None else max(1, self.verdict.depth)
        return self.batches < depth * self.slots


def best_site(
    candidates: Iterable[SiteRoom], batches_per_slot: int, max_processes: int | None, *, is_urgent: bool
) -> SiteRoom | None:
    """Return the candidate that gets a call, or None if the call must wait. An urgent call needs no room.

    A site that has stalled comes late: its slots look free, but other jobs may hold them.
    """
    with_slots = [site for site in candidates if site.slots]
    welcome = with_slots if is_urgent else unless_passed_over(with_slots)
    with_room = [site for site in welcome if is_urgent or site.has_room(batches_per_slot)]
    if max_processes:
        with_worker = with_free_worker(with_slots, max_processes)
        with_room = with_worker or (with_room if is_urgent else [])
    return min(
        with_room,
        key=lambda site: (site.is_full, site.stalled_at, site.is_slow, site.batches / site.slots),
        default=None,
    )


def unless_passed_over(sites: Collection[SiteRoom]) -> Collection[SiteRoom]:
    """Leave out the sites that are too slow for the last calls, if there are others."""
    return [site for site in sites if not site.is_passed_over] or sites


# -- headcount ------------------------------------------------------------------------------------------
#
# Keeps a pool to a total of worker processes, for scripts that tell their workers apart.
#
# A site starts a process only for a batch that finds none idle. So it has as many workers as it has run
# batches at once, and a limit on running batches alone would let each site reach that limit in turn. A site
# therefore gets a further batch only for a worker that it has, or while the pool has too few.
#
# Only the sites that may run the call count. So the workers of a lost, draining or unfit site are replaced.


class Staffed(Protocol):
    """A site: its slots, the batches that it holds, and the most that it has held while one began."""

    slots: int
    batches: int
    workers: int


SiteT = TypeVar("SiteT", bound=Staffed)


def with_free_worker(sites: Sequence[SiteT], total: int) -> list[SiteT]:
    """Return those of a call's candidates that may get its batch."""
    may_start_one = sum(max(site.workers, site.batches) for site in sites) < total
    with_slot = (site for site in sites if site.batches < site.slots)
    return [site for site in with_slot if may_start_one or site.batches < site.workers]
