"""Stories about kept steps: a loop whose jobs each read the last one's rows, and a job that is resumed."""

from __future__ import annotations

import os
import pickle
import time
from collections import Counter
from collections.abc import Iterable
from functools import partial
from typing import Any

import ringreduce as rr

from mapreduce.errors import JobError
from mapreduce.packing.specs import configuring
from mapreduce.packing.user_code.code import Code
from p2p.client.swarm import Swarm
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import LINES, Users
from tools.simulation.peers.machines import TOKEN

ROUNDS = 4
ROWS = 10  # for each line


def _numbered(line: str) -> tuple[int, int]:
    return int(line.split()[1]), 1


def _spread(number: int, key: int, value: int) -> list[tuple[int, int]]:
    return [(key, value), ((key + number + 1) % LINES, 3 * value + key)]


def _settle(key: int, values: Iterable[int]) -> list[tuple[int, int]]:
    total = sum(values)
    rr.task.counters["sum"] += total
    return [(key, total)]


def _expected(rows: dict[int, int], number: int) -> dict[int, int]:
    totals: Counter[int] = Counter()
    for row in rows.items():
        for key, value in _spread(number, *row):
            totals[key] += value
    return dict(totals)


def packed(job: object, **_options: object) -> Code:
    """Pack a job without this process's search path, which would be part of its id and so of the history."""
    return Code(job=pickle.dumps(job), file=None, sys_path=("/nothing",))


def loop(ring: Ring, users: Users) -> None:
    """A peer dies in each round but the first. With R=1, it may hold the only copy of a kept part."""
    random, world = ring.random, ring.world
    ring.interception.replace(configuring, "pack", packed)
    ring.found(random.choice((3, 4, 5)))
    users.finish(users.put("input", must=True))
    ring.heal()
    replicas = random.choice((1, 2))
    begun, ended, allowed = [0], [0], [1]  # rounds

    def main(addresses: list[str]) -> str:
        options: dict[str, Any] = {"partitions": 2, "replicas": replicas, "on_message": world.note}
        with Swarm(addresses, token=TOKEN) as swarm, rr.session(on=swarm, **options):
            state, rows = rr.read("ring:input").map(_numbered), dict.fromkeys(range(LINES), 1)
            for number in range(ROUNDS):
                while number >= allowed[0]:
                    world.kernel.sleep(0.5)
                begun[0] += 1
                state = state.flat_map(partial(_spread, number)).group(_settle).keep()
                rows = _expected(rows, number)
                if (counted := state.counters()["sum"]) != sum(rows.values()):
                    world.fail(f"round {number} counted {counted}, not {sum(rows.values())}")
                ended[0] += 1
            if (found := sorted(state.collect())) != sorted(rows.items()):
                world.fail(f"the loop gave {found}, not {sorted(rows.items())}")
        return "right"

    client = users.call("loop", main, must=True)
    for number in range(1, ROUNDS):
        ring.until(lambda: "" if ended[0] == allowed[0] else "a round has not ended")
        ring.heal()
        allowed[0] = number + 1
        ring.wait(1.0, lambda: begun[0] == allowed[0])
        ring.wait(random.choice((0.0, 0.02, 0.1, 0.5)) * random.random())
        victim = ring.some()
        ring.switch_off(victim)
        ring.wait(random.choice((0.1, 3.0, 30.0)))
        ring.switch_on(victim)
    users.finish(client)


def _rows(line: str) -> list[tuple[int, int]]:
    return [(int(line.split()[1]) * ROWS + row, 1) for row in range(ROWS)]


def _at_random(row: int, _count: int) -> list[tuple[int, int]]:
    return [(os.urandom(1)[0], row)]


def _gather(key: int, rows: Iterable[int]) -> list[tuple[int, int]]:
    if rr.task.task_id.endswith("3") and time.monotonic() < rr.task.params["fails_until"]:
        time.sleep(2.0)
        raise RuntimeError("interrupted")
    return [(row, key) for row in rows]


def resumed(ring: Ring, users: Users) -> None:
    """A job with a random shuffle fails in a last task. Peers are replaced, and it is submitted again."""
    random, world = ring.random, ring.world
    ring.interception.replace(configuring, "pack", packed)
    ring.found(random.choice((2, 3, 4)))
    users.finish(users.put("input", must=True))
    ring.heal()
    fails_until = ring.now + 30.0
    job = rr.Job(
        steps={
            "unique": rr.Step(mapper=_rows, reducer=_settle, partitions=2),
            "spread": rr.Step(mapper=_at_random, reducer=_gather, partitions=4, after=("unique",)),
        }
    )

    def main(addresses: list[str]) -> str:
        options: dict[str, Any] = {"params": {"fails_until": fails_until}, "on_message": world.note}
        with Swarm(addresses, token=TOKEN) as swarm:
            handle = swarm.submit(job, ["ring:input"], keep="rows@1", **options)
            try:
                rows = sorted(row for row, _ in handle.result())
            except JobError:
                if ring.now > fails_until:
                    raise
                return "failed"
            if rows != list(range(LINES * ROWS)):
                world.fail(f"the resumed job has {len(rows)} rows, {len(set(rows))} of them distinct")
            if (reuse := handle.report()["reuse"])["reused_tasks"] < 2:
                world.fail(f"the step that the failed job had kept was not reused: {reuse}")
        return "right"

    users.finish(users.call("first run", main, must=True))
    for machine in ring.peers[: random.randint(0, len(ring.peers))]:
        ring.heal()
        ring.replace(machine, gracefully=False)
    ring.heal()
    ring.wait(fails_until - ring.now)
    users.finish(users.call("second run", main, must=True))
