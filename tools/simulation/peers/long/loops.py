"""A story about kept steps: a dataset's loop, whose jobs each read the last one's rows in place."""

from __future__ import annotations

import pickle
from collections import Counter
from collections.abc import Iterable
from functools import partial
from typing import Any

import ringreduce as rr

from mapreduce.loading.code import Code
from mapreduce.specs import configuring
from p2p.client.swarm import Swarm
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import LINES, Users
from tools.simulation.peers.machines import TOKEN

__all__ = ["loop"]

ROUNDS = 4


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


def _packed(job: object) -> Code:
    """Pack a job without this process's search path, which would be part of its id and so of the history."""
    return Code(job=pickle.dumps(job), file=None, sys_path=("/nothing",))


def loop(ring: Ring, users: Users) -> None:
    """A peer dies in each round but the first. With R=1, it may hold the only copy of a kept part."""
    random, world = ring.random, ring.world
    ring.interception.replace(configuring, "pack", _packed)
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
