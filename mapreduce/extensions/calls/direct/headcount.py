"""Keeps a pool to a total of worker processes, for scripts that tell their workers apart.

A site starts a process only for a batch that finds none idle. So it has as many workers as it has run batches
at once, and a limit on running batches alone would let each site reach that limit in turn. A site therefore
gets a further batch only for a worker that it has, or while the pool has too few.

Only the sites that may run the call count. So the workers of a lost, draining or unfit site are replaced.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Protocol, TypeVar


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
