"""Reads the small files in which Linux describes this process and thread.

A task reads them about seven times. Opening one costs several times as much as reading it, and in a worker
the listeners to user code hear each `open` too. So a worker keeps them open for its main thread.

Shell: reads /proc.
"""

from __future__ import annotations

import os
from contextlib import suppress
from threading import get_native_id

MEMORY = "/proc/self/statm"
SCHEDULING = "/proc/thread-self/schedstat"
MAX_BYTES = 256

# By thread id and path. Another thread, or a fork, would read the figures of the thread that opened it.
_descriptors: dict[tuple[int, str], int] = {}


def keep_figures_open() -> None:
    """Make this thread's readings cheap for two descriptors: for processes that only run tasks."""
    for path in (MEMORY, SCHEDULING):
        with suppress(OSError):
            _descriptors[get_native_id(), path] = os.open(path, os.O_RDONLY)


def figures_in(path: str, thread_id: int = 0) -> list[int]:
    """Return the numbers in one of these files; none if the system does not tell them.

    With a `thread_id` they are those of that thread, and known only if it keeps them open.
    """
    try:
        if (descriptor := _descriptors.get((thread_id or get_native_id(), path))) is not None:
            return list(map(int, os.pread(descriptor, MAX_BYTES, 0).split()))
        if thread_id:
            return []
        with open(path, "rb", buffering=0) as file:
            return list(map(int, file.read(MAX_BYTES).split()))
    except (OSError, ValueError):
        return []


def resident_bytes() -> int:
    """Return how much memory this process holds, 0 where the system does not tell."""
    figures = figures_in(MEMORY)
    return figures[1] * os.sysconf("SC_PAGESIZE") if len(figures) > 1 else 0
