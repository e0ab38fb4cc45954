"""Refuses to compare the ordered categories of a table in `items`; see `records.columns.categories`.

A function may have converted the column since, and only its values tell.

Shell: builds nodes, which look at the caller's frames.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from mapreduce.interfaces.datasets.api import verbs
from mapreduce.interfaces.datasets.logical.nodes import Node, Read, in_order
from mapreduce.interfaces.datasets.verb_functions import ONLY_COLUMN
from mapreduce.records.columns.categories import refusal
from mapreduce.records.columns.plain_rows import Names


@dataclass(frozen=True, slots=True)
class _NoCategory:
    """Passes rows on. For each compared name, `found` has a column of the table, and its categories."""

    found: Mapping[str, list[tuple[str, tuple[Any, ...]]]]

    def __call__(self, row: Any) -> Any:
        fields = row if isinstance(row, dict) else {ONLY_COLUMN: row}
        for name, columns in self.found.items():
            for column, categories in columns:
                if isinstance(value := fields.get(name), type(categories[0])) and value in categories:
                    raise refusal(column)
        return row


def extremes_in(results: object) -> Names:
    """Return the columns whose `min` or `max` an aggregate asks for. Its arguments are not yet checked."""
    pairs = results.values() if isinstance(results, Mapping) else ()
    return tuple(
        how[-1] for how in pairs if isinstance(how, tuple | list) and how[:1] and how[0] in ("min", "max")
    )


def comparable(parent: Node, compared: Names, verb: str) -> Node:
    """Return the same rows, which fail if one of these columns holds such a category."""
    reads = (one for one in in_order([parent] if compared else []) if isinstance(one, Read))
    columns = [pair for read in reads for pair in read.ordered_columns.items()]
    if not columns:
        return parent
    found = {
        name: own for name in compared if (own := [one for one in columns if name in (one[0], ONLY_COLUMN)])
    }
    if not found:
        return parent
    node = verbs.own(parent, "map", _NoCategory(found), f"{verb}()")
    node.picked_from = (parent,)
    return node
