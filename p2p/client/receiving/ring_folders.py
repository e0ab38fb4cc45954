"""Publishes a result as one folder of a partitioned output on the ring, such as `sales/day=7`.

The folder gets no entry of its own, since the entry of `sales` owns its names. One put of that entry
exchanges the folder's files. It names the version that it follows (rule 2 of `p2p.files.outputs`), so a
reader sees the old folder or the new one, and jobs that write different folders at once lose none.

Peers do not publish this way on their own: one entry cannot tell for each folder whether it is due.
"""

from __future__ import annotations

import os
from contextlib import suppress

from mapreduce.errors import EnvironmentFailed
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.listed_files import table_refusal
from p2p.client.files import FileExists
from p2p.client.receiving.ring_outputs import MAX_PUTS, WholeOutput
from p2p.client.receiving.ring_storage import first_level
from p2p.files import outputs
from p2p.messages.entries import Entry, OutputPart


class FolderOfOutput(WholeOutput):
    """Takes a job's parts for a name that has a `FileClient.output_around`."""

    def is_settled(self) -> bool:
        """Return whether a publisher before this one has written the result."""
        around = self._client.output_around(self._entry_name)
        if around is None or around.output is None or self._overwrite:
            return False
        return around.output.style == self._mark

    def check(self) -> None:
        """See whether the folder is free, or can be replaced; changes nothing."""
        self._checked_output()
        self._client.check_put(self._entry_name, replaces=True)

    @property
    def _mark(self) -> str:
        return f"{self._source.job} {self._entry_name} {self._style}"

    def _checked_output(self) -> Entry:
        name = self._entry_name
        around = self._client.output_around(name)
        if around is None:
            raise self._refusal("the output around it has been replaced or removed meanwhile")
        rows = self._client.files(f"{name}/")
        if rows and not self._overwrite:
            problem = table_refusal(first_level(rows, f"{name}/"), in_folders=self._in_folders)
            raise self._refusal(problem or "is not empty; use --overwrite or overwrite=True")
        visible = {row.name for row in rows if not row.output}
        for row in self._client.files(f"{name}/", is_raw=True):
            if row.output or row.name in visible:
                foreign = shown(row.name.removeprefix(f"{name}/"))
                raise self._refusal(f"contains {foreign}, which is not of this output; move it elsewhere")
        return around

    def _put(self, parts: tuple[OutputPart, ...]) -> list[str]:
        for _ in range(MAX_PUTS):
            around = self._checked_output()
            entry = outputs.with_folder(around, self._entry_name, parts, os.urandom(20).hex(), self._mark)
            if entry.output is not None and outputs.is_too_large(entry.output):
                raise self._refusal(f"{shown(around.name)} would have too many files; begin a new table")
            with suppress(FileExists):  # the output has changed since it was read
                self._client.name_output(entry)
                return []
        raise EnvironmentFailed(f"{self._name}: other jobs keep changing the output around it")
