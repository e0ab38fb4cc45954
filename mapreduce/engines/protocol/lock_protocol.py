"""The protocol for a running job's named locks, between the tasks' peers and the lock manager.

Theory of operation
-------------------
`task.lock(name)` asks the peer that runs the task. That peer keeps a list of its tasks' claims
(`mapreduce.engines.ring.worker.lock_claims`) and sends it to the job's leader. There the manager
(`mapreduce.engines.ring.leader.lock_manager`) writes it to the job's lock register
(`membership.consensus.locks`), a table of queues. Only chosen values count: no token is handed out before a
majority has stored it.

=============  ==================  =====================================================================
message        from -> to          repeated until
=============  ==================  =====================================================================
WantLocks      tasks' peer ->      for ever, once a period, while there are claims or the job is paused:
               leader's peer       *all* claims of this peer in this job; and at once when they change
HasLocks       leader's peer ->    sent when a change that followed a list is chosen, and when a claim
               tasks' peer         becomes a lock: what this peer holds, and what it has lost
=============  ==================  =====================================================================

Both messages carry whole lists, not differences, so they may be lost, duplicated or delayed. A late
`WantLocks` is recognised by its number and dropped. A late `HasLocks` states what was once true, about claims
that are never reused.

How a lock is lost
------------------
=======================================  ===========================================================
what happens                             what ends the claim
=======================================  ===========================================================
the block ends, or the attempt does,     the peer's next list leaves it out
in whatever way
the peer dies                            the lease runs out; a claim that only waits goes when membership
                                         reports the death
the peer is cut off, and lives           the same; it has ended the attempt before
the leader dies                          nothing: the table is in the register. The next leader reads it,
                                         and gives each claimant a new lease
=======================================  ===========================================================

Why a lock has one holder
-------------------------
Both sides count the lease, each on its own monotonic clock.

1. *A renewal is a change of the register.* It gives the holder a new `Stamp`. A lock manager answers a list
   only after a change that it proposed after receiving the list. So a lock manager that is cut off renews
   nothing, and the stamp of each lock in an answer is younger than the list that is answered.
2. *The holder counts from when it sent that list.* It ends the attempt `lock_hold_s` later.
3. *A lock manager counts from when it first saw a stamp.* It evicts the holder `lock_lease_s` later, which is
   longer, even if membership has declared the peer dead. The eviction names the stamp, and does nothing if
   another lock manager has renewed it.
4. *Otherwise a holder is removed only on its peer's word*: by a list that is later than the claim.

This needs a peer that runs. While its process is stopped or its machine is suspended, it cannot end the
attempt. Tokens cover that: the next holder's is higher, and the guarded resource can reject the lower one.

Without a quorum
----------------
A claim that gets no answer for `lock_hold_s`, or the answer that no lock can be granted, ends its attempt,
which does not count as a failure. The job is then *paused* on that peer: it starts no tasks there, so other
jobs get the slots. The next answer to a list resumes it.

*Waiting is bounded:* a task that has waited `lock_wait_s` fails with an error that names the lock (two
tasks may wait for each other), and is tried again like any other. *Fairness:* claims queue in the order in
which the lock manager receives them.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.packing.specs.bounds import JobId
from membership.bounds import NodeId, UInt
from membership.consensus.locks import Stamp

NAME_BYTES = 12
MAX_CLAIMS = 1_024  # of one job at one peer; further ones are denied


def lock_key_of(name: str) -> str:
    """Return a lock's name as it travels and is stored: short, whatever the user calls it."""
    return blake2b(name.encode("utf-8", "surrogatepass"), digest_size=NAME_BYTES).hexdigest()


# -- messages -------------------------------------------------------------------------------------------


class LockClaim(Struct, frozen=True, kw_only=True, array_like=True):
    """A task wants a lock, or holds it.

    Attributes:
        lock: It is the key that `lock_key_of` makes of the lock's name.
        serial: It is the number of the first `WantLocks` that listed this claim.
        token: The task got this token with the lock. It is 0 while the task waits.
    """

    lock: Annotated[str, Meta(max_length=2 * NAME_BYTES, pattern=r"\A[0-9a-f]*\Z")]
    serial: UInt
    token: UInt = 0


class WantLocks(Struct, frozen=True, kw_only=True, array_like=True):
    """All of the sender's claims in a job. `number` grows within the sender's `session`."""

    job: JobId
    session: UInt
    number: UInt
    claims: Annotated[tuple[LockClaim, ...], Meta(max_length=MAX_CLAIMS)]


class HeldLock(Struct, frozen=True, kw_only=True, array_like=True):
    """A claim that is a lock now, and its token."""

    serial: UInt
    token: UInt


class HasLocks(Struct, frozen=True, kw_only=True, array_like=True):
    """Which claims of the receiver's `session` hold their locks, and which have lost them.

    With `is_paused` no lock can be granted for now. `number` is that of the list that is answered.
    """

    job: JobId
    session: UInt
    held: Annotated[tuple[HeldLock, ...], Meta(max_length=MAX_CLAIMS)]
    lost: Annotated[tuple[UInt, ...], Meta(max_length=MAX_CLAIMS)] = ()
    is_paused: bool = False
    number: UInt = 0


# -- effects of the peer of the tasks -------------------------------------------------------------------


class SayLocks(Struct, frozen=True):
    """Send the list of claims to the job's leader."""

    message: WantLocks


class LockGranted(Struct, frozen=True, kw_only=True):
    """Resume the task that asked with `ticket`: it holds the lock."""

    job: str
    attempt: int
    ticket: int
    token: int


class LockDenied(Struct, frozen=True, kw_only=True):
    """Fail the task that asked with `ticket`, for this reason."""

    job: str
    attempt: int
    ticket: int
    reason: str


class LockLost(Struct, frozen=True, kw_only=True):
    """End a task: it believes that it holds a lock, and does not."""

    job: str
    attempt: int
    reason: str


class PauseJob(Struct, frozen=True, kw_only=True):
    """End these attempts without a failure, and start no others of the job: its locks cannot be reached."""

    job: str
    attempts: tuple[int, ...]


class ResumeJob(Struct, frozen=True, kw_only=True):
    """Start the job's tasks again: its locks can be reached."""

    job: str


# -- effects of the manager ------------------------------------------------------------------------------


class AmendLocks(Struct, frozen=True, kw_only=True):
    """Propose `locks.amend` with these fields to the lock register, and report what comes of it."""

    claims: tuple[tuple[str, str], ...] = ()
    releases: tuple[str, ...] = ()
    renewals: tuple[str, ...] = ()
    evictions: tuple[tuple[str, Stamp | None], ...] = ()


class TellLocks(Struct, frozen=True):
    """Send an answer to a peer."""

    to: NodeId
    message: HasLocks
