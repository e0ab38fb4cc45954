"""Samples the stack of the thread that runs tasks, and reports on the running task twice a second.

Theory of operation
-------------------
Two threads do it.  One reads the stack about 25 times a second (`mapreduce.reports.traces.stack_readers`).
The other turns the samples into `StackTimes` and reports.  They serve all tasks of a process, so tasks that
are shorter than a pause are sampled in proportion too.  The time that a task waits for calls in
threads or on an event loop goes to the stacks that those have at the report, in equal parts.

User code must not notice them.  They use no signal and no timer, and block all signals, so no system call is
interrupted and no signal is taken from the user's threads.  `threading` does not list them.  They open no
file, and start no garbage collection (`mapreduce.reports.traces.rounds`).  An error in them costs a report,
never the task.

A fork waits until no report is being made.  So its copy inherits no lock that these threads hold, and
`own_threads` need not prevent a fork.  A copy has no sampling threads until it begins a task itself.

Shell: starts threads, reads /proc and the environment.
"""

from __future__ import annotations

import _thread
import os
import resource
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import cache, partial
from time import monotonic, process_time

from mapreduce.reports.traces.call_stacks import call_stacks
from mapreduce.reports.traces.rounds import in_round, repeat
from mapreduce.reports.traces.stack_parts import stack_of
from mapreduce.reports.traces.stack_readers import reader_of_this_thread
from mapreduce.reports.traces.stack_times import Stack, StackTimes

SWITCH = "RINGREDUCE_SAMPLING"
REPORT_INTERVAL_S = 0.5
STACK_BYTES = 512 << 10  # of each thread; it counts towards the task's memory limit
_ALL_SIGNALS = (*range(1, 32), *range(getattr(signal, "SIGRTMIN", signal.NSIG), signal.NSIG))
_WITHOUT_LINE: Stack = ("user", ())
_OFF = frozenset({"0", "false", "f", "no", "n", "off"})

_samplers: dict[int, Sampler] = {}  # by process id: a fork inherits its parent's


def sampler() -> Sampler | None:
    """Return this process's sampler, which watches the first thread that asks; None if there can be none."""
    pid = os.getpid()
    if pid not in _samplers and os.environ.get(SWITCH, "").strip().lower() not in _OFF:
        _guard_forks()
        _samplers[pid] = Sampler()
    found = _samplers.get(pid)
    return found if found is not None and found.is_running else None


def stop_sampler() -> None:
    """End this process's sampling threads, if it has any."""
    if (found := _samplers.pop(os.getpid(), None)) is not None:
        found.stop()


def sample_copy() -> Callable[[], bytes]:
    """Sample this forked copy if its original is sampled; the result ends that, and returns the stacks."""
    if not _samplers or (found := sampler()) is None:
        return bytes
    found.begin()
    return found.end


def own_threads() -> list[str]:
    """Return the ids of the sampling threads, as /proc names them."""
    found = _samplers.get(os.getpid())
    return [] if found is None else found.thread_ids


def add_from_copy(stacks: bytes) -> None:
    """Count what a forked copy has sampled as time of the running task."""
    if stacks and (found := _samplers.get(os.getpid())) is not None:
        with in_round:
            found.stacks.add_packed(stacks)


@cache  # once, because the hooks cannot be removed
def _guard_forks() -> None:
    release = in_round.release
    os.register_at_fork(before=in_round.acquire, after_in_parent=release, after_in_child=release)


class Sampler:
    """Watches the thread that makes it.

    Attributes:
        stacks: It holds the samples that no report has taken yet.
        is_running: It is False if the system has refused a thread.
    """

    def __init__(self) -> None:
        self.stacks = StackTimes()
        self.thread_ids: list[str] = []
        self._report: Callable[[], None] | None = None
        self._clocks = monotonic(), process_time()
        self._state = _opened("/proc/thread-self/stat")
        self._memory = _opened("/proc/self/statm")
        self._reader = reader_of_this_thread(self._state)
        self._stopping = _thread.allocate_lock()
        self._stopping.acquire()
        self._endings: list[_thread.LockType] = []
        report = partial(repeat, self._report_once, REPORT_INTERVAL_S, self._stopping)
        self.is_running = self._start(self._reader.run) and self._start(report)

    def begin(self, report: Callable[[], None] = lambda: None) -> None:
        """A task begins; another thread calls `report` now and then, which may take from `stacks`."""
        self._report = report
        self._reader.switch(is_active=True)

    def end(self) -> bytes:
        """The task has ended; return the packed stacks that no report has taken."""
        self._reader.switch(is_active=False)
        with in_round, suppress(MemoryError):
            self._report = None
            self._collect()
            return self.stacks.take()
        return b""

    def resident_bytes(self) -> int:
        """Return the memory of this process; its peak where the system tells no more."""
        try:
            return int(os.pread(self._memory, 256, 0).split()[1]) * resource.getpagesize()
        except (OSError, ValueError, IndexError):
            unit_bytes = 1 if sys.platform == "darwin" else 1024
            return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit_bytes

    def stop(self) -> None:
        """End the threads."""
        self._reader.switch(is_active=False, is_stopped=True)
        self._stopping.release()
        for ending in self._endings:
            ending.acquire()
        for descriptor in (self._state, self._memory):
            with suppress(OSError):
                os.close(descriptor)

    def _start(self, work: Callable[[], None]) -> bool:
        started = _thread.allocate_lock()
        ending = _thread.allocate_lock()

        def run() -> None:
            with ending, suppress(MemoryError):
                self.thread_ids.append(str(_thread.get_native_id()))
                started.release()
                work()

        started.acquire()
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)  # the thread inherits the mask
        stack_bytes = _thread.stack_size(STACK_BYTES)
        try:
            _thread.start_new_thread(run, ())
        except (RuntimeError, MemoryError):  # a limit on processes or memory
            return False
        finally:
            _thread.stack_size(stack_bytes)
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        self._endings.append(ending)
        return started.acquire(timeout=5.0)

    def _report_once(self) -> float:
        with suppress(Exception):  # it reads what the task is changing
            if self._report is not None:
                self._collect([one for one in map(stack_of, call_stacks()) if one and one[1]])
                self._report()
        return REPORT_INTERVAL_S

    def _collect(self, calls: Sequence[Stack] = ()) -> None:
        (then, cpu_s), self._clocks = self._clocks, (monotonic(), process_time())
        cpu_share = (self._clocks[1] - cpu_s) / max(1e-6, self._clocks[0] - then)
        for places, wall_s, busy_s in self._reader.take():
            stack = stack_of(places)
            if calls and stack == _WITHOUT_LINE:
                for call in calls:
                    self._add(call, wall_s / len(calls), cpu_share * wall_s / len(calls))
            elif stack is not None:
                self._add(stack, wall_s, busy_s)

    def _add(self, stack: Stack, wall_s: float, busy_s: float) -> None:
        waiting_s = min(wall_s, max(0.0, wall_s - busy_s))
        self.stacks.add(stack, wall_s - waiting_s, waiting_s)


def _opened(path: str) -> int:
    try:
        return os.open(path, os.O_RDONLY)
    except OSError:
        return -1
