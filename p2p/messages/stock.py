"""How a client and a peer find out which paths of a cached folder are still right, without listing them.

Each path belongs to one of `BUCKETS`, by its name. The peer's `Stock` has a digest of each bucket's files and
folders. Where the manifest gives the same digest, the client *confirms* the bucket in its first `Generation`,
and leaves those entries out. So an unchanged project costs 4 KiB, and an edit a 256th of its entries more.

A digest covers all of an entry but where its content is stored, since an edit of one file moves others in
their blob. Links are never cached, and are always sent.

Pure: entries go in, digests come out.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from hashlib import sha256
from zlib import crc32

from msgspec.msgpack import encode

from p2p.messages.shares import BUCKETS, Entry, EntryKind

DIGEST_BYTES = 16
_KEPT_KINDS = (EntryKind.FILE, EntryKind.FOLDER)


def bucket_of(path: bytes) -> int:
    """Return the number of a path's bucket."""
    return crc32(path) % BUCKETS


def digests_of(entries: Iterable[Entry]) -> tuple[bytes, ...]:
    """Return the digest of each bucket. The order of the entries does not matter."""
    buckets: list[list[tuple[bytes, int, int, int, int, str, str]]] = [[] for _ in range(BUCKETS)]
    for one in entries:
        if one.kind in _KEPT_KINDS:
            facts = one.path, one.kind, one.mode, one.mtime_ns, one.size_bytes, one.digest, one.inode
            buckets[bucket_of(one.path)].append(facts)
    return tuple(sha256(encode(sorted(bucket))).digest()[:DIGEST_BYTES] for bucket in buckets)


def equal_buckets(ours: Sequence[bytes], theirs: Sequence[bytes]) -> bytes:
    """Return the numbers of the buckets to confirm. A peer that has cached nothing names no digests."""
    return bytes(number for number, pair in enumerate(zip(ours, theirs, strict=False)) if pair[0] == pair[1])


def unconfirmed(entries: Iterable[Entry], confirmed: Collection[int]) -> list[Entry]:
    """Return the entries that a folder needs besides the confirmed buckets."""
    numbers = frozenset(confirmed)
    if numbers.issuperset(range(BUCKETS)):
        return [one for one in entries if one.kind not in _KEPT_KINDS]
    return [one for one in entries if one.kind not in _KEPT_KINDS or bucket_of(one.path) not in numbers]
