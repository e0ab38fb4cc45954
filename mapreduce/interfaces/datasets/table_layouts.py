"""Warns where the tables that `map_tables` gets of Python rows depend on the plan.

A table has the fields and types of its own rows; `mapreduce.records.columns.layouts` compares those of all
tasks.

Shell: counts for the running task, and warns.
"""

from __future__ import annotations

import re
from decimal import Decimal
from typing import Any

from mapreduce.context import task
from mapreduce.interfaces.datasets.logical.nodes import Kept, Node, Read
from mapreduce.records.columns.layouts import add_layout
from mapreduce.system.warning_lines import warn

# These parts of a type change no value: the precision of decimals, and the sign of integers.
_IMMATERIAL = re.compile(r"(?<=decimal)\d+\(\d+|\bu(?=int64)")


def count_layout(function: str, schema: Any) -> None:
    """Count the columns of a table that a function gets."""
    columns = sorted(zip(schema.names, map(str, schema.types), strict=True))
    add_layout(task.counters, task.step, function, "columns", sorted(schema.names))
    add_layout(task.counters, task.step, function, "types", [_IMMATERIAL.sub("", one) for _, one in columns])


def check_kept_rows(parent: Node, place: str) -> None:
    """Warn if a function gets other tables behind a `keep` than it would get of the reader."""
    source = parent
    while isinstance(source, Kept):
        (source,) = source.parents
    if source is parent or not isinstance(source, Read):
        return
    remedy = "because of the keep before it; put the keep behind it, or make the rows with a map"
    if name := getattr(source.reader, "column_name", None):
        warn(f"{place} gets the column 'value', not {name!r}, {remedy}")
    if Decimal in (getattr(source.reader, "types", None) or {}).values():
        warn(f"{place} gets decimals with their own places, not 18, {remedy}")
