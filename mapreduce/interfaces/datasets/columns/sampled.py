"""Finds the sampled fields behind a column that a verb names, and what they say about its use.

The known type of an undeclared column carries its samples (`known.Sampled`) through every verb but a user's
function. Behind one, the column is looked for by its name in the files before it. If none has that name, it
may be any of their columns.

Shell: may sample files.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import TypeGuard
from weakref import WeakKeyDictionary

from mapreduce.errors import JobDefinitionError
from mapreduce.interfaces.datasets.columns.comparing import Comparison
from mapreduce.interfaces.datasets.columns.known import UNKNOWN, Columns, Sampled, columns_of, origins_of
from mapreduce.interfaces.datasets.logical.nodes import Node, Read, in_order
from mapreduce.interfaces.datasets.sources.table_files import dates_in_folders
from mapreduce.records import readers
from mapreduce.records.columns.plain_rows import Names
from mapreduce.records.readers.field_samples import FieldSample
from mapreduce.records.readers.text_order import (
    AsText,
    ByValue,
    Dates,
    Order,
    Refused,
    Unseen,
    examples_of,
    order_of,
    two_spellings,
)

_ALL_KINDS = ("date", "zoned date", "time", "zoned time")
_orders: WeakKeyDictionary[FieldSample, Order | None] = WeakKeyDictionary()


def comparisons(node: Node, names: Names, *, mixes_types: bool = False) -> dict[str, Comparison]:
    """Return how tasks must compare those of these columns that need care.

    Args:
        node: It has the rows.
        names: A verb compares these columns.
        mixes_types: The verb would put numbers before text, where others fail.

    Raises:
        JobDefinitionError: a column has no order that is sure to be right.
    """
    reads = [
        one for one in in_order([node] if names else []) if isinstance(one, Read) and one.inputs.items is None
    ]
    in_folders = {read: dates_in_folders(read, names) for read in reads}
    found = {
        name: _of_folders(node, name, {read: own[name] for read, own in in_folders.items() if name in own})
        or _of_files(node, name, mixes_types=mixes_types)
        for name in names
    }
    return {name: comparison for name, comparison in found.items() if comparison}


def _of_files(node: Node, name: str, *, mixes_types: bool) -> Comparison | None:
    kinds, is_as_read = _types_of(node, name)
    if not kinds:
        return renamed_comparison(node, name)
    samples = _samples(kind for kind in kinds if "str" in kind or not _is_of_csv(kind))
    if not samples:
        return None
    order = order_of(samples) if len(samples) > 1 else _order(samples[0])
    if isinstance(order, Unseen) and order.has_numbers and not (mixes_types and is_as_read):
        return None
    return _comparison(name, order, samples, is_as_read=is_as_read)


def _of_folders(node: Node, name: str, found: Mapping[Read, FieldSample]) -> Comparison | None:
    if not found:
        return None
    order = order_of(list(found.values()))
    if isinstance(order, Refused) and any(type(read.reader) is readers.Parquet for read in found):
        order = replace(order, option="folder_types")
    is_as_read = found.keys() == set(origins_of(node))
    return _comparison(name, order, list(found.values()), is_as_read=is_as_read)


def _comparison(
    name: str, order: Order | None, samples: Sequence[FieldSample], *, is_as_read: bool
) -> Comparison | None:
    if order is None:
        return None
    if isinstance(order, Refused) and is_as_read:
        raise JobDefinitionError(order.message(name))
    if isinstance(order, AsText) and all(sample.is_whole for sample in samples):
        return None
    if isinstance(order, AsText) and not (is_as_read or order.are_dates):  # a function may shorten a code
        return None
    if isinstance(order, ByValue) and isinstance(order.reading, Dates) and not is_as_read:
        order = replace(order, reading=replace(order.reading, kinds=_ALL_KINDS))  # it may cut off the zone
    return Comparison(name, order, is_as_read)


def renamed_comparison(node: Node, name: str) -> Comparison | None:
    """Return how to compare values to which a function has given a name of its own, or none."""
    if not any(one.definitions for one in in_order([node])):
        return None
    columns = [(own, kind) for one in _columns_of_files(node) for own, kind in one.types.items()]
    texts = [(own, sample) for own, kind in columns if "str" in kind for sample in _samples([kind])]
    orders = [(own, sample, _order(sample)) for own, sample in texts if sample.may_hold_values]
    dates = [(own, order) for own, _, order in orders if _has_dates_by_value(order)]
    by_value = _order_of_all([order for _, order in dates])
    renamed: dict[str, str] = {}
    for own, sample, order in orders:
        if isinstance(order, Refused | ByValue) and not (by_value and _has_dates_by_value(order)):
            others = [
                one for one in _samples(kind for other, kind in columns if other != own) if one is not sample
            ]
            renamed |= dict.fromkeys(_own_examples(sample, order, others), _refusal_of_renamed(own, order))
    if by_value:
        return Comparison(dates[0][0], by_value, False, renamed)
    return Comparison(name, None, False, renamed) if renamed else None


def _has_dates_by_value(order: Order | None) -> TypeGuard[ByValue]:
    return isinstance(order, ByValue) and isinstance(order.reading, Dates)


def _order_of_all(dates: Sequence[ByValue]) -> ByValue | None:
    """Return an order that fits all these columns of dates; None if they disagree on the place of the day."""
    day_orders = {one.reading.day_first for one in dates if isinstance(one.reading, Dates)} - {None}
    if not dates or len(day_orders) > 1:
        return None
    return ByValue(dates[0].example, Dates(next(iter(day_orders), None), _ALL_KINDS))


def _own_examples(
    sample: FieldSample, order: ByValue | Refused, others: Sequence[FieldSample]
) -> Sequence[str]:
    """Return fields of a column, if possible those that other columns lack."""
    shared = {text for other in others for text in other.first}
    examples = examples_of(sample, order)
    return [text for text in examples if text not in shared] or examples


def _refusal_of_renamed(column: str, order: ByValue | Refused) -> str:
    if isinstance(order, Refused):
        return order.message(column)
    problem = f"holds values such as {order.example!r}, and a function has renamed it"
    return Refused(problem, "convert it there, or keep its name", ()).message(column)


def check_summed(node: Node, names: Names) -> None:
    """Raise `JobDefinitionError` with the cause, if one of these columns of CSV holds numbers as text."""
    if not node.has_csv_rows:
        return
    for name in names:
        kinds, _ = _types_of(node, name)
        samples = _samples(kind for kind in kinds if kind == "str")
        if samples and isinstance(order := order_of(samples, is_summed=True), Refused):
            raise JobDefinitionError(f"{order.advice(name)}, or declare it in types=")


def check_keys(node: Node, names: Names) -> None:
    """Raise `JobDefinitionError` if a key column of CSV has two fields that have become one float."""
    if not any(isinstance(one, Read) and one.has_csv_rows for one in in_order([node] if names else [])):
        return
    for name in names:
        kinds, _ = _types_of(node, name)
        for sample in _samples(kind for kind in kinds if kind == "float" and _is_of_csv(kind)):
            if found := two_spellings(sample):
                raise JobDefinitionError(
                    f"column {name!r} is read as float, so {found[0]} and {found[1]} would be one key; "
                    f"to keep them apart, pass types={{{name!r}: str}}; if they are one number, float"
                )


def _types_of(node: Node, name: str) -> tuple[list[str], bool]:
    """Return a column's type, or else those of its namesakes in files; and whether it is the former."""
    of_files = _columns_of_files(node)
    if not of_files:
        return [UNKNOWN], True
    columns = columns_of(node)
    if columns and (kind := columns.type_of(name)) != UNKNOWN:
        return [kind], True
    kinds = [kind for one in of_files if (kind := one.type_of(name)) != UNKNOWN]
    if not kinds and columns and not columns.is_complete:  # a field of JSON that the sample has missed
        return [Sampled.of("str", [FieldSample(is_json=True)])], False
    return kinds, False


def _columns_of_files(node: Node) -> list[Columns]:
    """Return the columns of each `read_csv` and `read_json` before a node."""
    reads = (one for one in in_order([node]) if isinstance(one, Read) and one.keeps_types)
    return [
        found for read in reads if type(read.reader) is not readers.Parquet and (found := columns_of(read))
    ]


def _order(sample: FieldSample) -> Order | None:
    """Each round of a loop asks again."""
    if sample not in _orders:
        _orders[sample] = order_of([sample])
    return _orders[sample]


def _samples(kinds: Iterable[str]) -> list[FieldSample]:
    return [sample for kind in kinds if isinstance(kind, Sampled) for sample in kind.samples]


def _is_of_csv(kind: str) -> bool:
    return not any(sample.is_json for sample in _samples([kind]))
