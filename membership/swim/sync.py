"""Anti-entropy: two peers find where their tables differ and exchange only those records.

Gossip may miss a peer, and anti-entropy repairs that. memberlist's push/pull sends the whole state both ways:
1 MB for ten thousand members, most of it already known. This exchange takes three messages:

    A ── SyncRequest(digests of 64 buckets) ──► B
    A ◄── SyncState(all of B's records in the buckets that differ; several messages if many) ── B
    A ── SyncState(A's newer records in these buckets) ──► B

A joining peer knows only itself, so nearly all buckets differ and it gets everything: joining is the same
exchange.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from math import ceil, log2

from membership.bounds import NodeId
from membership.view import Member, Status, supersedes


def sync_period_s(base_s: float, members: int) -> float:
    """Return the interval between state exchanges, in seconds.

    Each doubling above 32 members adds one base period (as memberlist does). So the total work grows like N /
    log N instead of N; gossip has delivered nearly everything anyway.
    """
    return base_s * (1 + max(0, ceil(log2(max(1, members) / 32))))


def differing(mine: tuple[int, ...], theirs: tuple[int, ...]) -> int:
    """Return the buckets whose digests differ, as bits; all if the other side counts buckets differently."""
    if len(mine) != len(theirs):
        return (1 << len(mine)) - 1
    return sum(1 << bucket for bucket, (a, b) in enumerate(zip(mine, theirs, strict=True)) if a != b)


def chunks(buckets: Iterable[tuple[int, list[Member]]], size_max: int) -> Iterator[tuple[int, list[Member]]]:
    """Group whole buckets into (bits, members) of about `size_max` members; a larger bucket stays whole."""
    bits = 0
    members = list[Member]()
    for bucket, some in buckets:
        if members and len(members) + len(some) > size_max:
            yield bits, members
            bits = 0
            members = []
        bits |= 1 << bucket
        members = members + some
    if bits:
        yield bits, members


def better_than(mine: Iterable[Member], theirs: Iterable[Member]) -> list[Member]:
    """Return our records that the other side lacks or holds in an older version.

    Dead members that it does not know are omitted, since it has no use for them.
    """
    known: dict[NodeId, Member] = {member.id: member for member in theirs}
    return [
        member
        for member in mine
        if supersedes(member, known.get(member.id))
        and (member.id in known or member.status in (Status.ALIVE, Status.SUSPECT))
    ]
