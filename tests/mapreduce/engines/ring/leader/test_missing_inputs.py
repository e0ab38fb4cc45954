"""A worker lacks a task's input: the task moves, uses up no attempt, and is not retried for ever."""

from __future__ import annotations

import pytest

from mapreduce.engines.protocol import messages as m
from mapreduce.engines.protocol.outcome import Failure
from mapreduce.engines.ring.leader.suitability import MAX_TRIES
from membership.bounds import NodeId
from tests.mapreduce.engines.ring.leader.test_stage_run import BALLOT, CONFIG, A, B, Table, granted


def fail(table: Table, worker: NodeId, kind: str, now: float = 0.0) -> Failure | None:
    """Grant task 0 to a worker, which fails with it."""
    table.run.pool.resume(now)
    assert granted(table.claim(worker, 0, seen=table.seat(worker).grants, now=now)) == {worker: [0]}
    (attempt,) = table.seat(worker).attempts
    failure = Failure(kind=kind, message="in.txt is missing")
    said = m.Failed(job=table.job, ballot=BALLOT, stage=0, task=0, attempt=attempt, failure=failure)
    return table.run.failed(table.seat(worker), said, now)


def test_a_worker_with_other_files_gets_no_more_tasks_and_costs_no_attempt() -> None:
    table = Table()
    assert fail(table, B, "InputNotHere") is None
    assert granted(table.claim(B, seen=1)) == {B: []}
    ((_, grant),) = table.claim(A, 0)
    assert isinstance(grant, m.Grant)
    assert [(item.task, item.number) for item in grant.items] == [(0, 1)]
    assert not table.run.pool.failures


def test_a_retry_does_not_wait_for_a_worker_that_lacks_the_files() -> None:
    table = Table()
    table.run.suitability.eligible.workers = frozenset((A, B))
    fail(table, B, "InputNotHere")
    fail(table, A, "UserCode")
    assert granted(table.claim(A, 0, seen=1)) == {A: [0]}


@pytest.mark.parametrize(
    ("kind", "final"), [("InputNotHere", "InputError"), ("InputGone", "EnvironmentFailed")]
)
def test_an_input_that_nobody_has_fails_the_job(kind: str, final: str) -> None:
    table = Table()
    table.run.suitability.eligible.workers = frozenset((A,))
    *early, last = [fail(table, A, kind, number * CONFIG.retry_s) for number in range(MAX_TRIES[kind])]
    assert not any(early)
    assert last is not None
    assert last.kind == final
    assert "in.txt is missing; " in last.message
