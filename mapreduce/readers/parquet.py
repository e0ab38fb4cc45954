"""The reader of Parquet files. It imports pyarrow only in tasks.

Shell: reads files.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import ClassVar

from mapreduce.plan import Split
from mapreduce.readers.batches import Batch
from mapreduce.readers.selection import check_selection
from mapreduce.stored_by_name import stored_by_name


@stored_by_name()
@dataclass(frozen=True, slots=True)
class Parquet:
    """Rows of Parquet files: as tables for `@batch("arrow")`, else as {column: value}. Needs `[arrow]`.

    A split consists of whole row groups: those that begin in its byte range.

    Attributes:
        columns: which to read, in this order; None for all.
    """

    columns: Sequence[str] | None = None

    gives_pairs: ClassVar[bool] = False
    splittable: ClassVar[bool] = True
    has_typed_columns: ClassVar[bool] = True
    batch_kinds: ClassVar[tuple[str, ...]] = ("records",)

    def __post_init__(self) -> None:
        from mapreduce.columns import require_arrow

        require_arrow("Parquet()")
        check_selection(self)

    def alignment_bytes(self, path: str) -> int:  # noqa: ARG002  # all files are alike
        """Return 1: a task finds its row groups in the file's footer."""
        return 1

    def batches(self, split: Split, batch_bytes: int) -> Iterator[Batch]:
        """Yield a split's rows, about `batch_bytes` at a time.

        Raises:
            InputError: the file is not Parquet, is damaged, or lacks a column.
        """
        from mapreduce.columns import require_arrow

        require_arrow("Parquet()")
        from mapreduce.columns.parquet_io import read_parquet
        from mapreduce.columns.reading import TableBatch

        for row, size_bytes, table in read_parquet(split, tuple(self.columns or ()), batch_bytes):
            yield TableBatch.at_row(split.name, size_bytes, table, row)
