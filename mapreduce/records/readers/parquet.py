"""The reader of Parquet files. It imports pyarrow only in tasks.

Shell: reads files.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, ClassVar

from mapreduce.errors import JobDefinitionError
from mapreduce.plan import Split
from mapreduce.planned import ARROW_MODULES
from mapreduce.records.readers.batches import Batch
from mapreduce.records.readers.field_types import check_types
from mapreduce.records.readers.folders import OF_DELTA
from mapreduce.records.readers.selection import check_selection

OPERATORS = ("==", "!=", "<", "<=", ">", ">=", "in")


@dataclass(frozen=True, slots=True)
class Parquet:
    """Rows of Parquet files: as tables for `@batch("arrow")`, else as {column: value}. Needs `[arrow]`.

    A split consists of whole row groups. Folders such as `year=2024/` add columns behind those of the file.

    Attributes:
        columns: A list of the only columns to read, in their order.
        folder_types: `{column: type}` for columns in folder names. By default, the table's record or a guess
            decides.
        where: A row must meet all these conditions, such as `[("day", ">=", date(2026, 1, 1))]`. Row groups
            whose statistics rule them out are not read. The operators are ==, !=, <, <=, >, >= and "in".
        trust_folders: With True, a dataset skips a file if `where` rules out its folder, and the sampled
            files do not store that column. Rows that contradict their folder are then missed. By default it
            skips only files whose names record the folder's type, and warns if True would save many requests.
            False does neither.
        optional_columns: Datasets set this if the files have different columns. It is an Arrow schema of the
            columns to read, in the order for all rows. They are null in the files that lack them.
        sampled_schemas: Datasets set this for files on servers. Each entry holds the first and last name of
            neighbouring files whose sampled footers agree, and their Arrow schema. Such a file is not opened
            if its folders rule it out.
        opens_cut_files: True opens a file with several splits even if its folders rule it out. Its splits
            then give empty tables, which may become parts.
        known_types: Datasets set this Arrow schema. A column that a file stores with a guessed type gets the
            type from here, or else is float.
    """

    columns: Sequence[str] | None = None
    folder_types: Mapping[str, type] | None = field(default=None, hash=False)
    where: Sequence[tuple[str, str, Any]] = ()
    optional_columns: bytes = field(default=b"", repr=False)
    trust_folders: bool | None = field(default=None, repr=False, kw_only=True)
    sampled_schemas: Sequence[tuple[str, str, bytes]] = field(
        default=(), repr=False, compare=False, kw_only=True
    )
    opens_cut_files: bool = field(default=True, repr=False, compare=False, kw_only=True)
    known_types: bytes = field(default=b"", repr=False, kw_only=True)

    gives_pairs: ClassVar[bool] = False
    is_columnar: ClassVar[bool] = True
    splittable: ClassVar[bool] = True
    has_typed_columns: ClassVar[bool] = True
    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    @property
    def needed_modules(self) -> tuple[str, ...]:
        """What tasks import to read with it. Peers that lack these get them."""
        return ARROW_MODULES

    def __post_init__(self) -> None:
        from mapreduce.records.columns import require_arrow

        require_arrow("Parquet()")
        check_selection(self)
        if self.folder_types is not None:
            given = self.folder_types
            if isinstance(given, dict):
                given = {
                    name: OF_DELTA.get(kind, kind) if isinstance(kind, type) else kind
                    for name, kind in given.items()
                }
            check_types("Parquet: folder_types", given)
        object.__setattr__(self, "where", _checked_conditions(self.where))

    def alignment_bytes(self, path: str) -> int:  # noqa: ARG002  # all files are alike
        """Return 1: a task finds its row groups in the file's footer."""
        return 1

    def check_for_damage(self, split: Split) -> None:
        """Raise `InputError` if the file is damaged."""
        from mapreduce.records.columns import require_arrow

        require_arrow("Parquet()")
        from mapreduce.records.columns.parquet_reading import check_parquet

        check_parquet(split)

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield a split's rows, about `batch_bytes` at a time.

        Raises:
            InputError: the file is not Parquet, is damaged, or lacks a column.
        """
        return self.batches_with(split, batch_bytes, (), {})

    def batches_with(
        self,
        split: Split,
        batch_bytes: int,
        optional: Sequence[str],
        seen: dict[str, None],
        encoded: Sequence[str] = (),
    ) -> Iterator[Batch]:
        """Like `batches`, but `optional` columns are null if the file lacks them. Adds its own to `seen`.

        Those of the `encoded` columns that hold few distinct strings come as dictionaries.
        """
        from mapreduce.records.columns import require_arrow

        require_arrow("Parquet()")
        from mapreduce.records.columns.parquet_reading import read_parquet
        from mapreduce.records.columns.table_reading import TableBatch

        for row_of, size_bytes, table in read_parquet(self, split, batch_bytes, optional, seen, encoded):
            yield TableBatch.at_row(split.name, size_bytes, table, row_of)


def _checked_conditions(where: Any) -> tuple[tuple[str, str, Any], ...]:
    found = []
    for condition in where if isinstance(where, (list, tuple)) else [where]:
        match condition:
            case (str() as column, "in", list() | tuple() | set() | frozenset() as values):
                if all(value is not None for value in values):
                    found.append((column, "in", tuple(sorted(values, key=repr))))
                    continue
            case (str() as column, operator, value) if operator in OPERATORS[:-1] and value is not None:
                if not isinstance(value, (list, tuple, set, frozenset, dict)):
                    found.append((column, operator, value))
                    continue
        raise JobDefinitionError(
            f"Parquet: where={where!r}: expected a list such as [('year', '>=', 2020)], "
            f"without None; the operators are {', '.join(OPERATORS)}"
        )
    return tuple(found)
