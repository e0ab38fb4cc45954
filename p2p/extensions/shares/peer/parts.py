"""Builds the parts of a peer that serve shared folders. `p2p.peer.extensions` says when."""

from __future__ import annotations

from p2p.blobs import is_blob
from p2p.extensions.shares.peer.host import ShareHost
from p2p.extensions.shares.peer.kept.shelf import Shelf
from p2p.extensions.shares.peer.readonly.relay import Relay
from p2p.extensions.shares.peer.work import SharedWork
from p2p.peer.parts import EngineParts


class ShareParts:
    """The parts, which add themselves to the engine's hooks and to what wakes the loop."""

    def __init__(self, parts: EngineParts) -> None:
        self._store = parts.store
        self._blobs = parts.ring_files.blocks.cache
        spares = parts.store.spares
        removals = parts.store.removals
        relay = Relay(parts.context, parts.files.readonly_cache, self._readonly_cache_bytes, spares, removals)
        self.work = SharedWork(parts.me, parts.files, parts.runner, parts.ring_inputs)
        self.host = ShareHost(
            parts.context,
            parts.files,
            parts.runner,
            parts.extent_copies,
            self.work,
            self._room_bytes,
            Shelf(spares, removals),
            relay,
        )
        parts.hooked.append(self.work)
        parts.watch(relay.fileno())

    def _readonly_cache_bytes(self) -> int:
        """The other half lets the store grow while that cache shrinks."""
        return min(self._store.cache_bytes, self._store.free_bytes() // 2)

    def _room_bytes(self) -> int:
        """An upper bound: spares may be evicted, and any blob may be one that the asking client needs."""
        store = self._store
        store.removals.wait()
        others = {key for key in store.spares.in_store if not is_blob(key)}
        evictable_bytes = self._blobs.held_bytes() + sum(map(store.job_bytes, others))
        return store.free_bytes() + evictable_bytes
