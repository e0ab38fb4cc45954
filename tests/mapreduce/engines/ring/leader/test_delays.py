"""A delay below the lease is no fault, so it starts no task twice (G17)."""

from collections import Counter
from random import Random

import pytest

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol import messages as m
from membership.view import Status
from tests.mapreduce.fake_swarm import MESSAGE_S, FakeSwarm, node, plan, plan_with, step
from tests.seeds import seeds

ONCE = plan_with(plan(), step("main", 60, backups=False))


def repeated(swarm: FakeSwarm) -> list[int]:
    starts = Counter((one.setup.kind, one.task) for _, one in swarm.effects if isinstance(one, e.RunTask))
    return [task for (_, task), count in starts.items() if count > 1]


@pytest.mark.parametrize("seed", seeds(40, found_bugs=[1, 2]))
def test_messages_that_are_late_or_overtake_each_other_start_no_task_twice(seed: int) -> None:
    random = Random(seed)
    swarm = FakeSwarm(3)
    # A grant and the report of it together stay below the lease, less the beat between two reports.
    longest_s = (swarm.config.lease_s - swarm.config.beat_s) / 2 - 0.1
    swarm.message_s = lambda _: random.uniform(0, longest_s) if random.random() < 0.3 else MESSAGE_S
    swarm.duration = lambda *_: random.uniform(0.01, 1.0)
    swarm.submit(ONCE)
    swarm.commit(limit_s=300)
    assert repeated(swarm) == []


@pytest.mark.parametrize("returns", [True, False])
def test_a_new_leader_waits_a_lease_for_the_tasks_of_a_stalled_peer(returns: bool) -> None:
    swarm = FakeSwarm(3)
    swarm.task_s = 8.0
    job = swarm.submit(plan_with(plan(), step("main", 6, backups=False)))
    swarm.join(3)  # it has free slots
    swarm.run_for(1.0)
    swarm.silence(0)
    swarm.change(0, status=Status.SUSPECT)
    swarm.lead(job, by=1)
    swarm.run_for(3.0)
    if returns:
        swarm.silence()
        swarm.change(0, status=Status.ALIVE, incarnation=1)
    swarm.run_for(swarm.config.lease_s - 2.5)
    assert bool(repeated(swarm)) != returns


def test_grants_to_a_worker_that_was_taken_for_dead_are_numbered_beyond_those_that_it_has_seen() -> None:
    swarm = FakeSwarm(2)
    swarm.task_s = 0.3
    swarm.submit(ONCE)
    swarm.run_for(2.0)
    swarm.change(1, status=Status.DEAD)
    swarm.run_for(2.0)
    swarm.change(1, status=Status.ALIVE, incarnation=1)
    swarm.commit()
    sent = [one for _, one in swarm.effects if isinstance(one, e.Send) and one.to == node(1)]
    numbers = [one.message.number for one in sent if isinstance(one.message, m.Grant)]
    assert numbers == sorted(set(numbers))


def test_a_grant_that_never_arrives_is_given_up_with_its_lease() -> None:
    swarm = FakeSwarm(2)
    lost = []

    def message_s(message: object) -> float:
        if isinstance(message, m.Grant) and message.items and not lost:
            lost.append(message)
            return 1_000.0
        return MESSAGE_S

    swarm.message_s = message_s
    swarm.submit(ONCE)
    swarm.commit(limit_s=swarm.config.lease_s + 3 * swarm.config.beat_s)
    assert (len(lost), repeated(swarm)) == (1, [])
