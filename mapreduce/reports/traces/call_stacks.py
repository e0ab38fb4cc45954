"""The stacks of calls that run in other threads or on an event loop, while the sampled thread waits for them.

Shell: reads the stacks of other threads.
"""

from __future__ import annotations

import sys
from _thread import get_ident
from types import CoroutineType, FrameType
from typing import Any

from mapreduce.reports.traces.stack_readers import MAX_WALKED, CodeLocation, location_of, walk

MAX_CALLS = 16  # that are read at a time

running_calls: dict[object, Any] = {}
"""Each call's thread id or coroutine, the oldest first. Whoever runs a call enters and removes it."""


def call_stacks() -> list[list[CodeLocation]]:
    """Return the stacks of some running calls, innermost first. Collection must be paused."""
    calls = list(running_calls.values())
    threads = sys._current_frames() if calls else {}
    # Our own frame would close a cycle, and keep the variables of all calls until the next collection.
    threads.pop(get_ident(), None)
    chosen = calls[:: 1 + len(calls) // MAX_CALLS]
    return [walk(threads.get(one)) if isinstance(one, int) else _awaiting(one) for one in chosen]


def _awaiting(awaitable: object) -> list[CodeLocation]:
    frames: list[FrameType] = []
    while isinstance(awaitable, CoroutineType) and awaitable.cr_frame and len(frames) < MAX_WALKED:
        frames.append(awaitable.cr_frame)
        awaitable = awaitable.cr_await
    return list(map(location_of, reversed(frames)))
