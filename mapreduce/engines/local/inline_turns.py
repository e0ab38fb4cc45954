"""Lets the inline jobs of several threads run one after another.

They share `ringreduce.task`, the variables of `env=` and the sampler. So at the same time, each would see the
other's parameters and add to its counters.

Shell: waits for other threads.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

__all__ = ["inline_turn"]

SILENT_WAIT_S = 5.0

_turn = threading.RLock()  # a task may run an inline job itself


@contextmanager
def inline_turn(tell: Callable[[str], None]) -> Iterator[None]:
    """Wait until no other thread runs an inline job, and keep them waiting until the block ends."""
    turn = _turn
    if not turn.acquire(timeout=SILENT_WAIT_S):
        tell("waiting for the inline job of another thread; without inline=True, jobs run side by side")
        turn.acquire()
    try:
        yield
    finally:
        turn.release()


def _forget_other_threads() -> None:
    global _turn  # noqa: PLW0603 - a fork lacks the thread that would release it
    _turn = threading.RLock()


os.register_at_fork(after_in_child=_forget_other_threads)
