"""Runs a broadcast join, and the functions before and after a join of pairs, in the compiled core.

`BroadcastJoin.row`, `JoinSide` and `joined_pair` define the rows, and still get those that are not plain.

Shell: calls the functions of tasks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, islice
from typing import Any

from mapreduce.interfaces.datasets.functions import Call
from mapreduce.interfaces.datasets.row_loops import fail_in, mapped_rows
from mapreduce.interfaces.datasets.verb_functions import JoinSide, joined_pair
from mapreduce.records import compiled
from mapreduce.records.values.shown_keys import PAIR_KEY

OfRow = Callable[[Any], Any]


def shortcut_of(function: OfRow, pure: OfRow) -> OfRow | None:
    """Return the compiled form of a stage's function, if it has one. That calls `pure` for unusual rows."""
    if compiled.core and type(function) is JoinSide:
        return partial(compiled.core.side_row, pure, PAIR_KEY, function.side)
    if compiled.core and function is joined_pair:
        return partial(compiled.core.joined_pair, pure, "left", "right")
    return None


def looked_up_rows(call: Call, join_row: Any, rows: Iterator[Any]) -> Iterator[Any]:
    """Return the rows of a broadcast join, given its method `row`. Errors name the call."""
    if not compiled.core:
        return chain.from_iterable(mapped_rows(call, join_row, rows))
    return chain.from_iterable(_lookups(call, join_row, iter(rows)))


def _lookups(call: Call, join_row: Any, rows: Iterator[Any]) -> Iterator[Iterator[Any]]:
    assert compiled.core
    # The first row loads the right table. Where bad records are skipped, it is the only one.
    yield from mapped_rows(call, join_row, islice(rows, 1))
    for second in rows:
        shortcut = join_row.__self__.shortcut()
        stage = compiled.core.RowStage("m", chain((second,), rows), shortcut, partial(fail_in, call))
        yield chain.from_iterable(stage)
        return
