"""Runs the reading, writing, checksums and compression of transfers and checks beside the peer's loop.

Theory
------
The loop hands a *step* to a thread, and looks at its result in a later turn. A step is a few long calls that
release the interpreter lock. It uses its own file and bytes, never the store's index or a socket. So the loop
still makes every decision, and needs no lock.

    loop --- run(work) ---> a queue for each thread ---> work() ---> Step.is_over ---> wake() ---> loop

- **Order.** A step that must follow an unfinished one goes to the same thread.
- **Small work stays in the loop.** Below `LEAST_BYTES`, a handover costs more than the work.
- **Memory is bounded.** Waiting steps hold at most `MAX_HELD_BYTES`. Beyond that, the loop waits until enough
  of them have ended. A slow disk thus slows its senders down.
- **A step is never interrupted.** To cancel it, drop its result. `close` waits for all steps.

`NO_THREADS` runs each step within the call. So does a peer that cannot start a thread.

This module starts threads.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from typing import Any, Final, Generic, TypeVar

MAX_THREADS: Final = 4  # together faster than libzmq encrypts
LEAST_BYTES: Final = 128 << 10
MAX_HELD_BYTES: Final = 6 << 20

ResultT = TypeVar("ResultT")


class Step(Generic[ResultT]):
    """One piece of work. Once it `is_over`, it has a `result`."""

    __slots__ = ("_error", "_result", "_work", "is_over", "thread")

    def __init__(self, work: Callable[[], ResultT]) -> None:
        self._work = work
        self._error: Exception | None = None
        self.is_over = False
        self.thread: _Thread | None = None

    def perform(self) -> None:
        """Do the work, and free the bytes that it was given."""
        try:
            self._result = self._work()
        except Exception as error:
            self._error = error
        del self._work
        self.is_over = True

    def result(self) -> ResultT:
        """Return what the work returned, or raise what it raised."""
        if self._error is not None:
            raise self._error
        return self._result


class _Thread:
    """A thread and its queue of (step, held bytes, whether it wakes the loop)."""

    def __init__(self, free: Callable[[int], None], wake: Callable[[], None]) -> None:
        self._free = free
        self._wake = wake
        self._waiting: queue.SimpleQueue[tuple[Step[Any], int, bool] | None] = queue.SimpleQueue()
        self._begun = 0
        self._ended = 0  # only the thread writes it
        self._thread = threading.Thread(target=self._run, name="transfers", daemon=True)
        self._thread.start()

    def pending(self) -> int:
        return self._begun - self._ended

    def add(self, step: Step[Any], held_bytes: int, wakes: bool) -> None:
        self._begun += 1
        self._waiting.put((step, held_bytes, wakes))

    def close(self) -> None:
        self._waiting.put(None)
        self._thread.join()

    def _run(self) -> None:
        for step, held_bytes, wakes in iter(self._waiting.get, None):
            step.perform()
            del step  # an idle thread must not keep a chunk
            self._ended += 1
            if held_bytes:
                self._free(held_bytes)
            if wakes:
                self._wake()


class IoThreads:
    """The threads of one peer, which start when they are needed. Only its loop calls the methods.

    Args:
        wake: It ends the loop's wait, and is called in a thread.
    """

    def __init__(self, wake: Callable[[], None], max_threads: int = MAX_THREADS) -> None:
        self._wake = wake
        self._max_threads = max_threads
        self._threads: list[_Thread] = []
        self._held_bytes = 0  # includes those in `_freed`
        self._freed: queue.SimpleQueue[int] = queue.SimpleQueue()

    def run(
        self,
        work: Callable[[], ResultT],
        size_bytes: int,
        *,
        after: Step[Any] | None = None,
        is_held: bool = False,
        wakes: bool = True,
    ) -> Step[ResultT]:
        """Begin work on so many bytes. The step may be over on return, and then wakes nobody.

        Args:
            after: The work begins when this step is over.
            is_held: The bytes count against `MAX_HELD_BYTES`, because the caller does not bound them.
            wakes: The loop takes a turn when the step is over.
        """
        step = Step(work)
        if after is not None and not after.is_over:
            step.thread = after.thread
        elif size_bytes >= LEAST_BYTES:
            step.thread = self._least_busy()
        if step.thread is None:
            step.perform()
            return step
        held_bytes = max(size_bytes, LEAST_BYTES) if is_held else 0  # which bounds the number of steps too
        step.thread.add(step, held_bytes, wakes)
        self._held_bytes += held_bytes
        while self._held_bytes > MAX_HELD_BYTES:
            self._held_bytes -= self._freed.get()
        return step

    def awaiting(self, work: Callable[[], ResultT]) -> Generator[bool, None, ResultT]:
        """Do work in a thread however small it is, and return its result. Yield False until then."""
        step = self.run(work, LEAST_BYTES)
        while not step.is_over:
            yield False
        return step.result()

    def exhaust(self, items: Iterator[object], size_bytes: int) -> Iterator[bool]:
        """Advance an iterator that reads `size_bytes` in all, one step for each item. Its errors are raised.

        Yields:
            True after each item, and False while its step is under way.
        """
        end = object()
        while True:
            step = self.run(lambda: next(items, end), size_bytes)
            while not step.is_over:
                yield False
            if step.result() is end:
                return
            yield True

    def close(self) -> None:
        """Finish all steps, and end the threads."""
        while self._threads:
            self._threads.pop().close()

    def _least_busy(self) -> _Thread | None:
        if len(self._threads) < self._max_threads and all(map(_Thread.pending, self._threads)):
            with suppress(RuntimeError):  # the system has no thread left
                self._threads.append(_Thread(self._freed.put, self._wake))
        return min(self._threads, key=_Thread.pending, default=None)


NO_THREADS: Final = IoThreads(lambda: None, max_threads=0)
