"""The policy that the owner of calls follows, and the effects in which it states its decisions."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mapreduce.extensions.calls.call_mapper import Outcome
    from mapreduce.extensions.calls.direct.sites import Died, Refused, SiteLost
    from mapreduce.extensions.calls.direct.waiting import Call


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """What differs between kinds of sites, and between the options of executors.

    Attributes:
        batches_per_slot: with 2, a slot's next batch is there already, which hides the round trip.
        tries_alone: how often a call's own process may die.
        batch_s, batch_s_per_slot: a batch's time. It hides what this process pays for a batch in every slot.
        max_batch_calls: the most calls in a batch.
        max_runtime_s: how long one call may run; None: as long as it takes.
        resubmits: the calls of lost sites run again even without a quorum.
    """

    batches_per_slot: int = 1
    tries_alone: int = 1
    batch_s: float = 0.05
    batch_s_per_slot: float = 0.001
    max_batch_calls: int = 4096
    max_runtime_s: float | None = None
    resubmits: bool = True


@dataclass(frozen=True, slots=True)
class Send:
    """Send calls of one program to a site."""

    site: int
    batch: int
    calls: list[Call]
    budget_s: float


@dataclass(frozen=True, slots=True)
class Recall:
    """Ask a site for a batch back."""

    site: int
    batch: int


@dataclass(frozen=True, slots=True)
class Stop:
    """Ask a site to kill a batch's process, once that has worked on it for `limit_s`."""

    site: int
    batch: int
    limit_s: float


@dataclass(frozen=True, slots=True)
class Overdue:
    """The cause of a `Fail`: the call was stopped at its time limit."""

    limit_s: float
    death: Died


@dataclass(frozen=True, slots=True)
class Settle:
    """End calls with their outcomes."""

    outcomes: list[tuple[Call, Outcome]]


@dataclass(frozen=True, slots=True)
class Fail:
    """End a call without an outcome."""

    call: Call
    cause: Died | Overdue | SiteLost | Refused | BaseException


@dataclass(frozen=True, slots=True)
class Drop:
    """Release a call that was cancelled."""

    call: Call


@dataclass(frozen=True, slots=True)
class Forget:
    """Release a program that has a successor and no calls."""

    program: int


@dataclass(frozen=True, slots=True)
class Warn:
    """Tell the user of an unfit site, or of calls that wait or go on. Secrets are not masked yet."""

    text: str


Effect = Send | Recall | Stop | Settle | Fail | Drop | Forget | Warn
