"""Repeats one function of a chain, so that the functions before it need not see their row again.

To a tape, a dataset's functions are one. But `map(fetch).map_batches(embed, size=64)` makes 65 calls for each
of its calls, and they must not share three tries. An error that cannot be handled here fails the whole call.

A retry gets the same row, restored. A copy would not do: a filter passes its own row on, and rows may share
their parts.

A function with `per_minute=` waits for its turn here too, beneath its retries and its cache.

Each call has the whole time limit, so each renews it. A generator then never seems to take long,
and is timed here instead.

Shell: runs user code, reads the clock, and sleeps.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from time import monotonic, sleep
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from mapreduce.context import task
from mapreduce.tasks.calls.row_copies import Contents, contents_of, restore
from mapreduce.tasks.calls.service_limits import gate_of
from mapreduce.tasks.division.pace import COST_SHARE, LONG_CALL_S, VALUE_COST_S
from mapreduce.tasks.division.taping import Taping
from mapreduce.tasks.ranges.guards import readable_counters

if TYPE_CHECKING:
    from mapreduce.interfaces.datasets.functions import Call

__all__ = ["InnerCall", "InnerTries", "spaced", "timed_results"]

# Copies of its rows may cost a function this much, beyond `COST_SHARE` of its time.
ALLOWANCE_S = 0.02


@dataclass(slots=True)
class InnerTries:
    """How often one call of one function has failed, and how long it has waited for free."""

    failures: int = 0
    waited_s: float = 0.0


class InnerJudge(Protocol):
    """Decides for an `InnerCall`."""

    taping: Taping

    def repeats_inner(self, error: Exception, inner: InnerTries, *, is_slow: bool) -> bool:
        """Count an error. Return True if the function is to be called again, after `pause`."""

    def pause(self) -> None:
        """Wait for the retry. The error is gone by then."""

    def inner_returned(self, inner: InnerTries) -> None:
        """A function has succeeded."""


class _Before(NamedTuple):
    """The row and the counters before a try, and how many rows the task had reported as skipped."""

    row: Contents | None
    counts: dict[str, Any]
    listed: int


class InnerCall:
    """Stands for a function of one argument, until that proves too quick to pay for copies of its rows."""

    def __init__(self, function: Callable[[Any], Any], judge: InnerJudge) -> None:
        self._function = function
        self._judge = judge
        self._allowance_s = ALLOWANCE_S
        self._long_calls = 0

    def __call__(self, row: Any) -> Any:
        """Return the function's result."""
        if self._allowance_s < 0:
            return self._function(row)
        tries = InnerTries()
        while True:
            copying_at = monotonic()
            before = _Before(contents_of(row), dict(readable_counters()), self._judge.taping.listed)
            began_at = monotonic()
            try:
                result = self._function(row)
            except Exception as error:
                if not self._is_repeated(error, before, tries):
                    raise
            else:
                self._settle(copying_s=began_at - copying_at, took_s=monotonic() - began_at)
                self._judge.inner_returned(tries)
                return result
            self._prepare_retry(before)

    def _is_repeated(self, error: Exception, before: _Before, tries: InnerTries) -> bool:
        if before.row is None:
            return False
        if self._judge.taping.listed > before.listed:  # only the whole call can take that off the tape
            return False
        return self._judge.repeats_inner(error, tries, is_slow=self._long_calls > 1)

    def _prepare_retry(self, before: _Before) -> None:
        """Wait, and undo what the failed try has done to the counters and the row."""
        with self._judge.taping.interrupted():
            self._judge.pause()
        readable_counters().clear()
        readable_counters().update(before.counts)
        restore(before.row or [])

    def _settle(self, copying_s: float, took_s: float) -> None:
        """The copy may only have waited for a core, so one call cannot use up the allowance."""
        self._long_calls += took_s >= LONG_CALL_S
        self._allowance_s += COST_SHARE * took_s - VALUE_COST_S - min(copying_s, ALLOWANCE_S / 8)


def spaced(call: Call, function: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """Return what stands for the function of a call with `per_minute`.

    Its waits count as the function's time, so a task that waits much divides, and uses the other shares.
    """
    gate = gate_of(call, monotonic())

    def in_turn(row: Any) -> Any:
        while wait_s := gate.start(monotonic()):
            (task._wait or sleep)(wait_s)
        return function(row)

    return in_turn


class CallTimeout(Exception):
    """A generator has run for longer than the time limit."""


def timed_results(limit_s: float, place: str, results: Iterable[Any]) -> Iterable[Any]:
    """Return the results of one call of the function at this place, which may take so long to give them."""
    return results if type(results) is list else _timed(limit_s, place, results)


def _timed(limit_s: float, place: str, results: Iterable[Any]) -> Iterator[Any]:
    used_s = 0.0
    began_at = monotonic()
    for result in results:
        used_s += monotonic() - began_at
        if used_s > limit_s:
            raise CallTimeout(f"{place} ran longer than {limit_s:g} s for one row")
        yield result
        began_at = monotonic()
