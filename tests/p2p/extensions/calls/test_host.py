"""What a peer with one slot does with batches, carriers and large values, on a fake clock."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from unittest.mock import ANY

import pytest

from mapreduce.engines.protocol.outcome import Failure, FailureKind, JobStatus
from mapreduce.packing.specs.spec import SideInput
from membership.features import said_of_us
from p2p.blocks import RingPath
from p2p.extensions.calls.peer import carriers, host, presence
from p2p.jobs.submitting.admission import MAX_BEGUN_JOBS
from p2p.messages import calls as c
from p2p.messages.jobs import CancelJob, Follow
from p2p.messages.questions import Refused
from p2p.messages.roles import Role
from p2p.tasks.events import TaskFailed
from tests.p2p import ring_puts
from tests.p2p.extensions.calls.hosted import Caller, PlayedRunner
from tests.p2p.memory_swarm import Asker, MemorySwarm

UNHELD_S = carriers.ROUND_S * (carriers.MAX_MISSED + 3)
DATA = ring_puts.content(1_000)
PATH = RingPath(file="a" * 40, block_bytes=ring_puts.BLOCK, size_bytes=len(DATA), name="value")
VALUE = SideInput(name="value", path=str(PATH))


@pytest.fixture
def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MemorySwarm]:
    monkeypatch.setattr("p2p.peer.parts.TaskRunner", PlayedRunner)
    monkeypatch.setattr("threading.Thread.start", lambda thread: thread.run())
    made = MemorySwarm(tmp_path)
    made.meta = dict(said_of_us())
    yield made
    made.close()
    assert not any(node.engine.parts.faults.count for node in made.nodes.values())


@pytest.fixture
def caller(swarm: MemorySwarm) -> Caller:
    swarm.start("a")
    return Caller(swarm, "a")


@pytest.fixture
def job(caller: Caller) -> str:
    """A carrier whose batch 1 runs, while batch 2 waits."""
    made = caller.submit()
    assert caller.talk(c.HoldCarriers((made,)), batch(1, made), batch(2, made)) == []
    assert len(caller.runner.begun) == 1
    return made


def batch(number: int, job: str, *values: SideInput) -> c.RunBatch:
    return c.RunBatch(number, job, b"calls", 0.1, values)


def kinds(answers: list[c.ToClient]) -> list[object]:
    return [answer.obstacle if isinstance(answer, c.BatchDeclined) else type(answer) for answer in answers]


def test_only_a_submit_key_opens_a_channel(caller: Caller) -> None:
    observer = Caller(caller.swarm, "a", Role.OBSERVE)
    assert (caller.greeting, observer.greeting) == ([c.Slots(1, ANY)], [])
    assert isinstance(observer.others[0], Refused)


@pytest.mark.usefixtures("job")
def test_only_a_batch_that_has_not_begun_is_recalled(caller: Caller) -> None:
    assert caller.talk(c.RecallBatch(1), c.RecallBatch(2)) == [c.BatchEnded(2)]
    caller.runner.report()
    assert kinds(caller.talk()) == [c.BatchReport]
    assert len(caller.runner.begun) == 1


def test_a_stop_gives_a_known_batch_its_time_limit(caller: Caller, job: str) -> None:
    limits: list[tuple[object, ...]] = []
    caller.runner.limit = lambda *arguments: limits.append(arguments)
    assert caller.talk(c.StopBatch(1, 5.0), c.StopBatch(99, 5.0)) == []
    assert limits == [(job, caller.runner.begun[0].attempt, 5.0)]


def test_a_batch_that_has_begun_is_not_recalled_even_before_its_client_was_told(
    caller: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(host, "ANNOUNCE_AFTER_S", 60.0)
    job = caller.submit()
    caller.talk(c.HoldCarriers((job,)), batch(1, job))
    assert (len(caller.runner.begun), caller.talk(c.RecallBatch(1))) == (1, [])


@pytest.mark.usefixtures("job")
def test_a_waiting_batch_does_not_count_as_running(caller: Caller) -> None:
    counters = caller.node.engine.parts.counters()
    assert (counters["running_tasks"], counters["tasks"]) == (1, 2)


def test_a_carrier_is_not_at_risk_where_a_job_is(caller: Caller, job: str) -> None:
    jobs = job, caller.submit("main")
    caller.talk()
    views = [Asker(caller.swarm).ask(caller.node, Follow(number=1, job=one)).view for one in jobs]
    assert [bool(view.risk) for view in views] == [False, True]


def test_a_client_gets_the_samples_of_its_batch(caller: Caller) -> None:
    job = caller.submit()
    caller.talk(c.HoldCarriers((job,)), c.RunBatch(1, job, b"calls", 0.1))
    calls = caller.node.engine.parts.extensions.calls
    assert calls is not None
    assert calls.host.sampled(job, caller.runner.begun[0].attempt, b"", b"")
    assert kinds(caller.talk()) == [c.BatchSampled]


def test_a_crash_fails_one_batch_and_frees_its_slot(caller: Caller, job: str) -> None:
    failure = Failure(kind=FailureKind.DIED, message="no \udcff")
    caller.runner.say(TaskFailed(job, caller.runner.begun[0].attempt, failure))
    assert caller.talk() == [c.BatchFailed(1, FailureKind.DIED, "no \\udcff")]
    assert (len(caller.runner.begun), caller.end_of(job)) == (2, None)


@pytest.mark.parametrize(("priority", "goes_first"), [(0, True), (-1, False)])
@pytest.mark.usefixtures("job")
def test_a_later_job_takes_turns_with_calls_by_priority(
    caller: Caller, priority: int, goes_first: bool
) -> None:
    other = caller.submit("main", priority)
    caller.talk()
    caller.runner.report()
    caller.talk()
    in_its_slot = [task.setup.job for task in caller.runner.begun if not task.is_extra]
    assert [one == other for one in in_its_slot] == [False, goes_first]


def test_idle_carriers_take_neither_slots_nor_places(caller: Caller) -> None:
    for _ in range(MAX_BEGUN_JOBS + 1):
        caller.submit()
    other = caller.submit("main")
    caller.talk()
    assert [task.setup.job for task in caller.runner.begun] == [other]


def test_the_queue_of_a_channel_is_bounded(caller: Caller, job: str) -> None:
    more = [batch(number, job) for number in range(3, host.MAX_BATCHES_PER_SLOT + 2)]
    assert kinds(caller.talk(*more)) == [c.Obstacle.UNABLE]


@pytest.mark.usefixtures("job")
def test_a_process_is_not_read_while_its_client_lags(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "MAX_BACKLOG_BYTES", 100)
    caller.runner.report(bytes(200), is_last=False)
    caller.swarm.run(1.0)
    was_throttled = caller.runner.is_throttled
    caller.talk()
    assert (was_throttled, caller.runner.is_throttled) == (True, False)


@pytest.mark.slow
def test_a_laptop_that_sleeps_loses_neither_answers_nor_running_calls(caller: Caller, job: str) -> None:
    caller.runner.report()
    caller.swarm.run(15)
    caller.asker.end.close()
    caller.swarm.run(105)
    caller.asker = Asker(caller.swarm)
    assert kinds(caller.talk(for_s=2)) == [c.BatchReport]
    assert (caller.runner.killed, caller.end_of(job)) == ([], None)
    assert not any("no progress" in line for line in caller.node.log)


@pytest.mark.slow
def test_batches_and_carrier_end_when_their_client_is_killed(caller: Caller, job: str) -> None:
    caller.asker.end.close()
    caller.swarm.run(presence.RECONNECT_S + 1)
    (running,) = caller.runner.begun
    assert running.attempt in caller.runner.killed
    caller.swarm.run(UNHELD_S)
    assert caller.end_of(job) is JobStatus.FAILED
    assert kinds(Caller(caller.swarm, "a").talk(batch(3, job))) == [c.Obstacle.NO_CARRIER]


def test_a_client_learns_that_its_channel_was_given_up(caller: Caller) -> None:
    caller.swarm.now += presence.MAX_SILENCE_S
    caller.swarm.run(1)
    caller.asker = Asker(caller.swarm)
    caller.talk()
    assert isinstance(caller.others[0], c.ChannelClosed)
    assert caller.channel.is_addressed_by(caller.others[0])


def test_cancelling_a_carrier_ends_its_batches(caller: Caller, job: str) -> None:
    Asker(caller.swarm).say(caller.node, CancelJob(number=1, job=job))
    assert kinds(caller.talk()) == [c.Obstacle.CANCELLED] * 2


def test_a_batch_of_an_unknown_job_is_declined(caller: Caller) -> None:
    assert kinds(caller.talk(batch(1, "f" * 32), for_s=carriers.PATIENCE_S + 2)) == [c.Obstacle.NO_CARRIER]


def test_a_draining_peer_finishes_what_runs_and_gives_back_the_rest(caller: Caller, job: str) -> None:
    caller.node.engine.drain(caller.swarm.now)
    assert caller.talk(batch(3, job), for_s=1) == [c.Slots(0), c.BatchEnded(2), c.BatchEnded(3)]
    caller.runner.report()
    assert kinds(caller.talk()) == [c.BatchReport]


@pytest.mark.slow
@pytest.mark.parametrize("peers", ["ab", "abc"])
def test_a_batch_outlasts_the_leader_and_a_finished_carrier_is_forgotten(
    swarm: MemorySwarm, peers: str
) -> None:
    swarm.start(*peers)
    job = Caller(swarm, "a").submit()
    swarm.run(2)
    leader = swarm.nodes["a"].engine.parts.table.heard[job].leader
    caller = Caller(swarm, peers.replace(leader, "")[0])
    caller.talk(c.HoldCarriers((job,)), batch(1, job))
    swarm.crash(leader)
    assert caller.talk(for_s=UNHELD_S + 10) == []
    caller.runner.report()
    assert kinds(caller.talk()) == [c.BatchReport]
    caller.talk(c.FinishCarrier(job), for_s=6)
    assert caller.end_of(job) is JobStatus.COMMITTED
    assert caller.node.engine.parts.table.is_gone(job)


def test_a_value_comes_from_another_peer_and_stays_while_it_is_used(swarm: MemorySwarm) -> None:
    swarm.start("a", "b")
    ring_puts.put(swarm, ".inputs/value", DATA, replicas=1)
    (lacking,) = {"a", "b"} - ring_puts.holders(swarm, 0)
    caller = Caller(swarm, lacking)
    caller.talk(batch(1, caller.submit(), VALUE), c.DropValues(("value",)), for_s=2)
    (task,) = caller.runner.begun
    assert task.batch is not None
    copy = Path(task.batch.side_files["value"])
    assert copy.read_bytes() == DATA
    caller.runner.report()
    caller.talk()
    assert not copy.exists()


def test_a_lost_value_can_be_sent_again(caller: Caller) -> None:
    job = caller.submit()
    assert kinds(caller.talk(batch(1, job, VALUE))) == [c.Obstacle.VALUE_LOST]
    ring_puts.put(caller.swarm, ".inputs/value", DATA, replicas=1)
    caller.talk(batch(2, job, VALUE))
    assert len(caller.runner.begun) == 1


def test_a_full_peer_declines_only_batches_with_values(
    caller: Caller, monkeypatch: pytest.MonkeyPatch
) -> None:
    job = caller.submit()
    monkeypatch.setattr(caller.node.engine.parts.store, "is_full", lambda *_: True)
    assert kinds(caller.talk(batch(1, job, VALUE), batch(2, job))) == [c.Obstacle.UNABLE]
    assert len(caller.runner.begun) == 1


def test_a_carrier_does_not_wait_for_a_place(caller: Caller, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.jobs.submitting.admission.MAX_BEGUN_JOBS", 0)
    caller.talk(batch(1, caller.submit()))
    assert len(caller.runner.begun) == 1


def test_a_message_that_raises_closes_its_channel_and_spares_the_peer(caller: Caller, job: str) -> None:
    too_long_for_int = "9" * 5_000
    value = SideInput(name="value", path=f"ring://{PATH.file}/1/{too_long_for_int}/value")
    caller.talk(batch(3, job, value))
    closing = caller.others[0]
    assert isinstance(closing, c.ChannelClosed)
    assert "see its log" in closing.reason
    Caller(caller.swarm, "a").talk(batch(1, job))
    assert len(caller.runner.begun) == 2
    caller.node.engine.parts.faults.count -= 1  # the fixture allows no other


def test_a_channel_without_workers_confirms_their_end_at_once(caller: Caller) -> None:
    assert caller.talk(c.EndWorkers()) == [c.WorkersEnded()]


@pytest.mark.parametrize("is_pool", [False, True])
@pytest.mark.usefixtures("job")
def test_other_work_starts_beside_a_long_call(caller: Caller, is_pool: bool) -> None:
    other = caller.submit() if is_pool else caller.submit("main")
    caller.talk(*([batch(3, other)] if is_pool else []), for_s=2)
    assert [(task.setup.job, task.is_extra) for task in caller.runner.begun[1:]] == [(other, True)]


def test_calls_that_get_no_slot_are_told_once_which_jobs_hold_them(caller: Caller) -> None:
    holders = tuple(caller.submit("main") for _ in range(3))
    caller.talk(for_s=2)
    assert caller.talk(batch(1, caller.submit()), for_s=6) == [c.Slots(1, ANY, holders)]
