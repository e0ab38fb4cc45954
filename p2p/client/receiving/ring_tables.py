"""Replaces some folders of a table on the ring (`mapreduce.records.outputs.folder_tables`).

The files are staged as in `p2p.client.receiving.ring_outputs`. One put of the table's entry then exchanges
all folders. It names the version that it follows, so a reader sees the table before or after the job, and
jobs that write different folders at once lose none. Peers do not publish a table without its client.

Why it is safe
--------------
*A folder that gets no rows stays.* The put lists all files of the version that it follows, except those
directly in the job's folders.

*No job is applied twice.* If it reads the table, the same put adds a *stamp* to each of its folders: an empty
file that names the job. The client removes them as its last step. A job that reads the table, and finds
another job's stamp in a folder for which it has rows, stops. Only its client then removes those stamps,
because after a peer's refusal the client tries to publish by itself.

*A job that has read the table undoes no other write.* Its client notes all states before it lists the
input, and the put follows a version in which the job's folders still have them. A peer gets only one digest
of all states, which fits into a message. If any folder has changed, it leaves the decision to the client.
"""

from __future__ import annotations

import io
import os
from collections.abc import Collection
from functools import cached_property
from typing import Any, BinaryIO

from mapreduce.errors import OutputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.positions import PositionedFile
from mapreduce.records.outputs.changed_folders import check_as_read, digest_of, note_replaced, noted
from mapreduce.records.outputs.folder_tables import Table, innermost
from mapreduce.records.outputs.publishing import SUCCESS, folders_of
from mapreduce.records.outputs.repeats import is_stamp, stamp_name
from mapreduce.records.outputs.styles import UPDATING
from p2p.blocks import RING
from p2p.client.files import FileClient
from p2p.client.receiving.direct_outputs import ResultOrigin, Target
from p2p.client.receiving.ring_outputs import WholeOutput, empty_part
from p2p.client.receiving.table_entries import TableEntry, attempts
from p2p.errors import FileRefused
from p2p.files import outputs
from p2p.messages.entries import Entry, OutputPart


class RingTable(WholeOutput, Table):
    """Takes files such as `day=1/part-00000`, and replaces their folders."""

    def __init__(self, client: FileClient, target: Target, source: ResultOrigin) -> None:
        super().__init__(client, target, source)
        self._reads_table = target.style.table_mode == UPDATING
        self._as_read = noted(target.output.removesuffix("/"))

    def names(self, folder: str = "") -> list[str]:
        """See `Table.names`."""
        listed, inner_outputs = self._tree
        if inner_outputs.isdisjoint(folders_of([f"{folder}/"])):
            return list(listed.get(folder, ()))
        return list(self._storage.sizes(folder))

    def open(self, name: str) -> BinaryIO:
        """See `Table.open`."""
        return io.BufferedReader(_RingFile(self._client, self._client.file(f"{self._entry_name}/{name}")))

    def is_settled(self) -> bool:
        """Return False: a second publisher of this result finds out only at its put."""
        return False

    def check(self) -> None:
        """See whether the name can be a table's; changes nothing."""
        try:
            self._client.check_parents(self._entry_name)
        except FileRefused as error:
            raise OutputError(f"{RING}{error}") from None
        self._check_top({name.partition("/")[0] for name in TableEntry(self._client, self.path).parts})
        self._client.check_put(self._entry_name, replaces=True)

    def finish(self, listing: bytes = b"") -> None:  # noqa: ARG002
        """Replace the folders that have got files."""
        self._check_levels(innermost(self._ready))
        super().finish()

    @cached_property
    def _tree(self) -> tuple[dict[str, set[str]], set[str]]:
        """The names in each folder, and the folders that are outputs of their own."""
        table = TableEntry(self._client, self.path)
        inner = table.inner()
        tree: dict[str, set[str]] = {}
        for name in (*table.parts, *inner):
            folder = name
            while folder:
                folder, _, last = folder.rpartition("/")
                tree.setdefault(folder, set()).add(last)
        return tree, {name for name, is_output in inner.items() if is_output}

    def _put(self, parts: tuple[OutputPart, ...]) -> list[str]:
        folders = set(innermost(self._ready))
        marks = [SUCCESS, stamp_of(self._source.job)] if self._reads_table else [SUCCESS]
        added = [part for part in parts if part.name != SUCCESS]
        added += [
            empty_part(f"{folder}/{mark}", self._replicas) for folder in sorted(folders) for mark in marks
        ]
        changed = f"{os.path.commonpath(sorted(folders) or [''])}/".lstrip("/")
        # The entry will own the table's `_SUCCESS`, and no output may lie around one of its folders.
        on_the_way = {SUCCESS, *folders_of(self._ready)}
        for table in attempts(self._client, self.path):
            inner = table.inner()
            if not folders and (inner or table.parts):
                break
            old = [name for name in (*table.parts, *inner) if name.rpartition("/")[0] in folders]
            if any(name.endswith(f"/{stamp_of(self._source.job)}") for name in old):
                break  # a peer has published this result, and its answer was lost
            self._check_as_read(table, folders)
            self._check_replaceable(old)
            if in_the_way := inner.keys() & {*on_the_way, *old}:
                table.absorb(sorted(in_the_way))
            elif table.put(old, added, changed):
                break
        note_replaced(folders)
        return []

    def _check_as_read(self, table: TableEntry, folders: Collection[str]) -> None:
        if self._as_read is not None:
            now = table.visible_states()
            check_as_read(self._name, self._as_read, {folder: now.get(folder, "") for folder in folders})
        elif self._source.table_digest and self._source.table_digest != digest_of(table.visible_states()):
            raise self._refusal("another job has changed the table meanwhile")

    def _check_replaceable(self, old: list[str]) -> None:
        stamps = []
        for name in old:
            last = name.rpartition("/")[2]
            if not (is_stamp(last) or outputs.is_job_file(last)):
                raise self._refusal(f"contains {shown(name)}, which no job has written; move it elsewhere")
            if is_stamp(last):
                stamps.append(name)
        if stamps and self._reads_table:
            if not self._source.is_on_peer:
                remove_stamps(self._client, self.path, {name.rpartition("/")[2] for name in stamps})
            raise self._already_applied(innermost(stamps))


def stamp_of(job: str) -> str:
    """Return the name of a job's stamps."""
    return stamp_name(job[-16:].zfill(16))


def remove_stamps(client: FileClient, output: str, stamps: Collection[str]) -> None:
    """Remove the stamps of these names from all folders of a table."""
    for table in attempts(client, output):
        found = [name for name in table.parts if name.rpartition("/")[2] in stamps]
        if not found or table.put(found, (), changed=found[0]):
            return


class _RingFile(PositionedFile):
    """Fetches only the blocks that are read."""

    def __init__(self, client: FileClient, entry: Entry) -> None:
        super().__init__()
        self._client = client
        self._entry = entry
        self._number = -1
        self._block = b""

    def _whole_size(self) -> int:
        return self._entry.size_bytes

    def readinto(self, buffer: Any) -> int:
        if self._position >= self._entry.size_bytes:
            return 0
        number, start = divmod(self._position, self._entry.block_bytes)
        if number != self._number:
            self._block = self._client.block(self._entry, number)
            self._number = number
        data = self._block[start : start + len(buffer)]
        buffer[: len(data)] = data
        self._position += len(data)
        return len(data)
