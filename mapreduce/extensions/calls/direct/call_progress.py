"""Counts the calls of an executor whose workers are elsewhere, and shows them on a terminal.

Calls count as their user does: a chunk of a pool's `map` counts with all its items. A *round* lasts while
any call is unfinished, and each has a bar of its own.

Shell: shows progress as time passes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from math import inf
from typing import TYPE_CHECKING, Protocol, runtime_checkable

from mapreduce.reports.report.idle_line import idle_line
from mapreduce.reports.report.waits import may_use_idle_line, wait_line
from mapreduce.system.plain_text import left_text, plain

if TYPE_CHECKING:
    from mapreduce.extensions.calls.direct.dispatcher import Submission


BAR_AFTER_S = 2.0
DRAW_EVERY_S = 0.5
BAR_CELLS = 12


@dataclass(slots=True)
class CallCounts:
    """The calls of one program. Whoever reports `ended` and `failed` sets them back to 0."""

    unfinished: int = 0
    ended: int = 0
    failed: int = 0


Contents = tuple[Sequence["Submission"], CallCounts]
"""The calls of a batch, and the counts of their program."""


@runtime_checkable
class WatchedSites(Protocol):
    """Sites that keep a trace of their calls."""

    def describe(self, batch: int, contents: Contents) -> None:
        """Learn what a batch holds, right after `Sites.send`."""

    def remark(self) -> str:
        """Return a few words on a slow peer, or ""."""


@dataclass(slots=True)
class _Round:
    function: str
    calls: int = 0
    ended: int = 0
    began_at: float | None = None
    draw_at: float = -inf
    seen_calls: int = 0
    seen_ended: int = 0
    is_growing: bool = False  # calls are submitted as others end, so their number is not known


class CallProgress:
    """The counts and the progress bar of one executor. Only the dispatcher's thread uses it."""

    def __init__(self, sites: object) -> None:
        self._sites = sites if isinstance(sites, WatchedSites) else None
        self._counts: defaultdict[int, CallCounts] = defaultdict(CallCounts)
        self._submitted = 0
        self._round: _Round | None = None
        self._has_terminal = may_use_idle_line() and idle_line.join(self)

    def add(self, program: int, call: Submission) -> None:
        """Count and number a new call."""
        call.number = self._submitted + 1
        self._submitted += call.items
        self._counts[program].unfinished += call.items
        if self._has_terminal and call.items:
            if self._round is None:
                self._round = _Round(call.name)
            self._round.calls += call.items

    def send(self, program: int, batch: int, calls: Sequence[Submission]) -> None:
        """Note that a batch was given to the sites."""
        is_rehearsal = len(calls) == 1 and not calls[0].items
        if self._sites is not None and not is_rehearsal:
            self._sites.describe(batch, (calls, self._counts[program]))

    def end(self, program: int, items: int, has_failed: bool | None) -> None:
        """Count a call's end before its user hears of it. `has_failed` is None if it was cancelled."""
        counts = self._counts[program]
        counts.unfinished -= items
        if has_failed is not None:
            counts.ended += items
        if has_failed:
            counts.failed += 1  # a chunk stops at its first error
        if self._round is not None:
            self._round.ended += items
            if self._round.ended >= self._round.calls:
                self._round = None
                idle_line.hide(self)

    def forget(self, program: int) -> None:
        """Release the counts of a program without calls."""
        self._counts.pop(program, None)

    def draw(self, now: float) -> float:
        """Draw the bar if that is due, and return when it is due next."""
        current = self._round
        if current is None:
            return inf
        if now < current.draw_at:
            return current.draw_at
        current.draw_at = now + DRAW_EVERY_S
        if current.began_at is None:
            current.began_at = now
        if current.ended > current.seen_ended:
            current.is_growing = current.calls > current.seen_calls
        current.seen_calls = current.calls
        current.seen_ended = current.ended
        if now >= current.began_at + BAR_AFTER_S:
            text = _bar(current, now - current.began_at)
            remark = wait_line.reason(now) or ("" if self._sites is None else self._sites.remark())
            idle_line.show(self, plain(f"{text}; {remark}" if remark else text), now)
        return current.draw_at

    def close(self) -> None:
        """Take the bar down."""
        idle_line.leave(self)


def _bar(current: _Round, elapsed_s: float) -> str:
    left = current.calls - current.ended
    if current.is_growing:
        return f"{current.function}: {current.ended:,} calls done, {elapsed_s:.0f} s"
    cells = "#" * (BAR_CELLS * current.ended // current.calls)
    time = left_text(elapsed_s * left / current.ended) if current.ended else f"{elapsed_s:.0f} s"
    return f"{current.function} [{cells:.<{BAR_CELLS}}] {current.ended:,}/{current.calls:,} calls, {time}"
