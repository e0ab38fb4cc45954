"""The type rule for CSV fields that no `types=` declares, wherever in a job a ready-made step meets them.

Such fields are strings. These things set them apart from strings that have that type by declaration:

* In the column of `sum`, `min`, `max`, `mean` or `top`, numbers are floats and a blank field is null.
  Where the field itself may be the result, digits with a leading zero are refused: a float would drop it.
* In the column of `min`, `max` or `top`, dates must have the order of their text, and no words for a gap.
* In the column of `count`, a blank field is null too.
* In the key of a join, an empty field matches nothing, as null does.
* A column may be named with other case, spaces or underscores than in the header.

Which columns hold such fields follows from the job alone, so all tasks agree. User code may rename columns.
Behind it, every column counts unless the reader declares that name. The columns `key` and `value` of a pair
are taken for text if the reader declares any text; to compare numbers in them fails.

Shell: looks at readers, which open files.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

from mapreduce.errors import BadValue, JobDefinitionError
from mapreduce.job import identity
from mapreduce.planned import PlannedJob, PlannedStep
from mapreduce.records import readers
from mapreduce.records.columns.plain_rows import Names, Row
from mapreduce.records.readers.dates import DATE_GAPS, has_year_first, looks_like_date, may_be_date
from mapreduce.records.readers.field_samples import shape_of
from mapreduce.records.readers.field_types import Rounded, exact_float, rounded
from mapreduce.records.readers.rows import columns_like
from mapreduce.records.values.columns import short_repr
from mapreduce.steps.operations import Aggregate, CountDistinct, Join, Operation

# Python's `re` and Arrow's RE2 both read these patterns.
BLANK = r"[ \t]*"
NUMBER = rf"{BLANK}[+-]?(([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?|nan|NaN|inf|Infinity){BLANK}"
# Also with separators, a currency or a percent sign: as text, "9,000" would be greater than "10,000".
FORMATTED = rf"{BLANK}-?([$€£¥] ?)?-?[0-9]+((\.[0-9]+)*(,[0-9]+)+)?(\.[0-9]+)?( ?[%$€£¥])?{BLANK}"
PADDED = rf"{BLANK}0[0-9]+{BLANK}"
_is_blank, _is_number, _is_formatted, _is_padded = (
    re.compile(one).fullmatch for one in (BLANK, NUMBER, FORMATTED, PADDED)
)
# So many shapes of a column of text show whether it holds dates.
MAX_SHAPES = 32


class CsvFields:
    """Applies the rule in one task of a ready-made step.

    Attributes:
        numeric: The strings in these columns become numbers.
        compared: Values of these numeric columns reach the output through `min`, `max` or `top`.
        counted: These columns are not numeric, but a blank field in them is null too.
        doubtful: These columns are compared as text, but may hold undeclared fields.
        blank_keys: In these key columns of a join, "" matches nothing.
        remedy: Messages name this way to change a column's type.
    """

    def __init__(self, job: PlannedJob, step: PlannedStep) -> None:
        steps = job.steps_with_sides
        step = step.without_sides()
        self._operation = operation = step.operation or Operation(key=())
        before = list(_readers_before(steps, step))
        self._is_from_csv = any(type(reader) is readers.Csv for reader in before)
        can_declare = any(hasattr(reader, "types") for reader in before)
        self.remedy = "the reader's types= or in a mapper" if can_declare else "a cast in a mapper"
        untyped = [name for name in operation.needed if self._is_from_csv and _is_untyped(steps, step, name)]
        self.numeric = tuple(name for name in untyped if name in operation.numeric)
        self.compared = tuple(name for name in self.numeric if name in operation.compared)
        results = operation.results if isinstance(operation, Aggregate) else ()
        counted = {column for _, function, column in results if function == "count"}
        self.counted = tuple(name for name in untyped if name in counted - {*self.numeric, *operation.key})
        self.doubtful = tuple(
            name
            for name in operation.compared
            if name not in untyped
            and self._is_from_csv
            and _is_untyped(steps, step, name, trusts_pairs=False)
        )
        for name in operation.undeclared:
            self._check_is_no_key(name)
        self.blank_keys = tuple(untyped) if isinstance(operation, Join) else ()
        if isinstance(operation, Join) and operation.right_key and self._is_from_csv:
            self.blank_keys = _untyped_keys(steps, step, operation)
        self._shapes: dict[str, set[str]] = {}  # of the texts in each compared column
        self._examples: dict[tuple[str, bool], str] = {}

    def spelled(self, names: Collection[str]) -> Names:
        """Return the names of columns, with the step's spelling for those that it needs."""
        return spelled(names, self._operation.needed) if self._is_from_csv else tuple(names)

    def see(self, column: str, text: str, *, is_number: bool) -> None:
        """Note a field of a numeric column that is not blank.

        Raises:
            BadValue: the column holds both numbers and other text, which have no common order. Or it is
                also a key.
        """
        if is_number:
            self._check_is_no_key(column)
        self._examples[column, is_number] = text
        if (column, not is_number) in self._examples:
            number, other = (short_repr(self._examples[column, kind]) for kind in (True, False))
            raise BadValue(
                f"column {column!r} holds numbers, such as {number}, and other text, such as {other}; name "
                f"the words for null in the reader's nulls=, or declare text with types={{{column!r}: str}}"
            )

    def _check_is_no_key(self, column: str) -> None:
        if column in self._operation.key:
            raise JobDefinitionError(
                f"column {column!r} is a key, and is read as numbers for a result, so 007, 7 and 7.0 would "
                f"be one group; declare it with types={{{column!r}: str}}, int or float"
            )

    def doubt(self, column: str, values: Iterable[Any]) -> None:
        """Raise `BadValue` if any value of a doubtful column looks like a number."""
        if any(type(value) is str and _is_number(value) and not _is_padded(value) for value in values):
            raise BadValue(
                f"column {column!r} would be compared as text, so that '900' is greater than '10000': for "
                "numbers, name their column in the reader's types=; for text, give it columns= and all their "
                "types="
            )

    def see_compared(self, column: str, text: str) -> None:
        """Note a field of a compared column that is no number.

        Raises:
            BadValue: it is a date, or stands among dates, and text has another order.
        """
        shapes = self._shapes.setdefault(column, set())
        shape = shape_of(text)
        if shape in shapes or (len(shapes) >= MAX_SHAPES and text not in DATE_GAPS):
            return
        shapes.add(shape)
        if may_be_date(text) and not has_year_first(text):
            problem = f"dates such as {short_repr(text)}; convert them in a mapper"
        elif (
            (gaps := DATE_GAPS & shapes)
            and all(map(looks_like_date, shapes - gaps))
            and len(gaps) < len(shapes)
        ):
            problem = f"dates and {min(gaps)!r}; name that in the reader's nulls="
        else:
            return
        raise BadValue(f"column {column!r} holds {problem}, or declare text with types={{{column!r}: str}}")

    def prepared(self, names: Names | None, rows: list[Row]) -> tuple[Names | None, list[Row]]:
        """Return column names and rows as the step is to see them; the given rows stay unchanged."""
        if names and (spelled := self.spelled(names)) != tuple(names):
            names, rows = spelled, [dict(zip(spelled, row.values(), strict=True)) for row in rows]
        for name in (*self.numeric, *self.counted):
            rows = [
                {**row, name: self._value(name, row[name])} if type(row.get(name)) is str else row
                for row in rows
            ]
        for name in self.doubtful:
            self.doubt(name, (row.get(name) for row in rows))
        return names, rows

    def _value(self, column: str, text: str) -> Any:
        is_number = bool(_is_number(text))
        if not is_number and _is_blank(text):
            return None
        if column in self.counted:
            return text
        if not is_number and _is_formatted(text):
            raise formatted(column, text)
        if column in self.compared and _is_padded(text):
            raise padded(column, text)
        if column in self.compared and not is_number:
            self.see_compared(column, text)
        if (column, is_number) not in self._examples:
            self.see(column, text, is_number=is_number)
        try:
            return exact_float(text) if is_number else text
        except Rounded:
            raise rounded(column, text) from None


def spelled(names: Collection[str], needed: Names) -> Names:
    """Return the names of a header, with the spelling of the needed columns where only that differs."""
    present, wanted = set(names), set(needed)
    alike = {name: columns_like(tuple(names), name) for name in needed if name not in present}
    renamed = {found[0]: name for name, found in alike.items() if len(found) == 1}
    return tuple(name if name in wanted else renamed.get(name, name) for name in names)


def spelling_in(names: Collection[str], wanted: str) -> str:
    """Return how a header spells a column; the wanted name if it has none like it, or several."""
    alike = columns_like(tuple(names), wanted)
    return alike[0] if len(alike) == 1 else wanted


def formatted(column: str, text: str) -> BadValue:
    """Return the error for a field that matches `FORMATTED` but not `NUMBER`."""
    return BadValue(
        f"column {column!r} holds formatted numbers, such as {short_repr(text)}; read them with "
        f"Csv(thousands=…, decimal=…) or a mapper, or declare text with types={{{column!r}: str}}"
    )


def padded(column: str, text: str) -> BadValue:
    """Return the error for a field that matches `PADDED`."""
    return BadValue(
        f"column {column!r} has no declared type, and as a number {short_repr(text)} would lose its leading "
        f"zero; read it with types={{{column!r}: str}} or int. If the CSV file has no such column, give Csv "
        "the file's columns= and all their types="
    )


def _readers_of(step: PlannedStep) -> tuple[Any, ...]:
    reader = getattr(step.reader, "reader", step.reader)  # `--limit` wraps it
    return getattr(reader, "sides", (reader,))


def _side_readers(step: PlannedStep) -> tuple[Any, ...]:
    """Return the readers behind the right tables of a dataset's broadcast joins."""
    return tuple(getattr(step.mapper, "side_readers", ()))


def _readers_before(steps: Mapping[str, PlannedStep], step: PlannedStep) -> Iterator[Any]:
    """Yield the readers whose records reach a step."""
    seen: set[str] = set()
    waiting = [step]
    while waiting:
        one = waiting.pop()
        yield from (*_readers_of(one), *_side_readers(one))
        waiting += [steps[name] for name in one.after if name not in seen]
        seen.update(one.after)


def _untyped_keys(steps: Mapping[str, PlannedStep], step: PlannedStep, join: Join) -> tuple[str, ...]:
    """Return the left names of the keys that lack a type on either side of a join."""
    left = replace(step, after=(join.left,))
    right = replace(step, after=(join.right,))
    return tuple(
        name
        for name, right_name in zip(join.key, join.right_key, strict=True)
        if _is_untyped(steps, left, name) or _is_untyped(steps, right, right_name)
    )


def _is_untyped(
    steps: Mapping[str, PlannedStep], last: PlannedStep, name: str, *, trusts_pairs: bool = True
) -> bool:
    """Whether strings in a column that a step's operation or reducer gets may be undeclared CSV fields."""
    waiting = [(last, name, False)]
    seen: set[tuple[str, str, bool]] = set()  # joins make the number of paths grow exponentially
    while waiting:
        step, column, is_renamed = waiting.pop()
        is_renamed = is_renamed or step.mapper not in (None, identity)
        if not step.after and is_undeclared(_readers_of(step), column, is_renamed, trusts_pairs=trusts_pairs):
            return True
        if is_undeclared(_side_readers(step), column, True, trusts_pairs=trusts_pairs):
            return True
        for before in step.after:
            operation = steps[before].operation
            source = column if operation is None or is_renamed else _source_of(operation, column)
            if source and (state := (before, source, is_renamed or operation is None)) not in seen:
                seen.add(state)
                waiting.append((steps[before], *state[1:]))
    return False


def _source_of(operation: Operation, column: str) -> str | None:
    """Return the input column whose values an output column has unchanged."""
    if isinstance(operation, (Aggregate, CountDistinct)):
        return next(iter(columns_like(operation.key, column)), None)
    if columns_like(operation.numeric, column):
        return None
    return re.sub(r"(?<=.)(_right)+$", "", column) if isinstance(operation, Join) else column


def is_undeclared(
    sides: tuple[Any, ...], column: str, is_renamed: bool, *, trusts_pairs: bool = True
) -> bool:
    """Whether a column from these readers may hold undeclared CSV fields."""
    declared = {name: kind for one in sides for name, kind in (getattr(one, "types", None) or {}).items()}
    texts = tuple(name for name, kind in declared.items() if kind is str)
    if columns_like(texts, column) or (trusts_pairs and is_renamed and texts and column in ("key", "value")):
        return False
    for reader in sides:
        if type(reader) is not readers.Csv or reader.inferred is not None:
            continue
        typed = tuple(reader.types or ())
        others = tuple(name for name in reader.columns or (column,) if not columns_like(typed, name))
        if columns_like(others, column) or (is_renamed and others):
            return True
    return False
