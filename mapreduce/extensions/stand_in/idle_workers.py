"""Keeps the standard workers of a `Pool` that has never given them a task from outlasting the script.

Idle workers take turns at the lock of the task queue. One that Ctrl-C or a kill ends at that moment never
frees it. The standard `terminate` then waits for the lock for ever, and after `close` the other workers do.
A standard pool's workers are seldom idle, but those of a pool on the ring always are.

So they get no successors. A SIGTERM to the whole group, as from `timeout`, ends them at once, while the
script first cancels its work. Successors would miss that signal, wait for the lost lock, and keep the
script's output open. The thread that forks them could also take a Ctrl-C from the main thread.

Shell: changes a class, sleeps, and waits for a lock.
"""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any, Protocol

LOST_AFTER_S = 5.0
POLL_S = 0.05
# These are attributes of the task queue, since the pool's finalizer and threads do not get the pool.
_IS_IDLE = "_ringreduce_is_idle"
_CHOICE = "_ringreduce_choice"


class Choice(Protocol):
    """Where a pool's calls run. Before its first call, all answers are false."""

    def is_deciding(self) -> bool:
        """Return whether the first call is finding that out."""

    def runs_here(self) -> bool:
        """Return whether the standard workers get the calls."""

    def runs_on_ring(self) -> bool:
        """Return whether the standard workers stay idle, unless the pool falls back."""


def adapt(kind: Any) -> None:
    """Replace no idle worker, and let `terminate` skip the lock, which it needs only for a full queue."""
    empty_queue = kind._help_stuff_finish
    replace_workers = kind._maintain_pool

    def help_stuff_finish(queue: Any, *more: Any) -> None:
        if not getattr(queue, _IS_IDLE, bool)():
            empty_queue(queue, *more)

    def maintain_pool(*arguments: Any) -> None:
        _context, _process_class, _count, workers, queue, *_ = arguments
        choice: Choice | None = getattr(queue, _CHOICE, None)
        if choice is not None and choice.is_deciding():
            time.sleep(POLL_S)  # the pool's thread comes back as long as a dead worker is in its list
        elif choice is not None and choice.runs_on_ring():
            kind._join_exited_workers(workers)
        else:
            replace_workers(*arguments)

    kind._help_stuff_finish = staticmethod(help_stuff_finish)
    kind._maintain_pool = staticmethod(maintain_pool)


def watch(pool: Any, choice: Choice) -> None:
    """Tell a new pool's thread and finalizer how to find out whether its workers have had tasks."""
    unfinished = pool._cache
    setattr(pool._inqueue, _IS_IDLE, lambda: choice.runs_on_ring() or not (choice.runs_here() or unfinished))
    setattr(pool._inqueue, _CHOICE, choice)


def free_lost_lock(pool: Any) -> None:
    """After `close`, a living worker holds the lock only while it reads the word to exit."""
    lock = pool._inqueue._rlock
    while any(worker.is_alive() for worker in pool._pool):
        was_free = lock.acquire(timeout=LOST_AFTER_S)
        with suppress(ValueError):  # a slow holder has just freed it
            lock.release()
        if was_free:
            return
