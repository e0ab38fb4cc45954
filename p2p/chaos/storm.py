"""One run of a program on a ring of its own, with the faults of a plan. A calm run has none.

Each fault takes the same steps:

1. The turnstile (`p2p.chaos.turnstile`) holds an attempt, so the job cannot end.
2. The ring is whole (see "recovery"), so one loss is within the guarantees.
3. The victim is killed or frozen.
4. All other peers declare it dead, and the job has a leader. Only now does the turnstile open, up to the next
   fault. So the job has to live with the loss, and cannot outrun it.
5. A killed peer is replaced. A frozen one is woken when its work has moved, and finds itself outdated.

A job fails by design if one task is running at the deaths of `FATAL_DEATHS` peers. So a peer is not killed
once one of its tasks has seen one death less.
"""

from __future__ import annotations

import os
import time
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field, replace
from math import inf
from random import Random

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.ring.leader.peer_deaths import FATAL_DEATHS
from mapreduce.errors import JobError
from membership.view import Status
from p2p.chaos.plan import Fault, Role
from p2p.chaos.ring import ChaosRing
from p2p.chaos.turnstile import Work
from p2p.client import process_faults
from p2p.client.files import FileClient
from p2p.client.job_client import JobUnknown
from p2p.client.local_peers import PeerProcess, how_it_ended
from p2p.client.results import ResultGone
from p2p.errors import PeerError
from p2p.messages.jobs import JobRow, JobView
from p2p.messages.questions import AskMembers, MembersAre
from p2p.reasons import Condition
from p2p.storage.segments import DamagedSegment, read_header
from p2p.transport.keys import KeySet

ID_CHARS = 8
POLL_S = 0.03
RECOVERY_LIMIT_S = 60.0
# How long a frozen peer sleeps on after it is declared dead. A script resends its calls after 3 s of silence.
OVERSLEEP_S = 1.0
OVERSLEEP_WITH_CALLS_S = 3.5
MAX_NAMED_TASKS = 3


class RingStuck(JobError):
    """The ring has not done what its guarantees promise, within a generous time."""


def counted(number: int, noun: str) -> str:
    """Return a number with its noun, such as "2 tasks"."""
    return f"{number:,} {noun}{'' if number == 1 else 's'}"


@dataclass(eq=False, repr=False, kw_only=True)
class Storm:
    """Strikes a ring while a program runs on it.

    Args:
        units: The calm run had this many. `noun` says what they are called.
        patience_s: The program may go this long without beginning or ending an attempt.
        say: It prints a line.

    Attributes:
        hits: This many faults have hit running work.
    """

    ring: ChaosRing
    replicas: int
    plan: Sequence[Fault] = ()
    seed: int = 0
    units: int = 0
    noun: str = "task"
    patience_s: float = inf
    say: Callable[[str], None] = print
    hits: int = 0
    _deaths: Counter[object] = field(default_factory=Counter)
    _has_ended: Callable[[], bool] = lambda: False

    def await_ring(self) -> None:
        """Wait until all peers know each other: a job that begins earlier may get too few record keepers."""
        with closing(self._observer(self.ring.peers)) as observer:
            self._await(observer.disagreement)

    def follow(self, has_ended: Callable[[], bool]) -> None:
        """Strike as the plan says, and return when the program has ended.

        Raises:
            RingStuck: the ring does not recover, or the program does not go on.
        """
        self._has_ended = has_ended
        self._chance = Random(self.seed)
        limits = [*(fault.after for fault in self.plan), inf]
        self._open_turnstile(limits[0])
        for fault, next_limit in zip(self.plan, limits[1:], strict=True):
            if not self._strike_when_due(fault, next_limit):
                break
        self._open_turnstile(inf)
        self._await_work(lambda: False)

    def _strike_when_due(self, fault: Fault, next_limit: float) -> bool:
        """Return False if the program ends first."""
        with closing(self._observer(self.ring.peers)) as observer:
            while self._await_work(lambda: bool(self._held())):
                self._await(lambda: "" if self._has_ended() else observer.weakness())
                held = self._held()
                view = observer.view(held[0].job) if held else None
                if view is not None and not view.state.is_final and not self._has_ended():
                    self._strike(fault, view, held[0], next_limit)
                    return True
                time.sleep(POLL_S)  # the attempt was cancelled
        return False

    def _strike(self, fault: Fault, view: JobView, held: Work, next_limit: float) -> None:
        with self.ring.turnstile.passages() as passages:
            works = [replace(work) for work in passages.open.values()]
            passed = passages.passed
            takers = passages.takers
        roles = {peer: self._roles_of(peer, view, works, takers) for peer in self.ring.peers}
        victim = self._victim(fault, roles, works, held, passed)
        own = self._works_of(victim, works)
        struck_at = time.monotonic()
        struck_at_s = time.time()
        if fault.freezes:
            process_faults.freeze(victim.process)
        else:
            self.ring.kill(victim)
        self._deaths.update(_identities(own, passed))
        self.hits += 1
        self.say(
            f"  {self.hits}. after {passed:,} of {counted(self.units, self.noun)}: "
            f"{'freeze' if fault.freezes else 'kill'} {_name(victim)}, {_described(roles[victim], own)}"
        )
        followed = self._await_takeover(victim, view, struck_at, struck_at_s)
        self._open_turnstile(next_limit)
        if fault.freezes:
            self._wake(victim, has_calls=not held.task)
            followed.append("woken")
        else:
            followed.append(f"replaced by {_name(self.ring.replace(victim))}")
        with closing(self._observer(self.ring.peers)) as observer:
            self._await(lambda: "" if self._has_ended() else observer.weakness())
        if not self._has_ended():
            followed.append(f"healed in {time.monotonic() - struck_at:.1f} s")
        self.say("     " + "; ".join([*followed, *self._repeated(victim, own, is_killed=not fault.freezes)]))

    # ---- choosing ------------------------------------------------------------------------------------------

    def _victim(
        self, fault: Fault, roles: dict[PeerProcess, set[Role]], works: list[Work], held: Work, passed: int
    ) -> PeerProcess:
        """Choose a peer with the fault's role, else a busy one, else any."""

        def deaths(peer: PeerProcess) -> int:
            identities = _identities(self._works_of(peer, works), passed)
            return max((self._deaths[one] for one in identities), default=0)

        def rank(peer: PeerProcess) -> tuple[bool, ...]:
            has_held = self.ring.data_of(peer) == held.data
            return (
                deaths(peer) < FATAL_DEATHS - 1,
                has_held if fault.role is Role.WORKER else fault.role in roles[peer],
                Role.TAKER not in roles[peer],  # it cannot be replaced in that role, so it waits for its turn
                Role.WORKER in roles[peer] and fault.role is not Role.ANY,
            )

        return max(self._chance.sample(self.ring.peers, len(self.ring.peers)), key=rank)

    def _roles_of(self, peer: PeerProcess, view: JobView, works: list[Work], takers: list[int]) -> set[Role]:
        has = {
            Role.WORKER: bool(self._works_of(peer, works)),
            Role.LEADER: peer.id == view.leader,
            Role.HOLDER: self._holds_outputs(peer, view),
            Role.TAKER: peer.pid in takers[-1:],
        }
        return {role for role in has if has[role]}

    def _works_of(self, peer: PeerProcess, works: list[Work]) -> list[Work]:
        return [work for work in works if work.data == self.ring.data_of(peer)]

    def _holds_outputs(self, peer: PeerProcess, view: JobView) -> bool:
        for parent, _, names in os.walk(self.ring.data_of(peer) / "segments" / view.job):
            for name in names:
                # It may still be written, or have just gone.
                with suppress(OSError, DamagedSegment), open(os.path.join(parent, name), "rb") as file:
                    if 0 <= read_header(file).stage < len(view.stages):
                        return True
        return False

    # ---- what follows --------------------------------------------------------------------------------------

    def _await_takeover(self, victim: PeerProcess, view: JobView, at: float, at_s: float) -> list[str]:
        with closing(self._observer([peer for peer in self.ring.peers if peer is not victim])) as observer:
            self._await(observer.disagreement)
            followed = [f"detected in {time.monotonic() - at:.1f} s"]
            self._await(lambda: "" if self._has_ended() else observer.lack_of_leader(view.job))
            now = observer.view(view.job) if victim.id == view.leader else None
        takeovers = [one for one in now.events if one.kind == "leader"] if now else []
        if takeovers and takeovers[-1].node != victim.id:
            took_s = max(0.0, takeovers[-1].at_s - at_s)
            followed.append(f"{takeovers[-1].node[:ID_CHARS]} takes over in {took_s:.1f} s")
        return followed

    def _wake(self, victim: PeerProcess, *, has_calls: bool) -> None:
        wake_at = time.monotonic() + (OVERSLEEP_WITH_CALLS_S if has_calls else OVERSLEEP_S)
        while time.monotonic() < wake_at and not self._has_ended():
            time.sleep(POLL_S)
        process_faults.wake(victim.process)

    def _repeated(self, victim: PeerProcess, own: list[Work], *, is_killed: bool) -> list[str]:
        """Name the victim's work that runs again: after a freeze, what has begun elsewhere."""
        data = self.ring.data_of(victim)
        with self.ring.turnstile.passages() as passages:
            moved = {work.key for work in own if work.task and passages.begun_on[work.key][-1] != data}
        names = [work.task or "its calls" for work in own if is_killed or work.key in moved]
        return [f"repeated: {listed(names)}"] if names else []

    # ---- waiting -------------------------------------------------------------------------------------------

    def _observer(self, peers: Sequence[PeerProcess]) -> Observer:
        return Observer(self.ring.token.keys, peers, self.replicas)

    def _held(self) -> list[Work]:
        with self.ring.turnstile.passages() as passages:
            return passages.held

    def _open_turnstile(self, limit: float) -> None:
        with self.ring.turnstile.passages() as passages:
            passages.limit = limit

    def _await_work(self, is_there: Callable[[], bool]) -> bool:
        """Wait for something while the program runs; False if it ends first."""
        began_at = time.monotonic()
        while not self._has_ended():
            if is_there():
                return True
            self._check_peers()
            if time.monotonic() - max(began_at, self.ring.turnstile.heard_at) > self.patience_s:
                raise RingStuck(f"no {self.noun} has begun or ended for {self.patience_s:.0f} s")
            time.sleep(POLL_S)
        return False

    def _await(self, obstacle: Callable[[], str]) -> None:
        """Wait until there is no obstacle. Copies of large outputs may take as long as making them did."""
        limit_s = RECOVERY_LIMIT_S if self.patience_s == inf else self.patience_s
        deadline = time.monotonic() + limit_s
        while reason := obstacle():
            self._check_peers()
            if time.monotonic() > deadline:
                raise RingStuck(f"the ring has not recovered in {limit_s:.0f} s: {reason}")
            time.sleep(POLL_S)

    def _check_peers(self) -> None:
        for peer in self.ring.peers:
            if peer.has_ended():
                raise RingStuck(
                    f"peer {_name(peer)} has ended unasked: {how_it_ended(peer.process.returncode)}"
                )


def _identities(works: list[Work], passed: int) -> set[object]:
    """Calls have no names, so all that are open while nothing passes count as the same."""
    return {work.key if work.task else passed for work in works}


def _name(peer: PeerProcess) -> str:
    return peer.id[:ID_CHARS]


def listed(names: Sequence[str]) -> str:
    """Return the first few names, and how many follow."""
    distinct = list(dict.fromkeys(names))
    more = len(distinct) - MAX_NAMED_TASKS
    return ", ".join(distinct[:MAX_NAMED_TASKS]) + (f" and {more} more" if more > 0 else "")


def _described(roles: set[Role], own: list[Work]) -> str:
    texts = [role.value for role in (Role.LEADER, Role.TAKER, Role.HOLDER) if role in roles]
    if own:
        texts.append(f"runs {listed([work.task or 'calls' for work in own])}")
    if not texts:
        return "which is idle"
    return "which " + " and ".join(filter(None, [", ".join(texts[:-1]), texts[-1]]))


# -- recovery -------------------------------------------------------------------------------------------
#
# Asks a ring whether it has noticed a loss, and whether it could survive the next one.
#
# The guarantees hold for losses one after another if the ring has time to heal between them. So the next
# fault waits until the ring is *whole*:
#
# - every peer sees exactly our peers alive;
# - every running job has a live leader and all its record keepers, and that leader names no risk;
# - every part of a finished job and every block of a file has all its copies.

ANSWER_LIMIT_S = 2.0


class Observer:
    """A client of some peers, which should be the whole ring. Close it when they change."""

    def __init__(self, keys: KeySet, peers: Sequence[PeerProcess], replicas: int) -> None:
        self._ids = {peer.id for peer in peers}
        self._addresses = [peer.address for peer in peers]
        self._replicas = replicas
        self._client = FileClient(keys, self._addresses, timeout_s=ANSWER_LIMIT_S)

    def close(self) -> None:
        """Hang up."""
        self._client.close()

    def view(self, job: str) -> JobView | None:
        """Return a job's state; None if no peer tells."""
        try:
            return self._client.view(job)
        except PeerError:
            return None

    def disagreement(self) -> str:
        """Say which peer sees another ring than this one; "" if none does."""
        questions = [(address, AskMembers(number=0)) for address in self._addresses]
        for address, answer in zip(self._addresses, self._client.gather(questions, MembersAre), strict=True):
            if answer is None:
                return f"the peer at {address} does not answer"
            present = [member for member in answer.members if member.status.in_ring]
            if {member.id for member in present} - self._ids:
                return f"the peer at {address} has not noticed the loss"
            if {member.id for member in present if member.status is Status.ALIVE} != self._ids:
                return f"the peer at {address} does not see all others alive"
        return ""

    def lack_of_leader(self, job: str) -> str:
        """Say why a job is not led by one of these peers; "" if it is, or has ended."""
        view = self.view(job)
        if view is not None and (view.state.is_final or (view.is_fresh and view.leader in self._ids)):
            return ""
        return "no peer has taken the job over"

    def weakness(self) -> str:
        """Say why the ring is not whole; "" if it is."""
        try:
            if reason := self.disagreement():
                return reason
            listing = self._client.jobs()
            if listing.silent:
                return "a peer does not list its jobs"
            for row in listing.jobs:
                if reason := self._weakness_of(row):
                    return reason
            files = self._client.files()  # an output's raw entry would name a block that no peer holds
        except (PeerError, JobError) as error:
            return str(error)
        is_short = any(file.copies < min(file.replicas, len(self._ids)) for file in files)
        return "an uploaded file lacks copies" if is_short else ""

    def _weakness_of(self, row: JobRow) -> str:
        try:
            if row.state is JobStatus.RUNNING:
                return self._risk(self._client.view(row.job))
            parts = self._client.parts(row.job) if row.state is JobStatus.COMMITTED else []
        except (JobUnknown, ResultGone):  # its script has released it
            return ""
        is_short = any(part.attempt and len(part.holders) < self._replicas for part in parts)
        return "the result of an earlier job lacks copies" if is_short else ""

    def _risk(self, view: JobView) -> str:
        if view.state.is_final:
            return "a job has just ended"
        if len(self._ids.intersection(view.members)) < max(len(view.members), 2 * self._replicas - 1):
            return "the job lacks a record keeper"
        if view.condition is Condition.QUEUED:
            return ""
        if not view.is_fresh or view.leader not in self._ids:
            return "the job has no leader"
        return view.risk
