"""A peer goes while outputs are on their way to a commit, and then no task ends for as long as it takes."""

from __future__ import annotations

import time
from dataclasses import dataclass
from math import inf
from typing import Any

from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.churn import leadership
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import LINE_BYTES, TASKS, Users

FILES = 4
REPAIR_S = 60.0
SLOW_COMMIT_S = 4.0


def standstill(ring: Ring, users: Users) -> None:
    """Each committed output must get its copies back, with no later task to draw attention to it."""
    random = ring.random
    ring.found(random.choice((3, 4)))
    for number in range(FILES):
        users.finish(users.put(f"input/{number}", must=True))
    # The repair of an earlier output would make the leader look at a later one too.
    gate = _Gate(passes=random.choice((0, 0, 2)))
    TASKS.on_map = gate.enter
    has_shuffle = random.random() < 0.5
    job = users.submit("input/", split_bytes=LINE_BYTES, reduces=has_shuffle)
    ring.wait(3.0)
    random.choice((_lose_before_commit, _freeze_leader))(ring, job.id, gate)
    ring.wait(10.0)
    ring.until(lambda: _lacking(ring, job.id, has_shuffle=has_shuffle), REPAIR_S)
    gate.passes = inf
    users.finish(users.result(job, must=True))


@dataclass(slots=True)
class _Gate:
    """Lets `passes` more calls of the mapper go on, and holds the others."""

    passes: float

    def enter(self, _line: str) -> None:
        while self.passes < 1:
            time.sleep(0.1)
        self.passes -= 1


def _lose_before_commit(ring: Ring, job: str, gate: _Gate) -> None:
    """Lose a holder of an output that its leader has just heard of, while votes are slow."""
    holders: list[str] = []
    real = OutputTracker.finished

    def finished(*arguments: Any) -> tuple[str, ...]:
        holders.extend(places := real(*arguments))
        return places

    ring.interception.replace(OutputTracker, "finished", finished)
    gate.passes += 1
    ring.wait(REPAIR_S, lambda: bool(holders))
    led = leadership(ring, job)
    others = [one for one in ring.peers if led is None or one is not led[0]]
    for machine in others:
        machine.disk.sync_s += SLOW_COMMIT_S
    ring.lose(max(others, key=lambda one: one.node in holders), silently=False)
    ring.wait(1.0)
    for machine in others:
        machine.disk.sync_s -= SLOW_COMMIT_S


def _freeze_leader(ring: Ring, job: str, gate: _Gate) -> None:
    """Freeze the leader, as `ringreduce chaos` does, and let a few tasks end about when it wakes."""
    led = leadership(ring, job)
    victim = led[0] if led else ring.some()
    assert victim.process is not None
    pause_s = ring.random.uniform(3.0, 10.0)
    ring.world.count(Fault.PAUSE, f"{victim.name} for {pause_s:.1f} s")
    ring.world.kernel.pause(victim.process, pause_s)
    ring.wait(pause_s + ring.random.uniform(-0.5, 0.2))
    gate.passes += len(ring.peers)


def _lacking(ring: Ring, job: str, *, has_shuffle: bool) -> str:
    """Say which committed map output lacks a copy, on the disks or in its leader's opinion; or ""."""
    if (led := leadership(ring, job)) is None:
        return "the job has no leader"
    _, leader = led
    stores = [one.engine.parts.store for one in ring.peers]
    maps = leader.record.stages[0]
    for task, winner in enumerate(maps.winners):
        if winner is None or winner.is_empty:
            continue
        for partition in range(maps.partitions if has_shuffle else 1):
            copies = sum(store.holds(job, 0, winner.attempt, partition) for store in stores)
            if copies < ring.world.replicas:
                return f"the output of map task {task} has {copies} copies, while no task ends"
    return "the leader still says that copies are being made" if leader.lacks_copies else ""
