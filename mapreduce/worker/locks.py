"""The worker's side of `mapreduce.protocol.locking`: the lock claims of one peer's tasks.

A claim lasts from the task's request until its `with` block, its attempt or the job ends. While a job has
claims here, the full list is sent to its leader once per period.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf

from mapreduce.protocol.config import JobsConfig
from mapreduce.protocol.locking import (
    MAX_CLAIMS,
    HasLocks,
    LockClaim,
    LockDenied,
    LockGranted,
    LockLost,
    SayLocks,
    WantLocks,
    lock_key_of,
)
from mapreduce.values.columns import short_repr

__all__ = ["ClaimsEffect", "LockClaims"]


ClaimsEffect = SayLocks | LockGranted | LockDenied | LockLost


@dataclass(slots=True)
class _Claim:
    """`lock` is the key. `name` is for display and may be truncated."""

    attempt: int
    ticket: int
    lock: str
    name: str
    since: float
    token: int = 0


@dataclass(slots=True)
class _Job:
    """A job's claims by serial, in order."""

    claims: dict[int, _Claim] = field(default_factory=dict)
    say_at: float = inf


class LockClaims:
    """All lock claims of one peer process.

    Args:
        session: of its process.
        config: `lock_renew_s`, `lock_wait_s`.
    """

    def __init__(self, *, session: int, config: JobsConfig) -> None:
        self._session = session
        self._config = config
        self._jobs: dict[str, _Job] = {}
        self._serial = 0
        self._number = 0

    def want(self, job: str, attempt: int, ticket: int, name: str, now: float) -> list[ClaimsEffect]:
        """A task asks for a lock.

        Args:
            job, attempt: which task.
            ticket: echoed in the answer.
            name: the lock's.
            now: in seconds.
        """
        mine = self._jobs.setdefault(job, _Job())
        if len(mine.claims) >= MAX_CLAIMS:
            reason = f"the tasks of this peer hold or wait for {MAX_CLAIMS:,} locks already"
            return [LockDenied(job=job, attempt=attempt, ticket=ticket, reason=reason)]
        self._serial += 1
        mine.claims[self._serial] = _Claim(attempt, ticket, lock_key_of(name), short_repr(name), now)
        return self._say(job, now)

    def release(self, job: str, attempt: int, ticket: int, now: float) -> list[ClaimsEffect]:
        """A task lets go of what it asked for by `ticket`."""
        return self._strike(job, now, lambda claim: (claim.attempt, claim.ticket) == (attempt, ticket))

    def attempt_ended(self, job: str, attempt: int, now: float) -> list[ClaimsEffect]:
        """An attempt is over, in whatever way."""
        return self._strike(job, now, lambda claim: claim.attempt == attempt)

    def drop_job(self, job: str) -> None:
        """The job is over, and its locks with it."""
        self._jobs.pop(job, None)

    def receive(self, message: HasLocks) -> list[ClaimsEffect]:
        """Handle the lock keeper's reply."""
        job = message.job
        mine = self._jobs.get(job)
        if mine is None or message.session != self._session:
            return []
        out: list[ClaimsEffect] = []
        for held in message.held:
            claim = mine.claims.get(held.serial)
            if claim is not None and not claim.token:
                claim.token = held.token
                granted = LockGranted(job=job, attempt=claim.attempt, ticket=claim.ticket, token=held.token)
                out.append(granted)
        for serial in message.lost:
            claim = mine.claims.get(serial)
            if claim is not None and claim.token:
                reason = f"it lost the lock {claim.name}: its peer was considered dead"
                out.append(LockLost(job=job, attempt=claim.attempt, reason=reason))
        return out

    def pause(self, job: str, now: float) -> None:
        """No lock of the job can be granted for now: begin the waiting claims' time limit again."""
        if job in self._jobs:
            for claim in self._jobs[job].claims.values():
                claim.since = now

    def tick(self, now: float) -> list[ClaimsEffect]:
        """Resend the claims, and fail those that have waited too long."""
        out: list[ClaimsEffect] = []
        for job, mine in list(self._jobs.items()):
            late = [
                serial
                for serial, claim in mine.claims.items()
                if not claim.token and now - claim.since >= self._config.lock_wait_s
            ]
            for serial in late:
                claim = mine.claims.pop(serial)
                reason = f"waited {now - claim.since:.0f} s for the lock {claim.name}, which others hold"
                out.append(LockDenied(job=job, attempt=claim.attempt, ticket=claim.ticket, reason=reason))
            if mine.say_at <= now:
                out += self._say(job, now)
        return out

    def next_deadline(self) -> float:
        """When to be ticked again (seconds)."""
        return min(mine.say_at for mine in self._jobs.values()) if self._jobs else inf

    def _strike(self, job: str, now: float, is_over: Callable[[_Claim], bool]) -> list[ClaimsEffect]:
        mine = self._jobs.get(job)
        over = [] if mine is None else [serial for serial, claim in mine.claims.items() if is_over(claim)]
        if mine is None or not over:
            return []
        for serial in over:
            del mine.claims[serial]
        return self._say(job, now)

    def _say(self, job: str, now: float) -> list[ClaimsEffect]:
        mine = self._jobs[job]
        self._number += 1
        claims = tuple(
            [
                LockClaim(lock=claim.lock, serial=serial, token=claim.token)
                for serial, claim in mine.claims.items()
            ]
        )
        if claims:
            mine.say_at = now + self._config.lock_renew_s
        else:
            del self._jobs[job]  # should this last list get lost, the leases end
        message = WantLocks(job=job, session=self._session, number=self._number, claims=claims)
        return [SayLocks(message)]
