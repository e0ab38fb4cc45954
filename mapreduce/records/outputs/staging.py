"""Parts that other machines write: where they put them, and what they report.

A writer stores a whole part under a name of its own in the output's *staging folder*, which readers skip.
The publisher adopts the winning attempt's file and gives it its final name, without reading it.

Shell: reads and writes files, here or at a URL.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple, Protocol

from xxhash import xxh3_128

from mapreduce.records.outputs.part_layouts import layout_of

PROBE = "probe"
FOLDER = -1
"""The size that `Storage.sizes` gives for a folder."""


class Staging(NamedTuple):
    """Where other machines may put an output's parts.

    Attributes:
        output: It is an absolute directory, a URL, or "ring:NAME".
        folder: It names the staging folder, relative to `output`.
        token: The folder's file `PROBE` holds this text. A writer that finds it there sees the same storage
            as the publisher.
        style: It gives the parts' style if the publisher needs their layouts.
    """

    output: str
    folder: str
    token: str
    style: str = ""

    @classmethod
    def of(cls, output: str, token: str) -> Staging:
        """Return the folder that a token names."""
        return cls(output, f"_temporary.{token}", token)


class StagedPart(NamedTuple):
    """A whole part in the staging folder; `schema` is "" or its `layout_of`, `digest` "" if unknown."""

    name: str
    size_bytes: int
    schema: bytes = b""
    digest: bytes = b""

    @classmethod
    def of(cls, path: str, name: str, staging: Staging) -> StagedPart:
        """Describe a local file that is staged as `name`."""
        size_bytes = os.path.getsize(path)
        schema = layout_of(path, staging.style)
        return cls(name, size_bytes, schema, file_digest(path))


class Storage(Protocol):
    """The files below one output's URL or ring name. Names are relative, with "/" behind a folder.

    Attributes:
        address: It is the output's URL, or "ring:NAME".
        shown: Messages show the address in this form.
    """

    address: str
    shown: str

    def sizes(self, folder: str = "") -> dict[str, int]:
        """Return the size of each entry of a folder. Raise `NotADirectoryError` for a file."""

    def files_in(self, folders: Collection[str]) -> dict[str, int]:
        """Return the size of each file at any depth in these folders, which are directly in the output."""

    def prune(self, folders: Iterable[str]) -> None:
        """Remove those of the folders that are empty, where the service has folders."""

    def make(self, folder: str = "") -> None:
        """Create a folder, where the service has folders."""

    def read(self, name: str) -> bytes | None:
        """Return a small file, or None if it does not exist."""

    def write(self, name: str, data: bytes) -> None:
        """Write or replace a small file."""

    def upload(self, sources: Mapping[str, str]) -> None:
        """Store local files, given as {name: path}."""

    def download(self, name: str, path: str) -> None:
        """Copy a file to a local path."""

    def move(self, sources: Mapping[str, str]) -> None:
        """Give files new names, as {new: old}, within the service. The old names may stay.

        A file that has the new name is replaced. It is removed first only if the service demands that.
        """

    def remove(self, names: Iterable[str]) -> None:
        """Remove those of the files that exist."""

    def remove_folder(self, folder: str) -> None:
        """Remove a folder with its files."""


def task_token() -> str:
    """Return the token of a new task folder (`task_folders`). Tokens sort by the time of their making."""
    return f"{time.time_ns():016x}{os.urandom(8).hex()}"


def is_task_folder(name: str) -> bool:
    """Whether a name in an output is that of a task folder. A publisher's own has a shorter token."""
    return re.fullmatch(r"_temporary\.[0-9a-f]{32}", name) is not None


def make_folder(storage: Storage, staging: Staging) -> None:
    """Create a staging folder and its probe, with each kind of request that publishing needs."""
    first = f"{staging.folder}/{PROBE}.new"
    # Try this right before anything is written. The request may arrive late, so it names no real file.
    storage.remove([f"{staging.folder}/{PROBE}.none"])
    storage.make(staging.folder)
    storage.write(first, staging.token.encode())
    storage.move({f"{staging.folder}/{PROBE}": first})


def close_folder(storage: Storage, folder: str) -> None:
    """Remove a task folder. The probe goes first, which tells late writers to remove their files."""
    storage.remove([f"{folder}/{PROBE}"])
    storage.remove_folder(folder)


def receipt_name(task: int, attempt: int, part: StagedPart) -> str:
    """Return a unique name for an attempt's part, from which `receipts_in` learns all about it."""
    return f"{task:05d}.{attempt}.{part.digest.hex()}.{part.schema.hex()}-{os.urandom(4).hex()}"


def receipts_in(sizes: Mapping[str, int]) -> dict[tuple[int, int, bytes, int], StagedPart]:
    """Return the attempts' parts in a folder's listing, by task, attempt, digest and size."""
    parts = {}
    for name, size_bytes in sizes.items():
        if found := re.fullmatch(r"(\d+)\.(\d+)\.([0-9a-f]{32})\.((?:[0-9a-f]{2})*)-[0-9a-f]{8}", name):
            part = StagedPart(name, size_bytes, bytes.fromhex(found[4]), bytes.fromhex(found[3]))
            parts[int(found[1]), int(found[2]), part.digest, size_bytes] = part
    return parts


def file_digest(path: str) -> bytes:
    """Return the digest by which a job's record knows a part."""
    digest = xxh3_128()
    with open(path, "rb") as file:
        while block := file.read(1 << 20):
            digest.update(block)
    return digest.digest()


def stage(storage: Storage, staging: Staging, path: str, name: str) -> StagedPart:
    """Upload a local part to the staging folder."""
    storage.upload({f"{staging.folder}/{name}": path})
    return StagedPart.of(path, name, staging)
