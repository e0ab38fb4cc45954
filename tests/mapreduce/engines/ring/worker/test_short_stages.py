"""A loop's later rounds claim their short tasks together, and a wrong expectation costs only time."""

from __future__ import annotations

from collections import Counter
from math import inf
from typing import Any

import pytest

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.messages import Claim, Grant
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.ring.worker.short_stages import MAX_OUTPUT_BYTES, MAX_STAGES, ShortStages
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan, plan_with, step

TASKS = 16
SHORT_S = 0.003
SECOND = "1" * 32


def after_a_round(task_s: float, peers: int = 3) -> FakeSwarm:
    swarm = FakeSwarm(peers, slots=1, gather_window_s=0.5)
    swarm.task_s = task_s
    swarm.commit(swarm.submit(plan(TASKS, 1, session="a" * 32)))
    swarm.effects.clear()
    for peer in swarm.peers.values():
        peer.done.clear()
    return swarm


def sent(swarm: FakeSwarm, kind: type) -> list[Any]:
    """Return the messages about the second job's map stage."""
    messages = [effect.message for _, effect in swarm.effects if isinstance(effect, e.Send)]
    return [one for one in messages if isinstance(one, kind) and (one.job, one.stage) == (SECOND, 0)]


def test_in_the_next_round_each_peer_gets_its_share_in_one_grant_and_pushes_it_together() -> None:
    swarm = after_a_round(SHORT_S)
    swarm.commit(swarm.submit(plan(TASKS, 1, session="a" * 32), job=SECOND))
    assert sorted(task for task, _ in swarm.runs(StageKind.MAP)) == list(range(TASKS))
    # One peer is the home of seven tasks, which is one more than its share.
    assert len([grant for grant in sent(swarm, Grant) if grant.items]) == 3 + 1
    assert len(sent(swarm, Claim)) <= 2 * (3 + 1)  # after each grant, only an idle slot is worth a claim
    pushes = [one for _, one in swarm.effects if isinstance(one, e.Push) and one.group.stage == 0]
    assert len(pushes) <= 2 * (3 + 1)  # two copies


@pytest.mark.parametrize("unlike", ["slow", "session", "step", "tasks", "limit of calls"])
def test_an_unlike_stage_is_measured_first(unlike: str) -> None:
    swarm = after_a_round(1.0 if unlike == "slow" else SHORT_S)
    main = step(
        "other" if unlike == "step" else "main",
        TASKS + (unlike == "tasks"),
        partitions=1,
        map_concurrency=8 if unlike == "limit of calls" else 0,
    )
    base = plan(session=("b" if unlike == "session" else "a") * 32)
    swarm.submit(plan_with(base, main), job=SECOND)
    swarm.run_until(lambda: bool(sent(swarm, Claim)))
    assert sent(swarm, Claim)[0].room == 2


def test_tasks_that_were_expected_to_be_short_leave_a_peer_on_which_they_are_slow() -> None:
    swarm = after_a_round(SHORT_S)
    swarm.duration = lambda order, peer: 1.5 if peer == node(1) and order.setup.stage == 0 else SHORT_S
    began_at = swarm.now
    swarm.commit(swarm.submit(plan(TASKS, 1, session="a" * 32), job=SECOND))
    assert Counter(peer for _, peer in swarm.runs(StageKind.MAP))[node(1)] == 1
    assert swarm.now - began_at < 2.0


def test_tasks_that_were_claimed_together_run_elsewhere_if_their_peer_dies() -> None:
    swarm = after_a_round(SHORT_S)
    swarm.submit(plan(TASKS, 1, session="a" * 32), job=SECOND)
    swarm.run_until(lambda: swarm.peers[node(2)].worker.held_count(SECOND) > 2)
    swarm.kill(2)
    swarm.commit(SECOND)
    assert swarm.done(0, SECOND) == TASKS


def test_only_the_latest_stages_with_small_outputs_are_remembered() -> None:
    stages = ShortStages()
    for number in range(MAX_STAGES + 1):
        stages.note(number, SHORT_S, MAX_OUTPUT_BYTES)
    stages.note(2, SHORT_S, MAX_OUTPUT_BYTES + 1)
    assert [stages.expected_s(number) for number in range(3)] == [inf, SHORT_S, inf]
