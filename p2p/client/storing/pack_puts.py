"""Puts small files in packs (`p2p.packs`).

For each pack, one question looks up all names, one block holds all bytes, and one question gives the names.
A file with anything unusual, such as a name that is taken, is left to an ordinary put.

Reads files, and waits for peers.
"""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Final

import xxhash

from p2p.blocks import block_bytes_for
from p2p.client.files import DEFAULT_REPLICAS, FileClient
from p2p.messages.entries import Entry
from p2p.packs import MAX_PACKED_FILES, new_pack, packed_id

if TYPE_CHECKING:
    from p2p.client.storing.many_files import ToPut


PACK_BYTES: Final = 4 << 20
PACKED_BYTES: Final = 256 << 10  # of the largest file in a pack


def in_packs(files: Iterable[ToPut]) -> Iterator[list[ToPut]]:
    """Divide files into packs, in their order."""
    pack: list[ToPut] = []
    size_bytes = 0
    for file in files:
        if len(pack) == MAX_PACKED_FILES or size_bytes + file.size_bytes > PACK_BYTES:
            yield pack
            pack = []
            size_bytes = 0
        pack.append(file)
        size_bytes += file.size_bytes
    if pack:
        yield pack


def put_pack(
    client: FileClient,
    files: Sequence[ToPut],
    *,
    replicas: int = DEFAULT_REPLICAS,
    replaces: bool = False,
    ttl_s: float | None = None,
) -> Iterator[tuple[Entry, int]]:
    """Put files as one pack, and yield what `FileClient.put` returns for each, in any order.

    A file whose size has changed since it was listed is left out. Raises as `FileClient.put`.
    """
    pack = new_pack(os.urandom(12).hex())
    now = time.time()
    contents: dict[Entry, bytes] = {}
    for index, file in enumerate(files, 1):
        with file.open() as source:
            data = source.read(file.size_bytes + 1)
        if len(data) != file.size_bytes:
            continue
        entry = Entry(
            name=file.name,
            version=0,
            file=packed_id(pack, index),
            size_bytes=len(data),
            block_bytes=block_bytes_for(len(data)),
            digests=xxhash.xxh3_128_digest(data) if data else b"",
            replicas=replicas,
            made_at_s=now,
            expires_at_s=now + ttl_s if ttl_s is not None else 0.0,
        )
        contents[entry] = data
    if contents:
        yield from client.put_packed(pack, contents, replicas=replicas, replaces=replaces)
