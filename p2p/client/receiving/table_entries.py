"""Reads and changes the one entry that lists a table on the ring (`p2p.files.outputs`).

A table that was written day by day, or stored by `put`, has entries of its own below its name. Before such a
folder is replaced it is *absorbed*: the table's entry lists the same files, and then the inner entries are
removed. Neither step changes what readers see, so both can be interrupted and repeated. A removal names the
version that was listed, so it spares a later write, which the next round absorbs.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress

from msgspec import msgpack
from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed, OutputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.inputs.value_folders import is_value_folder, outputs_around
from mapreduce.records.outputs.changed_folders import (
    States,
    at_start,
    check_unchanged,
    states_of,
    warn_of_dropped,
)
from mapreduce.records.outputs.publishing import SUCCESS
from mapreduce.records.outputs.styles import is_part
from mapreduce.system.warning_lines import warn
from p2p.blocks import RING
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import DEFAULT_REPLICAS, FileClient, FileExists
from p2p.client.job_client import JobClient
from p2p.client.receiving.ring_outputs import MAX_PUTS, empty_part
from p2p.client.receiving.ring_storage import RingStorage
from p2p.errors import FileRefused, PeerError
from p2p.files import outputs
from p2p.messages.entries import Entry, OutputPart, OutputParts

NEARLY_FULL = 0.8
_STYLE = "table+in-folders"  # `FileClient.output_around` knows a table without folders by this ending


class TableEntry:
    """One reading of a table. If the table is a folder of another one, the entry is that one's.

    Attributes:
        parts: The entry lists these files of the table, by their names within it.
    """

    def __init__(self, client: FileClient, output: str) -> None:
        self._client = client
        storage = RingStorage(client, output)
        self.shown = storage.shown
        self.name = storage.address.removeprefix(RING)
        known = client.stored(self.name)
        if known is None or known.is_removal:
            known = client.output_around(self.name) or known
        elif known.output is None:
            raise OutputError(f"{self.shown}: is a file; choose a directory")
        self._known = known
        self._owner = known.name if known else self.name
        self._prefix = f"{self.name}/".removeprefix(f"{self._owner}/")
        self._listed = known.output if known and known.output else OutputParts(parts=())
        own = (part for part in self._listed.parts if part.name.startswith(self._prefix))
        self.parts = {part.name.removeprefix(self._prefix): part for part in own}

    def states(self) -> States:
        """Return the states of its folders."""
        return states_of((name, part.file.hex()) for name, part in self.parts.items())

    def visible_states(self) -> States:
        """Like `states`, with the folders that have entries of their own. Absorbing changes none."""
        if not self.inner():
            return self.states()
        rows = self._client.files(f"{self.name}/")
        return states_of((row.name.removeprefix(f"{self.name}/"), row.file) for row in rows)

    def inner(self) -> dict[str, bool]:
        """Return the names in the table that have entries of their own, and whether each is an output."""
        rows = self._client.files(f"{self.name}/", is_raw=True)
        return {row.name.removeprefix(f"{self.name}/"): bool(row.output) for row in rows}

    def put(self, removed: Collection[str], added: Iterable[OutputPart], changed: str = "") -> bool:
        """Exchange files in one step. Return False if the entry has changed since it was read.

        Args:
            changed: If given, peers need only have the blocks of this file, or of this folder with its "/".
        """
        parts = {part.name: part for part in self._listed.parts}
        for name in removed:
            del parts[self._prefix + name]
        parts |= {self._prefix + part.name: replace(part, name=self._prefix + part.name) for part in added}
        replicas = max((part.replicas for part in parts.values()), default=DEFAULT_REPLICAS)
        parts.setdefault(SUCCESS, empty_part(SUCCESS, replicas))
        listed = replace(self._listed, parts=tuple(parts.values()), job="", style=_STYLE, promise="")
        listed = replace(listed, changed=self._prefix + changed)
        if outputs.is_too_large(listed):
            raise OutputError(
                f"{self.shown}: one table on the ring cannot list {len(parts):,} files; choose another "
                "output, such as a table for each year, or columns with fewer values"
            )
        follows = self._known.version if self._known else 0
        with suppress(FileExists):
            self._client.name_output(
                outputs.output_entry(self._owner, os.urandom(20).hex(), listed, follows=follows)
            )
            if len(parts) > len(self._listed.parts):
                self._warn_if_nearly_full(listed)
            return True
        return False

    def _warn_if_nearly_full(self, listed: OutputParts) -> None:
        """Warn while there is time to begin another table: the refusal comes only after a job."""
        share = len(msgpack.encode(listed)) / outputs.MAX_LIST_BYTES
        if share >= NEARLY_FULL:
            warn(
                f"{shown(RING + self._owner)}: is {100 * share:.0f} % full, since one table on the ring "
                "can list only some thousand folders; begin another one soon, such as a table for each year",
                kind=f"nearly full {self._owner}",
            )

    def absorb(self, names: Iterable[str]) -> None:
        """Try to absorb these `inner` names. The caller then reads the table again."""
        found = (self._client.stored(f"{self.name}/{name}") for name in names)
        entries = [entry for entry in found if entry is not None and not entry.is_removal]
        folders = tuple([f"{self._within(entry)}/" for entry in entries if entry.output])
        # A plain file whose name the entry lists is hidden, and stays so.
        visible = [entry for entry in entries if entry.output or self._within(entry) not in self.parts]
        added = [
            outputs.part_of(file, self._within(file)) for entry in visible for file in outputs.files_of(entry)
        ]
        # No block is new, and a lost one must not keep its folder from being replaced.
        if self.put([name for name in self.parts if name.startswith(folders)], added, changed=SUCCESS):
            for entry in entries:
                with suppress(FileRefused, FileUnknown):  # it has changed, or another job has absorbed it
                    self._client.remove_entry(entry)

    def _within(self, entry: Entry) -> str:
        return entry.name.removeprefix(f"{self.name}/")


def attempts(client: FileClient, output: str) -> Iterator[TableEntry]:
    """Yield fresh readings until the caller has succeeded. Raise `EnvironmentFailed` after too many."""
    for _ in range(MAX_PUTS):
        yield TableEntry(client, output)
    raise EnvironmentFailed(f"{shown(output)}: other jobs keep changing it; run this one again")


@contextmanager
def overwriting(
    connect: Callable[[], AbstractContextManager[FileClient]], output: str, *, in_folders: bool
) -> Iterator[None]:
    """Guard the folders that the block overwrites; see `mapreduce.records.outputs.changed_folders`."""
    with connect() as client:
        for table in attempts(client, output):
            inner = table.inner() if in_folders and not any(map(is_part, table.parts)) else {}
            if not inner or not all(is_output and is_value_folder(name) for name, is_output in inner.items()):
                break
            table.absorb(inner)
    start = at_start(RING + table.name, table.states)
    yield
    if start:
        with suppress(PeerError), connect() as client:  # a warning is not worth a finished job
            warn_of_dropped(table.shown, start, TableEntry(client, output).states())


def note_folders(client: FileClient, output: str) -> None:
    """Note the states of a table that this write reads, and of which it replaces some folders."""
    at_start(output.removesuffix("/"), TableEntry(client, output).visible_states)


def check_as_at_start(client: FileClient, output: str) -> None:
    """Raise `OutputError` if a folder has changed since the start of `overwriting`."""
    table = TableEntry(client, output)
    check_unchanged(table.shown, at_start(RING + table.name, table.states), table.states())


def replicas_of_table(client: JobClient, output: str, *, replaces_folders: bool) -> int:
    """Return the copies of the table to which an output adds folders; the default if there is none."""
    name = output.removeprefix(RING).strip("/")
    *_, top = name, *outputs_around(name)
    if top == name and not replaces_folders:
        return DEFAULT_REPLICAS
    with FileClient.beside(client) as files:
        return max([DEFAULT_REPLICAS, *(row.replicas for row in files.files(f"{top}/"))])
