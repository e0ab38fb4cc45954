"""Tells the user of a standard pool what its number of workers has to do with calls that keep waiting.

Shell: prints.
"""

from __future__ import annotations

from collections.abc import Callable
from weakref import ref

from mapreduce.extensions.calls.call_notices import mention_idle_slots
from mapreduce.extensions.calls.intake import Calls


def explain_backlog(
    held: ref[Calls], tell: Callable[[str], None], asked: int, limit: int, slots: int
) -> bool:
    """Serve as `Backlog.on_lasting` for a pool that has `asked` for so many workers."""
    calls = held()
    if calls is None:
        return False
    if limit < slots:
        mention_idle_slots(tell, _remedy(calls, asked, slots), limit, slots)
        return False
    return True  # a peer that joins may still bring slots that stay idle


def _remedy(calls: Calls, asked: int, slots: int) -> str:
    if asked == 1:
        return f"it asks for one worker, but if its calls may run side by side, give --workers {slots}"
    if calls.counts_processes:
        return f"it tells its workers apart, but if any number will do, give --workers {slots}"
    return f"it asks for {asked} workers, which holds for each machine; to use all, give --workers {slots}"
