"""A client asks a peer to publish the results that its tasks have logged (`p2p.process.cache_service`).

The client repeats `PublishCache` until the answer is final.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec import Struct

from mapreduce.packing.specs.bounds import Hex, LongText
from mapreduce.packing.specs.spec import RingCache
from membership.bounds import UInt
from membership.view import Member
from p2p.messages.roles import Role
from p2p.messages.wire import Kind, exchange

MERGER_TERM_S = 600.0


class PublishCache(Struct, frozen=True, kw_only=True, array_like=True):
    """Put on the ring what you have logged for this cache until now.

    Attributes:
        request: It is a random id, so that a repeated question starts no more work.
        merges: Also merge the cache's tables. The answer does not wait for that.
    """

    number: UInt
    request: Hex
    cache: RingCache
    merges: bool = False


class CachePublished(Struct, frozen=True, kw_only=True, array_like=True):
    """Once it `is_over` without an `error`, the ring has those results.

    Attributes:
        is_used: A job on this peer uses the cache.
        keeps_logs: Tasks on this peer can still find the published results in its spool.
    """

    number: UInt
    is_over: bool = False
    error: LongText = ""
    warnings: LongText = ""
    is_used: bool = False
    keeps_logs: bool = False


class Publish(Struct, frozen=True, kw_only=True, tag=True):
    """A peer tells its child to publish a spool. With `keeps_files`, local tasks may still read it."""

    cache: RingCache
    spool: str
    keeps_files: bool


class Upkeep(Struct, frozen=True, kw_only=True, tag=True):
    """A peer tells its child to merge tables, or to fetch into the spool all but those that jobs `have`.

    Attributes:
        versions: Only the tables of these are fetched; of all, if there is none.
        has_all_publish: Before that, it has all peers publish.
    """

    cache: RingCache
    spool: str
    merges: bool
    fetches: bool
    have: frozenset[str]
    versions: frozenset[str] = frozenset()
    has_all_publish: bool = False


def merger_of(members: Iterable[Member], wall_s: float) -> Member | None:
    """Return the peer that merges now. They take turns, since one may lack the room. Two only waste work."""
    peers = sorted((one for one in members if one.status.in_ring), key=lambda one: one.id)
    return peers[int(wall_s / MERGER_TERM_S) % len(peers)] if peers else None


CACHE_KINDS: tuple[Kind, ...] = (*exchange(232, PublishCache, CachePublished, Role.SUBMIT),)
