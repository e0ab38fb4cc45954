"""Gives `take`, `limit` and `show` the first rows of a sort whose order a shuffle has undone.

In pandas, `sort_values(…).drop_duplicates(…).head(n)` lists the best of each. Here `distinct` keeps the right
rows too, but orders them by partition. Only these verbs need more, so only they pay for it: they read a twin
of the dataset, whose rows carry their places through `distinct`, and are then sorted by those.

Any other shuffle of the same rows is an error. Behind a verb that makes groups, the sort may have been meant
for the rows of each group, so that only gets a warning.

Shell: looks at the caller's frames, and warns.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from mapreduce.errors import JobDefinitionError
from mapreduce.interfaces.datasets.api import verbs
from mapreduce.interfaces.datasets.columns.known import columns_of
from mapreduce.interfaces.datasets.functions import caller
from mapreduce.interfaces.datasets.logical.nodes import Joined, Mapped, Node, Sorting, United, in_order
from mapreduce.system.warning_lines import warn

__all__ = ["in_sorted_order", "shuffled", "shuffled_by_distinct"]

_MOVING = frozenset({"distinct", "join", "repartition"})


def shuffled(node: Node, source: Node, verb: str) -> Node:
    """Tell the node of a verb that it has undone any sort of its source, and return it."""
    before = source.sorting
    node.sorting = before and Sorting(
        undone_by=before.undone_by or f"{verb} at {caller()}",
        is_grouped=before.is_grouped or verb not in _MOVING,
    )
    return node


def shuffled_by_distinct(node: Node, source: Node, key: verbs.Key, partitions: int | None) -> Node:
    """Like `shuffled`. The node learns how to get the same rows in the order of the sort."""
    if sorting := shuffled(node, source, "distinct").sorting:
        node.sorting = replace(sorting, twin=partial(_distinct_in_order, source, key, partitions))
    return node


def in_sorted_order(node: Node, verb: str) -> Node:
    """Return the rows for a verb that gives the first ones.

    Raises:
        JobDefinitionError: a shuffle has undone their sort for good.
    """
    if node.sorting is None or not node.sorting.undone_by:
        return node
    if (twin := _twin_of(node)) is not None:
        return twin
    problem = (
        f"{node.sorting.undone_by} undoes the order of the sort before it, so {verb} gives arbitrary rows; "
        f"sort again just before {verb}"
    )
    if not node.sorting.is_grouped:
        raise JobDefinitionError(problem)
    warn(problem)
    return node


def _twin_of(node: Node) -> Node | None:
    """Return the same rows in the order of their sort; None if that is lost for good."""
    if node.sorting is None or not node.sorting.undone_by:
        return node
    if node.sorting.twin is None:
        return None
    build = node.sorting.twin
    later = []
    while node.parents[0].sorting is node.sorting:
        if not isinstance(node, Mapped | Joined):  # a keep, say, has its rows in the shuffled order
            return None
        later.append(node)
        node = node.parents[0]
    if (twin := build()) is None:
        return None
    for one in reversed(later):
        twin = replace(one, parents=(twin, *one.parents[1:]))
    return twin


def _distinct_in_order(source: Node, key: verbs.Key, partitions: int | None) -> Node | None:
    from mapreduce.interfaces.datasets import placed_rows

    rows = _twin_of(source)
    if rows is None or any(isinstance(one, United) for one in in_order([rows], _parents_since_sort)):
        return None  # the tasks of a union are numbered for each of its tables
    label = "distinct()"
    call = verbs.key_call(source, "distinct", key)
    has_names = bool(verbs.key_names("distinct", key)) and columns_of(source) is not None
    placed = verbs.own(rows, "fold", placed_rows.placed, label, placed_rows.placed_table)
    placed.has_csv_rows = source.has_csv_rows
    first = verbs.distinct(placed, key if has_names else placed_rows.KeyOf(call), partitions)
    first.has_csv_rows = source.has_csv_rows
    ordered = verbs.in_order(first, placed_rows.PLACE, False, partitions)
    twin = verbs.own(ordered, "map", placed_rows.unplaced, label, placed_rows.unplaced_table)
    twin.has_csv_rows = source.has_csv_rows
    twin.picked_from = (source,)
    twin.sorting = Sorting()
    return twin


def _parents_since_sort(node: Node) -> tuple[Node, ...]:
    has_same_sort = node.parents and node.parents[0].sorting is node.sorting
    return node.parents[:1] if has_same_sort else ()
