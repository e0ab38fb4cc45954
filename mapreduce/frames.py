"""Reads the running frames of other threads, without a deadlock or a crash.

Python 3.11 may collect garbage whenever it allocates an object, which is unsafe in these cases:

- `sys._current_frames` holds the lock of the list of threads. Freeing a `threading.local` needs that lock
  too, so the process would hang for good.
- `f_back` and `f_locals` hold a pointer into the other thread's stack. A finalizer may let that thread run
  and return, and Python would then write to freed memory.

So the collector is off during these reads. Later Pythons collect only between bytecodes.

Python code can still run during a read, in two cases. An audit hook sees `sys._current_frames`, and a
`gc.disable` of another thread in that moment is undone. A repeated `f_locals` frees the values that the frame
has replaced since, which can crash if one has a finalizer. So do not read the locals of the user's frames.

Shell: looks at the threads of this process.
"""

from __future__ import annotations

import gc
import operator
import sys
from collections.abc import Callable, Mapping
from functools import partial
from types import FrameType
from typing import Any, TypeVar, cast

_T = TypeVar("_T")


def current_frames() -> dict[int, FrameType]:
    """Return the innermost frame of each thread, by the thread's identifier."""
    return _without_collection(sys._current_frames)


def caller_of(frame: FrameType) -> FrameType | None:
    """Return `f_back` of a frame that another thread may be running."""
    return cast("FrameType | None", _without_collection(partial(getattr, frame, "f_back")))


def locals_of(frame: FrameType) -> Mapping[str, Any]:
    """Return `f_locals` of a frame that another thread may be running."""
    return cast("Mapping[str, Any]", _without_collection(partial(getattr, frame, "f_locals")))


def _without_collection(read: Callable[[], _T]) -> _T:
    """Call `read`, which must not be written in Python."""
    if sys.version_info >= (3, 12):
        return read()
    results: list[object] = []
    try:
        # `map` runs no bytecode between these, so no other thread gets a turn to enable the collector.
        results += map(operator.call, (gc.isenabled, gc.disable, read))
    finally:  # a task at its memory limit may fail the read, and go on
        was_enabled = results and results[0]
        if was_enabled:
            gc.enable()
    # The list must not keep the result, which may hold this very frame.
    return cast("_T", results.pop())
