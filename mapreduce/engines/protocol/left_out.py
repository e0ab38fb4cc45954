"""The bad records that a job on peers has skipped, as readable lines: location, tab, reason.

The lines travel with their attempt's report into the job's record, where each winner's lines count once, like
its counters. The record must fit in one message, so only the first lines are stored. They are ordered by
stage and task, not by commit time, so the list is deterministic.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import accumulate, takewhile

from mapreduce.engines.protocol.outcome import LeftOut

MAX_LISTED_BYTES = 64 << 10
MAX_LINE_CHARS = 1_000
_BASE_BYTES = 16  # so that there are at most 4,096 lines, as many as a field holds


def bounded(lines: Iterable[str]) -> tuple[str, ...]:
    """Return as many of an attempt's first lines as fit, with lone surrogates escaped."""
    plain = [line[:MAX_LINE_CHARS].encode("utf-8", "backslashreplace").decode() for line in lines]
    plain = [line[:MAX_LINE_CHARS] for line in plain]
    return tuple(plain[: _room(plain)])


def merged(
    before: Sequence[LeftOut], stage: int, commits: Iterable[tuple[int, Sequence[str]]]
) -> tuple[LeftOut, ...]:
    """Return the list with the lines of new winners in it.

    Args:
        commits: Each item holds the task and the lines of one new winner of `stage`.
    """
    new = [LeftOut(stage=stage, task=task, line=line) for task, lines in commits for line in lines]
    if not new:
        return tuple(before)
    # Sorting is stable: the lines of a task stay in their order.
    rows = sorted([*before, *new], key=lambda row: (row.stage, row.task))
    return tuple(rows[: _room([row.line for row in rows])])


def _room(lines: Sequence[str]) -> int:
    """How many of the lines fit."""
    sizes = accumulate(_BASE_BYTES + len(line.encode()) for line in lines)
    return sum(1 for _ in takewhile(lambda size: size <= MAX_LISTED_BYTES, sizes))
