"""Lets a dataset's planner and its job list many local files once between them.

A listing is a job's picture of its input, and files may change at any time after it. So the planner's listing
serves the job as well as its own would, unless the job has waited for long, or has itself repaired an output.

Shell: reads the clock.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

from mapreduce.records.inputs.remarks import Remarks

if TYPE_CHECKING:
    from mapreduce.records.inputs.split_planning import InputSource


FRESH_S = 2.0
MANY_FILES = 1_000  # fewer are listed again within milliseconds


class _Listing(NamedTuple):
    sources: list[InputSource]
    remarks: Remarks
    ended_at: float

    @property
    def is_worth_reusing(self) -> bool:
        return len(self.sources) >= MANY_FILES and time.monotonic() - self.ended_at < FRESH_S


_listings: ContextVar[dict[Hashable, _Listing]] = ContextVar("listings")


@contextmanager
def listing_once() -> Iterator[None]:
    """Enclose the planning and the run of one job."""
    token = _listings.set({})
    try:
        yield
    finally:
        _listings.reset(token)


def forget_listings() -> None:
    """Have the job list its input anew."""
    _listings.get({}).clear()


def listed_once(
    key: Hashable, list_files: Callable[[Remarks], list[InputSource]], of_job: Remarks | None
) -> list[InputSource]:
    """Return what `list_files` gives, or has just given for this key.

    Args:
        of_job: A job passes its remarks, and a planner None. A listing serves only one job.
    """
    listings = _listings.get({})
    listing = listings.pop(key, None)
    if listing is not None and not listing.is_worth_reusing:
        listing = None
    if of_job is None:
        remarks = Remarks()
        listings[key] = listing or _Listing(list_files(remarks), remarks, time.monotonic())
        return listings[key].sources
    if listing is None or of_job.shares_files_with(listing.remarks):  # only a listing names those read twice
        return list_files(of_job)
    of_job.add_all(listing.remarks)
    return listing.sources
