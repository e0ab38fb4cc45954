"""What the tasks of `sort`, `min`, `max` and `top` do with a column of undeclared text.

A `Comparison` holds each field to the order that the sample has shown (`records.readers.text_order`). If
that goes by value, it gives the field a key, and the verb compares the keys. The rows keep their text.

A user's function may have converted the column, renamed it, or left it alone, and only the values tell which.
So behind one, a value counts as a field of the file only if it is text that is spelt like one.

Shell: builds on Arrow.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, assert_never

from mapreduce.errors import JobDefinitionError
from mapreduce.records.columns.plain_rows import Names, Row, table_row
from mapreduce.records.readers.dates import DATE_GAPS, has_year_first, looks_like_date
from mapreduce.records.readers.field_samples import looks_like_number, shape_of
from mapreduce.records.readers.rows import Row as CsvRow
from mapreduce.records.readers.text_order import AsText, ByValue, Numbers, Order, Refused, Unseen
from mapreduce.records.values.columns import short_repr

_KEY_PREFIX = "#key of "
_AS_ONES = bytes.maketrans(b"0123456789", b"1" * 10)


@dataclass(eq=False, slots=True)
class Comparison:
    """How tasks compare one column.

    Attributes:
        column: The file has it under this name.
        order: It is None if only `renamed` applies.
        is_as_read: No function of the user's can have changed it.
        renamed: Each of these texts is a field of another column, and has the message that refuses it.
    """

    column: str
    order: Order | None
    is_as_read: bool
    renamed: Mapping[str, str] = field(default_factory=dict)
    _seen: dict[bool, str] = field(
        default_factory=dict, init=False
    )  # a text that fits, and one that does not

    @property
    def has_keys(self) -> bool:
        """Whether `key` may return something else than it is given."""
        return isinstance(self.order, ByValue)

    def key(self, value: Any) -> Any:
        """Return what is compared instead of a value, or raise `JobDefinitionError`."""
        if type(value) is not str:
            if value is None or not (self.is_as_read and self.has_keys):
                return value
            value = str(value)  # in a union, another file may have numbers
        if value in self.renamed:
            raise JobDefinitionError(self.renamed[value])
        match self.order:
            case None:
                pass
            case ByValue():
                return self._by_value(value, self.order)
            case AsText():
                self._check_text(value, self.order)
            case Refused():
                if shape_of(value) in self.order.shapes:
                    raise JobDefinitionError(self.order.message(self.column))
            case Unseen():
                self._check_unseen(value, self.order)
            case _:
                assert_never(self.order)
        return value

    def _by_value(self, text: str, order: ByValue) -> str | None:
        if text.strip() in DATE_GAPS:
            return None
        key = order.reading.key(text)
        if key is None and self.is_as_read:
            raise self._unlike(text, order.example)
        if not self.is_as_read:
            self._see(text, fits=key is not None)
        return text if key is None else _KEY_PREFIX + key

    def _check_text(self, text: str, order: AsText) -> None:
        if re.fullmatch(order.pattern, text):
            self._see(text, fits=True)
        elif self.is_as_read or (looks_like_date(text) and not has_year_first(text)):
            raise self._unlike(text, order.example)
        elif order.is_full and not any(map(str.isdigit, text)):
            self._see(text, fits=False)

    def _check_unseen(self, text: str, order: Unseen) -> None:
        is_date = looks_like_date(text)
        if order.has_numbers or looks_like_number(text) or (is_date and not has_year_first(text)):
            raise JobDefinitionError(
                f"column {self.column!r} has no text in the sampled rows, and {short_repr(text)} would be "
                f"compared as text; declare the column, as in types={{{self.column!r}: float}} or str"
            )
        if is_date or text in DATE_GAPS:
            self._see(text, fits=is_date)

    def _see(self, text: str, *, fits: bool) -> None:
        self._seen[fits] = text
        if len(self._seen) == 2:
            raise self._unlike(self._seen[False], self._seen[True])

    def _unlike(self, text: str, example: str) -> JobDefinitionError:
        is_number = isinstance(self.order, ByValue) and isinstance(self.order.reading, Numbers)
        is_word = not any(map(str.isdigit, text))
        gap = f"if it marks a gap, pass nulls=[{short_repr(text)}]; else " if is_word else ""
        return JobDefinitionError(
            f"{short_repr(text)} cannot be compared with the other {'numbers' if is_number else 'fields'} of "
            f"column {self.column!r}, such as {short_repr(example)}; {gap}convert the column in a map; "
            f"to compare text, pass types={{{self.column!r}: str}}"
        )

    def keys(self, column: Any) -> Any:
        """Like `key`, for a column of Arrow. Each different field is looked at once."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import contiguous

        is_text = pa.types.is_string(column.type) or pa.types.is_large_string(column.type)
        if not (is_text or (self.is_as_read and self.has_keys)):
            return column
        if self.is_as_read and isinstance(self.order, AsText) and _all_match(column, self.order.pattern):
            return column
        encoded = contiguous(column).dictionary_encode()
        keys = [self.key(one) for one in encoded.dictionary.to_pylist()]
        return pa.array(keys, pa.string()).take(encoded.indices) if self.has_keys else column


def _all_match(texts: Any, pattern: str) -> bool:
    """Most columns have one shape, which is five times as quick to see."""
    import numpy as np

    from mapreduce.records.columns.arrays import bytes_of, compute

    offsets, data = bytes_of(texts)
    count = len(texts) - texts.null_count
    width = len(data) // max(1, count)
    shapes = data.tobytes().translate(_AS_ONES)
    first = shapes[:width]
    is_one_shape = np.count_nonzero(np.diff(offsets) == width) == count and shapes == first * count
    if is_one_shape and re.fullmatch(pattern, first.decode(errors="replace")):
        return True
    return bool(
        compute().all(compute().match_substring_regex(texts, rf"\A(?:{pattern})\z"), min_count=0).as_py()
    )


def key_column(column: str) -> str:
    """Return the name under which `WithKeys` adds the key of a column."""
    return _KEY_PREFIX + column


@dataclass(frozen=True, slots=True)
class Checked:
    """Passes rows on, if the comparisons of these columns take their fields."""

    columns: Mapping[str, Comparison]

    def __call__(self, record: Any) -> Any:
        row = record if isinstance(record, dict) else table_row(record)
        for name, comparison in self.columns.items():
            comparison.key(row[name] if name in row else CsvRow(row).get(name))
        return record

    def of_table(self, given: Any) -> Any:
        """The same for a table."""
        import pyarrow as pa

        table = pa.table(given)
        spellings = CsvRow(zip(table.column_names, table.column_names, strict=True))
        for name, comparison in self.columns.items():
            if name in spellings:
                comparison.keys(table[spellings[name]])
        return table


@dataclass(frozen=True, slots=True)
class WithKeys:
    """Adds the keys of some columns.

    Attributes:
        needed: The summary names these columns, and each row's names are changed to this spelling.
        keeps_text: Each key ends with a space and the original field.
    """

    columns: Mapping[str, Comparison]
    needed: Names
    keeps_text: bool

    def __call__(self, record: Any) -> Row:
        from mapreduce.steps.csv_fields import spelled

        row = dict(table_row(record))
        if not all(name in row for name in self.needed):
            row = dict(zip(spelled(row, self.needed), row.values(), strict=True))
        for name, comparison in self.columns.items():
            value = row.get(name)
            key = comparison.key(value)
            row[key_column(name)] = f"{key} {value}" if self.keeps_text and _is_key(key) else key
        return row

    def of_table(self, given: Any) -> Any:
        """The same for a table."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import compute
        from mapreduce.steps.csv_fields import spelled

        table = pa.table(given)
        if not table.num_columns:
            return table
        table = table.rename_columns(spelled(table.column_names, self.needed))
        for name, comparison in self.columns.items():
            fields = table[name] if name in table.column_names else pa.nulls(len(table))
            keys = comparison.keys(fields)
            if self.keeps_text and keys is not fields:
                whole = compute().binary_join_element_wise(keys, fields.cast(pa.string()), " ")
                keys = compute().if_else(compute().starts_with(keys, _KEY_PREFIX), whole, keys)
            table = table.append_column(key_column(name), keys)
        return table


def _is_key(value: object) -> bool:
    return type(value) is str and value.startswith(_KEY_PREFIX)


@dataclass(frozen=True, slots=True)
class WithoutKeys:
    """Drops the columns of `WithKeys`, and turns the keys in some results back into their fields."""

    results: Names = ()

    def __call__(self, given: Row) -> Row:
        row = {name: value for name, value in given.items() if not _is_key(name)}
        for name in self.results:
            if _is_key(row[name]):
                row[name] = row[name].removeprefix(_KEY_PREFIX).partition(" ")[2]
        return row

    def of_table(self, given: Any) -> Any:
        """The same for a table."""
        import pyarrow as pa

        from mapreduce.records.columns.arrays import compute

        table = pa.table(given)
        table = table.drop_columns([name for name in table.column_names if _is_key(name)])
        for at, name in enumerate(table.column_names):
            if name in self.results and pa.types.is_string(table[at].type):
                key = rf"\A{_KEY_PREFIX}[0-9a-f]+ "
                fields = compute().replace_substring_regex(table[at], key, "", max_replacements=1)
                table = table.set_column(at, name, fields)
        return table


@dataclass(frozen=True, slots=True)
class SortKey:
    """Gives the key by which a row is sorted.

    Attributes:
        values: It gives a row's value or values. With None, whole rows are sorted.
        parts: It has the comparison, if any, of each value. For whole rows, one stands for all their parts.
    """

    values: Callable[[Any], Any] | None
    parts: tuple[Comparison | None, ...]
    _of_rows: dict[int, Comparison] = field(default_factory=dict, init=False)

    def __call__(self, row: Any) -> Any:
        values = row if self.values is None else self.values(row)
        if type(values) not in (tuple, list):
            return self._key(0, values)
        return type(values)([self._key(at, value) for at, value in enumerate(values)])

    def _key(self, at: int, value: Any) -> Any:
        comparison = self.parts[at if len(self.parts) > 1 else 0]
        if comparison is None:
            return value
        if at and len(self.parts) == 1:  # each part has its own kind of values
            comparison = self._of_rows.get(at) or self._of_rows.setdefault(at, replace(comparison))
        return comparison.key(value)
