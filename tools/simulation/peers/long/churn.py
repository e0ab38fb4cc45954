"""Peers are replaced one after another during a job; measures how long each loss takes to heal."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

from membership.view import Status
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import LINE_BYTES, LINES, TASKS, Users
from tools.simulation.peers.machines import Machine

EVERY_S = 8.0
LOSSES = 5
TASK_S = 2.5
STEP_S = 0.05
PROTECTED = "protected"


def churn(ring: Ring, users: Users) -> None:
    """Every 8 s a peer is lost and an empty one joins. Each loss must have healed before the next."""
    random, world = ring.random, ring.world
    ring.profile = "lan"
    peers = ring.found(random.choice((3, 5)))
    for number in range(round(len(peers) * LOSSES * EVERY_S / TASK_S / LINES) + 1):
        users.finish(users.put(f"input/{number}", must=True))
    TASKS.on_map = lambda _line: time.sleep(TASK_S)
    job = users.submit("input/", split_bytes=LINE_BYTES)
    ring.wait(random.uniform(3.0, 4.0))
    # Lost messages and slow disks can delay a phase for any time.
    is_timed = not world.misfortunes.enabled & {Fault.LOST, Fault.DELAYED, Fault.SLOW_SYNC}
    for _ in range(LOSSES):
        if (led := leadership(ring, job.id)) is None or led[1].has_ended:
            break
        victim = led[0] if random.random() < 0.5 else ring.peers[0]
        is_silent, lost_at = random.random() < 0.7, ring.now
        kind = f"{'silent' if is_silent else 'killed'} {'leader' if victim is led[0] else 'peer'}"
        ring.lose(victim, silently=is_silent)
        ring.add()
        waiting = _phases(ring, job.id, victim.node)
        while waiting and ring.now < lost_at + (EVERY_S if is_timed else 120.0):
            ring.wait(STEP_S)
            for phase in [phase for phase, is_over in waiting.items() if is_over()]:
                del waiting[phase]
                world.note(f"{kind}, {phase}: after {ring.now - lost_at:.2f} s")
                if is_timed:
                    world.timings.append((f"{kind}, {phase}", ring.now - lost_at))
        if waiting:
            missing = f"{', '.join(waiting)} {world.copies.lacking()}".strip()
            world.fail(f"{ring.now - lost_at:.0f} s after a {kind}, not yet: {missing}")
        ring.wait(lost_at + EVERY_S - ring.now)
    TASKS.on_map = lambda _line: None
    users.finish(users.result(job, must=True))
    if "again" in job.events:
        world.fail(f"job {job.id[:12]} lost outputs, though each loss had time to heal")
    users.read_everything()


def leadership(ring: Ring, job: str) -> tuple[Machine, Any] | None:
    """Return the machine and the leader of the job's latest leadership, if that has begun."""
    leaders = [(one, one.engine.parts.leading.get(job)) for one in ring.peers if one.engine is not None]
    begun = [(one, leader) for one, leader in leaders if leader and leader.record.leader == one.node]
    return max(begun, key=lambda found: found[1].record.ballot, default=None)


def _phases(ring: Ring, job: str, lost: str) -> dict[str, Callable[[], bool]]:
    """Return, for each phase of healing, whether it is over. Votes and copies count where they lie."""

    def is_suspected() -> bool:
        known = (one.swim.get(lost) for one in ring.peers if one.swim is not None)
        return any(member is not None and member.status is not Status.ALIVE for member in known)

    def has_keepers() -> bool:
        if (led := leadership(ring, job)) is None:
            return False
        group = led[0].engine.parts.registers.job_group(job)
        able = [one.engine.parts for one in ring.peers if one.engine and one.engine.parts.table.plan(job)]
        votes = [parts.registers.acceptor.get(group.key) for parts in able]
        return led[1].has_ended or sum(vote is not None and vote.place == group.place for vote in votes) >= 3

    def has_outputs() -> bool:
        if (led := leadership(ring, job)) is None:
            return False
        stores = [one.engine.parts.store for one in ring.peers if one.engine is not None]
        maps = led[1].record.stages[0]
        return led[1].record.stage > 0 or all(
            sum(store.holds(job, 0, winner.attempt, partition) for store in stores) >= 2
            for winner in maps.winners
            if winner is not None and not winner.is_empty
            for partition in range(maps.partitions)
        )

    def has_inputs() -> bool:
        return not ring.world.copies.lacking()

    return {
        "suspected": is_suspected,
        "a leader": lambda: leadership(ring, job) is not None,
        "new keepers": has_keepers,
        "copies of outputs": has_outputs,
        "copies of inputs": has_inputs,
        PROTECTED: lambda: has_keepers() and has_outputs() and has_inputs(),
    }
