"""The worker's side of `mapreduce.engines.protocol.lock_protocol`: the lock claims of one peer's tasks.

A claim lasts from the task's request until its `with` block, its attempt or the job ends. While a job has
claims here or is paused, the full list is sent to its leader once per period.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from math import inf

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.lock_protocol import (
    MAX_CLAIMS,
    HasLocks,
    LockClaim,
    LockDenied,
    LockGranted,
    LockLost,
    PauseJob,
    ResumeJob,
    SayLocks,
    WantLocks,
    lock_key_of,
)
from mapreduce.records.values.columns import short_repr

ClaimsEffect = SayLocks | LockGranted | LockDenied | LockLost | PauseJob | ResumeJob


@dataclass(slots=True)
class _Claim:
    """`lock` is the key. `name` is for display and may be truncated. `until` ends its lease."""

    attempt: int
    ticket: int
    lock: str
    name: str
    since: float
    until: float
    token: int = 0


@dataclass(slots=True)
class _Job:
    """A job's claims by serial, in order; and when its recent lists were sent, by number."""

    claims: dict[int, _Claim] = field(default_factory=dict)
    said_at: dict[int, float] = field(default_factory=dict)
    say_at: float = inf
    is_paused: bool = False


class LockClaims:
    """All lock claims of one peer process.

    Args:
        session: It identifies the peer's process.
    """

    def __init__(self, *, session: int, config: JobsConfig) -> None:
        self._session = session
        self._config = config
        self._jobs: dict[str, _Job] = {}
        self._number = 0

    def want(self, job: str, attempt: int, ticket: int, name: str, now: float) -> list[ClaimsEffect]:
        """A task asks for a lock.

        Args:
            job, attempt: They identify the attempt that wants the lock.
            ticket: The answer repeats this number.
        """
        mine = self._jobs.setdefault(job, _Job())
        if len(mine.claims) >= MAX_CLAIMS:
            reason = f"the tasks of this peer hold or wait for {MAX_CLAIMS:,} locks already"
            return [LockDenied(job=job, attempt=attempt, ticket=ticket, reason=reason)]
        if mine.is_paused:
            return [PauseJob(job=job, attempts=(attempt,))]
        until = now + self._config.lock_hold_s
        claim = _Claim(attempt, ticket, lock_key_of(name), short_repr(name), now, until)
        mine.claims[self._number + 1] = claim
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

    def receive(self, message: HasLocks, now: float) -> list[ClaimsEffect]:
        """Handle the lock manager's reply."""
        job = message.job
        mine = self._jobs.get(job)
        if mine is None or message.session != self._session:
            return []
        if message.is_paused:
            return self._refused(job, now)
        until = mine.said_at.get(message.number, -inf) + self._config.lock_hold_s
        out: list[ClaimsEffect] = []
        if until > now:
            out += self._resume(job) + self._confirm(message, until)
        for serial in message.lost:
            claim = mine.claims.get(serial)
            if claim is not None and claim.token:
                reason = f"it lost the lock {claim.name}: its peer was considered dead"
                out.append(LockLost(job=job, attempt=claim.attempt, reason=reason))
        return out

    def _confirm(self, message: HasLocks, until: float) -> list[ClaimsEffect]:
        job = message.job
        tokens = {held.serial: held.token for held in message.held}
        out: list[ClaimsEffect] = []
        for serial, claim in self._jobs[job].claims.items():
            token = tokens.get(serial, 0)
            if token == claim.token:
                claim.until = max(claim.until, until)
            elif not claim.token:
                claim.token = token
                claim.until = until
                out.append(LockGranted(job=job, attempt=claim.attempt, ticket=claim.ticket, token=token))
        return out

    def _refused(self, job: str, now: float) -> list[ClaimsEffect]:
        """No lock of the job can be granted for now."""
        waiting = [claim for claim in self._jobs[job].claims.values() if not claim.token]
        for claim in waiting:
            claim.since = now
        return self._pause(job, waiting)

    def _pause(self, job: str, claims: list[_Claim]) -> list[ClaimsEffect]:
        """End the attempts of these claims. They stay listed until `attempt_ended`."""
        if not claims:
            return []
        self._jobs[job].is_paused = True
        return [PauseJob(job=job, attempts=tuple(dict.fromkeys(claim.attempt for claim in claims)))]

    def _resume(self, job: str) -> list[ClaimsEffect]:
        was_paused, self._jobs[job].is_paused = self._jobs[job].is_paused, False
        return [ResumeJob(job=job)] if was_paused else []

    def tick(self, now: float) -> list[ClaimsEffect]:
        """Resend the claims, fail those that have waited too long, and end those whose lease is over."""
        out: list[ClaimsEffect] = []
        for job, mine in list(self._jobs.items()):
            for serial, claim in list(mine.claims.items()):
                if not claim.token and now - claim.since >= self._config.lock_wait_s:
                    del mine.claims[serial]
                    reason = f"waited {now - claim.since:.0f} s for the lock {claim.name}, which others hold"
                    out.append(LockDenied(job=job, attempt=claim.attempt, ticket=claim.ticket, reason=reason))
            out += self._pause(job, [claim for claim in mine.claims.values() if claim.until <= now])
            if mine.say_at <= now:
                out += self._say(job, now)
        return out

    def next_deadline(self) -> float:
        """When to be ticked again (seconds)."""
        due = [mine.say_at for mine in self._jobs.values()]
        due += [claim.until for mine in self._jobs.values() for claim in mine.claims.values()]
        return min(due, default=inf)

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
        listed = mine.claims.items()
        claims = tuple(
            LockClaim(lock=claim.lock, serial=serial, token=claim.token) for serial, claim in listed
        )
        if claims or mine.is_paused:
            mine.say_at = now + self._config.lock_renew_s
            mine.said_at[self._number] = now
            while mine.said_at[oldest := next(iter(mine.said_at))] + self._config.lock_hold_s <= now:
                del mine.said_at[oldest]
        else:
            del self._jobs[job]  # should this last list get lost, the leases end
        message = WantLocks(job=job, session=self._session, number=self._number, claims=claims)
        return [SayLocks(message)]
