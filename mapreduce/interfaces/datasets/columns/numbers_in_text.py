"""Comparisons of CSV columns that `read_csv` has made text, although they hold numbers.

One `09` or `+1250000` keeps a column text, because a number would change a code. As text, "9" is greater than
"100". So:

* If all its sampled fields are numbers, `min`, `max` and `top` compare them by value, and return the text.
* `sort`, and any comparison of fields such as `$9.00`, keep the order of text, and warn.
* Behind a function or a join the column may have any name. So the tasks warn if they compare a number's text.

Declared text is left alone.

Shell: warns.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from mapreduce.interfaces.datasets.logical.nodes import Node, Read, in_order
from mapreduce.records.columns.plain_rows import Names, Row, table_row
from mapreduce.records.readers.inference import GAPS, NumbersInText, looks_like_number
from mapreduce.records.readers.rows import Row as CsvRow
from mapreduce.records.readers.rows import columns_like
from mapreduce.records.values.columns import short_repr
from mapreduce.records.values.key_bytes import order_bytes
from mapreduce.system.warning_lines import warn

__all__ = [
    "TextCheck",
    "WithNumberKeys",
    "WithoutNumberKeys",
    "doubtful_columns",
    "key_column",
    "warn_of_order",
]

# Of each table, `TextCheck` looks at so many rows.
CHECKED_ROWS = 1_000
_KEY_PREFIX = "#number of "


def doubtful_columns(node: Node, compared: Sequence[str]) -> dict[str, NumbersInText] | None:
    """Return the compared columns that hold numbers as text; None if only the tasks can tell."""
    reads = [one for one in in_order([node]) if isinstance(one, Read)]
    known = {name: found for read in reads for name, found in read.numbers_in_text.items()}
    if known and compared and not node.has_csv_rows:
        return None
    return {name: known[alike[0]] for name in compared if (alike := columns_like(tuple(known), name))}


def warn_of_order(column: str, found: NumbersInText, *, is_by_value: bool) -> None:
    """Tell the user how such a column is compared."""
    if is_by_value:
        order = "min, max and top compare its fields as numbers"
    else:
        order = "it is compared as text, so '9' is greater than '100'"
    warn(
        f"column {column!r} is text because of {short_repr(found.cause)}, and {order}; for numbers, "
        f"{found.remedy(column)}; for text, pass types={{{column!r}: str}}"
    )


def key_column(column: str) -> str:
    """Return the name under which `WithNumberKeys` adds the key of a column."""
    return _KEY_PREFIX + column


@dataclass(frozen=True, slots=True)
class WithNumberKeys:
    """Adds for some columns a string that sorts as their number does. Words come after all numbers.

    Attributes:
        needed: The summary names these columns, and each row's names are changed to this spelling.
        keeps_text: Each key ends with a space and the original field.
    """

    columns: Mapping[str, NumbersInText]
    needed: Names
    keeps_text: bool

    def __call__(self, given: Row) -> Row:
        from mapreduce.steps.csv_fields import spelled

        row = dict(given)
        if not all(name in row for name in self.needed):
            row = dict(zip(spelled(row, self.needed), row.values(), strict=True))
        for name, found in self.columns.items():
            row[key_column(name)] = self._key(row.get(name), found)
        return row

    def of_table(self, given: Any) -> Any:
        """The same for a table. Each different field gets its key once."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import contiguous
        from mapreduce.records.columns.conversion import table_of_values
        from mapreduce.steps.csv_fields import spelled

        table = pa.table(given)
        if not table.num_columns:
            return table
        table = table.rename_columns(spelled(table.column_names, self.needed))
        for name, found in self.columns.items():
            fields = contiguous(table[name]) if name in table.column_names else pa.nulls(len(table))
            encoded = fields.dictionary_encode()
            keys = table_of_values({name: [self._key(one, found) for one in encoded.dictionary.to_pylist()]})
            table = table.append_column(key_column(name), keys[name].cast(pa.string()).take(encoded.indices))
        return table

    def _key(self, field: object, found: NumbersInText) -> str | None:
        text = "" if field is None else str(field)  # in a union, another file may have numbers
        if text.strip() in GAPS:
            return None
        number = found.number_of(text)
        key = order_bytes(text if number is None else number).hex()
        return f"{key} {text}" if self.keeps_text else key


@dataclass(frozen=True, slots=True)
class WithoutNumberKeys:
    """Drops the columns of `WithNumberKeys`, and turns the keys in some results back into their fields."""

    results: Names = ()

    def __call__(self, given: Row) -> Row:
        row = {name: value for name, value in given.items() if not name.startswith(_KEY_PREFIX)}
        for name in self.results:
            if row[name] is not None:
                row[name] = row[name].partition(" ")[2]
        return row

    def of_table(self, given: Any) -> Any:
        """The same for a table."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import compute

        table = pa.table(given)
        table = table.drop_columns([name for name in table.column_names if name.startswith(_KEY_PREFIX)])
        for at, name in enumerate(table.column_names):
            if name in self.results:
                keys = table[at].cast(pa.string())
                fields = compute().replace_substring_regex(keys, r"\A[0-9a-f]+ ", "", max_replacements=1)
                table = table.set_column(at, name, fields)
        return table


@dataclass(frozen=True, slots=True)
class TextCheck:
    """Passes rows on, and warns if a compared column holds the text of a number."""

    columns: Names

    def __call__(self, record: Any) -> Any:
        self._check(table_row(record).get)
        return record

    def of_table(self, given: Any) -> Any:
        """The same for a table."""
        import pyarrow as pa

        table = pa.table(given)
        texts = [field.name for field in table.schema if pa.types.is_string(field.type)]
        compared = [found for name in self.columns for found in columns_like(tuple(texts), name)]
        for row in table.select(compared).slice(0, CHECKED_ROWS).to_pylist():
            self._check(CsvRow(row).get)
        return table

    def _check(self, value_of: Callable[[str], object]) -> None:
        for name in self.columns:
            value = value_of(name)
            if type(value) is str and looks_like_number(value):
                warn(
                    f"column {name!r} is compared as text, so '9' is greater than '100'; print what read_csv "
                    "returns to see its types, and declare in types= its text columns that hold numbers"
                )
