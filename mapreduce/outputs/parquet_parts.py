"""Publishes Parquet parts, except those without columns, which other programs refuse to read.

Shell: looks at the size of files.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mapreduce.outputs.publishing import Output


class ParquetParts:
    """An `Output` that leaves out empty files: their task had no rows from which to learn the columns."""

    def __init__(self, place: Output) -> None:
        self._place = place
        self.path = place.path

    def check(self) -> None:
        from mapreduce.columns import require_arrow

        require_arrow("Parquet output")
        self._place.check()

    def prepare(self) -> None:
        self._place.prepare()

    def attempt_path(self, part: int, attempt: int) -> str:
        return self._place.attempt_path(part, attempt)

    def commit(self, part: int, attempt: int) -> bool:
        path = self.attempt_path(part, attempt)
        is_empty = os.path.exists(path) and not os.path.getsize(path)
        return is_empty or self._place.commit(part, attempt)

    def finish(self) -> None:
        self._place.finish()

    def abort(self) -> None:
        self._place.abort()
