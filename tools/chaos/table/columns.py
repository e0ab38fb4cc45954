"""The columns of the table. Each runs a trial under one fault, and returns the proof that it fired."""

from __future__ import annotations

import signal
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from tools.chaos.table.program import ALLOCATE, CONCURRENCY, CRASH, GO
from tools.chaos.table.ring import FIRST
from tools.chaos.table.trial import HOLD, Attempt, Trial, Wrong

BEFORE_FAULT = 4  # attempts
WHILE_FULL = 4
RETURN_S = 5.0
DAMAGE = b"XXXXXXXX"


class Missed(Exception):
    """The answer is right, but the ring has placed the work where it did not meet the fault."""


def _first(count: int) -> Callable[[Attempt], str]:
    return lambda attempt: GO if attempt.position < count else HOLD


class _Midway:
    """Starts a trial, and holds it when some results are safe and `victim` is in the middle of an item.

    The victim of a detached script is its own peer, whose loss costs the most.
    """

    def __init__(self, trial: Trial) -> None:
        self._trial = trial
        self._safe: set[str] = set()
        trial.start(_first(BEFORE_FAULT))
        trial.until("some results are safe and an item runs", self._is_reached)
        self.victim = trial.script_host or trial.held()[0].host
        self._begun = len(trial.attempts)

    def _is_reached(self) -> bool:
        busy = {attempt.host for attempt in self._trial.held()}
        script_host = self._trial.script_host
        if not busy or (script_host and script_host not in busy):
            return False
        self._safe = self._trial.safe_items()
        return len(self._safe) >= 2 or not self._trial.way.delivers_early

    def check_repeats(self) -> str:
        """Raise `Wrong` if an item has begun again although its result was safe; else say how many have."""
        earlier = {attempt.item for attempt in self._trial.attempts[: self._begun]}
        later = {attempt.item for attempt in self._trial.attempts[self._begun :]}
        if wasted := later & self._safe:
            raise Wrong(f"items {sorted(wasted)} ran again, although their results were safe")
        return f"{len(earlier & later)} ran again, none of the {len(self._safe)} safe ones"

    def check_calls(self) -> str:
        """Like `check_repeats`. With shares, only the items that have begun on the victim may begin again."""
        attempts = self._trial.attempts
        calls = Counter(attempt.item for attempt in attempts)
        of_victim = {attempt.item for attempt in attempts if attempt.host == self.victim}
        if self._trial.way.has_shares and len(attempts) - len(calls) > len(of_victim):
            raise Wrong(
                f"{len(attempts)} calls for {len(calls)} items, of which {self.victim} had {len(of_victim)}"
            )
        return f"{len(attempts)} calls; {self.check_repeats()}"


def _kill(trial: Trial) -> str:
    midway = _Midway(trial)
    trial.ring.kill(midway.victim)
    trial.finish()
    trial.until("the peer is declared dead", lambda: trial.ring.is_missed(midway.victim))
    return f"{midway.victim} died during an item; {midway.check_calls()}"


def _cut(trial: Trial) -> str:
    midway = _Midway(trial)
    trial.ring.hosts.cut_off(trial.ring.machines[midway.victim])
    trial.finish()
    trial.until("the peer is declared dead", lambda: trial.ring.is_missed(midway.victim))
    return f"{midway.victim} fell silent during an item; {midway.check_calls()}"


def _pause(trial: Trial) -> str:
    midway = _Midway(trial)
    ring, victim = trial.ring, midway.victim
    ring.signal(victim, signal.SIGSTOP)
    trial.until("the peer is declared dead", lambda: ring.is_missed(victim))
    if trial.way.has_shares:
        trial.until("others have taken its shares", lambda: len(trial.held()) > CONCURRENCY)
    ring.signal(victim, signal.SIGCONT)
    returned_at = time.monotonic()
    if trial.way.has_shares:
        trial.until("the limit holds again", lambda: len(trial.held()) <= CONCURRENCY)
        if (took_s := time.monotonic() - returned_at) > RETURN_S:
            raise Wrong(f"more than {CONCURRENCY} calls ran until {took_s:.0f} s after the return")
    trial.finish()
    return f"{victim} paused during an item, and returned; {midway.check_calls()}"


def _lose_all(trial: Trial) -> str:
    midway = _Midway(trial)
    # A launch must not run twice, so it waits for its own peers: see docs/rings/lost-machines.md.
    trial.ring.kill_all(data_to=None if trial.way.is_launched else trial.folder)
    trial.until("all running items have died", lambda: not trial.held())
    trial.ring.heal()
    trial.finish()
    how = "waited until the peers were back" if trial.way.is_launched else "went on with empty peers"
    return f"{how}; {midway.check_repeats()}"


def _kill_workers(trial: Trial) -> str:
    trial.start(lambda _: HOLD)
    trial.until("an item begins", trial.held)
    victim = trial.held()[0].host
    trial.finish(lambda attempt: CRASH if attempt.host == victim else GO)
    return f"{victim} killed {_failures_on(trial, victim)} with SIGILL"


def _lack_memory(trial: Trial) -> str:
    trial.start(lambda _: HOLD)
    if trial.way.is_spread:
        trial.until("the small peer begins an item", lambda: FIRST in [one.host for one in trial.attempts])
    trial.finish(lambda _: ALLOCATE)
    return f"{FIRST} lacked the memory for {_failures_on(trial, FIRST)}"


def _failures_on(trial: Trial, host: str) -> int:
    attempts = [attempt for attempt in trial.attempts if attempt.host == host and attempt.order != HOLD]
    if not attempts:
        raise Missed
    if not all(attempt.has_failed() for attempt in attempts):
        raise Wrong(f"the fault has not fired: an item has passed on {host}")
    return len(attempts)


def _fill_disk(trial: Trial) -> str:
    midway = _Midway(trial)
    victim = midway.victim
    trial.ring.fill_disk(victim)
    trial.until("the peer is marked as full", lambda: trial.ring.is_full(victim))
    allowed = len(trial.attempts) + WHILE_FULL

    def while_full(attempt: Attempt) -> str:
        trial.ring.fill_disk(victim)  # the peer makes room by emptying its cache
        return GO if attempt.position < allowed else HOLD

    trial.rule = while_full
    trial.until("the work goes on beside the full disk", lambda: len(trial.attempts) > allowed)
    trial.rule = _first(allowed)
    trial.accept_waiting()
    begun = len(trial.attempts)  # the peer may take its last item before all know of its room
    trial.ring.free_disk(victim)
    trial.until("the mark is gone", trial.ring.is_whole)
    # A script that cannot store a result fails its calls, and starts again. A share that has moved stays.
    if not (trial.way.is_launched or trial.way.has_shares):
        trial.rule = lambda attempt: GO if attempt.host == victim else HOLD
        trial.until(
            "the peer gets work again", lambda: victim in [one.host for one in trial.attempts[begun:]]
        )
    trial.finish()
    return f"{victim} was full, and recovered; {midway.check_calls()}"


def _damage_copies(trial: Trial) -> str:
    ring = trial.ring
    cached = ring.cached_blocks if trial.way.is_mounted else ring.cached_copies
    of_other_trials = set().union(*map(cached, ring.machines))
    trial.start(lambda _: GO)
    trial.finish()
    victim = trial.attempts[0].host
    found_before = ring.damage_found(victim)
    copies = cached(victim) - of_other_trials
    for path in copies:
        with path.open("r+b") as file:
            file.seek(path.stat().st_size // 2)
            file.write(DAMAGE)
    trial.start(lambda _: GO)
    trial.finish()
    if trial.way.is_mounted:  # that cache counts nothing, but replaces what is damaged
        found = sum(DAMAGE not in path.read_bytes() for path in copies if path.exists())
    else:
        found = ring.damage_found(victim) - found_before
    if not found:
        raise Missed
    return f"{victim} found {found} of its {len(copies)} damaged copies"


@dataclass(frozen=True, slots=True)
class Column:
    """A fault, and the arguments of the `Ring` and the `Trial` that it needs."""

    run: Callable[[Trial], str]
    slots: int = 1
    first_memory: str = "1G"
    has_own_disks: bool = False
    large_items: int = 0


COLUMNS = {
    "kill": Column(_kill),
    "cut": Column(_cut),
    "pause": Column(_pause, slots=2),
    "all-lost": Column(_lose_all),
    "killer": Column(_kill_workers),
    "small": Column(_lack_memory, first_memory="256M"),
    "full": Column(_fill_disk, has_own_disks=True),
    # With two slots, one task finds the damage while another has the copy's path.
    "damage": Column(_damage_copies, slots=2, large_items=4),
}
