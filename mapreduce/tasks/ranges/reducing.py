"""Reduces a partition in ranges of keys, and notices when more cores would help.

A partition's sorted keys are cut into at most `MAX_RANGES` ranges of equal length.  The task's process
reduces them in order and measures the time.  If the reducer is slow and the pool has idle cores, forked
copies of the process reduce the remaining ranges (`mapreduce.tasks.ranges.parallel`). Time spent
waiting for a core does not count: on a busy machine, copies of a quick reducer would only add to the load.
State, side effects, threads, batches, libraries such as pandas, `-j 1` and a named `keep` prevent the forks.

Either way one writer receives the same pairs in the same order.  So the part has the same bytes in every
format, and the engine sees one task with one setup, one teardown and one report.

A partition that does not fit in memory comes in pieces that do
(`mapreduce.records.shuffle.large_partitions`), and each piece is cut into ranges.

Shell: reads the clock.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from math import ceil
from time import monotonic
from typing import TYPE_CHECKING, Any

from mapreduce.job import Pair, batch_kind, identity
from mapreduce.planned import PlannedStep
from mapreduce.records.shuffle.gathering import Lists, SortedGroups
from mapreduce.system.core_waits import ran_and_waited_s

if TYPE_CHECKING:
    from mapreduce.tasks.common.orders import TaskDone
    from mapreduce.tasks.ranges.parallel import Parallel


MAX_RANGES = 256
# About so many values are decoded at a time. With the reducer's results they fit the second-level cache.
SLICE_VALUES = 512
CHECK_INTERVAL_S = 0.1
# Beginning a range costs as much as dozens of quick keys. So while ranges take less than this, ever more are
# reduced at once. A reducer that then turns slow keeps at most this share of them from other cores.
QUICK_RANGES_S = 0.001
SHARE_AT_ONCE = 1 / 32
# With less work left, forking costs about as much as it gains.
MIN_REMAINING_S = 0.3
# The writer stays on one core, and also has to read what the copies wrote.
MIN_REDUCING_PER_WRITING = 1.0
# A faster reducer is limited by memory, and a copy would have to duplicate each page that it reads.
SLOW_VALUE_S = 1e-6
SLOW_KEY_S = 3e-6

Reduce = Callable[[list[Any], list[Any]], Iterator[list[Pair]]]


class Cores:
    """A task's way to ask its pool for more cores.

    Attributes:
        ask: It returns how many cores the task may use now. It takes the pid of the copy that the task waits
            for, if any.
    """

    def __init__(self, ask: Callable[..., int]) -> None:
        self.ask = ask


class Ranges:
    """Sorted keys with their values, cut into `count` ranges; `done` of them have gone to the writer."""

    def __init__(self, groups: SortedGroups, values: int, reduce: Reduce) -> None:
        self._groups = groups
        self._reduce = reduce
        self.count = min(MAX_RANGES, len(groups))
        self.done = 0
        self._values = values

    def first_key(self, index: int) -> int:
        """Return the position of a range's first key."""
        return index * len(self._groups) // self.count

    def reduce(self, start: int, stop: int) -> Iterator[list[Pair]]:
        """Run the reducer over the ranges from `start` up to `stop`, in this process."""
        for keys, columns in slices_of(
            self._groups, self._values, self.first_key(start), self.first_key(stop)
        ):
            yield from self._reduce(keys, columns)
            del keys, columns  # the next slice reuses their memory


def slices_of(groups: SortedGroups, values: int, start: int, stop: int) -> Iterator[Lists]:
    """Decode the groups at these positions, a few at a time. All groups together have so many values."""
    step = max(1, SLICE_VALUES * len(groups) // max(1, values))
    for first in range(start, stop, step):
        yield groups.take(first, min(stop, first + step))


class RangeReducer:
    """The reducer calls of one attempt.

    Args:
        step: If its reducer is marked with `@batch`, the work is never divided among copies.
        reduce: It calls the reducer for keys and their values, and yields checked pairs, a list at a time.
        cores: It asks the pool for idle cores. It is None if there is no pool.
        prefix: The path of each temporary file begins with it.
    """

    def __init__(
        self,
        step: PlannedStep,
        *,
        reduce: Reduce,
        cores: Cores | None,
        prefix: str,
    ) -> None:
        is_per_key = (
            step.reducer is not None and step.reducer is not identity and not batch_kind(step.reducer)
        )
        # Such a reducer seems slow only on a busy machine, where forking it makes matters worse.
        only_passes_values = getattr(step.reducer, "only_passes_values", False)
        self._cores = cores if is_per_key and not only_passes_values else None
        self._step = step
        self._reduce = reduce
        self._prefix = prefix
        self.parallel: Parallel | None = None

    def finish(self, done: TaskDone) -> None:
        """End all copies, remove their files, and add their work to the attempt's report."""
        if self.parallel is not None:
            self.parallel.close()
            done.records_out += self.parallel.pairs
            done.cpu_s += self.parallel.cpu_s

    def reduced(
        self, groups: SortedGroups, values: int, on_progress: Callable[[float], None]
    ) -> Iterator[list[Pair]]:
        """Reduce groups that have so many values. `on_progress` takes the share that is done, from 0 to 1."""
        ranges = Ranges(groups, values, self._reduce)
        if self._cores is None:
            yield from ranges.reduce(0, ranges.count) if ranges.count else ()
            return
        slow_s = values * SLOW_VALUE_S + len(groups) * SLOW_KEY_S
        reducing_s = writing_s = 0.0
        measured = 0
        while ranges.done < ranges.count:
            first = ranges.done
            took_s, wrote_s = yield from _for_a_while(ranges)
            if ranges.done == ranges.count:
                return
            on_progress(ranges.done / ranges.count)
            reducing_s += took_s - wrote_s
            writing_s += wrote_s
            measured += ranges.done - first
            range_s = took_s / (ranges.done - first)
            left = ranges.count - ranges.done
            is_slow = reducing_s >= max(
                writing_s * MIN_REDUCING_PER_WRITING, slow_s * measured / ranges.count
            )
            if is_slow and left > 1 and left * range_s >= MIN_REMAINING_S and self._cores.ask() > 1:
                if self.parallel is None:
                    from mapreduce.tasks.ranges.parallel import Parallel

                    self.parallel = Parallel(self._step, self._cores, self._prefix)
                yield from self.parallel.reduce(ranges, range_s, on_progress)


def _for_a_while(ranges: Ranges) -> Generator[list[Pair], None, tuple[float, float]]:
    """Reduce at least one range, and more until the next check is due.

    Returns the seconds in all and those of the writer, both without the waits for a core.
    """
    _, waited_before_s = ran_and_waited_s()
    began_at = monotonic()
    took_s = writing_s = waited_s = 0.0
    at_once, most_at_once = 1, ceil(SHARE_AT_ONCE * ranges.count)
    while True:
        stop = min(ranges.count, ranges.done + at_once)
        for chunk in ranges.reduce(ranges.done, stop):
            given_at = monotonic()
            yield chunk
            writing_s += monotonic() - given_at
        ranges.done = stop
        earlier_s, took_s = took_s, monotonic() - began_at
        at_once = min(2 * at_once, most_at_once) if took_s - earlier_s < QUICK_RANGES_S else 1
        if took_s - waited_s >= CHECK_INTERVAL_S:
            waited_s = min(took_s, ran_and_waited_s()[1] - waited_before_s)
        own_s = took_s - waited_s
        if ranges.done == ranges.count or own_s >= CHECK_INTERVAL_S:
            return own_s, writing_s * own_s / took_s if took_s else 0.0
