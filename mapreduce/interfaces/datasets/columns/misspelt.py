"""Refuses a misspelt column before a join's first call, if the known columns show the mistake.

A join reads both sides to their ends before it finds that one lacks a column, and the other side's calls may
be paid for. Behind a user's function only tasks can tell (`expected`).

Shell: may sample files.
"""

from __future__ import annotations

from collections.abc import Sequence

from mapreduce.errors import JobDefinitionError
from mapreduce.interfaces.datasets.columns.known import columns_of
from mapreduce.interfaces.datasets.logical.nodes import Aggregate, Joined, Kept, Node, Read, Select, in_order
from mapreduce.records.columns.plain_rows import Names, missing_column
from mapreduce.records.readers.rows import columns_like


def check_joined_columns(nodes: Sequence[Node]) -> None:
    """Raise `JobDefinitionError` if a join, or a verb before it, names a column that no row can have.

    Args:
        nodes: They are still to be computed, and are given parents first.
    """
    behind_calls: set[Node] = set()
    certain: set[Node] = set()
    for node in nodes:
        if node.definitions or not behind_calls.isdisjoint(node.parents):
            behind_calls.add(node)
        if isinstance(node, Select | Aggregate) or (certain.issuperset(node.parents) and not _may_add(node)):
            certain.add(node)
    # Without calls, the job costs less than the samples and footers might.
    joins = [node for node in nodes if isinstance(node, Joined) and node in behind_calls]
    for node in in_order(joins):
        for source, names in node.named_columns:
            if source in certain and (problem := _missing(source, names)):
                raise JobDefinitionError(f"{_side(node, source)} has {problem}")


def _may_add(node: Node) -> bool:
    """Even a filter may change its row, and kept rows may be older than their files."""
    return bool(node.definitions or isinstance(node, Kept) or (isinstance(node, Read) and node.folder_names))


def _missing(source: Node, names: Names) -> str:
    columns = columns_of(source)
    if columns is None or not (columns.is_complete and columns.types):  # an empty table may have no columns
        return ""
    known = tuple(columns.types)
    absent = (name for name in names if name not in known and not columns_like(known, name))
    return next((missing_column(name, known) for name in absent), "")


def _side(node: Node, source: Node) -> str:
    if not isinstance(node, Joined):
        return "a table before a join"
    return f"join() at {node.where}: its {'right' if source is node.parents[1] else 'left'} table"
