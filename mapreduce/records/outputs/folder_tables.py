"""A *table* is an output in folders such as `day=1/`, of which `replace_partitions` replaces some.

Each innermost folder that it writes is an ordinary output: parts, and an empty `_SUCCESS`. The table itself
has only an empty `_SUCCESS`, because Polars refuses a directory in which any other file has content. So
nothing lists the folders, and jobs that write different ones share no file.

`mapreduce.records.outputs.table_runs` publishes them in a directory or at a URL, and
`p2p.client.receiving.ring_tables` on a ring.

Shell: lists folders.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterable
from contextlib import AbstractContextManager
from typing import BinaryIO

from mapreduce.errors import OutputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.value_folders import is_value_folder
from mapreduce.records.outputs.changed_folders import some_folders
from mapreduce.records.outputs.publishing import SUCCESS, TEMPORARY, folders_of
from mapreduce.records.outputs.styles import is_part


def innermost(names: Iterable[str]) -> list[str]:
    """Return the folders that directly hold these files, in order."""
    return sorted({name.rpartition("/")[0] for name in names})


class Table(ABC):
    """A destination that keeps the folders for which it gets no files. It shows what they hold."""

    _name: str  # as messages show it

    @abstractmethod
    def names(self, folder: str = "") -> list[str]:
        """Return the names of the files and folders directly in a folder, in any order; [] if missing."""

    @abstractmethod
    def open(self, name: str) -> AbstractContextManager[BinaryIO]:
        """Open a file as it is stored. It can seek."""

    def _check_top(self, names: Collection[str]) -> None:
        """Refuse a directory with these entries if it is no table."""
        if TEMPORARY in names and SUCCESS not in names:
            raise self._refusal(
                "another job writes the whole table, or was killed meanwhile; wait for it, or repeat it. "
                f"To give it up instead, remove only {TEMPORARY}"
            )
        visible = [name for name in names if name[0] not in "._"]
        if visible and not any(map(is_value_folder, visible)):
            raise self._refusal(
                f"is no table: it contains {shown(min(visible))}, and no folder such as day=1; "
                "choose another output"
            )

    def _check_levels(self, folders: Collection[str]) -> None:
        """Refuse new folders whose columns are not the table's. Old and new rows would both be read."""
        if not folders:
            return
        columns = [level.partition("=")[0] for level in min(folders).split("/")]
        waiting = {"", *folders_of(folders)}
        for depth, column in enumerate((*columns, None)):
            for prefix in sorted(f"{one}/".lstrip("/") for one in waiting):
                if prefix.count("/") == depth and (inner := self._checked_level(prefix, column, columns)):
                    waiting.add(prefix + max(inner))  # one stands for the others

    def _checked_level(self, prefix: str, column: str | None, columns: list[str]) -> list[str]:
        """Return the folders in a folder, which must be of this column. None means that it is innermost."""
        names = self.names(prefix.removesuffix("/"))
        if not prefix:
            self._check_top(names)
        start = f"{column}=" if column else "/"
        for name in sorted(name for name in names if not name.startswith(start)):
            if is_value_folder(name) or (column and is_part(name)):
                raise self._refusal(
                    f"contains {shown(prefix + name)}, which does not fit partition_by={columns}; name the "
                    "table's own folder columns in their order, or choose another output"
                )
        return [name for name in names if name.startswith(start)]

    def _already_applied(self, folders: Collection[str]) -> OutputError:
        return self._refusal(
            f"an earlier run was interrupted while publishing {some_folders(folders)}, and its output is now "
            "complete. That run has already been applied, so this job, which reads the table, has written "
            "nothing. If this was its repeat, you are done; otherwise run it again"
        )

    def _refusal(self, problem: str) -> OutputError:
        return OutputError(f"{self._name}: {problem}")
