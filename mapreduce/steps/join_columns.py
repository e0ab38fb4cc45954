"""How a broadcast join names its columns, although no task sees all left rows.

A right column gets `_right` appended if the left table has its name. A task can only tell whether the row at
hand has. So it counts the layouts of left rows that it meets, and those with each name that matters. If the
sums over all tasks differ, the rows were named differently, and the job must run again with that column
*filled* into all left rows.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping

from mapreduce.records.columns.layouts import RUNS_AGAIN, add_layout
from mapreduce.records.columns.plain_rows import Names

_SUFFIX = "_right"


def count_layout(label: str, counters: Counter[str], left: Collection[str], right: Collection[str]) -> None:
    """Count a layout of left rows. `right` are the right table's columns besides the key."""
    stems = set(map(_stem, right))
    if not (label and stems):
        return
    counters[f"{label}, left layouts"] += 1
    names = sorted(name for name in left if isinstance(name, str) and _stem(name) in stems)
    counters.update(f"{label}, left layouts with {name}" for name in names)
    add_layout(counters, label, "", RUNS_AGAIN, names)


def optional_columns(label: str, counters: Mapping[str, int]) -> Names:
    """Return the columns that matter and that only some left rows have, given the counters of all tasks."""
    prefix = f"{label}, left layouts with "
    layouts = counters.get(f"{label}, left layouts", 0)
    optional = (name for name, count in counters.items() if name.startswith(prefix) and count < layouts)
    return tuple(sorted(name.removeprefix(prefix) for name in optional))


def _stem(name: str) -> str:
    while isinstance(name, str) and name.endswith(_SUFFIX):
        name = name.removesuffix(_SUFFIX)
    return name
