"""Runs the functions before and after a join of pairs in the compiled core.

`JoinSide` and `joined_pair` define the rows, and still get those that are not plain.

Shell: calls the functions of tasks.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from mapreduce.interfaces.datasets.verb_functions import JoinSide, joined_pair
from mapreduce.records import compiled
from mapreduce.records.values.shown_keys import PAIR_KEY

__all__ = ["shortcut_of"]

OfRow = Callable[[Any], Any]


def shortcut_of(function: OfRow, pure: OfRow) -> OfRow | None:
    """Return the compiled form of a stage's function, if it has one. That calls `pure` for unusual rows."""
    if compiled.core and type(function) is JoinSide:
        return partial(compiled.core.side_row, pure, PAIR_KEY, function.side)
    if compiled.core and function is joined_pair:
        return partial(compiled.core.joined_pair, pure, "left", "right")
    return None
