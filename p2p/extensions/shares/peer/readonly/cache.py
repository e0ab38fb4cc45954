"""Keeps blocks and listings of read-only paths on disk, for all servers of a peer and for later runs.

Each value is a file, `SHARD/KEY`, that begins with a checksum of its key and content. So a damaged, misplaced
or half-written file is a miss, and no lock is needed. Nor is there an index, which would grow in memory.

*Bound.* Each shard has an equal part of the bound, and loses its least recently used files first. A process
counts a shard again whenever it has written an eighth of that part, so each further one may add that much.

This module reads, writes and removes files.
"""

from __future__ import annotations

import os
import shutil
import time
from contextlib import suppress

from xxhash import xxh3_64_digest, xxh3_128_hexdigest

from mapreduce.system.optional_files import names_in

SHARD_DIGITS = 2
SHARDS = 16**SHARD_DIGITS
CHECKSUM_BYTES = 8
PAGE_BYTES = 4_096  # files take whole pages
IDLE_LIMIT_S = 24 * 3600.0  # as for blobs: the data may be private
MIN_FREE_BYTES = 256 << 20  # of the disk, for results and shared files


class DiskCache:
    """The cache in one directory. It raises nothing: what cannot be stored is fetched again."""

    def __init__(self, directory: str, max_bytes: int) -> None:
        self._directory = directory
        self.shard_sizes: dict[str, int] = {}  # in bytes, as this object has last counted them
        self.set_bound(max_bytes)

    def set_bound(self, max_bytes: int) -> None:
        """Keep another bound from now on. Only `sweep` applies it to all shards at once."""
        self._shard_bytes = max_bytes // SHARDS
        self._room_bytes: dict[str, int] = {}  # what may be written to each shard before it is counted again

    def has(self, key: bytes) -> bool:
        """Whether `get` will probably succeed."""
        return os.access(self._file(xxh3_128_hexdigest(key)), os.F_OK)

    def get(self, key: bytes) -> bytes | None:
        """Return a value, unless it is absent or damaged."""
        file = self._file(xxh3_128_hexdigest(key))
        with suppress(OSError):
            with open(file, "rb", buffering=0) as stream:
                stored = stream.readall()
                os.utime(stream.fileno())
            value = stored[CHECKSUM_BYTES:]
            if stored[:CHECKSUM_BYTES] == xxh3_64_digest(key + value):
                return value
            os.unlink(file)
        return None

    def put(self, key: bytes, value: bytes) -> None:
        """Store a value, if it fits."""
        name = xxh3_128_hexdigest(key)
        shard = name[:SHARD_DIGITS]
        size_bytes = _on_disk(CHECKSUM_BYTES + len(value))
        with suppress(OSError):
            if self._room_bytes.get(shard, 0) < size_bytes:
                os.makedirs(os.path.join(self._directory, shard), mode=0o700, exist_ok=True)
                self._room_bytes[shard] = self._trim(shard, max(size_bytes, self._shard_bytes // 8))
            if self._room_bytes[shard] >= size_bytes:
                self._room_bytes[shard] -= size_bytes
                with open(self._file(name), "wb", buffering=0) as stream:
                    stream.write(xxh3_64_digest(key + value) + value)

    def sweep(self) -> None:
        """Remove what is too old or too much."""
        for shard in names_in(self._directory):
            with suppress(OSError):  # the peer may have removed it meanwhile
                self._trim(shard, 0)

    def _file(self, name: str) -> str:
        return f"{self._directory}/{name[:SHARD_DIGITS]}/{name}"

    def _trim(self, shard: str, wanted_bytes: int) -> int:
        """Make room in a shard, and return how much of the wanted room there is."""
        files = []
        with os.scandir(os.path.join(self._directory, shard)) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):
                    status = entry.stat()
                    files.append((status.st_mtime, _on_disk(status.st_size), entry.path))
        used_bytes = sum(size_bytes for _, size_bytes, _ in files)
        free_bytes = (shutil.disk_usage(self._directory).free - MIN_FREE_BYTES) // SHARDS
        limit_bytes = min(self._shard_bytes, used_bytes + free_bytes)
        expired_at = time.time() - IDLE_LIMIT_S
        for used_at, size_bytes, file in sorted(files):
            if used_at > expired_at and used_bytes + wanted_bytes <= limit_bytes:
                break
            with suppress(FileNotFoundError):
                os.unlink(file)
            used_bytes -= size_bytes
        self.shard_sizes[shard] = used_bytes
        return min(wanted_bytes, limit_bytes - used_bytes)


def _on_disk(size_bytes: int) -> int:
    return -(-size_bytes // PAGE_BYTES) * PAGE_BYTES
