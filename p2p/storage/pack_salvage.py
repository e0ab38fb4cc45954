"""Finds the intact files in a suspect copy of a pack (`p2p.packs`, `p2p.storage.suspects`).

A pack's segment has one digest, but each file has another in its name's entry. The files that match those
make a smaller copy, as after a trim. The others are then repaired loose, so two copies that are damaged in
different files lose nothing.

*Why damage cannot spread.* The new segment is built from the very bytes that were compared.

This module reads files.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Final

import xxhash

from p2p.storage.segments import Header

CHUNK_BYTES: Final = 64 << 10
MAX_FAILED_READS: Final = 3  # each may stall the disk


def intact_files(path: str, header: Header, digests: Mapping[int, bytes]) -> dict[int, bytes]:
    """Return by index the files that have these digests; raises `OSError` if the pack cannot be opened."""
    body = _readable_body(path, header)
    files = {one.partition: bytes(body[one.offset : one.offset + one.length]) for one in header.entries}
    return {
        index: data for index, data in files.items() if xxhash.xxh3_128_digest(data) == digests.get(index)
    }


def _readable_body(path: str, header: Header) -> bytearray:
    """Return a segment's body, with zeros for what cannot be read."""
    body = bytearray(header.size)
    failures = 0
    with open(path, "rb", buffering=0) as file:
        for start in range(0, header.size, CHUNK_BYTES):
            try:
                chunk = os.pread(file.fileno(), CHUNK_BYTES, header.bytes_before + start)
            except OSError:
                failures += 1
                if failures == MAX_FAILED_READS:
                    break
            else:
                body[start : start + len(chunk)] = chunk
    return body
