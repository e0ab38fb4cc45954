"""Forwards messages between this peer's FUSE servers and other peers, and limits the servers' disk cache.

A FUSE server is a process that shows a client's read-only paths to workers
(`p2p.extensions.shares.peer.readonly.server`). It asks other peers for blocks through the peer's `Relay`. All
servers of a peer share one disk cache.

The cache may use half of the room that the peer's store has left, so it shrinks as the store grows. A *sweep*
enforces that bound by deleting cached files. The cache therefore takes no quota from the store. Both together
stay within the quota, unless the store fills half of its room before a sweep has ended.

While no server runs, each *shard* (a folder of the cache) is spare: the store may delete it to make room
(`p2p.storage.spares`). It then counts towards the budget of all caches.

This module starts a thread.
"""

from __future__ import annotations

import os
import selectors
import threading
from collections.abc import Callable
from functools import cached_property, partial

from mapreduce.engines.ring.replicas.closed_ports import is_left_out, is_slow
from mapreduce.system.sharing.paths import SharedPaths, outermost
from mapreduce.system.sharing.same_path import vital_names
from membership.bounds import NodeId
from p2p.core.context import Context
from p2p.extensions.shares.peer.readonly.cache import DiskCache
from p2p.extensions.shares.peer.readonly.mounts import Mounts
from p2p.extensions.shares.peer.readonly.pipe import Homes, Setup, WithPeer
from p2p.messages.readonly import FromMount
from p2p.messages.relay import AskRelay, Relayed
from p2p.messages.shares import OpenFolder
from p2p.storage.removals import Removals
from p2p.storage.spares import Spares

SWEEP_EVERY_S = 3_600.0
REVIEW_EVERY_S = 0.25
IDLE_AFTER_S = 10.0  # a loop of short runs should not cause a sweep after each
BOUND_STEPS = 8  # a sweep looks at every file, so the bound moves by at least an eighth


class Relay:
    """Connects the FUSE servers of one peer with other peers, and bounds their cache.

    `cache` is in the peer's data directory, and `cache_bytes` returns its bound.
    """

    def __init__(
        self, context: Context, cache: str, cache_bytes: Callable[[], int], spares: Spares, removals: Removals
    ) -> None:
        self._spares = spares
        self._removals = removals
        self._spare_shards: dict[str, int] = {}
        self._swept: DiskCache | None = None  # has the sizes, if no server has run since its sweep began
        self._context = context
        self._cache = cache
        self._cache_bytes = cache_bytes
        self._mounts: dict[str, Mounts] = {}  # by share
        self._bound_bytes = 0  # that of the servers
        self._has_cache = os.path.isdir(cache)
        self._sweeper: threading.Thread | None = None
        self._review_at = 0.0
        self._sweep_at = 0.0

    @cached_property
    def _selector(self) -> selectors.DefaultSelector:
        return selectors.DefaultSelector()

    def fileno(self) -> int:
        """Return a descriptor that is readable when a server needs the loop."""
        return self._selector.fileno()

    def open(
        self, request: OpenFolder, shared: SharedPaths, folder: str, to_client: Callable[[FromMount], None]
    ) -> Mounts:
        """Return the mounts of a new folder, which are not started yet."""
        self._has_cache = True
        self._swept = None
        self._list_spares({})
        self._follow_room()
        vital = vital_names(shared, peers_data=os.path.dirname(self._cache))
        setup = Setup(
            share=request.share,
            folder=os.fsencode(os.path.realpath(folder)),
            paths=request.readonly,
            nested=request.holes,
            exempt=tuple(map(os.fsencode, outermost(set(filter(shared.is_readonly, vital))))),
            cache=os.fsencode(self._cache),
            cache_bytes=self._bound_bytes,
        )
        self._mounts[request.share] = Mounts(setup, self._selector, to_client, self._send)
        return self._mounts[request.share]

    def close(self, share: str) -> None:
        """Forget a share, which may have no mounts."""
        if self._mounts.pop(share, None) is not None:
            self._sweep_at = min(self._sweep_at, self._review_at + IDLE_AFTER_S)

    def receive(self, message: AskRelay | Relayed, sender: NodeId) -> None:
        """Take another peer's message."""
        mounts = self._mounts.get(message.share)
        if isinstance(message, Relayed):
            if mounts is not None:
                mounts.tell(WithPeer(sender, answer=message))
        elif mounts is None or not mounts.tell(WithPeer(sender, question=message)):
            self._context.send(sender, Relayed(message.share, message.number))

    def listen(self, now: float) -> None:
        """Act on what the servers have said."""
        if self._mounts:
            homes = self._homes()
            for mounts in self._mounts.values():
                mounts.listen(homes)
        if self._has_cache and now >= self._review_at:
            self._review_at = now + REVIEW_EVERY_S
            self._follow_room()
            if not (self._sweeper and self._sweeper.is_alive()):
                self._sweep_if_due(now)

    def _sweep_if_due(self, now: float) -> None:
        if self._swept is not None:
            self._list_spares(self._swept.shard_sizes)
            self._swept = None
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP_EVERY_S
            cache = DiskCache(self._cache, self._bound_bytes)
            self._swept = None if self._mounts else cache
            self._sweeper = threading.Thread(target=cache.sweep, name="read-only cache", daemon=True)
            self._sweeper.start()

    def _list_spares(self, shard_sizes: dict[str, int]) -> None:
        """Replace the spare shards. One whose size is unchanged keeps its position in the order."""
        for shard, _ in self._spare_shards.items() - shard_sizes.items():
            self._spares.discard((self._cache, shard))
        for shard, size_bytes in sorted(shard_sizes.items() - self._spare_shards.items()):
            drop = partial(self._removals.remove_folder, os.path.join(self._cache, shard))
            self._spares.add((self._cache, shard), drop, cached_bytes=size_bytes, outside_bytes=size_bytes)
        self._spare_shards = shard_sizes
        self._spares.trim()

    def flush(self) -> None:
        """Send what this turn has written for the servers."""
        for mounts in self._mounts.values():
            mounts.flush()

    def _follow_room(self) -> None:
        bound_bytes = self._cache_bytes()
        if abs(bound_bytes - self._bound_bytes) <= self._bound_bytes // BOUND_STEPS:
            return
        if bound_bytes < self._bound_bytes:
            self._sweep_at = 0.0
        self._bound_bytes = bound_bytes
        for mounts in self._mounts.values():
            mounts.bound_cache(bound_bytes)

    def _homes(self) -> Homes:
        context = self._context
        fit = (member.id for member in context.view.alive if not is_slow(member) and not is_left_out(member))
        return Homes(context.me, tuple(node for node in fit if node != context.me))

    def _send(self, message: WithPeer) -> None:
        self._context.send(message.peer, message.question or message.answer)
