"""A task that keeps killing its peer fails its job, and no other; on a fake clock."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.outcome import JobStatus, StageKind
from mapreduce.engines.ring.leader.peer_deaths import FATAL_DEATHS, SUSPECT_DEATHS
from mapreduce.engines.ring.replicas.placement import DRAINING
from membership.bounds import NodeId
from membership.view import Status
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan

FATAL, INNOCENT = "0" * 32, "1" * 32
DEATHS = SUSPECT_DEATHS + FATAL_DEATHS


class Crashing(FakeSwarm):
    """The task `killer` of the job `FATAL` kills its peer, which a service manager starts again."""

    def __init__(self, peers: int, *, kind: StageKind = StageKind.MAP, noticed_s: float = 1.0) -> None:
        super().__init__(peers, gather_window_s=JobsConfig().gather_window_s)
        self.killer = 0
        self.crash_s = 0.02
        self.deaths = 0
        self.kind = kind
        self.noticed_s = noticed_s
        self.duration = self.start_task

    def start_task(self, order: e.RunTask, name: NodeId) -> float:
        if order.setup.job == INNOCENT:
            return 20.0 if order.setup.kind is StageKind.MAP else 0.05
        if order.task != self.killer or order.setup.kind is not self.kind:
            return self.task_s
        peer = self.peers[name]
        self.after(self.crash_s, lambda: self.crash(int(name[1:])) if peer.is_up else None)
        return 1e6

    def crash(self, number: int) -> None:
        self.deaths += 1
        peer = self.peers[node(number)]
        peer.is_up = False
        peer.leaders.clear()
        self.after(self.noticed_s, lambda: self.change(number, status=Status.DEAD))
        self.after(self.noticed_s + 0.5, lambda: self.come_back(number))

    def come_back(self, number: int) -> None:
        self.restart(number)
        for job, leader in self.leads.items():
            if leader == node(number):
                self.lead(job, number)

    def _step(self, until: float) -> bool:
        if any(peer.is_up for peer in self.peers.values()):
            return super()._step(until)
        self.now, _, action = min(self._timers)
        self._timers = sorted(self._timers)[1:]
        action()
        return True


@pytest.mark.parametrize("peers", [1, 3])
@pytest.mark.parametrize("kind", [StageKind.MAP, StageKind.REDUCE])
def test_a_task_that_kills_every_peer_that_runs_it_fails_its_job(peers: int, kind: StageKind) -> None:
    swarm = Crashing(peers, kind=kind)
    swarm.submit(plan(4))
    record = swarm.finish(limit_s=120)
    assert record.status is JobStatus.FAILED
    assert record.failure is not None
    assert f"task {kind}-00000" in record.failure.message
    assert record.failure.node in record.failure.message
    assert DEATHS <= swarm.deaths <= DEATHS + peers


@pytest.mark.slow
@pytest.mark.parametrize("tasks", [4, 400])
@pytest.mark.parametrize("crash_s", [0.02, 0.3])
def test_a_crash_of_the_leaders_peer_counts_although_winners_wait(tasks: int, crash_s: float) -> None:
    swarm = Crashing(3)
    swarm.crash_s = crash_s
    swarm.submit(plan(tasks))
    assert swarm.finish(limit_s=120).status is JobStatus.FAILED
    assert swarm.deaths <= DEATHS + 3


def test_it_counts_if_the_task_comes_in_a_later_grant_than_the_first() -> None:
    swarm = Crashing(1)
    swarm.killer, swarm.task_s = 150, 0.005
    swarm.submit(plan(200))
    assert swarm.finish(limit_s=120).status is JobStatus.FAILED
    assert swarm.deaths <= DEATHS + 1


def test_after_a_takeover_quick_tasks_are_soon_committed_together_again() -> None:
    swarm = FakeSwarm(3, gather_window_s=JobsConfig().gather_window_s)
    job = swarm.submit(plan(600))
    swarm.run_for(0.1)
    swarm.lead(job, 1)
    swarm.commit()
    assert swarm.proposals < 40


def test_a_crash_counts_although_its_leases_expire_before_it_is_noticed() -> None:
    swarm = Crashing(3, noticed_s=8.0)
    swarm.change(0, slots=0)
    swarm.peers[node(0)].worker.drain(swarm.now)  # the leader's peer runs nothing
    swarm.submit(plan(1))
    assert swarm.finish(limit_s=120).status is JobStatus.FAILED


def test_a_job_whose_tasks_die_beside_such_a_task_is_not_failed() -> None:
    swarm = Crashing(1)
    swarm.submit(plan(1), job=INNOCENT)
    swarm.submit(plan(1))
    assert swarm.finish(limit_s=200).status is JobStatus.FAILED
    assert swarm.commit(INNOCENT, limit_s=200).deaths == ()


def test_crashes_do_not_add_up_while_the_tasks_that_they_interrupt_succeed() -> None:
    swarm = Crashing(1)
    swarm.submit(plan(4 * DEATHS), job=INNOCENT)
    for _ in range(2 * DEATHS):
        swarm.run_for(25.0)
        if not swarm.record(INNOCENT).status.is_final:
            swarm.crash(0)
    assert swarm.deaths > DEATHS
    swarm.commit(INNOCENT, limit_s=200)


def test_graceful_restarts_are_not_counted() -> None:
    swarm = Crashing(1)
    swarm.submit(plan(1), job=INNOCENT)
    for _ in range(2 * DEATHS):
        swarm.run_for(2.0)
        swarm.change(0, meta=((DRAINING, "1"),))
        swarm.run_for(0.1)
        swarm.peers[node(0)].leaders.clear()
        swarm.change(0, meta=())
        swarm.come_back(0)
    swarm.commit(INNOCENT)


def test_a_peer_that_was_only_cut_off_is_not_counted() -> None:
    swarm = Crashing(2)
    swarm.submit(plan(4), job=INNOCENT)
    swarm.run_for(2.0)
    swarm.change(1, status=Status.DEAD)
    swarm.run_for(0.1)
    assert [death.node for death in swarm.record(INNOCENT).deaths] == [node(1)]
    swarm.change(1, status=Status.ALIVE, incarnation=2)
    swarm.run_for(2.0)
    assert swarm.record(INNOCENT).deaths == ()
