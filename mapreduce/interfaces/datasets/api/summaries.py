"""`Dataset.top`, and `Dataset.aggregate`, whose distinct counts are made of ordinary aggregates.

A distinct count groups by the key and its column, and then counts those groups. So the values of one key
spread over all partitions, and need not fit in memory. Several summaries are merged by one more aggregate,
since a join would lose the group of null.

Shell: builds steps, which choose readers.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import Any

from mapreduce.interfaces.datasets.logical.nodes import Aggregate, Node, Summary, United
from mapreduce.records.columns.plain_rows import Names

Results = Mapping[str, str | tuple[str, str]]


def top(parent: Node, count: int, column: str, by: Names, *, smallest: bool, partitions: int | None) -> Node:
    """See `Dataset.top`."""
    from mapreduce import steps

    make = partial(steps.top, count, column, by, smallest=smallest, **_options(partitions))
    make()  # checks the arguments
    return Summary(parents=(parent,), make=make)


def aggregated(parent: Node, results: Results, by: Names, partitions: int | None) -> Node:
    """See `Dataset.aggregate`."""
    counted = _distinct_columns(results)
    if not counted:
        return _summary(parent, results, by, partitions)
    others = {name: how for name, how in results.items() if name not in counted}
    branches = [_distinct_count(parent, name, column, by, partitions) for name, column in counted.items()]
    if others:
        branches.append(_summary(parent, others, by, partitions))
    if len(branches) == 1:
        return branches[0]
    # Each result has one value in a group. `min` takes any type, but only `sum` keeps NaN.
    merging = {name: ("sum" if how[0] in ("sum", "mean") else "min", name) for name, how in results.items()}
    return _summary(United(parents=tuple(branches)), merging, by, partitions, reads_summaries=True)


def named_in(results: Results, by: Names) -> Names:
    """Return the columns that an aggregate reads."""
    return (*by, *(how[1] for how in results.values() if not isinstance(how, str)))


def counts_distinct(results: Results) -> bool:
    """Whether an aggregate groups by the values of a column, even without a key."""
    return bool(_distinct_columns(results))


def _distinct_columns(results: Results) -> dict[str, str]:
    """Return the column of each result that is a distinct count, and refuse unknown functions."""
    from mapreduce.steps.operations import FUNCTIONS, unknown_result

    found: dict[str, str] = {}
    if not isinstance(results, Mapping):  # `steps.aggregate` explains that
        return found
    for name, how in results.items():
        match how:
            case ("count_distinct", str() as column):
                found[name] = column
            case "count":
                pass
            case (function, _) if function in FUNCTIONS:
                pass
            case _:
                raise unknown_result(how, (*FUNCTIONS, "count_distinct"))
    return found


def _distinct_count(parent: Node, name: str, column: str, by: Names, partitions: int | None) -> Node:
    values = _summary(parent, {"#rows": "count"}, by if column in by else (*by, column), partitions)
    return _summary(values, {name: ("count", column)}, by, partitions, reads_summaries=True)


def _summary(
    parent: Node, results: Results, by: Names, partitions: int | None, *, reads_summaries: bool = False
) -> Node:
    from mapreduce import steps

    steps.aggregate(results, by)  # checks the arguments
    make = partial(steps.aggregate, dict(results), by, **_options(partitions))
    width = len(by) + len(results)
    return Aggregate(
        parents=(parent,),
        make=make,
        reads_summaries=reads_summaries,
        min_columns=width,
        columns=named_in(results, by),
    )


def _options(partitions: int | None) -> dict[str, Any]:
    return {} if partitions is None else {"partitions": partitions}
