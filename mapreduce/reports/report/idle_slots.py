"""Says why a stage leaves most slots idle, which its attempts know, or that it has too few slots."""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.reports.traces.live import Live
from mapreduce.system.plain_text import counted


def why_idle(kind: str, step: str, lives: Sequence[Live], *, idle: int, slots: int) -> str:
    """Return the warning for a stage with these running attempts, or "" if there is none to give."""
    why = next((live.why_whole for live in lives if live.why_whole), "")
    idle -= sum(live.extra_cores for live in lives)
    if not why or idle <= 0 or 2 * idle < slots:
        return ""
    return (
        f"{idle:,} of {slots:,} slots are idle, as the {kind} tasks of step {step!r} cannot be divided: {why}"
    )


def few_slots_warning(limit: int, slots: int, remedy: str) -> str:
    """Say that so many slots cannot reach a limit; "" if they can, or if there are none yet."""
    if not 0 < slots < limit:
        return ""
    return (
        f"concurrency={limit} needs a slot for each call, and the job has {counted(slots, 'slot')}; "
        f"if the calls mostly wait, give a dataset's function threads=True{remedy and ', or '}{remedy}"
    )
