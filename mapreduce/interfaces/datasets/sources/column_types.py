"""Settles how each column of CSV is read, once its sample is complete: its type, its separators, its gaps.

Shell: builds on the reader of CSV.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from decimal import Decimal

from mapreduce.records.readers import Csv
from mapreduce.records.readers.inference import ColumnSample
from mapreduce.records.readers.separators import Reading, readings_with_separators


@dataclass(frozen=True, slots=True)
class ColumnReadings:
    """The columns that need more than a type, by their names in the header."""

    numbers: Mapping[str, Reading]
    dates: tuple[str, ...]

    def kind_of(self, column: ColumnSample) -> type:
        """Return the type of an undeclared column."""
        return self.numbers[column.name].kind if column.name in self.numbers else column.kind

    def applied_to(self, reader: Csv) -> Csv:
        """Return a reader that follows them."""
        separators = {name: (one.decimal, one.thousands) for name, one in self.numbers.items()}
        return replace(reader, separators=separators or None, dates=self.dates)


def column_readings(
    columns: Mapping[str, ColumnSample], reader: Csv, *, finds_separators: bool, is_ours: bool, is_whole: bool
) -> ColumnReadings:
    """Judge all columns of some files, and tell their samples what the reader will do.

    Args:
        columns: They have the names by which the reader's options know them.
        reader: It has the user's options, and the files' delimiter.
        finds_separators: The user has named neither `decimal` nor `thousands`.
        is_ours: Jobs have written the files, whose numbers have no separators but the decimal point.
        is_whole: The sample has every row.

    Raises:
        InputError: the numbers of a column are ambiguous.
    """
    declared = reader.types or {}
    used = {name: column for name, column in columns.items() if name in (reader.columns or columns)}
    numbers: dict[str, Reading] = {}
    if finds_separators and not is_ours:
        numeric = {
            column.name: column.fields
            for name, column in columns.items()
            if declared.get(name, int) in (int, float, Decimal)
        }
        own_names = {column.name for column in used.values()}
        numbers = readings_with_separators(numeric, reader.delimiter, used=own_names)
    dates = tuple(one.name for name, one in used.items() if name not in declared and one.holds_dates)
    for column in columns.values():
        signs = numbers.get(column.name) or reader
        sample = column.fields
        sample.decimal, sample.thousands = signs.decimal, signs.thousands
        sample.nulls_gaps = column.name in dates
        sample.is_whole = is_whole
    return ColumnReadings(numbers, dates)
