"""Stories in which most or all peers go at once, and a client finishes (`p2p.client.resubmitting.rules`)."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import ringreduce as rr

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.packing.specs import configuring
from p2p.client.resubmitting.rules import GRACE_S
from p2p.client.storing import many_files
from p2p.client.swarm import Swarm
from p2p.transport import saved_ring
from tools.simulation.peers.long.loops import packed
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import Users
from tools.simulation.peers.machines import PORT, TOKEN

TASKS = 16
TASK_S = 2.0
ROUNDS = 4
RESUMES_WITHIN_S = 30.0
_RECOMPUTED = re.compile(r"(\d+) outputs of stage \d+ have no copy left")


@dataclass
class _Observed:
    """What tasks have done; they run in the story's own process."""

    starts: list[int] = field(default_factory=list)
    may_lock: bool = False
    may_end: bool = False
    holders: int = 0
    most_holders: int = 0


_observed = _Observed()


def _square(number: int) -> Iterator[tuple[int, int]]:
    _observed.starts.append(number)
    time.sleep(TASK_S)
    rr.task.counters["sum"] += number
    yield number, number * number


def _slow_square(number: int) -> Iterator[tuple[int, int]]:
    yield from _square(number)
    time.sleep(GRACE_S)  # so the job outlasts a client's patience with a lost quorum


def _scatter(number: int) -> Iterator[tuple[int, int]]:
    _observed.starts.append(number)
    yield os.urandom(1)[0], number


def _gather(key: int, numbers: Iterable[int]) -> list[tuple[int, int]]:
    _observed.starts.append(key)
    time.sleep(TASK_S)
    return [(number, key) for number in numbers]


def _add_one(key: int, value: int) -> tuple[int, int]:
    _observed.starts.append(key)
    time.sleep(TASK_S)
    return key, value + 1


def _flowing(swarm: Swarm, options: dict[str, Any]) -> str:
    arrivals: list[tuple[int, int]] = []  # a task, and how many tasks had started by then
    told: list[str] = []

    def on_message(text: str) -> None:
        told.append(text)
        options["on_message"](text)

    def on_part(number: int, _part: object) -> None:
        arrivals.append((number, len(_observed.starts)))

    job = rr.Job(steps={"squares": rr.Step(mapper=_square, backups=False)})
    watched = {**options, "on_message": on_message, "on_part": on_part}
    rows = list(job.run(records=iter(range(TASKS)), split_bytes=1, on=swarm, **watched))
    if sorted(number for number, _ in arrivals) != list(range(TASKS)) or len(rows) != TASKS:
        return f"{len(rows)} rows came in the parts {arrivals}"
    repeated = [number for number, started in arrivals if number in _observed.starts[started:]]
    # A job that survives restores its whole result on the ring, since it cannot know what a client has.
    restored = sum(map(int, _RECOMPUTED.findall("\n".join(told))))
    return f"tasks {repeated} ran after their parts had arrived" if len(repeated) > restored else ""


def _counting(swarm: Swarm, options: dict[str, Any]) -> str:
    result = rr.Job(_square).run(records=range(TASKS), split_bytes=1, on=swarm, **options)
    if result.counters["sum"] != sum(range(TASKS)):
        return f"the job counted {result.counters}"
    rows = list(result)
    return "" if rows == [(number, number * number) for number in range(TASKS)] else f"the job gave {rows}"


def _shuffle(swarm: Swarm, options: dict[str, Any]) -> str:
    job = rr.Job(mapper=_scatter, reducer=_gather)
    result = job.run(records=range(TASKS), partitions=8, on=swarm, **options)
    numbers = sorted(number for number, _ in result)
    return "" if numbers == list(range(TASKS)) else f"the parts of a shuffle do not fit together: {numbers}"


def _loop(swarm: Swarm, options: dict[str, Any]) -> str:
    with rr.session(on=swarm, **options):
        state = rr.items([(key, 0) for key in range(3)])
        for _ in range(ROUNDS):
            state = state.map(_add_one).keep()
            state.counters()
        rows = sorted(state.collect())
    return "" if rows == [(key, ROUNDS) for key in range(3)] else f"the loop gave {rows}"


def _prepare(ring: Ring) -> None:
    _Observed.__init__(_observed)
    ring.interception.replace(configuring, "pack", packed)
    ring.interception.replace(many_files, "AT_A_TIME", 1)  # without threads


def _as_ring_of_up(ring: Ring) -> None:
    """Let clients find the present machines in `ring.json`."""

    def load(_directory: Path) -> saved_ring.SavedRing:
        names = [machine.name for machine in ring.peers]
        hosts = [saved_ring.SavedHost(name=name, address=f"{name}:{PORT}", is_up=True) for name in names]
        return saved_ring.SavedRing(hosts=hosts)

    ring.interception.replace(saved_ring, "load", load)
    ring.interception.replace(saved_ring, "_origins", dict.fromkeys(load(Path()).addresses, Path()))


def disaster(ring: Ring, users: Users) -> None:
    """Two or more peers are lost with their disks, at any moment. Sooner or later new machines come."""
    random = ring.random
    world = ring.world
    _prepare(ring)
    peers = ring.found(random.choice((3, 3, 5)))
    _as_ring_of_up(ring)
    program: Callable[[Swarm, dict[str, Any]], str] = random.choice((_flowing, _counting, _shuffle, _loop))

    def main(addresses: list[str]) -> str:
        with Swarm(addresses, token=TOKEN) as swarm:
            if problem := program(swarm, {"on_message": world.note}):
                world.fail(problem)
        return "right"

    client = users.call(program.__name__, main, must=True)
    if random.random() < 0.2:  # during the submission
        ring.wait(random.uniform(0.02, 0.3))
    else:
        ring.wait(60.0, lambda: bool(_observed.starts))
        ring.wait(random.random() * 3 * TASK_S)
    victims = random.sample(peers, random.randint(2, len(peers)))
    for machine in victims:
        ring.lose(machine)
    ring.wait(random.choice((0.5, 5.0, 60.0)))
    for _ in victims:
        ring.add()
    ring.wait(0.5)  # until they are ready

    def makes_progress() -> bool:
        started = len(_observed.starts)
        return ring.wait(RESUMES_WITHIN_S, lambda: client.is_over or len(_observed.starts) > started)

    while not client.is_over and not world.misfortunes.enabled:
        if not makes_progress():
            world.fail(f"no task has started for {RESUMES_WITHIN_S:g} s, although there are new peers")
    users.finish(client)


def cut_off(ring: Ring, users: Users) -> None:
    """The peer that a client follows loses the others, but the client does not. The job must go on."""
    world = ring.world
    _prepare(ring)
    near, *_ = ring.found(ring.random.choice((3, 3, 5)))
    told: list[str] = []

    def main(addresses: list[str]) -> str:
        job = rr.Job(steps={"squares": rr.Step(mapper=_slow_square, backups=False)})
        with Swarm(addresses, token=TOKEN) as swarm:
            rows = list(job.run(records=range(TASKS), split_bytes=1, on=swarm, on_message=told.append))
        if len(rows) != TASKS or any("runs again" in line for line in told):
            world.fail(f"{len(rows)} rows have come, and the user was told {told}")
        return "right"

    client = users.call("job behind a cut", main, [near], must=True)
    ring.wait(60.0, lambda: bool(_observed.starts))
    ring.wait(ring.random.uniform(3.0, 10.0))
    ring.cut([near])
    users.finish(client)
    ring.mend()


def _lock_late(number: int) -> Iterator[tuple[int, int]]:
    _observed.starts.append(number)
    while not _observed.may_lock:
        time.sleep(0.5)
    with rr.task.lock("only"):
        _observed.holders += 1
        _observed.most_holders = max(_observed.most_holders, _observed.holders)
        try:
            while not _observed.may_end:
                time.sleep(0.5)
        finally:
            _observed.holders -= 1
    yield number, number


def rival(ring: Ring, users: Users) -> None:
    """A client is cut off with a minority. The majority's job takes its first lock before or after that."""
    world = ring.world
    _prepare(ring)
    near, *far = ring.found(3)
    locks_early = ring.random.random() < 0.3
    _observed.may_lock = locks_early
    told: list[str] = []

    def main(addresses: list[str]) -> str:
        with Swarm(addresses, token=TOKEN) as swarm:
            rows = list(rr.Job(_lock_late).run(records=[7], on=swarm, on_message=told.append))
            ends = [row.state for row in swarm.jobs()]
        abandoned = [] if locks_early else [JobStatus.CANCELLED] * 2
        if rows != [(7, 7)] or ends != [JobStatus.COMMITTED, *abandoned]:
            world.fail(f"the rows are {rows}, the jobs ended {ends}, and the user was told {told}")
        return "right"

    client = users.call("job with a lock", main, [near], must=True)
    ring.wait(60.0, lambda: bool(_observed.starts))
    ring.wait(3.0)
    ring.cut([near])
    for machine in far:
        world.network.blocked |= {(world.home.name, machine.name), (machine.name, world.home.name)}
    expected = "it uses locks" if locks_early else "runs again"
    ring.until(lambda: "" if any(expected in line for line in told) else f"the user was only told {told}")
    _observed.may_lock = True
    ring.wait(90.0)
    if not locks_early and _observed.most_holders > 1:
        world.fail("a job and its successor have held one lock at the same time")
    ring.mend()
    ring.wait(60.0)
    _observed.may_end = True
    users.finish(client)
