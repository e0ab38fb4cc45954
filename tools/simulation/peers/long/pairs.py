"""Stories about a ring of two, where the loss of one peer and a cut look alike."""

from __future__ import annotations

from math import inf

from mapreduce.engines.protocol.outcome import JobStatus
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import LINE_BYTES, TASKS, JobCall, Users

GATE = 2


def _half_done(ring: Ring, users: Users, *, name: str = "input", locks: bool = False) -> JobCall:
    """Submit a job of one map task for each line, and let it run up to the gate."""
    users.finish(users.put(name, must=True))
    TASKS.gate = GATE
    job = users.submit(name, locks=locks, split_bytes=LINE_BYTES)
    ring.wait(ring.random.choice((0.0, 0.3, 5.0, 5.0)))
    return job


def pair(ring: Ring, users: Users) -> None:
    """One of two peers is lost, off or cut off during a job. The other must finish it unaided."""
    random, world = ring.random, ring.world
    gone, survivor = random.sample(ring.found(2), 2)
    users.finish(users.put("earlier", must=True))
    earlier = users.submit("earlier")
    users.finish(users.result(earlier, must=True))
    job = _half_done(ring, users)
    committed = world.winners.committed_maps(job.id)
    ring.wait(random.choice((0.0, 2.0)))
    if random.random() < 0.4:  # the loss comes at any moment of the rest of the job
        TASKS.gate = inf
        ring.wait(random.uniform(0.0, 1.5))
    world.winners.may_fork = True
    fate = random.choice(("lost", "off", "cut", "cut"))
    lost_at = ring.now
    if fate == "lost":
        ring.lose(gone)
    elif fate == "off":
        ring.switch_off(gone)
    else:
        world.count(Fault.PAIR_CUT)
        ring.cut([gone])
    TASKS.gate = inf
    if fate == "cut" and random.random() < 0.5:  # they meet again at any moment of the takeover
        ring.wait(random.uniform(1.0, 25.0))
    else:
        for machine in (survivor, gone) if fate == "cut" else (survivor,):
            users.result(job, [machine], must=True)
            users.result(earlier, [machine], must=True)
        users.finish()
        users.finish(users.get("input", [survivor], must=True))
    again = {int(line.split()[1]) for at, line in TASKS.mapped if at > lost_at} & committed
    if again and Fault.LOST not in world.misfortunes.enabled:  # a peer that was suspected gets no copies
        world.fail(f"committed map tasks {sorted(again)} of job {job.id[:12]} ran again")
    if fate == "cut":
        _meet(ring, users)
    elif fate == "off":
        ring.switch_on(gone)
    else:
        ring.add()
    ring.heal()
    users.read_everything()
    ring.settle()
    if random.random() < 0.5:  # it is a ring of two again, also with a new partner
        TASKS.gate = GATE
        users.submit("input", split_bytes=LINE_BYTES)
        ring.wait(2.0)
    ring.lose(survivor)
    TASKS.gate = inf
    users.read_everything()


def _meet(ring: Ring, users: Users) -> None:
    """End a cut. Of a job that ran on both sides, either side's parts may be the result."""
    for job in users.jobs:
        job.parts = frozenset()
    ring.mend()
    ring.wait(1.0)


def apart(ring: Ring, users: Users) -> None:
    """Both sides of a cut ring of two are used, once or twice. All that was acknowledged must stay."""
    random, world = ring.random, ring.world
    peers = ring.found(2)
    world.winners.may_fork = True
    for turn in range(random.randint(1, 2)):
        job = _half_done(ring, users, name=f"input {turn}")
        world.count(Fault.PAIR_CUT)
        ring.cut(peers[:1])
        ring.wait(15.0)
        one, other = random.sample(peers, 2)
        is_cancelled = random.random() < 0.6
        if is_cancelled:
            users.finish(users.cancel(job, [one]))
        if not is_cancelled or random.random() < 0.5:
            TASKS.gate, job.ends = inf, (JobStatus.COMMITTED,)
            users.finish(users.result(job, [other], must=True))
        users.finish(users.put(f"apart {turn}", [one], must=True))
        users.submit(f"apart {turn}", [one])
        if random.random() < 0.3:
            ring.restart([ring.some()])
            ring.wait(random.choice((0.0, 15.0)))
        _meet(ring, users)
        ring.heal()
        TASKS.gate = inf
        users.read_everything()
    ring.heal()
    ring.lose(ring.some())
    users.read_everything()


def pair_lock(ring: Ring, users: Users) -> None:
    """A ring of two is cut while a job uses a lock, or before it first does."""
    random, world = ring.random, ring.world
    peers = ring.found(2)
    job = _half_done(ring, users, locks=True)
    world.winners.may_fork = True
    world.count(Fault.PAIR_CUT)
    ring.cut(peers[:1])
    ring.wait(random.choice((0.0, 20.0)))
    TASKS.gate = inf
    ring.wait(random.choice((10.0, 45.0)))
    check_lock(ring, job)
    _meet(ring, users)
    users.read_everything()
    check_lock(ring, job)


def check_lock(ring: Ring, job: JobCall) -> None:
    """No two tasks were in the block at once, and each had a higher token."""
    tokens = [token for token, _ in TASKS.grants]
    if any(others for _, others in TASKS.grants) or tokens != sorted(set(tokens)):
        ring.world.fail(f"the lock of job {job.id[:12]} had two holders: {TASKS.grants}")


def minority(ring: Ring, users: Users) -> None:
    """One of three peers is cut off during a job, which may have begun on two. It must decide nothing."""
    random, world = ring.random, ring.world
    ring.found(random.randint(2, 3))
    job = _half_done(ring, users)
    if len(ring.peers) == 2:
        ring.add()
    ring.heal()
    alone = ring.some()
    others = [machine for machine in ring.peers if machine is not alone]
    ring.cut([alone])
    if random.random() < 0.3:  # it then remembers the others from its disk only
        ring.restart([alone])
    ring.wait(2.0)
    world.winners.barred = alone.name
    TASKS.gate = inf
    users.finish(users.result(job, others, must=True), users.put("input", others, force=True, must=True))
    users.get("input", [alone])
    users.put("new", [alone])
    users.put("new", others)
    ring.wait(30.0)
    users.get("input", [alone])
    ring.wait(3.0)
    world.winners.barred = ""
    ring.mend()
    users.read_everything()
