"""Named locks: the table stored in a register, and the pure changes to it.

A job's code may acquire locks by name. All locks of a job form one table in a register separate from the
job's record, so the payload stays small however large the job is. This module defines the changes
(`membership.consensus.register.Change`); `mapreduce.engines.ring.leader.lock_manager` proposes them.

*A lock is a queue.* The first claimant holds it, and new claimants are appended. A lock without claimants is
not in the table.

*Tokens.* Each new holder of any lock gets the next value of one shared counter. A lock's tokens therefore
grow with each holder, even if the lock was dropped from the table in between. A suspended holder
may not know that it was evicted, so the guarded resource should reject a token lower than one it has seen
(M. Kleppmann, "How to do distributed locking", 2016).
*Stamps.* This module has no clocks. The proposer decides on evictions
(`mapreduce.engines.protocol.lock_protocol`), and names the holder's `Stamp`: its token and the count of its
renewals. So a renewal defeats an older eviction.

*Idempotence.* A change recognises its own effect, provided that each claimant name is used for only one
claim. A change with an unknown outcome may be reapplied after later ones and restore a claim that was
released in between. That orphaned claim is evicted like the claim of a dead peer.

*Generations.* If the register is lost and founded again, its earlier tokens are unknown. The counter of a
later generation therefore starts at a value derived from the generation, which leaves room for 2**12 tokens
per leadership of the job (see `mapreduce.engines.protocol.generations` for the spacing of generations).

A job's named counters (`task.counters`) are not stored here. They are merged into the job's record with the
winning attempts and so count each task once. A separate register would count attempts.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgpack
from msgspec import Struct

from membership.consensus.register import Change, Record

CLAIMANTS_MAX = 4_096  # of all locks together; further ones are not queued, and may claim again
TOKENS_PER_BALLOT = 1 << 12

Stamp = tuple[int, int]


class Lock(Struct, frozen=True):
    """A lock that is held.

    Attributes:
        token: The holder got this number with the lock.
        claimants: The holder is first, and those that wait follow in order. There is always a holder.
        renewals: The holder has renewed its lease this often.
    """

    token: int
    claimants: tuple[str, ...]
    renewals: int = 0

    @property
    def holder(self) -> str:
        """The claimant that holds the lock."""
        return self.claimants[0]


class LockTable(Struct, frozen=True):
    """All locks of a register.

    Attributes:
        last_token: This token was given out last. It is 0 before the first.
        locks: Only locks that are held are listed, sorted by name.
    """

    last_token: int = 0
    locks: tuple[tuple[str, Lock], ...] = ()

    def get(self, name: str) -> Lock | None:
        """Return a lock, None if nobody holds it."""
        return next((lock for known, lock in self.locks if known == name), None)

    def claimants(self) -> Iterator[str]:
        """Yield all holders and waiters."""
        for _, lock in self.locks:
            yield from lock.claimants

    def tokens(self) -> dict[str, int]:
        """Return the token of each holder."""
        return {lock.holder: lock.token for _, lock in self.locks}

    def stamps(self) -> dict[str, Stamp]:
        """Return the stamp of each holder."""
        return {lock.holder: (lock.token, lock.renewals) for _, lock in self.locks}


def locks_in(record: Record) -> LockTable:
    """Return the table that a register holds; an empty payload is one in which no lock was ever held."""
    if not record.payload:
        return LockTable()
    # A later release may append fields.
    last_token, locks, *_ = msgpack.unpackb(record.payload)
    found = ((name, Lock(token, tuple(claimants), *more[:1])) for name, token, claimants, *more in locks)
    return LockTable(last_token, tuple(found))


def first_table(generation: int) -> bytes:
    """Return what a lock register begins with: no locks, and tokens above those of earlier generations."""
    return _packed(LockTable(generation * TOKENS_PER_BALLOT)) if generation else b""


def amend(
    claims: Sequence[tuple[str, str]] = (),
    releases: Sequence[str] = (),
    renewals: Sequence[str] = (),
    evictions: Sequence[tuple[str, Stamp | None]] = (),
) -> Change:
    """Return a change that removes some claimants and enqueues others. Without arguments it is a read.

    A claimant holds a lock if it is in `LockTable.tokens()`. If it is not in the table at all, the table was
    full.

    Args:
        claims: Each is a lock's name and a claimant. They queue in this order.
        releases: These claimants are removed, whether they hold a lock or wait.
        renewals: These claimants get a new stamp if they hold a lock.
        evictions: Each claimant is removed if it still has this stamp or, with None, if it still waits.
    """

    def change(record: Record) -> bytes:
        table = locks_in(record)
        stamps = table.stamps()
        evicted = (claimant for claimant, stamp in evictions if stamps.get(claimant) == stamp)
        amended = _amended(table, claims, frozenset((*releases, *evicted)), frozenset(renewals))
        return record.payload if amended == table else _packed(amended)

    return change


def _amended(
    table: LockTable, claims: Sequence[tuple[str, str]], released: frozenset[str], renewed: frozenset[str]
) -> LockTable:
    queues = {
        name: [claimant for claimant in lock.claimants if claimant not in released]
        for name, lock in table.locks
    }
    known = {claimant for queue in queues.values() for claimant in queue}
    for name, claimant in claims:
        if claimant not in known and len(known) < CLAIMANTS_MAX:
            queues.setdefault(name, []).append(claimant)
            known.add(claimant)
    last_token = table.last_token
    locks: list[tuple[str, Lock]] = []
    for name, queue in sorted(queues.items()):
        if not queue:
            continue
        before = table.get(name)
        if before is not None and before.holder == queue[0]:
            token = before.token
            renewals = before.renewals
            if before.holder in renewed:
                renewals += 1
        else:
            last_token += 1
            token = last_token
            renewals = 0
        locks.append((name, Lock(token, tuple(queue), renewals)))
    return LockTable(last_token, tuple(locks))


def _packed(table: LockTable) -> bytes:
    locks = [(name, lock.token, lock.claimants, lock.renewals) for name, lock in table.locks]
    packed: bytes = msgpack.packb((table.last_token, locks))
    return packed
