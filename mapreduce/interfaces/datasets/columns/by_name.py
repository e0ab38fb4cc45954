"""Prepares the columns that a *verb*, a method of `Dataset` such as `sort` or `join`, is given by name.

A column may be in folder names (`in_folders`), hold numbers or dates as text (`sampled`), or be an optional
field of JSON (`mapreduce.interfaces.datasets.named_columns`).

Shell: may sample files, and warns.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from mapreduce.interfaces.datasets.api import summaries, verbs
from mapreduce.interfaces.datasets.columns import known, sampled
from mapreduce.interfaces.datasets.columns.comparing import (
    Checked,
    Comparison,
    SortKey,
    WithKeys,
    WithoutKeys,
    key_column,
)
from mapreduce.interfaces.datasets.columns.known import columns_of, origins_of
from mapreduce.interfaces.datasets.columns.spellings import check_spellings
from mapreduce.interfaces.datasets.logical.nodes import Joined, Node, Read, in_order
from mapreduce.interfaces.datasets.named_columns import Narrowed, optional_fields, warn_of_misspelt_fields
from mapreduce.interfaces.datasets.verb_functions import ONLY_COLUMN
from mapreduce.records import readers
from mapreduce.records.columns.plain_rows import Names


def with_folder_columns(node: Node, source: Node, names: Names) -> Node:
    """Note the columns that a verb names, and have the files behind its source give those of folders."""
    if names:
        node.named_columns += ((source, names),)
    for read in origins_of(source):
        if names and isinstance(read, Read) and read.has_optional_fields and read.find_columns:
            check_spellings(read.find_columns(), names)
        if isinstance(read, Read) and (in_folders := set(names).intersection(read.folder_names)):
            own = columns_of(read)
            if own is None or in_folders - own.types.keys():
                node.needs_folders_of += (read,)
    return node


def with_keys(parent: Node, names: Names) -> Node:
    """Return rows that all have these key columns, if the sample of their JSON has shown them."""
    sampled.check_keys(parent, names)
    optional = optional_fields(parent, names)
    if optional is None or not optional.seen:
        return parent
    return verbs.own(parent, "map", replace(optional, unseen=()), "keys()")


def joined(node: Joined) -> Node:
    """Return a join of dicts that finds its keys, and knows its columns."""
    left, right = node.parents
    right_on = node.right_on or node.on
    warn_of_misspelt_fields(left, node.on)
    warn_of_misspelt_fields(right, right_on)
    sampled.check_keys(left, node.on)
    sampled.check_keys(right, right_on)
    if node.broadcast:  # a shuffle takes a missing key for None by itself
        node.parents = with_keys(left, node.on), right
    with_folder_columns(node, left, node.on)
    with_folder_columns(node, right, right_on)
    return known.derived(node, partial(known.joined, node.on, right_on, node.how), left, right)


def sorted_by(parent: Node, key: verbs.Key, reverse: bool | Sequence[bool], partitions: int | None) -> Node:
    """See `Dataset.sort`."""
    names = verbs.key_names("sort", key)
    compared = _comparisons(parent, names, "sort")
    parts = tuple(map(compared.get, names))
    if key is None and (of_rows := sampled.renamed_comparison(parent, ONLY_COLUMN)):
        parts = (of_rows,)
    elif not _have_keys(compared):
        return verbs.in_order(_checked(parent, compared, "sort"), key, reverse, partitions)
    return verbs.in_order(parent, key, reverse, partitions, partial(SortKey, parts=parts))


def top(parent: Node, count: int, column: str, by: Names, *, smallest: bool, partitions: int | None) -> Node:
    """See `Dataset.top`."""
    top_of = partial(summaries.top, smallest=smallest, partitions=partitions)
    plain = top_of(parent, count, column, by)  # checks the arguments
    warn_of_misspelt_fields(parent, (*by, column))
    sampled.check_keys(parent, by)
    compared = _comparisons(parent, (column,), "top")
    if not compared:
        return plain
    has_keys = _have_keys(compared)
    if has_keys:
        rows = _own_on_both(parent, WithKeys(compared, (*by, column), keeps_text=False), "top")
    else:
        rows = _checked(parent, compared, "top")
    if isinstance(parent, Read):  # a summary of files has all their folder columns
        with_folder_columns(rows, parent, parent.folder_names)
    if not has_keys:
        return top_of(rows, count, column, by)
    return _own_on_both(top_of(rows, count, key_column(column), by), WithoutKeys(), "top")


def aggregated(parent: Node, results: summaries.Results, by: Names, partitions: int | None) -> Node:
    """See `Dataset.aggregate`."""
    plain = summaries.aggregated(parent, results, by, partitions)  # checks the arguments
    needed = summaries.named_in(results, by)
    warn_of_misspelt_fields(parent, needed)

    def columns_for(*functions: str) -> dict[str, str]:
        return {name: how[1] for name, how in results.items() if how[0] in functions}

    sampled.check_keys(parent, (*by, *columns_for("count_distinct").values()))
    sampled.check_summed(parent, tuple(columns_for("sum", "mean").values()))
    extremes = columns_for("min", "max")
    compared = _comparisons(parent, tuple(extremes.values()), "aggregate")
    if needed and _may_have_unread_fields(parent):
        parent = _own_on_both(parent, Narrowed(needed), "aggregate")
    elif not compared:
        return plain
    parent = _with_only(parent, needed)
    if not _have_keys(compared):
        return summaries.aggregated(_checked(parent, compared, "aggregate"), results, by, partitions)
    of_keys = {
        name: (results[name][0], key_column(column))
        for name, column in extremes.items()
        if column in compared
    }
    keyed = _own_on_both(parent, WithKeys(compared, needed, keeps_text=True), "aggregate")
    summary = summaries.aggregated(keyed, {**results, **of_keys}, by, partitions)
    return _own_on_both(summary, WithoutKeys(tuple(of_keys)), "aggregate")


def _comparisons(parent: Node, compared: Names, verb: str) -> dict[str, Comparison]:
    return sampled.comparisons(parent, compared, mixes_types=verb == "sort")


def _have_keys(compared: Mapping[str, Comparison]) -> bool:
    return any(comparison.has_keys for comparison in compared.values())


def _checked(parent: Node, compared: Mapping[str, Comparison], verb: str) -> Node:
    """Return the same rows, which fail if a field contradicts the sample."""
    if not compared:
        return parent
    node = _own_on_both(parent, Checked(compared), verb)
    node.has_csv_rows = parent.has_csv_rows
    node.picked_from = (parent,)
    return node


def _may_have_unread_fields(parent: Node) -> bool:
    """Whether a function may pass on an `UnreadField`, which must be dropped before its row is stored."""
    nodes = in_order([parent])
    has_separators = any(isinstance(one, Read) and getattr(one.reader, "separators", None) for one in nodes)
    return has_separators and any(one.definitions for one in nodes)


def _with_only(parent: Node, needed: Names) -> Node:
    """Have CSV files parse only some columns, as they would for a summary that reads them itself."""
    if not (isinstance(parent, Read) and type(parent.reader) is readers.Csv) or parent.folder_names:
        return parent
    types = parent.reader.types or {}
    if not types.keys() >= set(needed):
        return parent
    own = {name: types[name] for name in needed}
    return replace(parent, reader=replace(parent.reader, columns=tuple(own), types=own))


def _own_on_both(parent: Node, function: Checked | Narrowed | WithKeys | WithoutKeys, verb: str) -> Node:
    """Apply a function to rows or to tables, whichever the parent gives."""
    return verbs.own(parent, "map", function, f"{verb}()", function.of_table)
