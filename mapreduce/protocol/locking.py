"""The protocol for a running job's named locks, between the tasks' peers and the lock keeper.

Theory of operation
-------------------
`task.lock(name)` asks the peer that runs the task. That peer keeps a list of its tasks' claims
(`mapreduce.worker.locks`) and sends it to the job's leader. There the keeper (`mapreduce.leader.locks`)
writes it to the job's lock register (`membership.consensus.locks`), a table of queues. Only chosen values
count: no token is handed out before a majority has stored it.

=============  ==================  =====================================================================
message        from -> to          repeated until
=============  ==================  =====================================================================
WantLocks      tasks' peer ->      for ever, once a period, while there are claims: *all* claims of this
               leader's peer       peer in this job; and at once when they change. Renews their leases
HasLocks       leader's peer ->    sent in reply, and when a claim becomes a lock: what this peer holds,
               tasks' peer         and what it held and has lost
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
the peer dies                            membership reports it; failing that, the lease runs out
the peer is cut off, and lives           the same; when it is back it learns that it lost the lock, and
                                         ends the attempt
the leader dies                          nothing: the table is in the register. The next leader reads it,
                                         and gives each claimant a new lease
=======================================  ===========================================================

*Only the token provides safety.* Failure detection and leases may be wrong. If a lock is taken from a live
holder, the next holder gets a higher token, and the guarded resource must reject the lower one. Within the
register, no two claimants hold one lock, and tokens only grow.

*Waiting is bounded:* a task that has waited `lock_wait_s` fails with an error that names the lock (two
tasks may wait for each other), and is tried again like any other. *Fairness:* claims queue in the order in
which the keeper receives them.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Annotated

from msgspec import Meta, Struct

from mapreduce.specs.bounds import JobId
from membership.bounds import UInt
from membership.view import NodeId

__all__ = [
    "AmendLocks",
    "HasLocks",
    "HeldLock",
    "LockClaim",
    "LockDenied",
    "LockGranted",
    "LockLost",
    "SayLocks",
    "TellLocks",
    "WantLocks",
    "lock_key_of",
]

NAME_BYTES = 12
MAX_CLAIMS = 1_024  # of one job at one peer; further ones are denied


def lock_key_of(name: str) -> str:
    """Return a lock's name as it travels and is stored: short, whatever the user calls it."""
    return blake2b(name.encode("utf-8", "surrogatepass"), digest_size=NAME_BYTES).hexdigest()


# -- messages -------------------------------------------------------------------------------------------


class LockClaim(Struct, frozen=True, kw_only=True, array_like=True):
    """A task wants a lock, or holds it.

    Attributes:
        lock: `lock_key_of` its name.
        serial: numbers the claims of one peer process.
        token: the token given to the task; 0 while it waits.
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

    With `is_paused` no lock can be granted for now, and the wait does not count against `lock_wait_s`.
    """

    job: JobId
    session: UInt
    held: Annotated[tuple[HeldLock, ...], Meta(max_length=MAX_CLAIMS)]
    lost: Annotated[tuple[UInt, ...], Meta(max_length=MAX_CLAIMS)] = ()
    is_paused: bool = False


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


# -- effects of the keeper ------------------------------------------------------------------------------


class AmendLocks(Struct, frozen=True, kw_only=True):
    """Propose `locks.amend(claims, releases)` to the lock register, and report what comes of it."""

    claims: tuple[tuple[str, str], ...] = ()
    releases: tuple[str, ...] = ()


class TellLocks(Struct, frozen=True):
    """Send an answer to a peer."""

    to: NodeId
    message: HasLocks
