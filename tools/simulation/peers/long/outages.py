"""A story about the user's own machine, which loses its network (`p2p.client.contact`)."""

from __future__ import annotations

import time
from typing import Any

import ringreduce as rr

from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.packing.specs import configuring
from p2p.client.storing import many_files
from p2p.client.swarm import Swarm
from tools.simulation.peers.kinds import Fault
from tools.simulation.peers.long.loops import packed
from tools.simulation.peers.long.ring import Ring
from tools.simulation.peers.long.users import Users
from tools.simulation.peers.machines import TOKEN

ROUNDS = 4
UNHURT = 2  # rounds, to learn how long one takes
KEYS = 3
UNNOTICED_S = 0.5


def _add_one(key: int, value: int) -> tuple[int, int]:
    return key, value + 1


def _cut_user_off(ring: Ring, seconds: float) -> None:
    world, home = ring.world, ring.world.home.name
    world.count(Fault.PARTITION, f"the user's machine, for {seconds:g} s")
    world.network.blocked |= {link for one in ring.peers for link in ((home, one.name), (one.name, home))}
    ring.wait(seconds)
    ring.mend()


def offline(ring: Ring, users: Users) -> None:
    """A dataset's loop is cut off at any moment of each round. Then a command's first host is off."""
    random, world = ring.random, ring.world
    ring.interception.replace(configuring, "pack", packed)
    ring.interception.replace(many_files, "AT_A_TIME", 1)  # without threads
    peers = ring.found(random.randint(1, 3))
    took_s: list[float] = []  # of each round
    begun, allowed = [0], [UNHURT]  # rounds; the last one collects the rows

    def turn() -> float:
        while begun[0] >= allowed[0]:
            time.sleep(0.5)
        begun[0] += 1
        return time.monotonic()

    def loop(addresses: list[str]) -> str:
        options: dict[str, Any] = {"partitions": 2, "on_message": world.note}
        with Swarm(addresses, token=TOKEN) as swarm, rr.session(on=swarm, **options):
            state = rr.items([(key, 0) for key in range(KEYS)]).keep()
            for _ in range(ROUNDS):
                began_at = turn()
                state = state.map(_add_one).keep()
                state.counters()
                took_s.append(time.monotonic() - began_at)
            turn()
            rows = sorted(state.collect())
            turn()
            ends = {row.state for row in swarm.jobs()}
        if rows != [(key, ROUNDS) for key in range(KEYS)] or ends != {JobStatus.COMMITTED}:
            world.fail(f"the loop gave {rows}, and its jobs ended {sorted(ends)}")
        return "right"

    client = users.call("loop", loop, must=True)
    ring.until(lambda: "" if len(took_s) == UNHURT else "a round has not ended")
    while allowed[0] <= ROUNDS:
        allowed[0] += 1
        ring.wait(120.0, lambda: begun[0] == allowed[0])
        ring.wait(random.random() * took_s[UNHURT - 1])
        _cut_user_off(ring, random.choice((2.0, 5.0, 25.0, 45.0)))
    allowed[0] += 1
    users.finish(client)
    if len(peers) == 3:
        ring.switch_off(peers[0])
        ring.heal()
        asked_at = ring.now
        users.finish(users.ls("", peers, must=True))
        if not world.misfortunes.enabled and ring.now - asked_at > UNNOTICED_S:
            world.fail(f"a host that is off has delayed a command by {ring.now - asked_at:.1f} s")
