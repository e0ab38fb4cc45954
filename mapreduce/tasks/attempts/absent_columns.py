"""Finds a column that a ready-made step needs, and that no map task has seen, as with a misspelt name.

One map task cannot tell: the column may be in another task's files. So it fills the column with nulls, and
sends every partition a *note*, which is a table without rows whose column names hold the news. A reduce task
fails if all map tasks have noted the same column.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain

import pyarrow as pa

from mapreduce.records.columns.arrays import table_of
from mapreduce.records.columns.shuffle import CONTINUED, TableOutput
from mapreduce.steps.operations import check_absent

_ABSENT = "#absent."
_PRESENT = "#present."  # the error lists these columns


def announce_absent(output: TableOutput, needed: Sequence[str], seen: Collection[str]) -> None:
    """In a map task, send the note if it has not seen all needed columns."""
    if absent := [_ABSENT + name for name in needed if name not in seen]:
        names = absent + [_PRESENT + name for name in seen]
        output.announce(table_of({name: pa.nulls(0) for name in names}))


def without_notes(tables: Iterable[pa.Table], run_count: int, *, is_ready_made: bool) -> Iterator[pa.Table]:
    """In a reduce task, yield the other tables of its runs.

    Raises:
        JobDefinitionError: at the end, if no map task has seen a needed column.
    """
    notes = []
    map_tasks = run_count
    for table in tables:
        mark = "" if len(table) else table.field(0).name
        if mark == CONTINUED:  # the same map task has written another run
            map_tasks -= 1
        elif is_ready_made and mark.startswith(_ABSENT):
            notes.append(table.column_names)
        else:
            yield table
    if len(notes) == map_tasks:
        present = dict.fromkeys(_with_prefix(_PRESENT, chain.from_iterable(notes)))
        check_absent([_with_prefix(_ABSENT, names) for names in notes], list(present))


def _with_prefix(prefix: str, names: Iterable[str]) -> list[str]:
    return [name.removeprefix(prefix) for name in names if name.startswith(prefix)]
