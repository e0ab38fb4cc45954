"""Lets one job at a time check and replace the folders of a local table. A lock ends with its process.

Shell: locks directories.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from mapreduce.records.inputs.value_folders import outputs_around
from mapreduce.records.outputs.directory_locks import hidden_prefix, lock_file, locked

# Then the job goes on without it: its own caller may hold the lock, as in `flock table/ python job.py`.
WAIT_S = 30.0
_POLL_S = 0.02


def outermost(place: str) -> str:
    """Return the path of the table of which this is a folder, or else the path itself."""
    return min([place, *outputs_around(place)], key=len)


@contextmanager
def table_lock(place: str) -> Iterator[None]:
    """Hold the lock of the table around a path, if its file system has locks."""
    table = outermost(place)
    for _ in range(int(WAIT_S / _POLL_S)):
        try:
            lock = _taken(table)
        except BlockingIOError:
            time.sleep(_POLL_S)
            continue
        with lock:
            yield
        return
    yield


def _taken(table: str) -> ExitStack:
    """Take those halves of the lock that can be had here, or raise `BlockingIOError`."""
    parent, name = os.path.split(table)
    beside = os.path.join(parent, f"{hidden_prefix(name)}lock")
    with ExitStack() as stack:
        for half in (locked(table, fcntl.LOCK_NB), lock_file(beside, fcntl.LOCK_NB)):
            try:
                stack.enter_context(half)
            except BlockingIOError:
                raise
            except OSError:  # the table is new, its parent is read-only, or there are no locks
                continue
        return stack.pop_all()
