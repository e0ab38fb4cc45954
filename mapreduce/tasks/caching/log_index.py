"""Finds a key in the logs of one folder, while they grow.

The index is a private SQLite database, which moves into a nameless temporary file once it outgrows its
memory. It has only the start of each key, and where the frame lies.

Shell: reads logs, and writes a temporary file.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Collection
from functools import cached_property

from mapreduce.tasks.caching.result_entries import Entry
from mapreduce.tasks.caching.result_logs import LogReader, entry_at

__all__ = ["LogIndex"]

_CREATE = """
    PRAGMA journal_mode = OFF; PRAGMA cache_size = -16384;
    CREATE TABLE frames (start, log, offset, PRIMARY KEY (start, log, offset)) WITHOUT ROWID;
"""


def _start(key: bytes) -> int:
    return int.from_bytes(key[:6], signed=True)


class LogIndex:
    """One process's index of logs. Its methods raise `OSError` or `sqlite3.Error`.

    Attributes:
        has_met_damage: Some frame could not be read.
    """

    def __init__(self) -> None:
        self._readers: list[LogReader] = []  # Each log has one, which knows how far it is indexed.
        self._numbers: dict[str, int] = {}  # It has each log's index in `_readers`, by its path.
        self.has_met_damage = False

    @cached_property
    def _database(self) -> sqlite3.Connection:
        database = sqlite3.connect("", check_same_thread=False)
        database.executescript(_CREATE)
        return database

    def follow(self, paths: Collection[str]) -> None:
        """Index what is new in these logs, and forget all others."""
        if self._numbers.keys() - paths:
            self._database.execute("DELETE FROM frames")
            self._readers.clear()
            self._numbers.clear()
        for path in paths:
            self.read(path)

    def read(self, path: str) -> None:
        """Index what is new in one log."""
        if path not in self._numbers:
            self._numbers[path] = len(self._readers)
            self._readers.append(LogReader(path))
        number = self._numbers[path]
        reader = self._readers[number]
        frames = ((_start(entry.key), number, offset) for offset, entry in reader.located())
        self._database.executemany("INSERT OR IGNORE INTO frames VALUES (?, ?, ?)", frames)
        self.has_met_damage |= reader.is_damaged

    def find(self, key: bytes) -> list[Entry]:
        """Return the entries of a key."""
        if not self._readers:
            return []
        frames = self._database.execute("SELECT log, offset FROM frames WHERE start = ?", (_start(key),))
        entries = [entry_at(self._readers[number].path, offset) for number, offset in frames.fetchall()]
        self.has_met_damage |= None in entries
        return [entry for entry in entries if entry is not None and entry.key == key]

    def close(self) -> None:
        """Free its memory and its file."""
        self._database.close()
