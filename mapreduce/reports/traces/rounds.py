"""Repeats work in a background thread without running the user's finalizers there.

The garbage collector runs in whichever thread allocates past its threshold. A finalizer may need the thread
that made its object, as an SQLite connection does. So automatic collection pauses during each round, and
nothing is allocated between rounds. The pause raises the threshold: user code and the engine switch the
collector with `gc.disable`, and a round that restored that switch could undo theirs.

User code may save the threshold during a round and restore it later. The raised one is a number that nobody
would choose, so the next round recognises it and ends that pause too.

Shell: waits, and sets the collector's threshold.
"""

from __future__ import annotations

import _thread
import gc
from collections.abc import Callable

in_round = _thread.RLock()  # type: ignore[attr-defined,unused-ignore]
"""Held during a round of any thread."""

_RAISED = 10_000_019
_PAUSED = (_RAISED,)
_usual = [gc.get_threshold()[0]]  # before the latest pause


def repeat(work: Callable[[], float], first_pause_s: float, stopping: _thread.LockType) -> None:
    """Call `work`, which returns the seconds until its next call, until `stopping` is released."""
    # A `with` statement and the arguments of a call would be allocated outside the pause.
    wait = stopping.acquire
    enter = in_round.acquire
    leave = in_round.release
    waiting = (True, first_pause_s)
    while not wait(*waiting):
        enter()
        try:
            if 0 < (threshold := gc.get_threshold()[0]) < _RAISED:
                _usual[0] = threshold
                gc.set_threshold(*_PAUSED)
            try:
                waiting = (True, work())
            finally:
                if gc.get_threshold()[0] == _RAISED:  # else user code has set another
                    gc.set_threshold(_usual[0])
        finally:
            leave()
