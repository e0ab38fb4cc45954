"""Decides which lines about progress and idle slots an executor shows, for all kinds of sites.

Shell: asks whether stderr is a terminal.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from mapreduce.system.warning_lines import DelayLine

WORKERS_STAY = "warning: these calls run as jobs, which do not replace a worker after a number of calls"

_mentioned: list[int] = []  # the limit; a loop may make a pool in each round, each with another number


def mention_idle_slots(tell: Callable[[str], None], remedy: str, max_workers: int, slots: int) -> None:
    """Say once that a pool's own limit makes its calls wait."""
    if max_workers < slots and not _mentioned:
        _mentioned.append(max_workers)
        tell(f"calls wait, as the pool is limited to {max_workers} of the ring's {slots} slots; {remedy}")


def is_hidden_progress(text: str) -> bool:
    """Whether a line only tells how far a submission is, and would clutter a log."""
    return isinstance(text, DelayLine) and not os.isatty(2)
