"""Has a `sort` or `distinct` by column names move only the columns that later nodes read. A rule on nodes.

For `rows.sort("day").select("user")`::

    before  [read | sort of all columns] -> [select]
    after   [read | sort of day and user] -> [select]

Why it cannot show
------------------
Only nodes that state their columns follow, up to the action. They get the same values in the same rows. A row
that lacks one of these columns stays whole, so the message about it lists the same names (`Narrowed`).

Default partitions can only become fewer, and the order of a large shuffle may change with them. So no later
node may pick rows by their order, as `distinct` does, nor may the action.

Shell: asks for the session's options.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from mapreduce.interfaces.datasets.logical.nodes import Aggregate, ByColumns, Kept, Node, Select, Sort
from mapreduce.interfaces.datasets.rules.facts import Facts
from mapreduce.records.columns.plain_rows import Names


def apply(nodes: Sequence[Node], ends: Sequence[Node], facts: Facts) -> dict[Node, Node]:
    """Return the shuffles with their `sent` columns."""
    has_named_keep = any(isinstance(node, Kept) and node.keep.name for node in nodes)
    if (
        not facts.takes_any_order
        or has_named_keep
        or facts.has_options_of_steps
        or facts.option("partitions")
    ):
        return {}
    used: dict[Node, Names | None] = dict.fromkeys(ends)  # None stands for all columns
    ordered: set[Node] = set()  # the order of their rows must stay
    changed: dict[Node, Node] = {}
    for node in reversed(nodes):
        read = node.columns_read(used.get(node))
        is_free = node in used and node not in ordered
        if isinstance(node, ByColumns) and read and is_free and node.partitions is None:
            changed[node] = replace(node, sent=read)
        for parent in node.parents:
            used[parent] = _both(used.get(parent, ()), read)
            if not (is_free and isinstance(node, Select | Sort | Aggregate)):
                ordered.add(parent)
    return changed


def _both(some: Names | None, others: Names | None) -> Names | None:
    return None if some is None or others is None else tuple(dict.fromkeys((*some, *others)))
