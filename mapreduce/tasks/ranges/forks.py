"""One forked copy of a task's process, which reduces some ranges into a temporary file.

The file is a sequence of pickles: one for each list of pairs, then the counters and the
status.  What the reducer prints goes to a second file.  Only the task's process reads them, and only after
the copy has exited with code 0.

Copies stay in the task's process group, so they end with it.

Shell: forks, writes and reads files.
"""

from __future__ import annotations

import faulthandler
import gc
import os
import pickle
import random
import signal
import sys
import warnings
from collections.abc import Iterator
from contextlib import suppress
from io import BytesIO
from time import monotonic
from typing import Any, NoReturn

from mapreduce.context import task
from mapreduce.job import Pair
from mapreduce.packing.user_code.pickles import opened
from mapreduce.records.values.columns import pack_column, unpack_column
from mapreduce.reports.traces.sampler import add_from_copy, sample_copy
from mapreduce.system.whole_files import discard
from mapreduce.tasks.child.fresh_globals import end_as, flush_streams
from mapreduce.tasks.common.orders import STACK_SIGNAL
from mapreduce.tasks.parent.child_output import MAX_TASK_OUTPUT_BYTES
from mapreduce.tasks.ranges.guards import CHANGED_STATE, FAILED, REASONS, Guards
from mapreduce.tasks.ranges.reducing import Ranges
from mapreduce.tasks.ranges.state import State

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
