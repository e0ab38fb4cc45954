"""A dataset loops over kept steps while peers are killed; rows and counters must equal the embedded run's.

Each round shuffles the rows that the round before has kept. A seed draws the round of each *blow*: whom it
kills, and whether before that round or during it. During a round, one task waits on a file until the kill.

The victims stay down until the round has ended. All holders of a part may be a majority of the running job's
group, so during a round they return at once, with their disks. Killed before a round, they lose their disks.

This module starts processes.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import ringreduce as rr

from mapreduce.errors import JobError
from p2p.errors import PeerError
from tools.chaos.chaos_peer import ChaosPeer
from tools.chaos.cluster import Cluster
from tools.chaos.report.journal import Journal

WAYS = ("leader-before", "leader-during", "holder-before", "holder-during", "all-before", "all-during")
PEERS = 5
ROWS = 200
PARTITIONS = 3
LIMIT_S = 120.0


@dataclass(frozen=True, slots=True)
class Round:
    """How one round went."""

    text: str
    wrong: tuple[str, ...] = ()

    def __str__(self) -> str:
        return f"{self.text}: {'; '.join(self.wrong) or 'right'}"


def run_loop(directory: Path, ways: list[str], seed: int) -> Iterator[Round]:
    """Run a loop that has one round for each blow, and two without."""
    random = Random(seed)
    blows = ["", *random.sample([*ways, ""], len(ways) + 1)]
    gate = directory / "gate"
    with rr.session(inline=True, partitions=PARTITIONS):
        state, expected = _first(), []
        for number in range(len(blows)):
            state = _next(state, number, str(gate))
            expected.append((state.counters(), state.collect()))
    with Cluster(directory, Journal()) as cluster:
        cluster.start(PEERS)
        await_ring(cluster)
        with (
            rr.Swarm(cluster.addresses(), keys=cluster.keys) as swarm,
            rr.session(on=swarm, partitions=PARTITIONS, replicas=2, on_message=print) as session,
            ThreadPoolExecutor(1) as pool,
        ):
            state, last = _first(), ""
            for number, blow in enumerate(blows):
                state = _next(state, number, str(gate))
                victims = _victims(cluster, blow, last, random)
                killing = None
                if blow.endswith("during"):
                    Path(f"{gate}-{number}").touch()
                    killing = pool.submit(_kill_during, cluster, victims, f"{gate}-{number}")
                else:
                    cluster.kill_together(victims)
                try:
                    counters = state.counters()
                    last = session.reports[-1]["job_id"]
                    victims = killing.result() if killing else victims
                    found = counters, state.collect()
                except (JobError, PeerError, TimeoutError) as error:
                    yield Round(f"round {number}, {blow}", (f"{type(error).__name__}: {error}",))
                    return
                compared = zip(("counters", "rows"), found, expected[number], strict=True)
                wrong = [f"other {what} than the embedded run" for what, a, b in compared if a != b]
                wrong += [f"peer {peer.number} ended by itself" for peer in cluster.poll()]
                killed = f", {blow}, killed {[peer.number for peer in victims]}" if blow else ""
                yield Round(f"round {number}{killed}", tuple(wrong))
                for peer in victims:
                    if not peer.serves:
                        cluster.restart(peer, wipe=blow == "all-before")
                cluster.await_ready(victims)
                await_ring(cluster)


def _first() -> rr.Dataset[Any]:
    return rr.items([(key, key) for key in range(ROWS)])


def _next(state: rr.Dataset[Any], number: int, gate: str) -> rr.Dataset[Any]:
    """Add a round in which any lost or doubled row changes the result. Its functions travel by value."""
    closed, rows = f"{gate}-{number}", ROWS

    def spread(key: int, value: int) -> list[tuple[int, int]]:
        while key == 0 and os.path.exists(closed):
            Path(f"{closed}.reached").touch()
            time.sleep(0.02)
        rr.task.counters["spread"] += 1
        return [(key, value), ((7 * key + number) % rows, 3 * value + 1)]

    def settle(key: int, values: Iterator[int]) -> list[tuple[int, int]]:
        total = sum(values) % 1_000_003
        rr.task.counters["sum"] += total
        return [(key, total)]

    return state.flat_map(spread).group(settle).keep()


def _victims(cluster: Cluster, blow: str, last: str, random: Random) -> list[ChaosPeer]:
    """Choose among the peers of the last round's job; the leader of the coming one is not known yet."""
    if blow in ("", "leader-during"):
        return []
    with cluster.jobs_client() as client:
        if blow == "leader-before":
            leader = cluster.by_id(client.view(last).leader)
            return [leader or random.choice(cluster.peers)]  # it may have lost its id with its disk
        addresses = random.choice([part for part in client.parts(last) if part.attempt]).holders
    holders = [peer for peer in cluster.peers if peer.address in addresses]
    return holders if blow.startswith("all") else [random.choice(holders)]


def _kill_during(cluster: Cluster, victims: list[ChaosPeer], gate: str) -> list[ChaosPeer]:
    """Kill the victims, or else the running job's leader, while a task waits at the gate; then open it."""

    def leaders() -> list[ChaosPeer]:
        with cluster.jobs_client() as client:
            running = [row for row in client.jobs().jobs if not row.state.is_final]
        newest = sorted(running, key=lambda row: row.born_at_s)[-1:]
        return [peer for row in newest if (peer := cluster.by_id(row.leader))]

    try:
        _until(lambda: os.path.exists(f"{gate}.reached"), "no task has reached the gate")
        victims = victims or _until(leaders, "no running job has a leader")
        cluster.kill_together(victims)
        if len(victims) > 1:
            for peer in victims:
                cluster.restart(peer)
            cluster.await_ready(victims)
        return victims
    finally:
        os.unlink(gate)


def await_ring(cluster: Cluster) -> None:
    """Return when all serving peers see each other, and no others."""

    def sees_all(peer: ChaosPeer) -> bool:
        answer = cluster.members(peer)
        seen = {member.id for member in answer.members if member.status.in_ring} if answer else set()
        return seen == {one.id for one in cluster.serving()}

    _until(lambda: all(map(sees_all, cluster.serving())), "the peers disagree on the members")


def _until(look: Callable[[], Any], problem: str) -> Any:
    deadline = time.monotonic() + LIMIT_S
    while not (found := look()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"after {LIMIT_S:g} s, {problem}")
        time.sleep(0.1)
    return found
