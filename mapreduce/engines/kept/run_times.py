"""Remembers when scripts of this machine have used a cache.

A row may hold the path to which a later step, or the script, writes its result. Compiled code might have
missed that file during the call, so its arrival would count as a change. It does not, if it was written
within such a time. To lose these times costs only calls, which the usual guard announces.

Shell: reads and writes files, and reads the clock.
"""

from __future__ import annotations

import atexit
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import blake2b
from pathlib import Path

from mapreduce.system.optional_files import names_in, read_in, state_directory

MAX_RUNS = 50  # of one cache's name


def run_times(name: str) -> tuple[tuple[int, int], ...]:
    """Return the beginning and end of each run. One that was killed counts until the next has begun."""
    folder = _folder_of(name)
    beginnings = [int(one) for one in names_in(folder) if one.isdecimal()]
    times = []
    for began_ns, next_ns in zip(beginnings, [*beginnings[1:], time.time_ns()], strict=False):
        end = read_in(folder, str(began_ns))
        times.append((began_ns, int(end) if end.isdecimal() else next_ns))
    return tuple(times)


@contextmanager
def noting_run(name: str) -> Iterator[None]:
    """Note the time from the block's beginning to the script's end; in a notebook, to the block's end."""
    folder = _folder_of(name)
    file = Path(folder, str(time.time_ns()))
    with suppress(OSError):
        os.makedirs(folder, exist_ok=True)
        for oldest in names_in(folder)[: 1 - MAX_RUNS]:
            os.remove(os.path.join(folder, oldest))
        file.touch()
    try:
        yield
    finally:
        _note_end(file)
        if "ipykernel" not in sys.modules and not hasattr(sys, "ps1"):
            atexit.register(_note_end, file)


def _note_end(file: Path) -> None:
    with suppress(OSError), open(file, "r+") as opened:  # a removed one stays removed
        opened.write(str(time.time_ns()))


def _folder_of(name: str) -> str:
    return os.path.join(state_directory(), "runs-1", blake2b(ascii(name).encode(), digest_size=8).hexdigest())
