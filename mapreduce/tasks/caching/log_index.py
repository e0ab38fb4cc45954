"""Finds a key in the logs of one folder, while they grow.

Every worker of a machine indexes the results of all others, so adding a frame must cost next to nothing. It
is one append to a bucket, a string of records, each with the hash of a key and the place of its frame. Once
the buckets outgrow their memory, they move into a private SQLite database in a nameless temporary file.

Shell: reads logs, and writes a temporary file.
"""

from __future__ import annotations

import sqlite3
import struct
from collections.abc import Collection, Iterator

from mapreduce.tasks.caching.result_entries import Entry
from mapreduce.tasks.caching.result_logs import LogReader, entry_at

BUCKETS = 1 << 12
MAX_HELD_FRAMES = 700_000  # they take about 16 MiB

_HASH = struct.Struct("<q")
_RECORD = struct.Struct("<qIQ")  # the key's hash, the log's number, the frame's offset
_CREATE = "PRAGMA journal_mode = OFF; CREATE TABLE buckets (number INTEGER PRIMARY KEY, records)"


class LogIndex:
    """One process's index of logs. Its methods raise `OSError` or `sqlite3.Error`.

    Attributes:
        has_met_damage: Some frame could not be read.
    """

    def __init__(self) -> None:
        self._readers: list[LogReader] = []  # Each log has one, which knows how far it is indexed.
        self._numbers: dict[str, int] = {}  # It has each log's index in `_readers`, by its path.
        self._buckets = [bytearray() for _ in range(BUCKETS)]  # A key's hash chooses one.
        self._held_frames = 0  # The buckets in memory have so many records.
        self._database: sqlite3.Connection | None = None  # It has the earlier records, if there are any.
        self.has_met_damage = False

    def follow(self, paths: Collection[str]) -> None:
        """Index what is new in these logs, and forget all others."""
        if self._numbers.keys() - paths:
            self.close()
        for path in paths:
            self._read(path)

    def _read(self, path: str) -> None:
        if path not in self._numbers:
            self._numbers[path] = len(self._readers)
            self._readers.append(LogReader(path))
        number = self._numbers[path]
        reader = self._readers[number]
        buckets, pack = self._buckets, _RECORD.pack
        for keys in reader.located_keys():
            for offset, key in keys:
                hashed = hash(key)
                buckets[hashed % BUCKETS].extend(pack(hashed, number, offset))
            self._held_frames += len(keys)
            if self._held_frames >= MAX_HELD_FRAMES:
                self._move_to_database()
        self.has_met_damage |= reader.is_damaged

    def _move_to_database(self) -> None:
        if self._database is None:
            database = sqlite3.connect("", check_same_thread=False)
            database.executescript(_CREATE)
            self._database = database
        for bucket, held in enumerate(self._buckets):
            self._database.execute("REPLACE INTO buckets VALUES (?, ?)", (bucket, self._records(bucket)))
            held.clear()
        self._held_frames = 0

    def _records(self, bucket: int) -> bytes | bytearray:
        held = self._buckets[bucket]
        if self._database is None:
            return held
        moved = self._database.execute("SELECT records FROM buckets WHERE number = ?", (bucket,)).fetchone()
        return held if moved is None else b"".join((moved[0], held))

    def _places(self, key: bytes) -> Iterator[tuple[str, int]]:
        """Yield the log and the offset of each frame whose key has the hash of this one."""
        records = self._records(hash(key) % BUCKETS)
        wanted = _HASH.pack(hash(key))
        at = records.find(wanted)
        while at >= 0:
            if at % _RECORD.size == 0:
                _, number, offset = _RECORD.unpack_from(records, at)
                yield self._readers[number].path, offset
            at = records.find(wanted, at + 1)

    def find(self, key: bytes) -> list[Entry]:
        """Return the entries of a key."""
        if not self._readers:
            return []
        entries = [entry_at(path, offset) for path, offset in self._places(key)]
        self.has_met_damage |= None in entries
        return [entry for entry in entries if entry is not None and entry.key == key]

    def close(self) -> None:
        """Forget all logs, which frees its memory and its file."""
        self._readers.clear()
        self._numbers.clear()
        for held in self._buckets:
            held.clear()
        self._held_frames = 0
        database, self._database = self._database, None
        if database is not None:
            database.close()
