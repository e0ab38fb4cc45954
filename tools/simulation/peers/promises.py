"""What whole peers promise, checked while they run.

* *One winner.*  What a register has told anybody to be committed stays: a task keeps its winner unless the
  job says that it was lost, and a job that has ended stays as it ended.
* *Copies.*  A peer gives up a copy of a file's block or of a result's part only where R others remain, not
  counting those that a fault has just taken.
* *Names.*  Two puts without ``--force`` of one name are not both done, unless a removal may lie between
  them.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any

from mapreduce.engines.protocol.record import JobRecord
from tools.simulation.peers.clients import Done, FileCall
from tools.simulation.peers.machines import Machine

LOOK_EVERY_S = 0.5
FORGIVEN_S = 30.0
"""A copy that a fault took counts for so long with those who have not heard of it."""


class Winners:
    """Compares each record that is committed with those before it.

    Args:
        fail: told of a broken promise.

    Attributes:
        may_fork: the ring has two peers, and each may go on with a job by itself.
        barred: a machine that is cut off from a majority, and must commit nothing.
    """

    def __init__(self, fail: Callable[[str], None]) -> None:
        self._fail = fail
        self.may_fork = False
        self.barred = ""
        self._latest: dict[str, JobRecord] = {}

    def committed_maps(self, job: str) -> set[int]:
        """Return the tasks of a job's first stage that have a winner."""
        stages = self._latest[job].stages if job in self._latest else ()
        return {task for stage in stages[:1] for task, one in enumerate(stage.winners) if one is not None}

    def running(self) -> set[str]:
        """Return the jobs whose end has not been chosen."""
        return {job for job, record in self._latest.items() if not record.status.is_final}

    def committed(self, record: JobRecord, machine: str) -> None:
        """A machine was told that this record is chosen."""
        if machine == self.barred:
            self._fail(f"job {record.job[:12]}: {machine} has committed a change without a majority")
        before = self._latest.get(record.job)
        if before is None or self.may_fork:
            self._latest[record.job] = record
            return
        older, newer = sorted((before, record), key=_order)
        self._latest[record.job] = newer
        name = record.job[:12]
        if older.status.is_final and (older.status, older.failure) != (newer.status, newer.failure):
            self._fail(f"job {name} had ended {older.status}, and is {newer.status}")
        if newer.status.is_final and not newer.stages:
            return
        if _order(older) == _order(newer) and older.stages != newer.stages:
            self._fail(f"job {name}: two records are both change {older.applied} of leader {older.ballot}")
        lost = sum((newer.totals.maps_run_again, newer.totals.parts_run_again))
        lost -= sum((older.totals.maps_run_again, older.totals.parts_run_again))
        for number, stage in enumerate(older.stages):
            if number >= len(newer.stages):
                self._fail(f"job {name}: stage {number} was open, and is not any more")
                return
            now = newer.stages[number]
            if stage.is_dropped or now.is_dropped:
                continue
            for task, (winner, later) in enumerate(zip(stage.winners, now.winners, strict=True)):
                changed = winner is not None and (later is None or later.attempt != winner.attempt)
                if changed and not lost and task not in now.again:
                    self._fail(f"job {name}: task {task} of stage {number} had a winner, and has another")


def _order(record: JobRecord) -> tuple[int, int, bool]:
    return record.ballot, record.applied, record.status.is_final


@dataclass(slots=True)
class Item:
    """Something of which R copies shall lie in the swarm.

    Attributes:
        is_wanted: whether it still stands for anything.
        holders: who had it when it was last looked.
        taken_at: when a fault has taken a copy, by machine.
    """

    name: str
    job: str
    stage: int
    attempt: int
    replicas: int
    is_wanted: Callable[[], bool]
    holders: set[str] = field(default_factory=set)
    taken_at: dict[str, float] = field(default_factory=dict)


class Copies:
    """Watches who holds what.

    Args:
        machines: by name.
        fail: told of a broken promise.
    """

    def __init__(self, machines: dict[str, Machine], fail: Callable[[str], None]) -> None:
        self._machines = machines
        self._fail = fail
        self.items: dict[tuple[str, int, int], Item] = {}
        self._hit: dict[str, tuple[float, tuple[str, ...]]] = {}  # by machine: when, and whose segments

    def watch(self, item: Item) -> None:
        """Begin to watch something that was reported done. A fault may have hit it before that."""
        item.taken_at |= {machine: at for machine, (at, jobs) in self._hit.items() if item.job in jobs}
        self.items.setdefault((item.job, item.stage, item.attempt), item)

    def fault(self, machine: str, now: float) -> None:
        """What lies on a machine may be gone by a fault."""
        if (engine := self._machines[machine].engine) is not None:
            self._hit[machine] = now, engine.parts.store.jobs
        for item in self.items.values():
            if machine in item.holders:
                item.taken_at[machine] = now

    def leave(self, machine: str) -> None:
        """A machine is taken away; what it held was to be handed on before."""
        for item in self.items.values():
            item.holders.discard(machine)

    def look(self, now: float) -> None:
        """Compare with the last time."""
        for key, item in list(self.items.items()):
            if not item.is_wanted():
                del self.items[key]
                continue
            here = {name for name, machine in self._machines.items() if _holds(machine, item)}
            gone = item.holders - here
            item.holders = here
            given_up = [name for name in sorted(gone) if now - item.taken_at.get(name, -1e9) > FORGIVEN_S]
            excused = sum(now - at <= FORGIVEN_S for name, at in item.taken_at.items() if name not in here)
            if given_up and len(here) + excused < item.replicas:
                self._fail(
                    f"{item.name}: {', '.join(given_up)} gave a copy up, and {len(here)} of"
                    f" {item.replicas} are left"
                )

    def lacking(self) -> str:
        """Say of what there are too few copies, or ""."""
        up = sum(machine.is_up for machine in self._machines.values())
        for item in self.items.values():
            here = [name for name, machine in self._machines.items() if _holds(machine, item)]
            if len(here) < min(item.replicas, up):
                return f"{item.name} has {len(here)} copies of {item.replicas}"
        return ""


def _holds(machine: Machine, item: Item) -> bool:
    """Whether a copy lies there; of a peer that is down, as it was when it was up."""
    if not machine.is_up or machine.engine is None:
        return machine.name in item.holders
    holds: bool = machine.engine.parts.store.holds(item.job, item.stage, item.attempt)
    return holds


def is_certain(call: FileCall, scarce_at: Sequence[float]) -> bool:
    """Whether enough peers heard of a call that some of them are up whenever a name is asked for.

    Args:
        scarce_at: when fewer than R peers were up, seen every `LOOK_EVERY_S`.
    """
    return not any(call.began_at - LOOK_EVERY_S <= at <= call.ended_at + LOOK_EVERY_S for at in scarce_at)


def names_given_twice(calls: Sequence[FileCall], scarce_at: Sequence[float] = ()) -> Iterable[str]:
    """Yield what is wrong with puts that were told that they are done; see `is_certain`."""
    for name in sorted({call.name for call in calls}):
        mine = [call for call in calls if call.name == name]
        given = sorted(
            (
                call
                for call in mine
                if call.data is not None and not call.replaces and call.outcome is Done.YES
            ),
            key=lambda call: call.ended_at,
        )
        for first, second in pairwise(given):
            freed = [
                call
                for call in mine
                if call.data is None
                and call.outcome is not Done.NO
                and call.began_at <= second.ended_at
                and (call.ended_at or 1e18) >= first.began_at
            ]
            if not freed and is_certain(first, scarce_at) and is_certain(second, scarce_at):
                yield f"{name} was given to {first.file[:8]} and, without --force, to {second.file[:8]}"


def possible_contents(calls: Sequence[FileCall], name: str, *, is_excused: bool = False) -> set[bytes | None]:
    """Return what a name may stand for after all calls: nothing that ended before another one began.

    Args:
        is_excused: the network was parted, so that of two calls the earlier may stand.
    """
    mine = [call for call in calls if call.name == name and call.outcome is not Done.NO]
    done = [call for call in mine if call.outcome is Done.YES]
    if not is_excused and not any(call.replaces for call in mine):
        given = {call.data for call in done}
        if given:  # nothing was to take its place, a put that was cut off before least of all
            return set(given)
    last_began = max((call.began_at for call in done), default=-1.0)
    possible: set[bytes | None] = {
        call.data
        for call in mine
        if call.outcome is Done.PERHAPS or call.ended_at >= last_began or is_excused
    }
    return possible if done else possible | {None}


def record_in(engine: Any, record: Any) -> JobRecord:
    """Return the job's record that a register's record holds."""
    found: JobRecord = engine.parts.table.record_in(record)
    return found
