"""Stories about job ids and locks on both sides of a cut, and about what takes several peers down."""

from __future__ import annotations

import time
from math import inf

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.ring.worker import slots
from p2p.jobs.recovery.pair_rules import REPLACED
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.pairs import check_lock
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import LINE_BYTES, TASKS, JobCall, Users
from tools.simulation.peers.machines import Machine

ID = "0123456789abcdef" * 2
NOTICED_S = 45.0  # until each side of a cut has declared the other dead
MOST_CRASHES = 12


def same_id(ring: Ring, users: Users) -> None:
    """One id is submitted on both sides of a cut, perhaps for two different jobs. One job must remain."""
    random, world = ring.random, ring.world
    peers = ring.found(random.choice((2, 2, 2, 3, 3, 5)))
    ring.heal()
    few, is_pair = random.sample(peers, len(peers) // 2), len(peers) == 2
    most = [machine for machine in peers if machine not in few]
    world.winners.may_fork = True
    ring.cut(few)
    ring.wait(NOTICED_S)
    if random.random() < 0.3:
        ring.restart(few[:1])
        ring.wait(15.0)
    # A minority may take a job with a generated id, which its user then repeats on the other side.
    is_generated = not is_pair and random.random() < 0.4
    locks = random.random() < 0.4 and not is_generated
    first = users.shared_file()
    second = random.choice((first, users.shared_file()))
    TASKS.gate = random.choice((0, 2, inf, inf))
    world.winners.barred = "" if is_pair or is_generated else few[0].name
    job_id = "" if is_generated else ID
    calls = [users.submit(first, few[:1], locks=locks, must=is_pair, job_id=job_id, split_bytes=LINE_BYTES)]
    job_id = calls[0].id or ID
    calls.append(users.submit(second, most[:1], locks=locks, job_id=job_id, split_bytes=LINE_BYTES))
    ring.wait(random.choice((0.0, 3.0, 20.0)))
    if TASKS.gate == inf and not (locks and is_pair):
        for call, side in zip(calls, (few, most), strict=True):
            if call.id and random.random() < 0.8:
                users.finish(users.result(call, side[:1], must=True))
    before = {call.answer for call in calls if call.answer is not None}
    for call in calls:
        call.parts = frozenset()
    world.winners.barred = ""
    ring.mend()
    ring.wait(random.choice((0.0, 20.0)))
    TASKS.gate = inf
    ring.heal()
    merged = JobCall(first, ring.now, id=job_id)
    users.jobs[:] = [merged]
    for machine in peers:
        users.finish(users.result(merged, [machine], must=True))
    check_lock(ring, merged)
    if is_pair and before - {merged.answer} and REPLACED not in merged.events:
        world.fail(f"job {job_id[:12]} gives another result than before, and does not say so")
    ring.heal()
    ring.lose(ring.some())
    users.read_everything()


def _cut_off_a_holder(ring: Ring, users: Users) -> tuple[JobCall, Machine]:
    """Submit a job whose first holder stays in its block, and return that task's machine."""
    held_on: list[Machine | None] = []

    def stay() -> None:
        held_on.append(ring.world.here())
        if len(held_on) == 1:
            time.sleep(60.0)

    TASKS.on_grant = stay
    job = users.submit(users.shared_file(), locks=True, split_bytes=LINE_BYTES)
    ring.until(lambda: "" if held_on else "no task has got the lock")
    ring.wait(ring.random.uniform(0.0, 6.0))
    assert held_on[0] is not None
    ring.cut([held_on[0]])
    return job, held_on[0]


def holder(ring: Ring, users: Users) -> None:
    """A peer is cut off while its task holds a lock. The task must end before the lock is granted again."""
    peers = ring.found(ring.random.choice((3, 3, 4, 5)))
    job, alone = _cut_off_a_holder(ring, users)
    if ring.random.random() < 0.3:
        ring.wait(ring.random.uniform(1.0, 15.0))
    else:
        users.finish(users.result(job, [one for one in peers if one is not alone], must=True))
    ring.mend()
    users.read_everything()
    check_lock(ring, job)


def waiting(ring: Ring, users: Users) -> None:
    """A job's locks have no quorum. Other jobs must run meanwhile, and one of two peers can cancel it."""
    random, world = ring.random, ring.world
    ring.interception.replace(slots, "EXTRA_SLOTS", 0)  # they would hide a waiter that keeps its slot
    peers = ring.found(random.choice((2, 2, 3)))
    world.winners.may_fork = True
    job, alone = _cut_off_a_holder(ring, users)
    ring.wait(NOTICED_S)
    for machine in peers if len(peers) == 2 else [alone]:
        other = users.submit(users.shared_file(), [machine])
        users.finish(users.result(other, [machine], must=True, limit_s=10.0))
    if len(peers) == 2 and random.random() < 0.6:
        users.finish(users.cancel(job, [ring.some()]))
        if job.ends != (JobStatus.CANCELLED,):
            world.fail(f"job {job.id[:12]} waits for its lock, and cannot be cancelled")
    ring.mend()
    ring.heal()
    users.read_everything()
    check_lock(ring, job)


def killer(ring: Ring, users: Users) -> None:
    """A task kills each peer that runs it. Its job must fail, on two peers as on three."""
    world = ring.world
    ring.found(ring.random.choice((2, 2, 3)))
    world.winners.may_fork = len(ring.peers) == 2
    crashes: list[Machine] = []

    def crash(machine: Machine, process: object) -> None:
        if machine.process is process and machine.is_up:
            crashes.append(machine)
            world.count(Fault.CRASH, machine.name)
            machine.kill()
            world.start_later(machine, ring.random.choice((0.5, 3.0)))
        if len(crashes) > MOST_CRASHES:
            world.fail(f"a task has killed its peer {len(crashes)} times")

    def doom(_line: str) -> None:
        machine = world.here()
        assert machine is not None
        process = machine.process
        world.kernel.after(8.0, lambda: crash(machine, process))

    TASKS.gate, TASKS.on_map = 0, doom
    job = users.submit(users.shared_file())
    job.ends = (JobStatus.FAILED,)
    users.finish(users.result(job, must=True, limit_s=230.0))


def keepers(ring: Ring, users: Users) -> None:
    """All keepers of a running job's record but its leader leave at once."""
    peers = ring.found(ring.random.randint(3, 5))
    TASKS.gate = 0
    job = users.submit(users.shared_file())
    ring.wait(ring.random.uniform(3.0, 4.0))
    ring.until(lambda: "" if any(one.engine.parts.leading.get(job.id) for one in peers) else "no leader")
    leader = next(one for one in peers if one.engine.parts.leading.get(job.id))
    nodes = {member.node for member in leader.engine.parts.registers.job_group(job.id).members}
    ring.world.count(Fault.KEEPERS)
    ring.dismiss([one for one in peers if one.node in nodes and one is not leader])
    TASKS.gate = inf
    users.read_everything()


def triple(ring: Ring, users: Users) -> None:
    """With R=3, two of five peers are lost at once or have trouble with their disks, during a job."""
    random, world = ring.random, ring.world
    world.replicas = 3
    ring.found(5)
    for turn in range(2):
        users.finish(users.put(f"input {turn}", must=True))
        TASKS.gate = 2
        users.submit(f"input {turn}", split_bytes=LINE_BYTES)
        ring.heal()
        for machine in random.sample(ring.peers, 2):
            random.choice((ring.lose, ring.hurt_disk))(machine)
        TASKS.gate = inf
        ring.wait(15.0)
        users.read_everything()
        while len(ring.peers) < 5:
            ring.add()
        ring.heal()
