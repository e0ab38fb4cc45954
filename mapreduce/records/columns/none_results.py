"""Notices a function of tables whose `return` was forgotten.

None means "no rows", and programs drop groups that way. A function that can return nothing else is refused
before its rows are written or collected. For any other, tasks count the calls with and without a result. If
no call had one, the engine fails the job before it publishes an output, and an action before it uses the
rows. A job without an output, `count` and `counters` may run for their side effects, so they only warn.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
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


def forgotten_returns(counters: Mapping[str, int], reused: Iterable[str] = ()) -> list[str]:
    """Describe each function that returned None in every call, given the counters of a job.

    Args:
        reused: These are the counters of its kept tasks, which have not run again.
    """
    if any(name.startswith(_PREFIX) and name.endswith(_OTHER) for name in reused):
        return []  # an edit may have moved the function to another line since
    stems = [
        name.removesuffix(_NONE) for name in counters if name.startswith(_PREFIX) and name.endswith(_NONE)
    ]
    return [
        f"{stem.removeprefix(_PREFIX)} returned None in every call, so it gave no rows; return a table, or "
        "[] where you mean no rows"
        for stem in sorted(stems)
        if stem + _OTHER not in counters
    ]


def none_warnings(counters: Mapping[str, int]) -> list[str]:
    """Return the lines for `forgotten_returns`; none within `held_results`."""
    return [] if _hold(counters) else [f"warning: {problem}" for problem in forgotten_returns(counters)]


def check_results(counters: Mapping[str, int]) -> None:
    """Raise `JobDefinitionError` for `forgotten_returns`, except within `held_results`."""
    if not _hold(counters) and (problems := forgotten_returns(counters)):
        raise JobDefinitionError(problems[0])


def _hold(counters: Mapping[str, int]) -> bool:
    if (held := _held.get()) is not None:
        held.update(counters)
    return held is not None


@contextmanager
def held_results() -> Iterator[Counter[str]]:
    """Yield the summed counters of the block's jobs, which leave it to the caller to judge them."""
    held: Counter[str] = Counter()
    token = _held.set(held)
    try:
        yield held
    finally:
        _held.reset(token)
