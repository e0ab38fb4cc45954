"""A job whose outputs fit nowhere stops, waits for room, and then fails with the sizes."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol.effects import Push, Stalled
from mapreduce.engines.protocol.failures import INPUT_GONE, NO_ROOM
from mapreduce.engines.protocol.outcome import Failure, JobStatus, StageKind
from mapreduce.engines.ring.leader.absent_peers import Absent
from mapreduce.engines.ring.leader.room_watch import RoomWatch
from mapreduce.engines.ring.replicas.placement import FULL
from mapreduce.errors import Cause
from mapreduce.packing.specs.spec import TaskFolder
from tests.mapreduce.fake_swarm import FakeSwarm, Peer, node, plan


class FillingSwarm(FakeSwarm):
    """Its `failing` peers have no room."""

    def _refuse(self, peer: Peer, push: Push) -> None:
        self._perform(peer.id, peer.worker.on_push_failed(push.job, push.number, NO_ROOM, self.now))

    def mark_all(self) -> None:
        for number in range(3):
            self.change(number, meta=((FULL, "1"),))


def filled_during_a_job(peers: int = 3) -> FillingSwarm:
    swarm = FillingSwarm(peers)
    swarm.submit(plan(tasks=100))
    swarm.run_until(lambda: swarm.done() >= 5)
    swarm.failing.update(map(node, range(3)))
    swarm.mark_all()
    return swarm


def test_a_job_that_cannot_fit_begins_no_more_tasks_and_fails() -> None:
    swarm = filled_during_a_job()
    swarm.run_for(70.0)
    assert swarm.record().status is JobStatus.FAILED
    assert "of this stage's 100 tasks done, it needs about" in str(swarm.record().failure)
    assert len(swarm.runs(StageKind.MAP)) < 40


def test_a_job_says_that_it_waits_and_goes_on_if_room_comes_in_time() -> None:
    swarm = filled_during_a_job()
    swarm.run_for(50.0)
    assert any("waiting for room" in event.text for event in swarm.announced if isinstance(event, Stalled))
    swarm.failing.clear()
    assert swarm.commit().totals.failed_attempts == 0


@pytest.mark.slow
def test_full_peers_are_places_if_there_are_no_others_and_a_slow_link_fails_no_job() -> None:
    swarm = FillingSwarm(3)
    swarm.mark_all()
    swarm.push_s = lambda _push, _peer: 80.0
    swarm.submit(plan(tasks=1))
    swarm.run_for(170.0)
    swarm.commit()


@pytest.mark.parametrize("folder", [None, TaskFolder(url="s3://bucket/out", token="ab" * 16)])
def test_a_job_fails_if_its_input_fits_on_no_peer_of_a_full_ring(folder: TaskFolder | None) -> None:
    swarm = FillingSwarm(3)
    swarm.mark_all()
    swarm.outcome = lambda _order, _peer: Failure(kind=INPUT_GONE, message=NO_ROOM, cause=Cause.NO_ROOM)
    swarm.submit(plan(tasks=1, task_folder=folder))
    swarm.run_for(80.0)
    assert "does not fit" in str(swarm.record().failure)
    assert ("--url-only" in str(swarm.record().failure)) == (folder is not None)


@pytest.mark.slow
def test_a_job_outlasts_the_reboot_of_the_only_peer_with_room() -> None:
    swarm = filled_during_a_job(peers=4)
    swarm.kill(3)
    swarm.absent = Absent(awaited=frozenset([node(3)]))
    swarm.run_for(90.0)
    assert swarm.record().status is JobStatus.RUNNING
    swarm.restart(3)
    assert swarm.commit().totals.failed_attempts == 0


def test_a_peer_that_stays_away_delays_the_failure_only_while_it_is_awaited() -> None:
    watch = RoomWatch(60.0)
    for now in range(0, 361, 5):
        watch.refused(node(0), 1, now)
        awaited = [node(3)] if now <= 300 else []
        assert watch.is_over(0, 0.0, now, runs_tasks=False, awaited=awaited) is (now == 360)


def test_a_job_of_ten_hours_waits_for_one() -> None:
    watch = RoomWatch(60.0)
    for now in range(0, 3_601, 5):
        watch.refused(node(0), 1, now)
        assert watch.is_over(0, 36_000 + now, now, runs_tasks=False) is (now == 3_600)


@pytest.mark.slow
def test_a_job_waits_for_room_while_an_earlier_job_runs_tasks() -> None:
    swarm = FillingSwarm(3)
    earlier = "1" * 32
    swarm.duration = lambda order, _: 90.0 if order.setup.job == earlier else 0.1
    swarm.submit(plan(tasks=1), job=earlier)
    swarm.run_for(1.0)
    swarm.failing.update(map(node, range(3)))
    swarm.mark_all()
    swarm.submit(plan(tasks=1))
    swarm.run_for(80.0)
    assert swarm.record().status is JobStatus.RUNNING
    swarm.run_for(55.0)  # now neither can go on, and the later one makes way
    assert (swarm.record().status, swarm.record(earlier).status) == (JobStatus.FAILED, JobStatus.RUNNING)
