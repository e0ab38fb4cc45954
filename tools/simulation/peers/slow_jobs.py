"""Jobs whose functions sleep and note their calls, for `divided`. Their answers depend on the rows' order."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from mapreduce import Job, Step, task

Call = tuple[str, str, str]
"""Run, function and row."""
CALLS: Counter[Call] = Counter()
"""Those that have succeeded; the story empties it."""


def disturb(_call: Call) -> None:
    """A story may replace this, to let a call fail."""


def _work(function: str, row: str) -> None:
    task.counters[function] += 1
    time.sleep(task.params["row_s"])
    if run := task.params["run"]:  # the embedded engine's has no name
        disturb((run, function, row))
        CALLS[run, function, row] += 1


def _shares(line: str) -> Iterator[tuple[str, float]]:
    _work("shares", line)
    for word in line.split():
        yield word, 1 / len(line)


def _blend(word: str, shares: Iterable[float]) -> Iterator[tuple[str, float]]:
    yield word, sum(shares)


def _total(word: str, shares: Iterable[float]) -> Iterator[tuple[str, float]]:
    yield word, sum(shares)
    _work("total", word)  # a failure comes after a result


def _root(word: str, total: float) -> Iterator[tuple[str, float]]:
    _work("root", word)
    yield word, total**0.5


def slow_jobs(**options: Any) -> dict[str, tuple[Job, int]]:
    """Return each job with its number of partitions, by name. Each step gets the `options`."""
    shares = Step(mapper=_shares, divisible=True, **options)
    totals = Step(mapper=_shares, combiner=_blend, reducer=_total, divisible=True, **options)
    roots = Step(mapper=_root, after=("totals",), divisible=True, **options)
    steps = {
        "slow-map": {"shares": shares},
        "slow-sum": {"totals": totals},
        "slow-steps": {"totals": totals, "roots": roots},
    }
    return {name: (Job(steps=own, params={"run": "", "row_s": 0.0}), 2) for name, own in steps.items()}
