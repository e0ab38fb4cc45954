"""The pages of large votes, in a file beside each.

Theory
------
A vote with pages (`p2p.messages.pages`) is saved as a `PagedVote`, which names ranges of its key's file of
pages. A save appends the new pages and syncs them. Only then does `p2p.storage.votes` replace the vote.

=========================================  ===============================================================
at a save                                  the pages go
=========================================  ===============================================================
this process has written the key's file    behind all that a vote has named, from the next disk block on
an earlier process has, or none            into a new file, whose name is synced too
most of the file is no longer needed       likewise
=========================================  ===============================================================

Why it is safe
--------------
No block that the saved vote needs is ever written again, and a crash leaves that vote or the next, each
with all its pages. A file is deleted only once a vote that does not name it is durable. The vote's own digest
covers its pages, so a missing or damaged page is a damaged vote.

This module reads, writes and syncs files.
"""

from __future__ import annotations

import contextlib
import os
import secrets
from dataclasses import dataclass, field
from typing import Final

from xxhash import xxh3_128_digest

from mapreduce.system.durable import sync, sync_directory
from membership.consensus.vote_format import PagedVote, decode_paged_vote, encode_paged_vote, has_pages
from p2p.messages.pages import pages_of
from p2p.storage.disk import write_all

ENDING: Final = ".pages"
BLOCK_BYTES: Final = 4_096
MAX_GROWTH: Final = 4  # a file that is so many times as long as its vote is replaced


@dataclass(frozen=True, slots=True)
class _File:
    """A file that this process appends to, with the (offset, length) of the latest vote's pages."""

    name: str
    size_bytes: int = 0
    ranges: dict[bytes, tuple[int, int]] = field(default_factory=dict)


class VotePages:
    """The files of pages in a directory of votes."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._files: dict[str, _File] = {}
        self._names: dict[str, set[str]] = {}  # by key: all files that a saved vote may name

    def read(self, key: str, saved: bytes) -> bytes:
        """Undo `write`. Missing pages are left out, so the result is a damaged vote.

        Raises:
            OSError: the file cannot be read.
        """
        vote = decode_paged_vote(saved)
        if vote is None:
            return saved
        self._names.setdefault(key, set()).add(vote.file)
        try:
            with open(self._path(vote.file), "rb") as file:
                content = memoryview(file.read())
        except FileNotFoundError:
            return b""
        return b"".join([content[offset : offset + length] for offset, length in vote.ranges])

    def write(self, key: str, state: bytes) -> bytes:
        """Make a vote's pages durable, if it has any, and return what to save as the vote.

        Raises:
            OSError: they are not durable. The saved vote still has its pages.
        """
        if not has_pages(state):
            return state
        file = self._files.get(key)
        if file is None or file.size_bytes > MAX_GROWTH * len(state):
            file = self._files[key] = _File(secrets.token_hex(16))
            self._names.setdefault(key, set()).add(file.name)
        pages = pages_of(state)
        digests = list(map(xxh3_128_digest, pages))
        ranges = {digest: file.ranges[digest] for digest in digests if digest in file.ranges}
        added = bytearray()
        for digest, page in zip(digests, pages, strict=True):
            if digest not in ranges:
                ranges[digest] = file.size_bytes + len(added), len(page)
                added += page
        added += bytes(-len(added) % BLOCK_BYTES)
        self._append(file, bytes(added))
        self._files[key] = _File(file.name, file.size_bytes + len(added), ranges)
        return encode_paged_vote(PagedVote(file.name, tuple([ranges[digest] for digest in digests])))

    def settle(self, key: str, state: bytes | None) -> None:
        """Delete a key's other files, now that this state is durable."""
        names = self._names.pop(key, set())
        if state is not None and has_pages(state):
            self._names[key] = {self._files[key].name}
            names -= self._names[key]
        else:
            self._files.pop(key, None)
        for name in sorted(names):
            with contextlib.suppress(FileNotFoundError):
                os.unlink(self._path(name))

    def sweep(self) -> None:
        """Delete the files that no vote names. All votes must have been read, and be durable."""
        needed = {name + ENDING for names in self._names.values() for name in names}
        for name in os.listdir(self._directory):
            if name.endswith(ENDING) and name not in needed:
                os.unlink(os.path.join(self._directory, name))

    def _append(self, file: _File, data: bytes) -> None:
        with open(self._path(file.name), "r+b" if file.size_bytes else "wb", buffering=0) as opened:
            opened.seek(file.size_bytes)  # over whatever a save on a full disk has left
            write_all(opened, data)
            sync(opened.fileno())
        if not file.size_bytes:
            sync_directory(self._directory)

    def _path(self, name: str) -> str:
        return os.path.join(self._directory, name + ENDING)
