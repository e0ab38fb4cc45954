"""The readers of ready-made steps.

Shell: readers open files.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any, ClassVar

from mapreduce import readers
from mapreduce.columns.rows import Names, check_columns
from mapreduce.errors import InputError, JobDefinitionError
from mapreduce.job import Job, Step
from mapreduce.plan import Split
from mapreduce.readers.batches import Batch
from mapreduce.readers.field_types import UndeclaredFloat
from mapreduce.readers.rows import Row, columns_like
from mapreduce.steps.csv_fields import readers_before
from mapreduce.steps.operations import LEFT, Join, Operation, Top
from mapreduce.stored_by_name import stored_by_name


def narrowed(reader: Any, operation: Operation) -> Any:
    """Return a reader that reads only the columns an operation needs, and CSV numbers as numbers."""
    if reader is None or type(reader) not in (readers.Csv, readers.JsonLines, readers.Parquet):
        return reader
    if reader.columns is not None:
        check_columns(operation.needed, reader.columns)
    columns = reader.columns if isinstance(operation, (Top, Join)) else operation.needed or reader.columns
    if type(reader) is readers.Parquet:
        return replace(reader, columns=columns)
    declared = reader.types or {}
    if type(reader) is readers.Csv and reader.columns is None:
        # "Unit Price" in types= and "unit_price" in the step name one column of a CSV file.
        spellings = Row({name: name for name in operation.needed if name not in declared})
        declared = {spellings.get(name, name): kind for name, kind in declared.items()}
    types = {name: kind for name, kind in declared.items() if not columns or name in columns}
    if type(reader) is readers.Csv:
        types = dict.fromkeys(operation.numeric, float) | types
        if reader.header is False and not types:
            return reader
    elif not set(columns or ()) <= set(types):
        return reader  # a selected JSON field that never occurs is null, which would hide a typo
    return replace(reader, columns=columns, types=types or None)


def undeclared(reader: Any, operation: Operation) -> Names:
    """Return the columns to which `narrowed` gives the type float."""
    if type(reader) is not readers.Csv:
        return ()
    return tuple(name for name in operation.numeric if not columns_like(tuple(reader.types or ()), name))


def has_fixed_columns(reader: Any) -> bool:
    """Whether all rows of a reader have the same columns in the same order."""
    return reader is None or hasattr(reader, "column_name") or getattr(reader, "columns", None) is not None


def reader_of_task(reader: Any, operation: Operation) -> Any:
    """Return what reads the input of a step without a mapper. Unlike the step's reader, it never travels."""
    if type(reader) is readers.Csv and operation.undeclared:
        types = {**(reader.types or {}), **dict.fromkeys(operation.undeclared, UndeclaredFloat)}
        return replace(reader, types=types)
    if type(reader) is readers.Parquet and not isinstance(operation, Join):
        return EvolvingParquet(reader, operation.needed)
    return reader


class EvolvingParquet:
    """Reads Parquet files of which only some need have the columns of a step; in the others they are null.

    Attributes:
        seen: the columns of the files that were read.
    """

    def __init__(self, reader: Any, needed: Names) -> None:
        self._reader = reader
        self._needed = needed
        self.seen: dict[str, None] = {}

    @property
    def absent(self) -> Names:
        """The step's columns that none of these files has. If no task finds one, it is misspelt."""
        return tuple(name for name in self._needed if name not in self.seen)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        batches: Iterator[Batch] = self._reader.batches_with(split, batch_bytes, self._needed, self.seen)
        return batches


def type_remedy(job: Job, step: Step) -> str:
    """Say how the user can change the type of a column that a step reads."""
    can_declare = any(hasattr(reader, "types") for reader in readers_before(job, step))
    return "the reader's types= or in a mapper" if can_declare else "a cast in a mapper"


def with_join_hint(error: InputError, operation: Operation | None, reader: Any) -> InputError:
    """Name `right_reader=` if one reader has columns or types that only one table of a join has."""
    is_shared = isinstance(operation, Join) and (
        getattr(reader, "types", None) or getattr(reader, "columns", None)
    )
    if is_shared and ": no column " in str(error):
        return InputError(f"{error}; reader= reads both tables of a join, unless right_reader= is given")
    return error


@stored_by_name()
@dataclass(frozen=True, slots=True)
class SideReaders:
    """Reads each input of a join with the reader of its table.

    Attributes:
        sides: the readers, at the indexes RIGHT and LEFT.
    """

    join: Join
    sides: tuple[Any, Any]

    gives_pairs: ClassVar[bool] = False
    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    def __post_init__(self) -> None:
        if any(isinstance(reader, type) or not hasattr(reader, "batches") for reader in self.sides):
            raise JobDefinitionError("join: reader and right_reader must both be readers, such as Csv()")

    @property
    def has_typed_columns(self) -> bool:
        return all(getattr(reader, "has_typed_columns", False) for reader in self.sides)

    @property
    def splittable(self) -> bool:
        return bool(self.sides[LEFT].splittable)

    def alignment_bytes(self, path: str) -> int:  # noqa: ARG002  # a path need not show the input's name
        """Return 1; `batches` handles files that cannot be entered midway."""
        return 1

    def of(self, split: Split) -> tuple[Any, Split] | None:
        """Return a split's reader and what it reads: the first split reads all of an unsplittable file."""
        reader = self.sides[self.join.side_of(split.name)]
        if split.end < 0 or (reader.splittable and reader.alignment_bytes(split.path)):
            return reader, split
        return None if split.start else (reader, replace(split, end=-1))

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        if found := self.of(split):
            yield from found[0].batches(found[1], batch_bytes)
