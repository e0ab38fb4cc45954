"""The methods of `Dataset` that write files.

Shell: they run jobs.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from typing import (
    TYPE_CHECKING,
    Any,
)

from mapreduce.errors import JobDefinitionError
from mapreduce.interfaces.datasets.api.acting import action
from mapreduce.interfaces.datasets.api.other_keywords import with_hints_in_methods
from mapreduce.interfaces.datasets.logical.nodes import Node

if TYPE_CHECKING:
    FilePath = str | os.PathLike[str]


@with_hints_in_methods(())
class OutputMethods:
    """A base of `Dataset`."""

    __slots__ = ("_node",)
    _node: Node

    def write(
        self,
        path: FilePath,
        *,
        out_format: str = "lines",
        compress: str | None = None,
        overwrite: bool = False,
        by_key: bool = False,
    ) -> None:
        """Compute the rows, and write them into a directory as numbered files, called parts.

        The file `_SUCCESS` is written last, and marks the output as complete.

        >>> rr.items([("to", 2)]).write("counts", out_format="jsonl")
        >>> rr.read("counts").collect()
        ['["to", 2]']

        Args:
            path: A directory, an fsspec URL such as `s3://bucket/out`, or `ring:NAME` on a ring.
            out_format: "lines" writes a string as it is, a pair as KEY<tab>VALUE, and anything else as JSON.
                Other formats include "jsonl", "csv", "csv-header" and "parquet".
            compress: "gzip" or "zstd".
            overwrite: True replaces an earlier job's output. Otherwise the directory must be missing or
                empty.
            by_key: True writes a file for each key instead of parts. The rows must be pairs.

        Raises:
            OutputError: the directory cannot be written, or holds files that may not be replaced.
        """
        ends = [(os.fspath(path), self._node)]
        with action() as session:
            from mapreduce.interfaces.datasets.running import writing

            writing.write(
                session,
                ends,
                out_format=out_format,
                compress=compress,
                overwrite=overwrite,
                by_key=by_key,
            )

    def write_csv(
        self,
        path: FilePath,
        *,
        header: bool = True,
        delimiter: str | None = None,
        escape_formulas: bool = True,
        compress: str | None = None,
        overwrite: bool = False,
        partition_by: str | Sequence[str] | None = None,
        replace_partitions: bool = False,
        folder_types: Mapping[str, Any] | None = None,
    ) -> None:
        """Write dicts into a directory of CSV parts, which all have the same columns.

        >>> rr.items([{"id": 1, "name": "Ada"}]).write_csv("users")
        >>> rr.read("users").collect()
        ['id,name', '1,Ada']

        Args:
            path, compress, overwrite: As in `write`. A path that ends in .gz or .zst sets `compress`.
            header: True begins each part with the names of the columns.
            delimiter: One character. The default is a tab if the path ends in .tsv, else a comma.
            escape_formulas: True puts an apostrophe before text that a spreadsheet would run as a formula,
                such as "=1+1". Our readers remove it.
            partition_by, replace_partitions, folder_types: As in `write_parquet`.
        """
        if isinstance(header, Collection) and header:
            raise JobDefinitionError("write_csv: header= takes True or False; rename columns in a map")
        out_format = "csv-header" if header else "csv"
        with action() as session:
            from mapreduce.interfaces.datasets.running import writing

            writing.write_as(
                session,
                out_format,
                self._node,
                path,
                compress,
                overwrite,
                escape_formulas=escape_formulas,
                delimiter=delimiter,
                partition_by=partition_by,
                replace_partitions=replace_partitions,
                folder_types=folder_types,
            )

    def write_json(
        self,
        path: FilePath,
        *,
        compress: str | None = None,
        overwrite: bool = False,
        partition_by: str | Sequence[str] | None = None,
        replace_partitions: bool = False,
        folder_types: Mapping[str, Any] | None = None,
    ) -> None:
        """Write the rows into a directory of JSON Lines parts. Each argument is as in `write_csv`.

        >>> rr.items([{"id": 1}]).write_json("ids", compress="gzip")
        >>> rr.read_json("ids").collect()
        [{'id': 1}]
        """
        with action() as session:
            from mapreduce.interfaces.datasets.running import writing

            writing.write_as(
                session,
                "jsonl",
                self._node,
                path,
                compress,
                overwrite,
                partition_by=partition_by,
                replace_partitions=replace_partitions,
                folder_types=folder_types,
            )

    def write_parquet(
        self,
        path: FilePath,
        *,
        compress: str | None = None,
        overwrite: bool = False,
        partition_by: str | Sequence[str] | None = None,
        replace_partitions: bool = False,
        folder_types: Mapping[str, Any] | None = None,
    ) -> None:
        """Write dicts into a directory of Parquet parts, which all have the same schema.

        >>> rr.items([{"id": 1}, {"id": 2, "name": "Bob"}]).write_parquet("names")
        >>> rr.read_parquet("names").collect()
        [{'id': 1, 'name': None}, {'id': 2, 'name': 'Bob'}]

        Args:
            path, compress, overwrite: As in `write_csv`, but the compression is inside the files.
            partition_by: Each value of this column gets a folder such as `day=1/`, and the files omit the
                column. A list of columns gives nested folders. `overwrite` replaces all folders.
            replace_partitions: True replaces only the innermost folders that get rows, and keeps all others.
                It creates a missing table.
            folder_types: The values of folder columns are converted to these types, such as `{"day": str}`.
                The table records their types in any case.
        """
        with action() as session:
            from mapreduce.interfaces.datasets.running import writing

            writing.write_as(
                session,
                "parquet",
                self._node,
                path,
                compress,
                overwrite,
                partition_by=partition_by,
                replace_partitions=replace_partitions,
                folder_types=folder_types,
            )

    def write_files(self, directory: FilePath, *, overwrite: bool = False) -> None:
        """Write a file for each row, which must be `(relative name, bytes)`, and then `_SUCCESS`.

        Either all files appear, or none. They pass through this machine.

        >>> rr.items([("en/hello.txt", b"Hello")]).write_files("site")
        >>> rr.read("site/en/hello.txt").collect()
        ['Hello']

        Args:
            directory: A local directory or a URL, but not `ring:NAME`. Below a remote URL, the names cannot
                contain folders.
            overwrite: As in `write`.

        Raises:
            BadValue, OutputError: a name occurs twice, or leads outside the directory. `on_bad_record` can
                skip rows of the second kind.
        """
        with action() as session:
            from mapreduce.interfaces.datasets.running import writing

            writing.write_files(session, self._node, os.fspath(directory), overwrite=overwrite)
