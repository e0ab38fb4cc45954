"""Where a worker's encoded log records go. Whatever runs the worker connects a transport here.

It is apart from `loggers`, so that a worker whose job does not log need not import `logging`.

Shell: asks for the id of this process.
"""

from __future__ import annotations

import os
from collections.abc import Callable

Send = Callable[[bytes], None]

# By process id: a process that user code forks must not write to the worker's connection.
_outlets: dict[int, Send] = {}


def connect(send: Send) -> None:
    """Pass this process's records to `send`, which any thread may call."""
    _outlets[os.getpid()] = send


def connected() -> Send | None:
    """Return this process's outlet, if it has one."""
    return _outlets.get(os.getpid())
