"""Publishes Parquet parts with one schema: other programs misread or refuse a folder whose parts differ.

A task knows only the types of its own rows. So all parts wait until the last is there, and those that differ
from the common schema are rewritten. Parts without columns are left out.

Shell: reads and rewrites parts.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from mapreduce.outputs.part_writing import writing

if TYPE_CHECKING:
    from mapreduce.outputs.publishing import Output

_SCHEMA_KEY = b"ARROW:schema"


class ParquetParts:
    """An `Output` for Parquet. An empty file comes from a task without rows to learn the columns from."""

    def __init__(self, place: Output) -> None:
        self._place = place
        self.path = place.path
        self._attempts: dict[int, int] = {}

    def check(self) -> None:
        from mapreduce.columns import require_arrow

        require_arrow("Parquet output")
        self._place.check()

    def prepare(self) -> None:
        self._place.prepare()

    def attempt_path(self, part: int, attempt: int) -> str:
        return self._place.attempt_path(part, attempt)

    def commit(self, part: int, attempt: int) -> bool:
        return self._attempts.setdefault(part, attempt) == attempt

    def finish(self) -> None:
        paths = {part: self.attempt_path(*part) for part in sorted(self._attempts.items())}
        with writing(self.path):
            paths = {part: path for part, path in paths.items() if os.path.getsize(path)}
            if len(set(map(_stored_schema, paths.values()))) > 1:
                from mapreduce.columns import require_arrow

                require_arrow("a Parquet output whose parts differ in type")
                from mapreduce.columns.parquet_io import unify_files

                unify_files(list(paths.values()))
        for part in paths:
            self._place.commit(*part)
        self._place.finish()

    def abort(self) -> None:
        self._place.abort()


def _stored_schema(path: str) -> bytes:
    """Return the end of a file's footer, where pyarrow puts the schema. This spares importing pyarrow."""
    with open(path, "rb") as file:
        file.seek(-8, os.SEEK_END)
        length = int.from_bytes(file.read(4), "little")
        file.seek(-8 - length, os.SEEK_END)
        return file.read(length).rpartition(_SCHEMA_KEY)[2]
