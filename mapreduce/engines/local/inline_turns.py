"""Lets the inline jobs of several threads run one after another.

They share `ringreduce.task`, the variables of `env=` and the sampler. So at the same time, each would see the
other's parameters and add to its counters.

A task may itself wait for an inline job in another thread. So while the owner of the turn waits for threads,
those take turns one level down. Nothing shows for which thread it waits, hence the warning.

Shell: waits for other threads.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from mapreduce.frames import current_frames

LOOK_EVERY_S = 1.0


class _Turn:
    def __init__(self) -> None:
        self.lock = threading.RLock()  # a task may run an inline job itself
        self.owner = 0

    def waits_for_threads(self) -> bool:
        frame = current_frames().get(self.owner)
        return frame is not None and frame.f_globals is vars(threading)


_turns: dict[int, _Turn] = {}  # by level
os.register_at_fork(after_in_child=_turns.clear)  # a fork lacks the threads that would end them


@contextmanager
def inline_turn(tell: Callable[[str], None]) -> Iterator[None]:
    """Wait until no other thread runs an inline job, and keep them waiting until the block ends."""
    level = 0
    has_told = False
    while not (turn := _turns.setdefault(level, _Turn())).lock.acquire(timeout=LOOK_EVERY_S):
        if turn.waits_for_threads():
            level += 1
            tell(
                "warning: this inline job runs inside that of another thread; unless that one waits for it, "
                "they may mix their parameters and counters, so drop inline=True"
            )
        elif not has_told:
            has_told = True
            tell("waiting for the inline job of another thread; without inline=True, jobs run side by side")
    try:
        turn.owner = threading.get_ident()
        yield
    finally:
        turn.lock.release()
