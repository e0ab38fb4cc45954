"""Decides whether a failed call should be retried on another peer.

A call that has run out of memory is repeated only where it gets more, so on equal peers it runs once. One
whose initializer or arguments have failed to load has not run, so any other peer may try. So may any after
one of the `mapreduce.tasks.attempts.machine_errors`.

Shell: opens pickles.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

from mapreduce.extensions.calls.call_mapper import BROKEN, DOUBTFUL, MACHINE_ERROR, NOT_LOADED, OUT_OF_MEMORY
from mapreduce.extensions.calls.direct.sites import Doubted, Ended, Event, Outcomes
from mapreduce.packing.user_code.pickles import opened
from mapreduce.system.plain_text import size_text

_FAILED_STEP = {BROKEN: "its initializer", NOT_LOADED: "loading it", MACHINE_ERROR: "it"}
_OUR_CLASS = re.compile(r"^mapreduce\.[\w.]+: ")  # its message says all


def with_doubt(events: list[Event], site: int, host: str, limits_bytes: Mapping[int, int]) -> list[Event]:
    """Return the events of a batch's last report, ending with `Doubted` if its last outcome is in doubt.

    Args:
        site, host: The batch has run there.
        limits_bytes: It has the memory of a worker, for each site.
    """
    last = events[0]
    if not isinstance(last, Outcomes) or last.outcomes[-1].kind not in DOUBTFUL:
        return events
    *certain, outcome = last.outcomes
    if outcome.kind == OUT_OF_MEMORY:
        limit_bytes = limits_bytes.get(site, 0)
        no_better = frozenset(other for other in limits_bytes if limits_bytes[other] <= limit_bytes)
        reason = f"it raised MemoryError on peer {host}, whose limit is {size_text(limit_bytes)} (--memory)"
    else:
        no_better = frozenset({site})
        _, traceback = opened(outcome.value)
        error = _OUR_CLASS.sub("", traceback.rstrip().splitlines()[-1])
        reason = f"{_FAILED_STEP[outcome.kind]} failed on peer {host}: {error}"
    if no_better.issuperset(limits_bytes):
        return events
    doubt = Doubted(last.batch, last.first_index + len(certain), outcome, reason, no_better)
    others = [event for event in events[1:] if not isinstance(event, Ended)]
    return [replace(last, outcomes=certain), *others, doubt]
