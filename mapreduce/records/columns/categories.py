"""Ordered categories, such as low < high, whose order neither our tables nor rows keep.

That matters only where such a column is compared. So whoever drops an order reports it, and the code around
decides. `items` remembers the categories for later verbs. A task cannot pass them on, so it fails if any step
compares a column of that name. It also counts the name, for a later job that reads its kept rows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

from mapreduce.errors import JobDefinitionError

Listener = Callable[[str, Sequence[Any]], None]

# No result shows a counter of this form; see `layouts`.
_COUNTER = "ringreduce: layouts of categories\t{:.200} dropped 0"


def refusal(column: str) -> JobDefinitionError:
    """Return the error for a comparison of such a column."""
    return JobDefinitionError(
        f"column {column!r} holds ordered categories, which would be compared by their spelling; compare "
        "their codes in another column, as pandas' .cat.codes gives them"
    )


def refuse_compared(compared: Collection[str], counters: Counter[str], column: str) -> None:
    """Hear of a dropped order in a task whose job, or a later one, compares these columns."""
    if column in compared:
        raise refusal(column)
    counters[_COUNTER.format(column)] = 1


def check_kept(compared: Collection[str], counters: Mapping[str, int]) -> None:
    """Refuse to compare these columns of kept rows, given the counters of the steps that made them."""
    for column in sorted(compared):
        if _COUNTER.format(column) in counters:
            raise refusal(column)


_listener: ContextVar[Listener | None] = ContextVar("hears of dropped orders", default=None)


@contextmanager
def on_dropped_order(listener: Listener) -> Iterator[None]:
    """Call a function with the name and the categories of each column whose order the block drops."""
    token = _listener.set(listener)
    try:
        yield
    finally:
        _listener.reset(token)


def drop_order(column: str, categories: list[Any]) -> None:
    """Report a column, unless its categories are in the order of their values anyway."""
    try:
        if categories == sorted(categories):
            return
    except TypeError:  # such values fail by themselves when they are compared
        return
    if listener := _listener.get():
        listener(column, categories)
