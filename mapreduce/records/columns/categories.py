"""Ordered categories, such as low < high, whose order neither our tables nor rows keep.

That matters only where such a column is compared. So whoever drops an order reports it, and the code around
decides: a task fails if its step compares the column, and `items` remembers it for later verbs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

from mapreduce.errors import JobDefinitionError
from mapreduce.system.warning_lines import warn

__all__ = ["drop_order", "on_dropped_order", "refusal", "refuse_compared"]

Listener = Callable[[str, Sequence[Any]], None]


def refusal(column: str) -> JobDefinitionError:
    """Return the error for a comparison of such a column."""
    return JobDefinitionError(
        f"column {column!r} holds ordered categories, which would be compared by their spelling; compare "
        "their codes in another column, as pandas' .cat.codes gives them"
    )


def refuse_compared(compared: Sequence[str], column: str, _categories: Sequence[Any]) -> None:
    """The listener of a task whose step compares some columns. A later step may compare the others."""
    if column in compared:
        raise refusal(column)
    warn(
        f"column {column!r} loses the order of its categories; to keep that in an output, or to sort by it "
        "later, store their codes"
    )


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
    (_listener.get() or partial(refuse_compared, ()))(column, categories)
