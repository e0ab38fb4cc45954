"""Keeps the rows of a SQLite database while a repeated import runs, and lets that import go on.

Temporary triggers skip each row that it would delete or update, and an authorizer skips `DROP TABLE`. The
program's own import has filled such a table since, so creating and filling it again is skipped too.

A virtual table cannot have a trigger, and skipping changes to its inner tables would damage it. So in a
database that has one, such statements fail.

Shell: changes a connection for a while.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import suppress

_NAME = "ringreduce_spares"  # of the function in SQL, and the start of the triggers' names
_OWN_TABLES = "select name, sql from sqlite_master where type = 'table' and substr(name, 1, 7) != 'sqlite_'"


class ProtectedTables:
    """Guards the tables that a new connection's database has, until `release`.

    Args:
        is_importing: It tells whether the user's module is being imported.
        on_finding: It gets the name of a table that would have lost rows.
        cleared: The import believes that these tables are empty. All connections to the file share the set.
        is_removed: The import believes that it has removed the file.
    """

    def __init__(
        self,
        connection: sqlite3.Connection,
        is_importing: Callable[[], bool],
        on_finding: Callable[[str], object],
        cleared: set[str],
        *,
        is_removed: bool,
    ) -> None:
        self._connection = connection
        self._is_importing = is_importing
        self._on_finding = on_finding
        self._is_released = False
        self._triggers: list[str] = []
        self._tables: set[str] | None = None  # those with triggers; None if they cannot have any
        self._cleared = cleared
        with suppress(sqlite3.Error):  # it is locked, or no database
            self._add_triggers()
        if is_removed:
            self._cleared.update(self._tables or ())
        connection.set_authorizer(self._authorize)

    def release(self) -> None:
        """Let statements act as ever."""
        self._is_released = True
        with suppress(sqlite3.Error):  # it is closed
            self._connection.set_authorizer(None)
            for trigger in self._triggers:
                self._connection.execute(f"drop trigger if exists temp.{trigger}")
        del self._connection  # it refers to this object, and must close when the module drops it

    def _add_triggers(self) -> None:
        definitions = {row[0]: row[1] for row in self._connection.execute(_OWN_TABLES)}
        if any(sql.startswith("CREATE VIRTUAL") for sql in definitions.values()):
            return
        tables = list(definitions)
        self._connection.create_function(_NAME, 2, lambda number, verb: self._skips(tables[number], verb))
        for number, table in enumerate(tables):
            quoted = table.replace('"', '""')
            for verb in ("delete", "insert", "update"):
                self._triggers.append(f"{_NAME}_{verb}_{number}")
                self._connection.execute(
                    f'create temp trigger {self._triggers[-1]} before {verb} on main."{quoted}" '
                    f"when {_NAME}({number}, '{verb}') begin select raise(ignore); end"
                )
        self._connection.commit()
        self._tables = {table.lower() for table in tables}

    def _skips(self, table: str, verb: str) -> bool:
        if self._is_released or not self._is_importing():
            return False
        if verb == "insert":
            return table.lower() in self._cleared
        if verb != "update":
            self._cleared.add(table.lower())
        self._on_finding(table)
        return True

    def _authorize(self, action: int, subject: str | None, *_: object) -> int:
        name = str(subject).lower()
        if name.startswith("sqlite_") or not self._is_importing():
            return sqlite3.SQLITE_OK
        drops = action in (sqlite3.SQLITE_DROP_TABLE, sqlite3.SQLITE_DROP_VTABLE)
        if self._tables is None:
            if not drops and action not in (sqlite3.SQLITE_DELETE, sqlite3.SQLITE_UPDATE):
                return sqlite3.SQLITE_OK
            self._on_finding(str(subject))
            return sqlite3.SQLITE_DENY
        keeps_table = drops and name in self._tables and self._skips(str(subject), "drop")
        has_table = action == sqlite3.SQLITE_CREATE_TABLE and name in self._cleared
        would_lose_triggers = action == sqlite3.SQLITE_PRAGMA and name.startswith("temp_store")
        return sqlite3.SQLITE_IGNORE if keeps_table or has_table or would_lose_triggers else sqlite3.SQLITE_OK
