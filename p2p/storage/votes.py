"""Durable storage for the votes of this peer's acceptor.

Theory
------
A vote must be durable before any other peer learns of it (`membership.consensus.effects`). Each key has one
file. The new state is written to a temporary file, synced and renamed over it, and the directory is synced.
The file is named after the digest of its key, and its first line is the key. A large vote's pages are in
another file (`p2p.storage.vote_pages`).

The directory gets a disk id when it is created, which is half of the acceptor's id. A peer that has lost its
votes therefore returns as a different acceptor and cannot break a forgotten promise. Unreadable votes count
as lost, so the whole directory is then reset.

*At each start* all votes are renamed, and the new names synced, before the acceptor replies to anything. The
previous process may have stopped because a directory sync failed, and repeating that sync could succeed
without writing anything. The contents were already synced before they got their names. A file's name is thus
the key's digest, the number of the start (none for the first) and `.vote`.

*Votes of a later release* are not lost and remain binding. Answering without understanding them would break
promises, so the peer refuses to start and changes nothing.

*A full disk.* If the temporary file does not fit, the saved vote is unchanged, and a retry writes a new file.
The store first uses its reserve (`p2p.storage.reserve`), then raises `NoRoomForVote`. It raises that too
if the process lacks descriptors or memory. Any other error, and any error after the rename, must not be
retried. Stopping also protects the jobs: peers that stay up on failing disks use up their tasks' attempts.

*Expired registers.* A vote is deleted when its register expires, and its key is recorded in one file. This
prevents a peer that returns with an old vote from resurrecting the register.

This module reads, writes and syncs files.
"""

from __future__ import annotations

import contextlib
import os
import re
import secrets
from collections.abc import Callable
from functools import partial
from hashlib import blake2b

from mapreduce.system.durable import sync, sync_directory
from mapreduce.system.failpoints import failpoint
from membership.consensus.vote_format import UnknownVote, decode_vote
from membership.errors import DamagedVote
from p2p.errors import DataDirectoryUnusable
from p2p.storage.directory import newer_format
from p2p.storage.disk import is_want_of_ours, write_all
from p2p.storage.reserve import DiskReserve, is_disk_full
from p2p.storage.vote_pages import VotePages

DISK_FILE = "disk"
FORGOTTEN_FILE = "forgotten"
MAX_FORGOTTEN = 16_384
ENDING = ".vote"
_DISK = re.compile(r"[0-9a-f]{16}")
_NEWER_DISK = re.compile(r"format (\d+)\b")


class NoRoomForVote(Exception):
    """Disk space, descriptors or memory are lacking. Nothing was changed, and the save may be repeated."""


class VoteStore:
    """The votes in one directory.

    Args:
        directory: It is created if it is missing.
        reserve_bytes: This much is set aside for a full disk, until `close` frees it.

    Attributes:
        reserve: It holds that space. The peer's names use it too.

    Raises:
        DataDirectoryUnusable: a later release wrote it.
        OSError: it cannot be made, read or written.
    """

    def __init__(self, directory: str, reserve_bytes: int = 0) -> None:
        self._directory = directory
        self.reserve = DiskReserve(directory, reserve_bytes)
        self._disk_path = os.path.join(directory, DISK_FILE)
        self._pages = VotePages(directory)
        self._noted = 0  # keys appended since the file of forgotten keys was last compacted
        os.makedirs(directory, mode=0o700, exist_ok=True)
        self._life = max((_life_of(name) for name in os.listdir(directory)), default=0)
        self.disk = self._read_disk() or self._begin()
        self.reserve.fill()

    def close(self) -> None:
        """Free the reserve."""
        self.reserve.close()

    def load(self) -> dict[str, bytes]:
        """Return the saved states by key. Each carries a digest that shows whether it is intact.

        A state whose key is damaged is returned empty, so it counts as damaged too.

        Raises:
            DataDirectoryUnusable: a later release wrote a vote; nothing was changed.
            OSError: a file cannot be read or rewritten.
        """
        found: dict[str, bytes] = {}
        paths: dict[str, str] = {}
        left_over: list[str] = []
        for name in sorted(os.listdir(self._directory), key=_life_of):
            path = os.path.join(self._directory, name)
            if name.endswith(".tmp"):
                left_over.append(path)  # its writer died before acknowledging it
            elif name.endswith(ENDING):
                with open(path, "rb") as file:
                    line, _, state = file.read().partition(b"\n")
                key = line.decode("ascii", "replace")
                # With a damaged key, the vote would be attributed to another register and lost for its own.
                found[key] = self._pages.read(key, state) if name.partition(".")[0] == _digest(key) else b""
                _refuse_unknown(path, found[key])
                if key in paths:  # an older name that reappeared after a power cut
                    left_over.append(paths[key])
                paths[key] = path
        for path in left_over:
            os.unlink(path)
        self._life += 1
        for key, path in paths.items():
            if found[key]:
                os.rename(path, self.path(key))
        _write_synced(self._disk_path, _line(self.disk))
        self._sync()
        self._pages.sweep()
        return found

    def save(self, key: str, state: bytes | None) -> None:
        """Make a state durable, or delete it and record the key as forgotten.

        Raises:
            NoRoomForVote: the earlier state is still on disk.
            OSError: it is not durable. Do not retry; stop the acceptor.
        """
        path = self.path(key)
        if state is None:
            if not os.path.exists(path):
                self._pages.settle(key, None)  # its first save may have found the disk full
                return
            self._with_room(partial(self._note_forgotten, key))
            os.unlink(path)
        else:
            self._with_room(lambda: _write_synced(path, _line(key) + self._pages.write(key, state)))
        self._sync()
        self._pages.settle(key, state)
        self.reserve.fill()

    def _with_room(self, write: Callable[[], None]) -> None:
        try:
            self.reserve.with_room(write, is_urgent=True)
        except OSError as error:
            if is_disk_full(error):
                raise NoRoomForVote("the disk is full") from error
            if is_want_of_ours(error):
                raise NoRoomForVote(error.strerror) from error
            raise

    def forgotten(self) -> list[str]:
        """Return the deleted keys, latest last. Only the latest `MAX_FORGOTTEN` are kept.

        Raises:
            OSError: the file cannot be read or rewritten.
        """
        path = os.path.join(self._directory, FORGOTTEN_FILE)
        try:
            with open(path, encoding="ascii", errors="replace") as file:
                text = file.read()
        except FileNotFoundError:
            return []
        *lines, torn = text.split("\n")  # what was being written when its writer died
        keys = list(dict.fromkeys(reversed(lines)))[:MAX_FORGOTTEN][::-1]
        if torn or len(keys) < len(lines):
            _write_synced(path, "".join(f"{key}\n" for key in keys).encode("ascii", "replace"))
            self._sync()
        return keys

    def _note_forgotten(self, key: str) -> None:
        with open(os.path.join(self._directory, FORGOTTEN_FILE), "ab", buffering=0) as file:
            size = file.tell()
            try:
                write_all(file, _line(key))
                sync(file.fileno())
            except OSError:
                file.truncate(size)  # a torn line would spoil the next one
                raise
        self._noted += 1
        if self._noted >= MAX_FORGOTTEN:
            self._noted = 0
            self.forgotten()

    def begin_anew(self) -> None:
        """Delete all votes and take a new disk id. The list of forgotten keys is kept.

        Raises:
            OSError: the directory cannot be cleared.
        """
        # Delete the id first, durably: it must never be found with some of its votes missing.
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self._disk_path)
        self._sync()
        self.disk = self._begin()

    def _read_disk(self) -> str | None:
        try:
            with open(self._disk_path, encoding="ascii", errors="replace") as file:
                disk = file.read(64).strip()
        except FileNotFoundError:
            return None
        if newer := _NEWER_DISK.match(disk):
            raise newer_format(self._disk_path, newer[1], 1)
        return disk if _DISK.fullmatch(disk) else None

    def _begin(self) -> str:
        # Votes without a readable disk id belong to no known acceptor.
        for name in os.listdir(self._directory):
            if name != FORGOTTEN_FILE:
                os.unlink(os.path.join(self._directory, name))
        self._pages = VotePages(self._directory)
        disk = secrets.token_hex(8)
        _write_synced(self._disk_path, _line(disk))
        self._sync()
        return disk

    def path(self, key: str) -> str:
        """Return the path of a key's vote."""
        life = f".{self._life}" if self._life else ""
        return os.path.join(self._directory, f"{_digest(key)}{life}{ENDING}")

    def _sync(self) -> None:
        sync_directory(self._directory)


def _digest(key: str) -> str:
    return blake2b(key.encode(), digest_size=16).hexdigest()


def _life_of(name: str) -> int:
    """Return the start number in a vote's file name."""
    _, _, life = name.removesuffix(ENDING).partition(".")
    return int(life) if life.isdecimal() else 0


def _line(key: str) -> bytes:
    return key.encode("ascii") + b"\n"


def unknown_vote(path: str, why: Exception) -> DataDirectoryUnusable:
    """Return the error for a vote that this release does not understand."""
    return DataDirectoryUnusable(
        f"{path}: {why}; start the release that wrote it, or give this peer another --data"
    )


def _refuse_unknown(path: str, state: bytes) -> None:
    try:
        decode_vote(state)
    except DamagedVote:
        pass  # the acceptor reports it
    except UnknownVote as error:
        raise unknown_vote(path, error) from None


def _write_synced(path: str, content: bytes) -> None:
    temporary = f"{path}.tmp"
    with open(temporary, "wb") as file:
        file.write(content)
        file.flush()
        failpoint("vote.sync")
        sync(file.fileno())
    failpoint("vote.rename")
    os.rename(temporary, path)
    failpoint("vote.renamed")
