"""The ring files below one name, as the storage of an output (`mapreduce.records.outputs.remote_outputs`).

Parts are staged here for an output of one entry (`p2p.client.receiving.ring_outputs`). A file is moved by
giving it a second name, so no block is copied.
"""

from __future__ import annotations

import io
import os
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import BinaryIO, TypeVar

from mapreduce.errors import OutputError
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.staging import FOLDER
from p2p.blocks import RING
from p2p.bounds import MAX_NAME_CHARS
from p2p.client.file_lookups import FileUnknown
from p2p.client.files import DEFAULT_REPLICAS, FileClient
from p2p.client.storing.many_files import ToPut, put_all, side_by_side
from p2p.client.storing.part_origins import Nearby
from p2p.files.catalogue import INPUTS, why_no_name
from p2p.files.history import CONFLICTS
from p2p.messages.entries import Entry
from p2p.messages.files import FileRow

# For the staging folder and a part in it.
_ROOM_CHARS = 80
STAGED_S = 24 * 3600.0

ItemT = TypeVar("ItemT")


class RingStorage:
    """A `mapreduce.records.outputs.staging.Storage` on the ring.

    Args:
        client: It stays open.
        address: It has the form "ring:NAME".
        is_staging: The name begins with `STAGING`, and the files expire.
        replicas: Each new file gets this many copies.

    Raises:
        OutputError: that cannot be the name of a directory on the ring.
    """

    def __init__(
        self, client: FileClient, address: str, *, is_staging: bool = False, replicas: int = DEFAULT_REPLICAS
    ) -> None:
        self._replicas = replicas
        self._ttl_s = STAGED_S if is_staging else None
        self._client = client
        name = address.removeprefix(RING).removesuffix("/")
        self._prefix = f"{name}/"
        self.address = RING + name
        self.shown = shown(self.address)
        problem = why_no_name(name)
        if len(name) > MAX_NAME_CHARS - _ROOM_CHARS:
            problem = f"it is longer than {MAX_NAME_CHARS - _ROOM_CHARS} characters"
        elif self._prefix.startswith((INPUTS, CONFLICTS)) and not is_staging:
            problem = "the ring uses this directory itself"
        if problem:
            raise OutputError(f"{shown(address)}: cannot name an output on the ring: {problem}")

    def sizes(self, folder: str = "") -> dict[str, int]:
        """See `Storage.sizes`."""
        prefix = f"{self._prefix}{folder}/" if folder else self._prefix
        sizes = first_level(self._client.files(prefix), prefix)
        if not sizes:
            with suppress(FileUnknown):
                raise NotADirectoryError(self._client.file(prefix.removesuffix("/")).name)
        return sizes

    def files_in(self, folders: Collection[str]) -> dict[str, int]:
        """See `Storage.files_in`."""
        rows = self._client.files(self._prefix)
        sizes = {row.name.removeprefix(self._prefix): row.size_bytes for row in rows}
        return {name: size for name, size in sizes.items() if name.partition("/")[0] in folders}

    def prune(self, folders: Iterable[str]) -> None:
        """Do nothing: the ring has only names."""

    def make(self, folder: str = "") -> None:
        """Do nothing: the ring has only names."""

    def read(self, name: str) -> bytes | None:
        """See `Storage.read`."""
        try:
            return self._client.read(self._prefix + name)
        except FileUnknown:
            return None

    def write(self, name: str, data: bytes) -> None:
        """See `Storage.write`."""
        self._client.put(
            io.BytesIO(data), self._prefix + name, replicas=self._replicas, replaces=True, ttl_s=self._ttl_s
        )

    def upload(self, sources: Mapping[str, str]) -> None:
        """See `Storage.upload`."""
        files = [ToPut.at(path, self._prefix + name, os.path.getsize(path)) for name, path in sources.items()]
        deque(
            put_all(self._client, files, replicas=self._replicas, replaces=True, ttl_s=self._ttl_s), maxlen=0
        )

    def put_part(self, name: str, source: BinaryIO, nearby: Nearby) -> None:
        """Like `upload`, on a peer: the part's blocks stay where its bytes are."""
        self._client.put(
            source,
            self._prefix + name,
            replicas=self._replicas,
            replaces=True,
            ttl_s=self._ttl_s,
            nearby=nearby,
        )

    def each(self, act: Callable[[RingStorage, ItemT], object], items: Sequence[ItemT], at_most: int) -> None:
        """Act on so many items at a time. Each call gets this storage with a connection of its own."""
        is_staging = self._ttl_s is not None

        def act_with(client: FileClient, item: ItemT) -> None:
            act(RingStorage(client, self.address, is_staging=is_staging, replicas=self._replicas), item)

        deque(side_by_side(self._client, act_with, items, at_most), maxlen=0)

    def entries(self, names: Iterable[str]) -> list[Entry]:
        """Return the entries of these files, in order; raises `FileUnknown`."""
        client = self._client
        full = [self._prefix + name for name in names]
        if not client.may_batch(len(full)):
            return list(side_by_side(client, FileClient.file, full))
        # Only a question about one staged name makes a peer that has missed it ask the others.
        return [row.entry or client.file(name) for name, row in zip(full, client.look_up(full), strict=True)]

    def download(self, name: str, path: str) -> None:
        """See `Storage.download`."""
        with open(path, "wb") as file:
            self._client.get(self._client.file(self._prefix + name), file.write)

    def move(self, sources: Mapping[str, str]) -> None:
        """See `Storage.move`."""

        def link(client: FileClient, name: str) -> None:
            client.link(client.file(self._prefix + sources[name]), self._prefix + name)

        deque(side_by_side(self._client, link, list(sources)), maxlen=0)

    def remove(self, names: Iterable[str]) -> None:
        """See `Storage.remove`."""

        def remove(client: FileClient, name: str) -> None:
            with suppress(FileUnknown):
                client.remove(name)

        full = [self._prefix + name for name in names]
        # Staged files have entries of their own. Others may be listed in that of an output.
        if self._ttl_s is not None and self._client.may_batch(len(full)):
            with suppress(FileUnknown):  # one has just expired, and so will the rest
                self._client.remove_all_stored(full)
            return
        deque(side_by_side(self._client, remove, full), maxlen=0)

    def remove_folder(self, folder: str) -> None:
        """See `Storage.remove_folder`."""
        self.remove(f"{folder}/{name}" for name in self.sizes(folder))


def first_level(rows: Iterable[FileRow], prefix: str) -> dict[str, int]:
    """Return the size of each file or folder directly below a prefix."""
    split = ((row.name.removeprefix(prefix).partition("/"), row.size_bytes) for row in rows)
    return {name: FOLDER if is_folder else size_bytes for (name, is_folder, _), size_bytes in split}
