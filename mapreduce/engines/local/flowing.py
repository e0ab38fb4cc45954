"""Hands a job's output parts to a reader, in order, while the job runs in a thread.

The job does not wait for the reader: its parts are on disk. A reader that stops early cancels the job.

Shell: runs a job in a thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextvars import copy_context
from functools import partial
from itertools import count, takewhile
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any

from mapreduce.system.awake_waits import wait_awake
from mapreduce.system.timed_queues import next_within

if TYPE_CHECKING:
    from mapreduce.engines.local.results import Part
    from mapreduce.reports.report.result import Result


STOP_WAIT_S = 5.0  # a job that takes longer to end, as in an outage, ends unobserved


class _Stopped(BaseException):
    """Ends a job whose reader has gone."""


class FlowingJob:
    """A running job. The constructor returns when its first part is there, or raises what the job raises.

    Args:
        run: It runs the job with the given options, and returns the result.
        on_close: It is called at the end of `close`.

    Attributes:
        future: It delivers the job's result.
    """

    def __init__(self, run: Callable[..., Result], on_close: Callable[[], None] = lambda: None) -> None:
        self._on_close = on_close
        self._parts: dict[int, Part] = {}
        self._arriving: SimpleQueue[tuple[int, Part] | None] = SimpleQueue()  # None: the job has ended
        self._is_stopped = self._has_ended = False
        pool = ThreadPoolExecutor(1, "ringreduce")
        callbacks = {"on_part": lambda *part: self._arriving.put(part), "on_progress": self._check}
        self.future = pool.submit(copy_context().run, partial(run, **callbacks))
        self.future.add_done_callback(lambda _: self._arriving.put(None))
        pool.shutdown(wait=False)
        try:
            self._wait_for(0)
        except BaseException:
            self.close()
            raise

    def __iter__(self) -> Iterator[Part]:
        return map(self._parts.pop, takewhile(self._wait_for, count()))

    def close(self) -> None:
        """Cancel the job if it still runs, and remove its parts."""
        self._is_stopped = True
        if wait([self.future], STOP_WAIT_S).done and self.future.exception() is None:
            self.future.result().close()
        self._on_close()

    def _wait_for(self, number: int) -> bool:
        while number not in self._parts and not self._has_ended:
            wait_awake(self._receive)
        if self._has_ended:
            self.future.result()
        return number in self._parts

    def _receive(self, timeout_s: float) -> bool:
        try:
            arrived = next_within(self._arriving, timeout_s)
        except Empty:
            return False
        self._has_ended = arrived is None
        if arrived is not None:
            self._parts.update([arrived])
        return True

    def _check(self, _progress: Any) -> None:
        if self._is_stopped:
            raise _Stopped
