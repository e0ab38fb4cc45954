"""A short job starts beside any long work, long jobs stay within the slots, and a job that waits is told."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol.effects import Stalled
from mapreduce.engines.protocol.outcome import Failure, FailureKind
from mapreduce.reports.traces.live import Live
from tests.mapreduce.fake_swarm import FakeSwarm, node, output_of, plan

HOUR_S = 3600.0


class OnePeer:
    def __init__(self, slots: int) -> None:
        self.swarm = FakeSwarm(1, slots=slots)
        self.task_s: dict[str, float] = {}
        self.swarm.duration = lambda order, _: self.task_s[order.setup.job]

    def submit(self, *, tasks: int, task_s: float, **options: int) -> str:
        """Submit a job, and let two seconds pass."""
        job = str(len(self.task_s)) * 32
        self.task_s[job] = task_s
        self.swarm.submit(plan(tasks=tasks, partitions=1, replicas=1, **options), job=job)
        self.swarm.run_for(2.0)
        return job

    def has_ended(self, job: str) -> bool:
        return self.swarm.records[job].status.is_final

    @property
    def running(self) -> int:
        return len(self.swarm.peers[node(0)].running)


@pytest.mark.parametrize("slots", [1, 4])
@pytest.mark.parametrize("long_tasks", [(30,), (100,), (30, 100)])
@pytest.mark.parametrize("short_tasks", [1, 70])
def test_a_short_job_ends_beside_long_ones_of_any_size(
    slots: int, long_tasks: tuple[int, ...], short_tasks: int
) -> None:
    peer = OnePeer(slots)
    for tasks in long_tasks:
        peer.submit(tasks=tasks, task_s=HOUR_S)
    assert peer.has_ended(peer.submit(tasks=short_tasks, task_s=0.005))


def test_a_job_of_slow_tasks_goes_on_beside_tasks_that_take_an_hour() -> None:
    peer = OnePeer(1)
    peer.submit(tasks=3, task_s=HOUR_S)
    job = peer.submit(tasks=4, task_s=8.0)
    peer.swarm.run_for(41.0)
    assert peer.has_ended(job)


def test_long_jobs_return_to_the_slots_and_their_priorities_while_slots_change_hands() -> None:
    peer = OnePeer(1)
    low = peer.submit(tasks=50, task_s=3.0)
    peer.submit(tasks=50, task_s=3.0, priority=1)
    peer.swarm.run_for(20.0)
    done = peer.swarm.done(0, low)
    peer.swarm.run_for(20.0)
    assert (peer.running, peer.swarm.done(0, low)) == (1, done)


def test_a_job_gets_a_process_beside_tasks_that_were_expected_to_be_quick() -> None:
    peer = OnePeer(1)
    orders = []

    def duration(order, _):
        orders.append(order)
        return HOUR_S if len(orders) == 40 else 0.001

    peer.swarm.duration = duration
    peer.submit(tasks=40, task_s=0.0)
    short = peer.submit(tasks=1, task_s=0.0)
    assert {order.is_extra for order in orders if order.setup.job == short} == {True}


def test_when_the_extra_slots_are_taken_too_a_job_is_told_by_whom() -> None:
    peer = OnePeer(1)
    for _ in range(3):
        peer.submit(tasks=3, task_s=HOUR_S)
    short = peer.submit(tasks=1, task_s=0.1)
    peer.swarm.run_for(10.0)
    (told,) = [one.text for one in peer.swarm.announced if isinstance(one, Stalled) and one.job == short]
    assert told.endswith("waiting for a slot on n0, which runs jobs 000000000000, 111111111111, 222222222222")
    assert peer.running == 3


@pytest.mark.parametrize("kind", [FailureKind.USER_CODE, FailureKind.DIED])
def test_a_task_that_fails_in_an_extra_slot_waits_for_an_ordinary_one(kind: FailureKind) -> None:
    peer = OnePeer(1)
    busy = Failure(kind=kind, message="the device is busy")
    peer.swarm.outcome = lambda order, _: busy if order.is_extra else output_of(order)
    peer.submit(tasks=1, task_s=8.0)
    record = peer.swarm.commit(peer.submit(tasks=2, task_s=0.1))
    assert record.totals.failed_attempts == 0
    (told,) = [event.text for event in record.events if event.kind == "failed"]
    assert "the device is busy" in told


def test_a_task_that_always_fails_has_all_its_attempts_in_ordinary_slots() -> None:
    peer = OnePeer(1)
    first = peer.submit(tasks=1, task_s=8.0)
    were_extra = []

    def outcome(order, _):
        if order.setup.job == first:
            return output_of(order)
        were_extra.append(order.is_extra)
        return Failure(kind=FailureKind.USER_CODE, message="a bug")

    peer.swarm.outcome = outcome
    assert peer.swarm.finish(peer.submit(tasks=1, task_s=0.1, max_attempts=2)).failure
    assert were_extra == [True, False, False]


def test_a_job_with_one_attempt_gets_no_extra_slot() -> None:
    peer = OnePeer(1)
    peer.submit(tasks=1, task_s=8.0)
    job = peer.submit(tasks=1, task_s=3.0, max_attempts=1)
    assert peer.running == 1
    peer.swarm.commit(job)


@pytest.mark.parametrize(("stalled_s", "times"), [(1.0, 0), (11.0, 1)])
def test_a_job_in_an_extra_slot_names_a_stalled_job_once(stalled_s: float, times: int) -> None:
    peer = OnePeer(1)
    long = peer.submit(tasks=1, task_s=HOUR_S)
    worker = peer.swarm.peers[node(0)].worker
    for attempt in worker._jobs[long].attempts.by_number:
        worker.on_task_progress(long, attempt, Live(stalled_s=stalled_s).packed(), b"")
    short = peer.submit(tasks=1, task_s=HOUR_S)
    peer.swarm.run_for(3.0)
    told = [event.text for event in peer.swarm.records[short].events if event.kind == "slots"]
    assert [long[:12] in text for text in told] == [True] * times
