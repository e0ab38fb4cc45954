"""Reduces ranges in forked copies of the task's process, and passes their pairs on in key order.

Why it is safe
--------------
A reducer may keep state from one key to the next, such as a running total or a set of what it has seen.  So
the work of a copy is speculative.  It is used only if it equals what one process would have done:

1. The reducer can reach only state that has a digest (`mapreduce.tasks.ranges.state`).
2. A copy has no effect outside its own files (`mapreduce.tasks.ranges.guards`).
3. All copies begin with the same state.  A copy succeeds only if it ends with that state.
4. Results are used in key order.  All earlier ranges have left the state unchanged, so one process would have
   begun the next range with the very state that its copy had.

At the first copy that does not succeed, for any reason, the remaining copies are discarded and the task's
process continues alone with that range.  An exception or a crash then happens again there, and is reported
as usual.

Shell: starts and waits for processes.
"""

from __future__ import annotations

import faulthandler
import gc
import os
import pickle
import random
import select
import signal
import sys
import warnings
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from io import BytesIO
from time import monotonic, process_time
from typing import Any, NoReturn

from mapreduce.context import task
from mapreduce.job import Pair
from mapreduce.packing.user_code.pickles import opened
from mapreduce.planned import PlannedStep
from mapreduce.records.values import class_lookup
from mapreduce.records.values.columns import pack_column, unpack_column
from mapreduce.reports.traces.sampler import add_from_copy, sample_copy
from mapreduce.system.kernel_figures import resident_bytes
from mapreduce.system.machine import available_memory_bytes
from mapreduce.system.whole_files import discard
from mapreduce.tasks.child.fresh_globals import can_be_copied, end_as, flush_streams
from mapreduce.tasks.common.orders import STACK_SIGNAL
from mapreduce.tasks.parent.child_output import MAX_TASK_OUTPUT_BYTES
from mapreduce.tasks.ranges.guards import CHANGED_STATE, FAILED, REASONS, Guards
from mapreduce.tasks.ranges.reducing import Cores, Ranges
from mapreduce.tasks.ranges.state import State, Unverifiable

ASK_INTERVAL_S = 0.1
# A copy takes consecutive ranges for about so long, to repay its fork.
COPY_S = 0.25
# But no more than so many: the next ranges may be much slower than the last.
MAX_COPY_RANGES = 16
# Digests of the state may take this share of the time; a small state always gets one.
DIGEST_SHARE = 0.1
MIN_DIGEST_S = 0.1


class Parallel:
    """The copies of one attempt.

    Args:
        step, cores, prefix: See `RangeReducer`.

    Attributes:
        pairs: This many pairs came from copies.
        cpu_s: It is the copies' processor time, including discarded work.
        why_alone: It says why there will be no more copies, or is "".
    """

    def __init__(self, step: PlannedStep, cores: Cores, prefix: str) -> None:
        self._step = step
        self._cores = cores
        self._prefix = prefix
        self._copies: deque[RangeFork] = deque()  # in key order
        self._has_given_up = False
        self._next = 0  # the first range that no process has taken
        self._range_s = self._digest_s = self._asked_at = 0.0
        self._allowed = 1
        self.pairs = 0
        self.cpu_s = 0.0
        self.why_alone = ""

    @property
    def cores(self) -> int:
        """About how many cores the attempt uses now."""
        return self._allowed if self._copies else 1

    def reduce(
        self, ranges: Ranges, range_s: float, on_progress: Callable[[float], None]
    ) -> Iterator[list[Pair]]:
        """Advance `ranges` as far as copies can; the caller reduces what is left.

        Args:
            ranges: At least two of them must be left to do.
            range_s: A range has lately taken this long.
            on_progress: It is called with the share of the ranges that are done.
        """
        if self._has_given_up or self._ask() < 2:
            return
        self._range_s = range_s
        state = self._state(ranges)
        if state is None:
            return
        self._next = ranges.done
        # This process takes the first range, so a reducer that changes state at every key loses no time.
        # But it has no guards: if it wrote a file, a copy might have read the former contents.
        if not state.may_write_files:
            self._next += 1
            self._start_copies(ranges, state, own_cores=1)
            yield from ranges.reduce(ranges.done, ranges.done + 1)
            ranges.done += 1
            if not state.is_unchanged():
                self._give_up("the reducer keeps state between keys")
                return
        self._start_copies(ranges, state)
        while self._copies:
            first = self._copies[0]
            self._ask(first.pid)
            while first.is_running:
                self._wait()
                self._start_copies(ranges, state, waits_for=first.pid)
            if failure := first.failure():
                self._give_up(failure)
                return
            for chunk in first.results():
                self.pairs += len(chunk)
                yield chunk
                self._start_copies(ranges, state)
            self.cpu_s += self._copies.popleft().close()
            ranges.done = first.stop
            on_progress(ranges.done / ranges.count)

    def close(self) -> None:
        """End all copies and remove their files."""
        while self._copies:
            self.cpu_s += self._copies.pop().close()

    def _state(self, ranges: Ranges) -> State | None:
        """Return the reducer's state, or None after giving up."""
        left = ranges.count - ranges.done
        began_s = process_time()
        # The reducer can also call the methods of its keys and values.
        roots = [self._step.reducer, *(class_lookup.find(*name) for name in sorted(class_lookup.looked_up))]
        try:
            state = State(roots, max(MIN_DIGEST_S, left * self._range_s * DIGEST_SHARE))
        except Unverifiable as error:
            self._give_up(f"the reducer uses {error}")
            return None
        self._digest_s = process_time() - began_s
        if can_be_copied():
            return state
        self._give_up("the task's process cannot be forked safely")
        return None

    def _give_up(self, reason: str) -> None:
        self._has_given_up = True
        self.close()
        self.why_alone = reason
        task.status(f"on one core: {reason}")

    def _ask(self, waits_for: int = 0) -> int:
        # A copy may come to need as much memory as this process has.
        fitting = len(self._running()) + available_memory_bytes() // max(1, resident_bytes())
        self._allowed = min(self._cores.ask(waits_for), fitting)
        self._asked_at = monotonic()
        return self._allowed

    def _running(self) -> list[RangeFork]:
        return [copy for copy in self._copies if copy.is_running]

    def _wait(self) -> None:
        endings = select.poll()
        for copy in self._running():
            endings.register(copy.ending, select.POLLIN)
        endings.poll(ASK_INTERVAL_S * 1000)

    def _start_copies(self, ranges: Ranges, state: State, *, own_cores: int = 0, waits_for: int = 0) -> None:
        """Notice copies that have ended, and give each free core the next ranges."""
        for copy in self._running():
            copy.poll()
            if copy.exit_code == 0:
                self._range_s = copy.range_s
            elif not copy.is_running:
                self._next = ranges.count  # later ranges would be discarded
        if monotonic() - self._asked_at >= ASK_INTERVAL_S:
            self._ask(waits_for)
        while self._next < ranges.count and max(1, len(self._running()) + own_cores) < self._allowed:
            stop = self._next + self._length(ranges.count - self._next)
            # The writer's library may have started threads since the last fork.
            if not can_be_copied():
                return
            try:
                self._copies.append(RangeFork(ranges, self._next, stop, state, self._prefix))
            except OSError:  # no more processes or descriptors: the caller reduces the rest
                self._has_given_up = True
                stop = ranges.count
            self._next = stop

    def _length(self, left: int) -> int:
        """Return how many ranges the next copy takes; fewer near the end, so that all end together."""
        range_s = max(self._range_s, 1e-6)
        wanted = min(COPY_S / range_s, MAX_COPY_RANGES, left / self._allowed)
        for_digest = min(self._digest_s / DIGEST_SHARE / range_s, left / self._allowed)
        return max(1, round(max(wanted, for_digest)))


# -- forks ----------------------------------------------------------------------------------------------
#
# One forked copy of a task's process, which reduces some ranges into a temporary file.
#
# The file is a sequence of pickles: one for each list of pairs, then the counters and the
# status.  What the reducer prints goes to a second file.  Only the task's process reads them, and only after
# the copy has exited with code 0.
#
# Copies stay in the task's process group, so they end with it.

# Above this size a list of pairs may repeat one large value, which its reader should hold only once.
LARGE_CHUNK_BYTES = 4 << 20


class RangeFork:
    """Forks a copy that reduces the ranges from `start` up to `stop`.

    Attributes:
        ending: This descriptor becomes readable when the copy exits.
        exit_code: It is None while the copy runs, and negative if a signal has ended it.
        range_s: The copy took this long for a range, on average.

    Raises:
        OSError: there is no room for another process or descriptor.
    """

    def __init__(self, ranges: Ranges, start: int, stop: int, state: State, prefix: str) -> None:
        self._start = start
        self.stop = stop
        self._pairs_path = f"{prefix}.{start}.pairs"
        self._printed_path = f"{prefix}.{start}.printed"
        self.exit_code: int | None = None
        self.range_s = self._cpu_s = 0.0
        self._began_at = monotonic()
        self._random_state = random.getstate()
        flush_streams()  # or the copy would print the buffered text again
        self.ending, held = os.pipe()
        try:
            # The script's filters may show Python's warning about threads, on which a user cannot act.
            with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
                self.pid = os.fork()
            if self.pid == 0:
                self._be_the_copy(ranges, state)
        except OSError:
            os.close(self.ending)
            raise
        finally:
            os.close(held)
        os.set_blocking(self.ending, False)

    @property
    def is_running(self) -> bool:
        """Whether it was still running at the last `poll`."""
        return self.exit_code is None

    def poll(self) -> None:
        """Notice if the running copy has exited; end it if it prints more than a task may."""
        try:
            os.read(self.ending, 1)
        except BlockingIOError:
            with suppress(FileNotFoundError):
                if os.path.getsize(self._printed_path) > MAX_TASK_OUTPUT_BYTES:
                    os.kill(self.pid, signal.SIGKILL)
            return
        self._reap()
        if self.exit_code == -signal.Signals[STACK_SIGNAL]:
            # The task's time is over, and the copy has written the stack of the user's code.
            self._print()
            end_as(-signal.SIGKILL)

    def failure(self) -> str:
        """Return why the results of the exited copy cannot be used, "" if they can."""
        return REASONS.get(self.exit_code, REASONS[FAILED]) if self.exit_code else ""

    def results(self) -> Iterator[list[Pair]]:
        """Yield its pairs, and repeat in this process what it printed, counted and gave as its status."""
        self._print()
        with open(self._pairs_path, "rb") as file:
            while True:
                record = opened(file)
                if isinstance(record, dict):  # the summary ends the pairs
                    break
                yield record if isinstance(record, list) else _from_columns(*record)
        task.counters.update(record["counters"])
        add_from_copy(record["stacks"])
        if record["status"] is not None:
            task.status(record["status"])

    def close(self) -> float:
        """End it and remove its files; returns its processor time in seconds."""
        if self.is_running:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)
            self._reap()
        discard(self._pairs_path, self._printed_path)
        return self._cpu_s

    def _reap(self) -> None:
        os.close(self.ending)
        self.exit_code = FAILED
        with suppress(ChildProcessError):  # user code ignores SIGCHLD, so the exit code is lost
            _, status, usage = os.wait4(self.pid, 0)
            self.exit_code = os.waitstatus_to_exitcode(status)
            self._cpu_s = usage.ru_utime + usage.ru_stime
        self.range_s = (monotonic() - self._began_at) / (self.stop - self._start)

    def _print(self) -> None:
        flush_streams()
        with suppress(OSError), open(self._printed_path, "rb") as file, open(1, "wb", closefd=False) as out:
            while block := file.read(1 << 16):
                out.write(block)

    def _be_the_copy(self, ranges: Ranges, state: State) -> NoReturn:
        code = FAILED
        try:
            gc.freeze()  # a collection would write to all shared pages, and run the original's finalizers
            faulthandler.disable()  # the task's process repeats a crash, and reports it
            random.setstate(self._random_state)  # a fork seeds it anew
            sys.dont_write_bytecode = True
            printed = os.open(self._printed_path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
            os.dup2(printed, 1)
            os.dup2(printed, 2)
            with open(self._pairs_path, "wb") as file:
                stacks = sample_copy()
                guards = Guards()
                for chunk in ranges.reduce(self._start, self.stop):
                    file.write(_packed(chunk))
                last = {"counters": guards.counted(), "status": guards.status, "stacks": stacks()}
                pickle.dump(last, file)
            flush_streams()
            code = 0 if state.is_unchanged() else CHANGED_STATE
        finally:
            os._exit(code)


class _PlainPickler(pickle.Pickler):
    """Pickles built-in types only: other classes may come back from a pickle with other contents."""

    def reducer_override(self, _value: Any) -> NoReturn:
        """Refuse a value that pickle has no opcode for."""
        raise pickle.PicklingError


def _packed(pairs: list[Pair]) -> bytes:
    stream = BytesIO()
    pickler = _PlainPickler(stream, protocol=5)
    pickler.fast = True  # no memo: checked pairs have no cycles
    try:
        pickler.dump(pairs)
    except pickle.PicklingError:
        return pickle.dumps(tuple(pack_column(list(column)) for column in zip(*pairs, strict=True)))
    return stream.getvalue() if stream.tell() < LARGE_CHUNK_BYTES else pickle.dumps(pairs, protocol=5)


def _from_columns(keys: tuple[int, bytes], values: tuple[int, bytes]) -> list[Pair]:
    return list(zip(unpack_column(*keys), unpack_column(*values), strict=True))
