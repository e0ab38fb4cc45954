"""The folders that a peer keeps, and their bounds. The oldest one goes first.

This module has folders removed.
"""

from __future__ import annotations

import os
from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial
from math import inf

from mapreduce.system.sharing.paths import SharedPaths
from p2p.extensions.shares.peer.kept.folder_reuse import FolderReuse, KeptFolder, sealed
from p2p.extensions.shares.peer.tree import Tree
from p2p.files.blobs.cache import IDLE_LIMIT_S
from p2p.messages.shares import OpenFolder
from p2p.storage.removals import Removals
from p2p.storage.spares import Spares

MAX_FOLDERS = 8
MAX_PATHS = 500_000  # of all folders; a record takes about 150 bytes of memory for each
POLL_S = 0.25

Key = tuple[str, tuple[bytes, ...], SharedPaths]


def key_of(request: OpenFolder, shared: SharedPaths) -> Key:
    """Return what the runs that may take each other's folders have in common."""
    return request.host, request.roots, shared


@dataclass(frozen=True, slots=True, eq=False)
class _Shelved:
    key: Key
    sealing: Future[KeptFolder | None]


class Shelf:
    """The cached folders of one peer. Only the peer's loop uses it.

    Args:
        spares: This list of the store drops the folders when the disk is short, or the caches exceed their
            budget.
    """

    def __init__(self, spares: Spares, removals: Removals) -> None:
        self._spares = spares
        self._removals = removals
        self._sealing: list[_Shelved] = []
        self._kept: dict[_Shelved, KeptFolder] = {}  # the oldest first
        self._expiries: dict[_Shelved, float] = {}
        self._reviewed_at = 0.0

    @property
    def held_bytes(self) -> int:
        """The size of the cached files."""
        return sum(kept.size_bytes for kept in self._kept.values())

    def take(self, key: Key, tree: Tree) -> FolderReuse:
        """Give a new share the latest folder of its key, if there is one. It may still be sealing."""
        candidates = [shelved for shelved in (*self._kept, *self._sealing) if shelved.key == key]
        if not candidates:
            return FolderReuse(tree, None, self._spares.budget_bytes, MAX_PATHS)
        shelved = candidates[-1]
        if shelved in self._kept:
            self._forget(shelved)
        else:
            self._sealing.remove(shelved)
        return FolderReuse(tree, shelved.sealing, self._spares.budget_bytes, MAX_PATHS)

    def put(self, key: Key, sealing: Future[KeptFolder | None]) -> None:
        """Take the folder of a share that has closed."""
        self._sealing.append(_Shelved(key, sealing))

    def review(self, now: float) -> None:
        """Notice the folders that are sealed, and remove what is too old or too much."""
        self._reviewed_at = now
        for shelved in [shelved for shelved in self._sealing if shelved.sealing.done()]:
            self._sealing.remove(shelved)
            if kept := sealed(shelved.sealing):
                self._kept[shelved] = kept
                self._expiries[shelved] = now + IDLE_LIMIT_S
                drop = partial(self._drop, shelved)
                self._spares.add(shelved, drop, cached_bytes=kept.size_bytes, outside_bytes=kept.size_bytes)
                self._spares.trim()
            while self._is_overfull():
                self._drop(next(iter(self._kept)))
        for shelved in [shelved for shelved, expiry in self._expiries.items() if now >= expiry]:
            self._drop(shelved)

    def next_deadline(self) -> float:
        """When `review` is due."""
        if self._sealing:
            return self._reviewed_at + POLL_S
        return min(self._expiries.values(), default=inf)

    def _is_overfull(self) -> bool:
        path_count = sum(kept.path_count for kept in self._kept.values())
        return len(self._kept) > MAX_FOLDERS or path_count > MAX_PATHS

    def _drop(self, shelved: _Shelved) -> None:
        self._removals.remove_folder(os.path.dirname(self._forget(shelved).root))

    def _forget(self, shelved: _Shelved) -> KeptFolder:
        self._spares.discard(shelved)
        del self._expiries[shelved]
        return self._kept.pop(shelved)
