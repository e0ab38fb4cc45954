"""Stores a peer's catalogue of the ring's file names on disk: one file for each name's entry.

A `put` succeeds when a majority has acknowledged its entry, so an acknowledged entry must survive a power
cut. It is written to a temporary file, synced and renamed over the old one, and the directory is synced.

A file holds a digest followed by the entry, packed by `p2p.messages.stored`. If the digest matches but
the entry cannot be decoded, a later release wrote it. The peer then runs without that name and keeps the
file, even if it learns another entry for the name. A release that reads both picks the winner
(`p2p.files.catalogue.supersedes`).

A file that is damaged or unreadable at a start is *suspect*, until `p2p.files.lost_names` has restored its
names. An unreadable one is kept like a later release's. A damaged one gets another ending, so that no save
replaces it, and each start reads it again. A running peer has all entries in memory, so a scrub writes such a
file anew.

The entries of packed files share their files (`p2p.files.name_groups`).

This module reads, writes and syncs files.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from hashlib import blake2b
from typing import Final

from mapreduce.system.durable import sync, sync_directory
from mapreduce.system.whole_files import discard, read_bytes
from p2p.errors import MalformedFrame, NewerFormat
from p2p.files.catalogue import supersedes
from p2p.files.name_groups import DIGEST_BYTES, NameGroups, digest_of, group_number, unpack_group
from p2p.messages.entries import Entry
from p2p.messages.stored import Stored
from p2p.packs import is_packed
from p2p.storage.disk import is_want_of_ours
from p2p.storage.syncing import side_by_side

ENDING: Final = ".name"
SET_ASIDE: Final = ".suspect"
ENTRY_FORMAT: Final = 2
MAX_ENTRY_BYTES: Final = 64 << 20
_ENTRIES = Stored(Entry, "a name's entry", ENTRY_FORMAT, MAX_ENTRY_BYTES)


class NameFiles:
    """The entries in one directory.

    Args:
        directory: It is created if missing; it may also hold other files.
        log: It reports entries that cannot be decoded or read.

    Attributes:
        unknown: The files at these paths cannot be decoded or read. While there are any, no block is dropped
            for lacking a name.
        suspects: The files at these paths are damaged or cannot be read.

    Raises:
        OSError: it cannot be made.
    """

    def __init__(self, directory: str, log: Callable[[str], None] = lambda _: None) -> None:
        self.unknown: set[str] = set()
        self.suspects: set[str] = set()
        self.directory = directory
        self._log = log
        self._elsewhere: dict[str, set[str]] = {}  # entry files at other paths than `save` uses
        os.makedirs(directory, mode=0o700, exist_ok=True)
        self._groups = NameGroups(directory)

    def load(self) -> Iterator[Entry]:
        """Yield the stored entries, set damaged files aside, and remove half-written ones."""
        for file_name in sorted(os.listdir(self.directory)):
            if file_name.endswith(SET_ASIDE):
                self._look_again(os.path.join(self.directory, file_name))
        self._groups = NameGroups(self.directory)
        latest: dict[str, Entry] = {}
        repeated: set[str] = set()
        for file_name in sorted(os.listdir(self.directory)):
            for entry in self._load_file(file_name):
                if entry.name in latest:
                    repeated.add(entry.name)
                if supersedes(entry, latest.get(entry.name)):
                    latest[entry.name] = entry
                yield entry
        winners = [latest[name] for name in sorted(repeated)]
        if not winners:
            return
        with contextlib.suppress(OSError):
            sync_directory(self.directory)  # a crash may have come just before this, while one was saved
            self._groups.supersede(winners)
            self._remove_single(entry.name for entry in winners if self._groups.has(entry))

    def _load_file(self, file_name: str) -> Sequence[Entry]:
        path = os.path.join(self.directory, file_name)
        if file_name.endswith(f"{ENDING}.tmp"):
            with contextlib.suppress(OSError):
                os.unlink(path)
        if not file_name.endswith(ENDING):
            return ()
        group = group_number(file_name)
        try:
            entries = self._read(path, is_group=group > 0)
        except OSError as error:
            self._leave(path, f"it cannot be read ({error.strerror or error})")
            self.suspects.add(path)
            return ()
        if group:
            self._groups.admit(group, entries)
        elif entries and path != self._path(entries[0].name):
            self._elsewhere.setdefault(entries[0].name, set()).add(path)
        return entries

    def save(self, entry: Entry) -> None:
        """Make an entry durable, in the place of an earlier one of its name.

        Raises:
            OSError: the disk is full or broken.
        """
        for error in self.save_all([entry]).values():
            raise error

    def save_all(self, entries: Sequence[Entry]) -> dict[str, OSError]:
        """Make entries with distinct names durable; return {name: error} for those that failed."""
        packed = [entry for entry in entries if is_packed(entry.file)]
        failed = self._save_single([entry for entry in entries if not is_packed(entry.file)])
        try:
            self._save_packed(packed)
        except OSError as error:
            failed |= {entry.name: error for entry in packed}
        self._groups.supersede(entry for entry in entries if entry.name not in failed)
        return failed

    def _save_packed(self, entries: Sequence[Entry]) -> None:
        if entries:
            self._groups.add(entries)
            sync_directory(self.directory)
            self._remove_single(entry.name for entry in entries)

    def _save_single(self, entries: Sequence[Entry]) -> dict[str, OSError]:
        paths = {entry.name: self._path(entry.name) for entry in entries}

        def write(entry: Entry) -> None:
            packed = _ENTRIES.pack(entry)
            with open(f"{paths[entry.name]}.tmp", "wb") as file:
                file.write(digest_of(packed) + packed)
                file.flush()
                sync(file.fileno())

        failed = {}
        written = []
        for entry, error in zip(entries, side_by_side(write, entries), strict=True):
            try:
                if error is not None:
                    raise error
                os.rename(f"{paths[entry.name]}.tmp", paths[entry.name])
                written.append(entry.name)
            except OSError as reason:
                failed[entry.name] = reason
        if not written:
            return failed
        try:
            sync_directory(self.directory)
        except OSError as reason:
            return failed | dict.fromkeys(written, reason)
        for name in written:
            self._unlink(self._elsewhere.pop(name, set()) - {paths[name]})
        return failed

    def remove(self, *names: str) -> None:
        """Forget names; harmless if they are not known.

        Raises:
            OSError: the disk is broken, and the entries may be here again after a restart.
        """
        self._groups.forget(names)
        self._remove_single(names)

    def _remove_single(self, names: Iterable[str]) -> None:
        for name in names:
            self._unlink({self._path(name), *self._elsewhere.pop(name, ())})

    def scrubbing(self, names: Iterable[str], known: Callable[[str], Entry | None]) -> Iterator[bool]:
        """Read the files of these names, and write the damaged ones anew; yield whether each was damaged.

        Args:
            known: It returns a name's present entry, since names change between the steps.
        """
        for number, path in self._groups.paths().items():
            if self._groups.is_current(number):
                yield self._mend(path, partial(self._groups.write_again, number))
        for entry in filter(None, map(known, names)):
            if not self._groups.has(entry) and entry.name not in self._elsewhere:
                yield self._mend(self._path(entry.name), partial(self.save, entry))

    def _mend(self, path: str, write: Callable[[], None]) -> bool:
        try:
            if _is_intact(read_bytes(path)):
                return False
        except OSError as error:
            if is_want_of_ours(error):
                return False
        try:
            write()
        except OSError as error:
            self._log(
                f"{path}: it is damaged or unreadable, and cannot be written ({error.strerror or error})"
            )
        else:
            self._log(f"{path}: it was damaged or unreadable, and has been written again")
        return True

    def drop_suspects(self) -> None:
        """Delete the damaged files, whose names are restored. An unreadable one may be a later release's."""
        discard(*sorted(self.suspects - self.unknown))
        self.suspects.clear()

    def forget_removed_suspects(self) -> None:
        """Notice the suspect files that the user has taken away."""
        with contextlib.suppress(OSError):  # a disk that fails has not removed any
            self.suspects &= {os.path.join(self.directory, name) for name in os.listdir(self.directory)}

    def _look_again(self, aside: str) -> None:
        path = aside.rpartition(ENDING)[0] + ENDING
        with contextlib.suppress(OSError):
            if _is_intact(read_bytes(aside)) and not os.path.exists(path):
                os.rename(aside, path)
                return
        self._note_suspect(aside)

    def _note_suspect(self, aside: str) -> None:
        self.suspects.add(aside)
        self._log(f"{aside}: it is damaged; set aside until other peers have restored its names")

    def _read(self, path: str, *, is_group: bool) -> Sequence[Entry]:
        """Return the entries in a file; one that is damaged is set aside."""
        data = read_bytes(path)
        if not _is_intact(data):
            aside = f"{path}.{digest_of(data).hex()[:8]}{SET_ASIDE}"
            os.rename(path, aside)
            self._note_suspect(aside)
            return ()
        packed = data[DIGEST_BYTES:]
        try:
            return unpack_group(packed) if is_group else (_ENTRIES.unpack(packed),)
        except (NewerFormat, MalformedFrame) as error:
            self._leave(path, str(error))
            return ()

    def _leave(self, path: str, why: str) -> None:
        self.unknown.add(path)
        self._log(f"{path}: {why}; left as it is, and its name is not served")

    def _path(self, name: str) -> str:
        """Return the path for a name's entry, avoiding any file listed in `unknown`."""
        path = os.path.join(self.directory, blake2b(name.encode(), digest_size=20).hexdigest())
        return f"{path}{ENDING}" if f"{path}{ENDING}" not in self.unknown else f"{path}.known{ENDING}"

    def _unlink(self, paths: set[str]) -> None:
        for path in paths:
            with contextlib.suppress(FileNotFoundError):  # its entry could not be written
                os.unlink(path)


def _is_intact(data: bytes) -> bool:
    return data[:DIGEST_BYTES] == digest_of(data[DIGEST_BYTES:])
