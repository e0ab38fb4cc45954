"""The tapes of one task: which of them it replays, and which gaps they leave.

Tapes may overlap, since a running attempt saves its results, and later saves them again with more. Of those
that begin at one row, the one that leads furthest is used. `_sweep` finds them by a look at all tapes.

Each last try of a row leaves a tape, so a task may have thousands. Nearly all of them are fragments' tapes
that enter in a gap, or leave just before one when a later tape replaces them. That changes only this gap,
and needs no sweep. Both ways find the same gaps, unless a task's own tape overlaps another. They may then
use different tapes, and either choice is right.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from math import inf
from typing import NamedTuple

from mapreduce.fragments import TapeExtent

QUICK_TIMES = 10  # a quick call takes at most so many times as long as its taping
# Quick rows may cost this much to tape, and this share of the calls so far, in case slow ones follow.
QUICK_ROWS_S = 0.25
QUICK_ROWS_SHARE = 0.05


class Gap(NamedTuple):
    """Rows of a task that wait for a fragment. They are on the tape with the number `source`."""

    task: int
    start: int
    stop: int
    source: int
    multiple: int
    row_s: float

    @property
    def expected_s(self) -> float:
        """How long one slot would need."""
        return (self.stop - self.start) * self.row_s


class TaskTapes:
    """The tapes of a task that may skip `skip_limit` rows. After changes, `review` updates what follows.

    Attributes:
        extents: It has all tapes, by their numbers.
        borders: It has those that tell where stored rows end: the task's own, and those that are last.
        replayed: These follow each other from row 0 to the first gap.
        gaps: It lists them in order, as if no fragment were running.
    """

    def __init__(self, task: int, skip_limit: float) -> None:
        self.extents: dict[int, TapeExtent] = {}
        self.borders: dict[int, TapeExtent] = {}
        self.replayed: list[int] = []
        self.gaps: list[Gap] = []
        self._task = task
        self._skip_limit = skip_limit
        self._starts: list[tuple[int, int]] = []  # of all tapes, in order, each with its number
        self._needs_sweep = True
        # The tapes in use by their first and their last row, and the first and last rows of all others.
        self._beginning_at: dict[int, int] = {}
        self._ending_at: dict[int, int] = {}
        self._unused_edges: list[int] = []
        self._skipped = 0
        self._calls_s = 0.0
        self._end = 0  # of the stored rows; 0 if a tape bars the later ones

    def add(self, number: int, tape: TapeExtent) -> None:
        """Take a tape."""
        self.extents[number] = tape
        insort(self._starts, (tape.start, number))
        if tape.rest_stop or tape.is_last:
            self.borders[number] = tape
        self._needs_sweep = self._needs_sweep or not self._narrow_gap(number, tape)

    def remove(self, number: int) -> None:
        """Forget a tape."""
        tape = self.extents.pop(number)
        del self._starts[bisect_left(self._starts, (tape.start, number))]
        self.borders.pop(number, None)
        self._needs_sweep = self._needs_sweep or not self._widen_gap(number, tape)

    def beginning_in(self, start: int, stop: int) -> list[int]:
        """Return the tapes whose first row is in this range, its `stop` included."""
        first, end = bisect_left(self._starts, (start,)), bisect_left(self._starts, (stop + 1,))
        return [number for _, number in self._starts[first:end]]

    def review(self) -> None:
        """Bring `replayed` and `gaps` up to date."""
        if self._needs_sweep:
            self._sweep()
        row = self.extents[self.replayed[-1]].stop if self.replayed else 0
        while row in self._beginning_at and self.replayed[-1:] != [
            self._beginning_at[row]
        ]:  # it may be empty
            self.replayed.append(self._beginning_at[row])
            row = self.extents[self.replayed[-1]].stop

    @property
    def quick_end(self) -> Gap | None:
        """The last gap, if the task had better run it itself."""
        if not self.gaps or self.gaps[-1].stop != self._end or self._end in self._beginning_at:
            return None
        rest = self.gaps[-1]
        row_cost_s = self.extents[self._ending_at[rest.start]].row_cost_s
        is_costly = row_cost_s * (rest.stop - rest.start) > QUICK_ROWS_S + QUICK_ROWS_SHARE * self._calls_s
        return rest if is_costly and QUICK_TIMES * row_cost_s > rest.row_s else None

    # -- one tape --------------------------------------------------------------------------------------

    def _is_plain(self, tape: TapeExtent) -> bool:
        """Whether a tape has only a fragment's results, and no choice between tapes depends on it."""
        has_only_results = tape.start < tape.stop and not (tape.rest_stop or tape.is_last)
        edges = self._unused_edges
        return has_only_results and bisect_left(edges, tape.start) == bisect_right(edges, tape.stop)

    def _narrow_gap(self, number: int, tape: TapeExtent) -> bool:
        """Use a new tape that lies in a gap; return False if that needs a sweep."""
        index = bisect_left(self.gaps, tape.stop, key=lambda gap: gap.stop)
        if index == len(self.gaps) or tape.start < self.gaps[index].start or not self._is_plain(tape):
            return False
        if self._skipped + tape.skipped > self._skip_limit or tape.start in self._beginning_at:
            return False
        gap = self.gaps[index]
        parts = gap._replace(stop=tape.start), gap._replace(start=tape.stop, row_s=tape.row_s)
        self.gaps[index : index + 1] = [part for part in parts if part.start < part.stop]
        self._use(number, tape)
        return True

    def _widen_gap(self, number: int, tape: TapeExtent) -> bool:
        """Give up a tape that ends at a gap; return False if that needs a sweep."""
        index = bisect_left(self.gaps, tape.stop, key=lambda gap: gap.start)
        if index == len(self.gaps) or self.gaps[index].start != tape.stop or not self._is_plain(tape):
            return False
        if self._ending_at[tape.stop] != number or self._skipped > self._skip_limit:
            return False
        gap = self.gaps[index]
        if index and self.gaps[index - 1].stop == tape.start:
            self.gaps[index - 1 : index + 1] = [self.gaps[index - 1]._replace(stop=gap.stop)]
        else:
            before = self.extents[self._ending_at[tape.start]]
            self.gaps[index] = gap._replace(start=tape.start, row_s=before.row_s)
        if self.replayed and self.replayed[-1] == number:
            self.replayed.pop()
        del self._beginning_at[tape.start], self._ending_at[tape.stop]
        self._skipped -= tape.skipped
        self._calls_s -= (tape.stop - tape.start) * tape.row_s
        return True

    def _use(self, number: int, tape: TapeExtent) -> None:
        self._beginning_at[tape.start] = self._ending_at[tape.stop] = number
        self._skipped += tape.skipped
        self._calls_s += (tape.stop - tape.start) * tape.row_s

    # -- all tapes -------------------------------------------------------------------------------------

    def _sweep(self) -> None:
        self._needs_sweep = False
        self.replayed, self.gaps = [], []
        self._beginning_at, self._ending_at = {}, {}
        self._skipped, self._calls_s, self._end = 0, 0.0, 0
        self._use_furthest()
        unused = (one for number, one in self.extents.items() if self._beginning_at.get(one.start) != number)
        self._unused_edges = sorted(row for tape in unused for row in (tape.start, tape.stop))

    def _use_furthest(self) -> None:
        # The stored rows from the end of the last tape on. It is empty where no tape has the rows.
        rest = Gap(self._task, start=0, stop=0, source=0, multiple=1, row_s=0.0)
        for number in _furthest_by_start(self.extents):
            tape = self.extents[number]
            if tape.start < rest.start:  # another attempt has covered its first rows
                continue
            if tape.start > max(rest.start, rest.stop):
                break
            if tape.start > rest.start:
                self.gaps.append(rest._replace(stop=tape.start))
            self._use(number, tape)
            if tape.is_last or self._skipped > self._skip_limit:
                return
            rest = rest._replace(start=tape.stop, row_s=tape.row_s)
            if tape.rest_stop:  # the task itself has come here, so it has left all earlier stored rows behind
                rest = rest._replace(stop=tape.rest_stop, source=number, multiple=tape.multiple)
        if rest.start < rest.stop:
            self.gaps.append(rest)
            self._end = rest.stop


def _furthest_by_start(tapes: dict[int, TapeExtent]) -> list[int]:
    """Return the numbers of the tapes in the order of their rows, but only one for each first row."""
    chosen: dict[int, int] = {}
    reaches: dict[int, float] = {}  # how far the tapes from this row on lead without a gap
    for number, tape in sorted(tapes.items(), key=lambda one: (-one[1].start, one[0])):
        reach = inf if tape.is_last else max(reaches.get(tape.stop, tape.stop), tape.rest_stop)
        if reach > reaches.get(tape.start, -1):
            chosen[tape.start], reaches[tape.start] = number, reach
    return list(reversed(chosen.values()))
