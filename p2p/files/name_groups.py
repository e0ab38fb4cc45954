"""Durable storage for the entries of packed files: one file for a *group* that is saved together.

Why it is safe
--------------
A group's file is written like that of a single entry (`p2p.files.name_files`). A replaced entry is *stale*:
it stays in the file, and loses to its successor at each start. So saving never rewrites a group. A group is
deleted when all its entries are stale. Before a name is forgotten, the groups with its stale entries are
rewritten, so a replaced entry never outlasts its successor.

This module writes and syncs files.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Container, Iterable, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from mapreduce.system.durable import sync, sync_directory
from p2p.messages.entries import Entry
from p2p.messages.stored import Stored

DIGEST_BYTES: Final = 16
GROUP_FORMAT: Final = 3  # above those of single entries
GROUP_ENTRIES: Final = 256
_FILE_NAME = re.compile(r"group-([1-9][0-9]*)\.name")


class Group(Struct, frozen=True, array_like=True):
    """The content of a group's file."""

    entries: tuple[Entry, ...]


_GROUPS = Stored(Group, "a group of names", GROUP_FORMAT, 128 << 20)


@dataclass(slots=True)
class _OnDisk:
    """The names in a group's file, and those of its entries that are not stale."""

    names: tuple[str, ...]
    current: dict[str, Entry]


class NameGroups:
    """The groups in one directory. Methods that write raise `OSError` if the disk is full or broken."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._groups: dict[int, _OnDisk] = {}
        self._numbers: dict[str, tuple[int, ...]] = {}  # of the groups that have a name
        self._last = max(map(group_number, os.listdir(directory)), default=0)

    def admit(self, number: int, entries: Iterable[Entry]) -> None:
        """Note a group that is on disk."""
        current = {entry.name: entry for entry in entries}
        self._groups[number] = _OnDisk(tuple(current), current)
        for name in current:
            self._numbers[name] = (*self._numbers.get(name, ()), number)

    def has(self, entry: Entry) -> bool:
        """Return whether an entry is in a group, and not stale."""
        groups = (self._groups[number] for number in self._numbers.get(entry.name, ()))
        return any(group.current.get(entry.name) is entry for group in groups)

    def add(self, entries: Sequence[Entry]) -> None:
        """Write new groups. The caller syncs the directory."""
        for start in range(0, len(entries), GROUP_ENTRIES):
            self._last += 1
            self._write(self._last, entries[start : start + GROUP_ENTRIES])
            self.admit(self._last, entries[start : start + GROUP_ENTRIES])

    def supersede(self, durable: Iterable[Entry]) -> None:
        """Mark all other entries with these names as stale."""
        emptied = set()
        for entry in durable:
            for number in self._numbers.get(entry.name, ()):
                current = self._groups[number].current
                if current.get(entry.name, entry) is not entry:
                    del current[entry.name]
                if not current:
                    emptied.add(number)
        with contextlib.suppress(OSError):  # the next start tries again
            self._rewrite(emptied, without=())

    def forget(self, names: Iterable[str]) -> None:
        """Take out all entries of these names, the stale ones first."""
        unwanted = set(names)
        found = [(number, name) for name in unwanted for number in self._numbers.get(name, ())]
        self._rewrite({number for number, name in found if name not in self._groups[number].current}, ())
        self._rewrite({number for name in unwanted for number in self._numbers.get(name, ())}, unwanted)

    def paths(self) -> dict[int, str]:
        """Return the files of the groups, by number."""
        return {number: self._path(number) for number in self._groups}

    def is_current(self, number: int) -> bool:
        """Return whether a group has an entry that is not stale."""
        return number in self._groups and bool(self._groups[number].current)

    def write_again(self, number: int) -> None:
        """Replace a group's file from memory."""
        self._rewrite({number}, without=())

    def _rewrite(self, numbers: set[int], without: Container[str]) -> None:
        """Write groups anew without their stale entries and some names, or delete them if nothing is left."""
        for number in sorted(numbers):
            if left := [entry for name, entry in self._groups[number].current.items() if name not in without]:
                self._write(number, left)
            else:
                with contextlib.suppress(FileNotFoundError):
                    os.unlink(self._path(number))
            for name in self._groups.pop(number).names:
                if others := tuple([one for one in self._numbers.pop(name) if one != number]):
                    self._numbers[name] = others
            if left:
                self.admit(number, left)
        if numbers:
            sync_directory(self._directory)

    def _write(self, number: int, entries: Iterable[Entry]) -> None:
        packed = _GROUPS.pack(Group(tuple(entries)))
        temporary = os.path.join(self._directory, "group.name.tmp")
        with open(temporary, "wb") as file:
            file.write(digest_of(packed) + packed)
            file.flush()
            sync(file.fileno())
        os.rename(temporary, self._path(number))

    def _path(self, number: int) -> str:
        return os.path.join(self._directory, f"group-{number}.name")


def group_number(file_name: str) -> int:
    """Return the number of the group in a file; 0 if it is no group's file."""
    match = _FILE_NAME.fullmatch(file_name)
    return int(match[1]) if match else 0


def unpack_group(packed: bytes) -> tuple[Entry, ...]:
    """Decode what follows the digest in a group's file; raises as `Stored.unpack`."""
    return _GROUPS.unpack(packed).entries


def digest_of(packed: bytes) -> bytes:
    """Return the digest with which a file of entries begins."""
    return blake2b(packed, digest_size=DIGEST_BYTES).digest()
