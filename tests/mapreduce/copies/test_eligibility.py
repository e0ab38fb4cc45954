"""Which member may run which task, with real leaders and workers on a fake clock."""

from __future__ import annotations

import pytest

from mapreduce.copies import eligibility
from mapreduce.protocol import effects as e
from mapreduce.protocol.record import StageKind
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan

UNFIT = (("unfit", "1"),)


@pytest.fixture
def rule(monkeypatch: pytest.MonkeyPatch) -> None:
    rules = (lambda _plan, member, _view: "is unfit" if member.meta == UNFIT else "",)
    monkeypatch.setattr(eligibility, "JOB_RULES", rules)


def runners(swarm: FakeSwarm) -> set[str]:
    return {name for name, effect in swarm.effects if isinstance(effect, e.RunTask)}


def stalls(swarm: FakeSwarm) -> list[str]:
    return [event.text for event in swarm.announced if isinstance(event, e.Stalled)]


@pytest.mark.usefixtures("rule")
def test_a_peer_that_is_left_out_may_lead_but_runs_and_holds_nothing() -> None:
    swarm = FakeSwarm(3)
    swarm.change(1, meta=UNFIT)
    job = swarm.submit(plan(tasks=24, partitions=6))
    swarm.run_until(lambda: swarm.done() > 0)
    swarm.lead(job, 1)
    swarm.commit()
    assert runners(swarm) == {node(0), node(2)}
    assert not swarm.peers[node(1)].stored
    assert "warning n1: is left out: it is unfit" in swarm.events


@pytest.mark.usefixtures("rule")
def test_partitions_move_away_from_a_peer_that_is_left_out_during_the_job() -> None:
    swarm = FakeSwarm(3)
    swarm.submit(plan(tasks=24, partitions=6, replicas=1))
    swarm.run_until(lambda: swarm.done() > 0)
    swarm.change(1, meta=UNFIT)
    swarm.commit()
    assert node(1) not in {name for _, name in swarm.runs(StageKind.REDUCE)}


@pytest.mark.usefixtures("rule")
def test_a_job_that_no_peer_may_run_says_why_at_once_and_continues_when_one_joins() -> None:
    swarm = FakeSwarm(2)
    swarm.change(0, meta=UNFIT)
    swarm.change(1, meta=UNFIT)
    swarm.submit(plan())
    swarm.run_for(0.1)
    text = "waiting for a peer that can run step 'main': peer n0 is unfit; peer n1 is unfit"
    assert stalls(swarm) == [text]
    swarm.run_for(2 * swarm.config.stall_s)
    swarm.join(2)
    swarm.commit()
    assert set(stalls(swarm)[1:]) == {""}
