"""Waits for an item of a `SimpleQueue`, for a limited time.

Its own `get(timeout=…)` can wait for ever in CPython 3.11. If the last item was taken without a wait,
the queue's lock is free, and is acquired at once. If the time is over by then, the rest is negative, which
the lock takes for "no limit". A `get` that does not wait holds the lock afterwards.

Shell: waits.
"""

from __future__ import annotations

from queue import Empty, SimpleQueue
from typing import TypeVar

T = TypeVar("T")


def next_within(queue: SimpleQueue[T], timeout_s: float | None) -> T:
    """Return the next item of a queue that only this thread reads, or raise `Empty` after so long."""
    try:
        return queue.get_nowait()
    except Empty:
        pass
    return queue.get(timeout=timeout_s)
