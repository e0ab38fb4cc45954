"""An SQLite database is two files while a program has it open: its latest commits may be only in its log.

Shell: looks at files.
"""

from __future__ import annotations

import os
from contextlib import suppress

from mapreduce.errors import InputError
from mapreduce.system.changes.contents import read_range
from mapreduce.system.shell_words import quoted

MAGIC = b"SQLite format 3\0"


def is_database(path: str) -> bool:
    """Whether a path is a readable file that begins as a database does."""
    with suppress(OSError):
        return os.path.isfile(path) and read_range(path, 0, len(MAGIC)) == MAGIC
    return False


def pending_log(path: str) -> str:
    """Return the path of a database's log if that holds anything; else ""."""
    log = f"{os.path.realpath(path)}-wal"  # SQLite follows links
    return log if os.path.isfile(log) and os.path.getsize(log) else ""


def refuse_without_log(path: str) -> None:
    """Raise `InputError` if a file that is about to travel alone may lack its latest commits."""
    if pending_log(path):
        raise InputError(
            f"the database {path} would travel without its log, which may hold commits; close all "
            f"connections that write, or run: sqlite3 {quoted(path)} 'pragma wal_checkpoint(truncate)'"
        )
