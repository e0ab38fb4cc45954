"""Keeps the values of a job's variables out of all that its children report or print.

Shell: knows the events of child processes.
"""

from __future__ import annotations

from collections import Counter
from typing import TypeVar

from mapreduce.tasks.child_output import Printed
from mapreduce.tasks.orders import TaskDone, TaskError, TaskProgress
from mapreduce.traces.redaction import Mask

__all__ = ["masked"]

_T = TypeVar("_T")
# The engine reads the other fields of these errors: an offset, and the paths of inputs.
_TEXTS_OF = {"BlockNotHere": (), "InputNotHere": ("message",)}


def masked(event: _T, mask: Mask) -> _T:
    """Return an event of `mapreduce.tasks.pool` without the values. Fields of a wrong type stay."""
    if isinstance(event, Printed):
        return Printed(mask.text(event.text))  # type: ignore[return-value]
    if isinstance(event, tuple):  # the child has died
        return event._replace(output=mask.text(event.output))  # type: ignore[attr-defined,no-any-return]
    if isinstance(event, TaskProgress) and isinstance(event.status, str):
        event.status = mask.text(event.status)
    if isinstance(event, TaskError):
        for name in _TEXTS_OF.get(str(event.kind), ("message", "position", "traceback")):
            if isinstance(text := getattr(event, name), str):
                setattr(event, name, mask.text(text))
    if isinstance(event, TaskDone | TaskError):
        if isinstance(event.measures, bytes):
            event.measures = mask.packed(event.measures)
        if isinstance(event.left_out, list):
            event.left_out = [mask.text(line) if isinstance(line, str) else line for line in event.left_out]
    if isinstance(event, TaskDone) and isinstance(event.counters, dict):
        counters: Counter[str] = Counter()
        for name, count in event.counters.items():
            if not isinstance(name, str) or not isinstance(count, int):
                return event
            counters[mask.text(name)] += count
        event.counters = dict(counters)
    return event
