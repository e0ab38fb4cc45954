"""Stories about what jobs need and leave on a ring that changes: results, inputs and records."""

from __future__ import annotations

from math import inf

from p2p.jobs.results import result_replicator
from p2p.jobs.submitting import admission
from tools.simulation.peers.long.ring import MAX_PEERS, Ring
from tools.simulation.peers.long.users import LINE_BYTES, TASKS, Users


def _finish_jobs(ring: Ring, users: Users, count: int) -> None:
    users.finish(users.put("input", must=True))
    for _ in range(count):
        users.finish(users.result(users.submit("input"), must=True))
    ring.heal()


def succession(ring: Ring, users: Users) -> None:
    """Jobs end. Then every peer that saw them is replaced, one after another."""
    random = ring.random
    first = ring.found(random.choice((1, 2, 3, 3)))
    are_many = random.random() < 0.6
    if are_many:
        ring.interception.replace(result_replicator, "MAX_RESULTS", 1)
    _finish_jobs(ring, users, 6 if are_many else 1)
    gracefully = random.random() < 0.3
    for machine in random.sample(first, len(first)):
        ring.replace(machine, gracefully=gracefully)
        users.result(random.choice(users.jobs))
        ring.heal()
    users.read_everything()


def shrink(ring: Ring, users: Users) -> None:
    """Jobs end. Then all peers but one leave, at once or in turn, and the last one restarts."""
    random = ring.random
    ring.found(random.randint(1, 3))
    ring.interception.replace(result_replicator, "MAX_RESULTS", 1)
    _finish_jobs(ring, users, random.choice((1, 6, 6)))
    for _ in range(random.randint(1, MAX_PEERS - len(ring.peers))):
        last = ring.add()
    ring.settle()
    ring.wait(random.choice((0.0, 10.0)))
    leaving = [machine for machine in ring.peers if machine is not last]
    for machines in [leaving] if random.random() < 0.7 else [[machine] for machine in leaving]:
        ring.dismiss(machines)
        users.result(random.choice(users.jobs))
    users.read_everything()
    ring.restart([last])
    users.read_everything()


def changes(ring: Ring, users: Users) -> None:
    """A job ends. Then the ring grows, shrinks, restarts and ages, while users read and write."""
    random = ring.random
    ring.found(random.randint(1, 4))
    _finish_jobs(ring, users, 1)
    for _ in range(3):
        ring.change()
        ring.wait(random.choice((0.0, 0.5, 3.0)))
        users.result(users.jobs[0])
        users.get("input")
        ring.heal()
        users.finish()
        if random.random() < 0.3:
            users.finish(users.put("input", force=True, must=True))
            ring.settle()
        elif random.random() < 0.15:
            ring.pass_days(4)
            ring.settle()
    users.read_everything()


def inputs(ring: Ring, users: Users) -> None:
    """The inputs of a queued or running job lose their names. Time passes, or peers are replaced."""
    random = ring.random
    first = ring.found(random.choice((1, 1, 2, 3)))
    fate = random.choice(("replaced", "removed", "expired"))
    names = ("logs/a", "logs/b")
    for name in names:
        users.put(name, ttl_s=200.0 if fate == "expired" else inf, must=True)
    users.needed = list(users.writes)
    users.finish()
    TASKS.gate = 0
    limit = admission.MAX_BEGUN_JOBS
    if random.random() < 0.75:  # the job stays queued, as if other jobs had all places
        ring.interception.replace(admission, "MAX_BEGUN_JOBS", 0)
    # One split holds both files, or each file has several.
    users.submit("logs/", split_bytes=random.choice((2 * LINE_BYTES, 1 << 20)))
    ring.wait(random.choice((0.0, 3.0)))
    grows = random.random() < 0.4
    if grows:  # blocks move to peers that have never heard of the job
        while len(ring.peers) < MAX_PEERS:
            ring.add()
        ring.heal()
        ring.wait(10.0)
    for name in names if fate != "expired" else ():
        if fate == "removed":
            users.remove(name, must=True)
        else:
            users.put(name, force=True, must=True)
    users.finish()
    if fate == "expired":
        ring.skip(240.0)
    if grows:
        if random.random() < 0.3:
            ring.restart(ring.peers)
            ring.settle()
        ring.wait_for_deletions()
    else:
        ring.settle()
        gracefully = random.random() < 0.5
        for machine in first:
            ring.replace(machine, gracefully=gracefully)
            ring.heal()
    users.needed = []
    TASKS.gate = inf
    ring.interception.replace(admission, "MAX_BEGUN_JOBS", limit)
    users.read_everything()


def backup(ring: Ring, users: Users) -> None:
    """One peer misses a cancel and a put. Another is restored from a backup, and those two are up first."""
    random = ring.random
    knowing, missing, restored = random.sample(ring.found(3), 3)
    users.finish(users.put("input", must=True))
    TASKS.gate = 0
    job = users.submit("input")
    ring.heal()
    copy = ring.back_up(restored)
    ring.switch_off(missing)
    ring.settle()
    users.cancel(job)
    users.put("new", must=True)
    users.finish()
    TASKS.gate = inf
    ring.heal()
    ring.switch_off(knowing)
    ring.switch_off(restored)
    ring.restore(restored, copy)
    ring.switch_on(restored)
    ring.switch_on(missing)
    ring.wait(random.choice((5.0, 25.0)))
    ring.switch_on(knowing)
    ring.heal()
    users.read_everything()
