"""Which member may run which task, with real leaders and workers on a fake clock."""

from __future__ import annotations

from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.outcome import JobStatus, StageKind
from mapreduce.engines.ring.replicas import eligibility
from mapreduce.engines.ring.replicas.closed_ports import SLOW
from mapreduce.packing.specs.spec import JobPlan, StepPlan
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan, plan_with, splits, step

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
    assert "warning n1: is unfit, so it is left out" in swarm.events


@pytest.mark.parametrize("task_s", [0.05, 3.0])
@pytest.mark.parametrize(("replicas", "holds"), [(2, False), (3, True)])
def test_a_slow_peer_runs_only_long_stages_and_holds_only_what_others_cannot(
    replicas: int, holds: bool, task_s: float
) -> None:
    swarm = FakeSwarm(3)
    swarm.task_s = task_s
    swarm.change(1, meta=((SLOW, "1"),))
    swarm.submit(plan(tasks=24, partitions=6, replicas=replicas))
    swarm.commit()
    assert (node(1) in runners(swarm)) is (task_s > 1)
    assert bool(swarm.peers[node(1)].stored) is holds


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


def current(peers: int, **has: str) -> FakeSwarm:
    """Peers of this release; n1="gpu=1" says what one has."""
    swarm = FakeSwarm(peers, slots=4)
    for number in range(peers):
        swarm.change(number, meta=((eligibility.HAS_META, has.get(f"n{number}", "")),))
    return swarm


def pinned(*machines: tuple[int, ...], **options: Any) -> JobPlan:
    """A job with eight tasks on each machine, which is given as the numbers of its peers."""
    tasks = [
        replace(split, peers=tuple(map(node, peers)))
        for number, peers in enumerate(machines)
        for split in splits(f"host{number}", 8)
    ]
    return plan_with(plan(), StepPlan(name="main", splits=tuple(tasks), **options))


@pytest.mark.parametrize("map_only", [False, True])
def test_a_machines_files_are_read_only_there_under_any_leader_and_without_backups(map_only: bool) -> None:
    swarm = current(4)
    swarm.duration = lambda order, _: 30.0 if order.task == 0 else 0.05
    job = swarm.submit(pinned((0,), (1, 2), map_only=map_only))
    swarm.run_until(lambda: swarm.done() > 0)
    swarm.lead(job, 3)
    swarm.commit(limit_s=100)
    orders = [(name, one) for name, one in swarm.effects if isinstance(one, e.RunTask) and one.split]
    assert all(name in one.split.peers for name, one in orders)
    assert {name for name, _ in orders} == {node(0), node(1), node(2)}


def test_a_job_waits_for_a_lost_machine_names_it_and_continues_when_it_returns() -> None:
    swarm = current(3)
    swarm.submit(pinned((0,), (2,)))
    swarm.kill(2)
    swarm.run_for(5.0)
    assert swarm.done() == 8
    assert stalls(swarm) == ["waiting for the machine that has host1/0: peer n2 is down"]
    swarm.restart(2)
    swarm.commit()
    assert stalls(swarm)[-1] == ""


def test_a_machine_whose_maps_are_committed_may_be_lost() -> None:
    swarm = current(3)
    swarm.duration = lambda _, name: 3.0 if name == node(0) else 0.05
    swarm.submit(pinned((0,), (2,)))
    swarm.run_until(lambda: swarm.done() == 8)
    swarm.kill(2)
    swarm.commit()
    assert not stalls(swarm)


def needing(tasks: int = 12, **needs: int) -> JobPlan:
    return plan_with(plan(), step("main", tasks, partitions=6, needs=needs))


def most_running(swarm: FakeSwarm, *jobs: str) -> int:
    """Finish jobs, and return how many map attempts ran on one peer at most."""
    counts = [0]

    def are_over() -> bool:
        counts.extend(sum(bool(one.split) for one in peer.running.values()) for peer in swarm.peers.values())
        return all(swarm.record(job).status is JobStatus.COMMITTED for job in jobs)

    swarm.run_until(are_over)
    return max(counts)


def test_maps_with_needs_run_only_where_those_are_free_counted_over_all_jobs() -> None:
    swarm = current(3, n1="gpu=2")
    jobs = [swarm.submit(needing(gpu=1), job=digit * 32) for digit in "01"]
    assert most_running(swarm, *jobs) == 2
    assert {name for _, name in swarm.runs(StageKind.MAP)} == {node(1)}
    assert len({name for _, name in swarm.runs(StageKind.REDUCE)}) == 3


@pytest.mark.parametrize("needs", [{"memory": 3 << 30}, {"cpu": 2}])
def test_a_task_takes_as_many_slots_as_its_memory_or_its_cores_are_worth(needs: dict[str, int]) -> None:
    swarm = current(1, n0="memory=8G")
    assert most_running(swarm, swarm.submit(needing(**needs))) == 2


def test_a_task_that_needs_all_slots_is_not_starved_by_a_job_of_small_ones() -> None:
    swarm = current(1)
    swarm.duration = lambda order, _: 0.5 + order.task % 7 / 10
    busy = swarm.submit(plan(tasks=400), job="1" * 32)
    swarm.run_for(1.0)
    swarm.commit(swarm.submit(needing(2, cpu=4)))
    assert swarm.done(0, busy) < 100


@pytest.mark.parametrize(("cores", "done"), [(1, 2), (2, 0)])
def test_only_a_task_that_needs_one_core_runs_beside_long_work(cores: int, done: int) -> None:
    swarm = current(1)
    swarm.duration = lambda order, _: 0.1 if order.setup.needs else 3600.0
    swarm.submit(plan(tasks=30), job="1" * 32)
    swarm.run_for(1.0)
    short = swarm.submit(needing(2, cpu=cores))
    swarm.run_for(3.0)
    assert swarm.done(0, short) == done


def test_needs_that_no_peer_meets_are_refused_and_a_job_waits_when_its_only_peer_dies() -> None:
    swarm = current(3, n1="gpu=1")
    assert eligibility.refusal(needing(gpu=2), swarm.view).startswith(
        "it needs a peer with gpu=2 for step 'main': peer n0 has gpu=0; peer n1 has gpu=1; "
    )
    swarm.submit(needing(gpu=1))
    swarm.run_until(lambda: swarm.done() > 2)
    swarm.kill(1)
    swarm.run_for(2.0)
    assert stalls(swarm)[-1].startswith("waiting for a peer with gpu=1 for step 'main': peer n0 has gpu=0")
    swarm.restart(1)
    swarm.commit()


@pytest.mark.parametrize(("backups", "attempts"), [(True, 2), (False, 1)])
def test_a_step_without_backups_never_runs_a_slow_task_twice(backups: bool, attempts: int) -> None:
    swarm = current(3)
    swarm.duration = lambda order, _: 30.0 if order.task == 0 else 0.05
    swarm.submit(plan_with(plan(), step("main", 8, map_only=True, backups=backups)))
    swarm.commit()
    assert sum(isinstance(one, e.RunTask) and one.task == 0 for _, one in swarm.effects) == attempts
