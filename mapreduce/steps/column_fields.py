"""Prepares Arrow tables for a ready-made step, as `csv_fields` and `plain` prepare rows of Python values.

Shell: builds on the parsers of readers.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import pyarrow as pa
from pyarrow import types

from mapreduce.records.columns.arrays import array_of, compute, contiguous, flags, is_valid, nulled, with_gaps
from mapreduce.records.columns.text_to_tables import converted_fields
from mapreduce.records.readers.dates import DATE_GAPS
from mapreduce.records.readers.field_types import Rounded, UndeclaredFloat, exact_float, rounded
from mapreduce.steps.csv_fields import BLANK, FORMATTED, NUMBER, PADDED, CsvFields, formatted, padded

# Of each table, so many texts show whether a compared column holds dates.
CHECKED_FIELDS = 1_000


def with_csv_types(table: pa.Table, fields: CsvFields) -> pa.Table:
    """Apply the rule for undeclared CSV fields."""
    names = fields.spelled(table.column_names)
    if list(names) != table.column_names:
        table = table.rename_columns(names)
    for name in fields.numeric:
        if name in names and types.is_string(table[name].type):
            table = table.set_column(names.index(name), name, _typed(name, contiguous(table[name]), fields))
    for name in (*fields.counted, *fields.doubtful):
        if name in names and types.is_string(table[name].type) and len(table):
            texts = contiguous(table[name])
            if name in fields.doubtful:
                is_number = is_valid(texts) & _matches(texts, NUMBER) & ~_matches(texts, PADDED)
                fields.doubt(name, [texts[is_number.argmax()].as_py()])
            else:
                is_filled = is_valid(texts) & ~_matches(texts, BLANK)
                table = table.set_column(names.index(name), name, nulled(texts, is_filled))
    return table


def _typed(name: str, texts: pa.Array, fields: CsvFields) -> Any:
    rows = np.flatnonzero(is_valid(texts))
    rows = rows[~_matches(texts.take(array_of(rows)), BLANK)]
    if not len(rows):
        return pa.nulls(len(texts))
    filled = texts.take(array_of(rows))
    is_number = _matches(filled, NUMBER)
    if not is_number.all() and (is_formatted := _matches(filled, FORMATTED) & ~is_number).any():
        raise formatted(name, filled[is_formatted.argmax()].as_py())
    if name in fields.compared and (is_padded := _matches(filled, PADDED)).any():
        raise padded(name, filled[is_padded.argmax()].as_py())
    for at in (is_number.argmax(), is_number.argmin()):
        fields.see(name, filled[at].as_py(), is_number=bool(is_number[at]))
    if name in fields.compared and not is_number[0]:
        gaps = filled.filter(compute().is_in(filled, pa.array(sorted(DATE_GAPS))))
        for text in (*filled.slice(0, CHECKED_FIELDS).unique().to_pylist(), *gaps.slice(0, 1).to_pylist()):
            fields.see_compared(name, text)
    if is_number[0]:
        try:
            filled = converted_fields(filled, UndeclaredFloat)
        except Rounded as error:
            raise rounded(name, error.args[0]) from None
        except pa.ArrowInvalid:  # a spelling that only Python reads
            filled = array_of(np.array(list(map(exact_float, filled.to_pylist()))))
    return with_gaps(filled, rows, len(texts))


def _matches(texts: pa.Array, pattern: str) -> Any:
    return flags(compute().match_substring_regex(texts, rf"\A({pattern})\z"))
