"""Notices a function of tables whose `return` was forgotten.

None means "no rows", and programs drop groups that way. A function that can return nothing else is refused
before its rows are written or collected. For any other, tasks count the calls with and without a result, and
whoever follows the job to its end warns if no call had one.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from mapreduce.errors import JobDefinitionError

# Every release hides counters that begin so, and takes those that end in 0 for equal `layouts`.
_PREFIX = "ringreduce: layouts of results\t"
_NONE = " none 0"
_OTHER = " other 0"

_held: ContextVar[Counter[str] | None] = ContextVar("held_result_counts", default=None)


def name_of(function: Any) -> str:
    """Return what messages call a step's function."""
    function = getattr(function, "func", function)
    return str(getattr(function, "__name__", type(function).__name__))


def check_returns(function: Any, subject: str) -> None:
    """Raise `JobDefinitionError` if a function of tables can only return None."""
    from mapreduce.system.return_values import can_only_return_none  # most jobs have no such function

    if can_only_return_none(function):
        raise JobDefinitionError(
            f"{subject} can only return None, so there would be no rows; return a table, or [] if you call "
            "it only for its side effects"
        )


def count_result(counters: Counter[str], subject: str, result: object) -> None:
    """Count one call of a function of tables."""
    subject = subject.encode(errors="replace").decode()  # it may hold a file's name
    counters[f"{_PREFIX}{subject:.200}{_NONE if result is None else _OTHER}"] += 1


def none_warnings(counters: Mapping[str, int]) -> list[str]:
    """Return a line for each function that returned None in every call, given the counters of a job."""
    if (held := _held.get()) is not None:
        held.update(counters)
        return []
    stems = [
        name.removesuffix(_NONE) for name in counters if name.startswith(_PREFIX) and name.endswith(_NONE)
    ]
    return [
        f"warning: {stem.removeprefix(_PREFIX)} returned None in every call, so it gave no rows; return a "
        "table, or [] where you mean no rows"
        for stem in sorted(stems)
        if stem + _OTHER not in counters
    ]


@contextmanager
def holding_none_warnings() -> Iterator[Counter[str]]:
    """Yield the summed counters of the block's jobs, which each read a part of the input and do not warn."""
    held: Counter[str] = Counter()
    token = _held.set(held)
    try:
        yield held
    finally:
        _held.reset(token)
