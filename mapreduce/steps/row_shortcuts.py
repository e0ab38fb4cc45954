"""Lets the compiled core and Python take turns at making the pairs of a ready-made step.

Python must note each new column and type of key, so the core declines a task's first row. Each further row
that it declines doubles Python's next turn, since Python is slow on single rows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import chain, islice, takewhile
from typing import TYPE_CHECKING, Any

from mapreduce.records import compiled
from mapreduce.records.values.keys import Pair

if TYPE_CHECKING:
    from mapreduce.records.compiled.interface import Core, Pure


MAX_TURN_ROWS = 4096

PurePairs = Callable[[Iterator[Any]], Iterable[Pair]]


def pairs_in_turns(
    rows: Iterator[Any], pure: PurePairs, shortcut: Callable[[Core, Pure], Pure]
) -> Iterator[Pair]:
    """Return what `pure(rows)` does. As with a user's mapper, copy a pair's value before taking the next.

    Args:
        pure: It passes rows to `PlainForm.map`.
        shortcut: It makes the core's function of one row, from what `map` has noted so far.
    """

    def turns(core: Core) -> Iterator[Iterable[Pair]]:
        turn_rows = 1
        while True:
            declined: list[Any] = []
            yield takewhile(bool, map(shortcut(core, declined.append), rows))  # `append` returns None
            if not declined:
                return
            yield pure(chain(declined, islice(rows, turn_rows - 1)))
            turn_rows = min(2 * turn_rows, MAX_TURN_ROWS)

    return chain.from_iterable(turns(compiled.core) if compiled.core else map(pure, [rows]))
