"""When a worker stops claiming tasks."""

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.ring.worker.claiming import Claiming
from mapreduce.engines.ring.worker.held import HeldAttempts


def has_room(*, pushing, runs, slots=1, in_next_stage=False):
    attempts = HeldAttempts()
    attempts.pushing = pushing
    claiming = Claiming(attempts, slots, JobsConfig())
    claiming.took(0.5, runs)
    if in_next_stage:
        claiming.begin_stage()
    return claiming.room > 0


def test_outputs_with_many_runs_hold_back_claims_until_they_are_acknowledged():
    assert has_room(pushing=20, runs=16)
    assert not has_room(pushing=20, runs=5_000)
    assert has_room(pushing=2, runs=5_000)


def test_each_slot_may_have_an_output_under_way_however_many_runs_it_has():
    assert has_room(pushing=32, runs=16_384, slots=32)


def test_the_next_stage_is_not_held_back():
    assert has_room(pushing=20, runs=5_000, in_next_stage=True)


def test_a_worker_whose_own_tasks_were_taken_asks_for_any_at_once_and_then_waits():
    config = JobsConfig()
    claiming = Claiming(HeldAttempts(), 1, config)
    claiming.own([3])
    for named, pause_s in [((3,), config.report_window_s), ((), config.retry_s)]:
        assert claiming.claim(0.0).tasks == named
        claiming.granted(is_empty=True)
        claiming.may_use(1, 0.0)
        assert claiming.due_at == pause_s


def claiming_with(*, queued, task_s):
    attempts = HeldAttempts()
    attempts.running, attempts.queued = 4, queued
    claiming = Claiming(attempts, 4, JobsConfig())
    claiming.granted(is_empty=False, backlog=1_000)
    if task_s is not None:
        claiming.took(task_s)
    return claiming


def test_a_worker_with_a_long_queue_claims_for_several_tasks_together():
    claiming = claiming_with(queued=20, task_s=0.25)
    claiming.may_use(0, 0.0)
    assert claiming.due_at == claiming.slack_s == 0.125


def test_nothing_waits_longer_if_the_queue_is_short_or_its_time_unknown():
    assert claiming_with(queued=4, task_s=60.0).slack_s == 0
    assert claiming_with(queued=20, task_s=None).slack_s == 0
    assert claiming_with(queued=20, task_s=60.0).slack_s < JobsConfig().beat_s / 2


def test_quick_map_outputs_gather_unless_that_would_stop_the_slots():
    claiming = claiming_with(queued=8, task_s=0.04)
    assert claiming.gathering_s == JobsConfig().gather_window_s
    claiming.took(0.04, runs=4_096)  # eight may be pending
    assert round(claiming.gathering_s, 9) == 0.02
    assert claiming_with(queued=8, task_s=60.0).gathering_s == 0
    assert claiming_with(queued=8, task_s=None).gathering_s == 0
