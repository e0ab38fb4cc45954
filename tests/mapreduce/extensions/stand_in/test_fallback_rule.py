"""When a pool that has met a difference may go on with its standard workers."""

from __future__ import annotations

from dataclasses import replace

import pytest

from mapreduce.extensions.calls.direct.standing import Standing, StateChanges
from mapreduce.extensions.calls.repeated_calls import Shown
from mapreduce.extensions.stand_in.fallback_rule import PoolFacts, obstacle
from mapreduce.system.difference_rule import Difference

MISS = Difference("calls need 'labels', which m1 lacks")
POOL = PoolFacts()
FINISHED = Standing(has_finished_calls=True)


def test_a_pool_comes_home_although_finished_calls_have_changed_files_and_their_workers_state() -> None:
    standing = replace(FINISHED, has_changed_files=True, finished_calls_changed_state=True)
    assert not obstacle([MISS], POOL, standing)


@pytest.mark.parametrize("has_finished_calls", [False, True])
@pytest.mark.parametrize(
    ("pool", "standing", "named"),
    [
        (PoolFacts(has_workers=False), Standing(), "have ended"),
        (PoolFacts(edited_module="steps.py"), Standing(), "steps.py"),
        (PoolFacts(initializer_changed_objects=True), Standing(), "initializer"),
        (POOL, Standing(lost_calls_changed_objects=True), "shared queue or value"),
        (POOL, Standing(doubtful_path="out/a.png"), "out/a.png"),
    ],
)
def test_what_cannot_be_undone_keeps_a_pool_from_coming_home(
    pool: PoolFacts, standing: Standing, named: str, has_finished_calls: bool
) -> None:
    assert named in obstacle([MISS], pool, replace(standing, has_finished_calls=has_finished_calls))


@pytest.mark.parametrize(
    ("met", "pool", "standing"),
    [
        (MISS._replace(outlasts_fallback=True), POOL, Standing()),
        (MISS, POOL, Standing(workers_have_work=True, lost_calls_changed_state=True)),
        (MISS, PoolFacts(has_one_worker=True), Standing(finished_calls_changed_state=True)),
        (MISS, PoolFacts(tells_workers_apart=True), Standing(has_changed_files=True)),
        (MISS, PoolFacts(tells_workers_apart=True), Standing(workers_have_work=True)),
        (
            MISS,
            PoolFacts(tells_workers_apart=True),
            Standing(workers_have_work=True, workers_are_as_new=True),
        ),
        (
            MISS,
            PoolFacts(tells_workers_apart=True, initializer_wrote_files=True),
            Standing(has_changed_files=True, workers_are_as_new=True),
        ),
        (MISS, PoolFacts(initializers_file="log.txt"), Standing()),
    ],
)
def test_what_new_workers_would_lack_or_destroy_counts_only_after_a_call_has_finished(
    met: Difference, pool: PoolFacts, standing: Standing
) -> None:
    assert not obstacle([met], pool, standing)
    assert obstacle([met], pool, replace(standing, has_finished_calls=True))


@pytest.mark.parametrize(
    ("pool", "standing"),
    [
        (POOL, replace(FINISHED, workers_have_work=True, finished_calls_changed_state=True)),
        (POOL, replace(FINISHED, lost_calls_changed_state=True)),
        (PoolFacts(has_one_worker=True), replace(FINISHED, lost_calls_changed_state=True)),
        (PoolFacts(tells_workers_apart=True), FINISHED),
        (
            PoolFacts(tells_workers_apart=True),
            replace(FINISHED, has_changed_files=True, workers_are_as_new=True),
        ),
    ],
)
def test_half_of_a_reason_is_none(pool: PoolFacts, standing: Standing) -> None:
    assert not obstacle([MISS], pool, standing)


@pytest.mark.parametrize("has_changed_state", [False, True])
def test_finished_calls_may_have_changed_the_state_until_their_batch_says_no(has_changed_state: bool) -> None:
    changes = StateChanges()
    changes.end_batch(1, has_changed_state=True)  # the trial call's
    assert not changes.by_finished_calls
    changes.finish_calls(2)
    assert changes.by_finished_calls
    changes.end_batch(2, has_changed_state=has_changed_state)
    assert changes.by_finished_calls == has_changed_state


def test_shown_output_is_recognised_at_the_start_of_a_repetition() -> None:
    shown = Shown().extended(b"reading a\n").extended(b"rate 5\n")
    assert shown.begins(b"reading a\nrate 5\ndone\n")
    assert not shown.begins(b"reading a\nrate 6\ndone\n")
    assert not shown.begins(b"reading a\n")
