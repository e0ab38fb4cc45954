"""Divided tasks finish with exact counters, also after more losses than their copies cover."""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Any

import pytest

from membership.bounds import NodeId
from tests.mapreduce.dividing_swarm import JOB, DividingSwarm
from tests.mapreduce.fake_swarm import node, plan

PEERS = 4


class StormySwarm(DividingSwarm):
    """While it is stormy, messages are lost, late and doubled."""

    def __init__(self, random: Random) -> None:
        self.random = random
        self.is_stormy = True
        super().__init__(PEERS, rows=40, slow_stage=random.randrange(2), slots=random.choice((1, 2)))

    def _send(self, sender: NodeId, to: NodeId, message: Any) -> None:
        send = partial(super()._send, sender, to, message)
        if self.is_stormy and self.random.random() < 0.1:
            self.after(self.random.uniform(0.0, 12.0), send)
        if not self.is_stormy or self.random.random() < 0.9:
            send()

    def strike(self) -> None:
        random = self.random
        *victims, survivor = random.sample(range(PEERS), random.randint(1, PEERS))
        for number in victims:
            self.kill(number, disk=random.random() < 0.3)
        if not victims or self.leads[JOB] in map(node, victims):
            self.lead(JOB, survivor)
        self.run_for(random.uniform(1.1, 3.0))
        for number in victims:
            self.restart(number)


@pytest.mark.parametrize("seed", range(4))
def test_a_divided_job_outlasts_random_losses(seed: int) -> None:
    random = Random(seed)
    swarm = StormySwarm(random)
    swarm.submit(plan(tasks=2, partitions=2))
    for _ in range(2):
        swarm.run_for(random.uniform(1.0, 6.0))
        swarm.strike()
    swarm.is_stormy = False
    assert swarm.commit().counters == {"maps": 2, "parts": 2}
    assert len(swarm.calls) == 2 * swarm.rows
