"""Outputs of which a part is lost, and what it cost to push them."""

from __future__ import annotations

from msgspec.structs import replace

from mapreduce.engines.protocol.effects import Push, Send, TaskOutput
from mapreduce.engines.protocol.messages import AttemptResult, Finished, Grant, GrantItem
from tests.mapreduce.engines.ring.replicas.test_output_tracker import a_tracker
from tests.mapreduce.engines.ring.worker.test_worker import (
    JOB,
    LEADER,
    PLACE,
    PLAN,
    SUCCESSOR,
    a_worker,
    offer_of,
)


def test_an_output_is_not_held_while_one_of_its_partitions_lies_nowhere() -> None:
    tracker = a_tracker(replicas=1)
    nodes = tracker.target_lists(0).nodes
    assert set(tracker.finished(0, 0, 1, nodes[0])) == set(nodes)
    assert tracker.is_held(0, 0)
    tracker.forget(nodes[1])
    assert not tracker.is_held(0, 0)


def test_a_report_counts_the_bytes_that_went_to_all_places() -> None:
    worker = a_worker()
    worker.receive(offer_of(3, 2, PLACE, SUCCESSOR), LEADER, 1.0)
    worker.on_plan(JOB, replace(PLAN, replicas=2), 1.0)
    items = (GrantItem(task=0, attempt=7, number=1),)
    worker.receive(Grant(job=JOB, ballot=3, stage=0, number=1, items=items, lease_s=10.0), LEADER, 1.0)
    effects = worker.on_task_done(
        JOB, 7, TaskOutput(partitions=(0,), result=AttemptResult(size_bytes=10)), 1.1
    )
    pushes = [one for one in effects if isinstance(one, Push)]
    assert {push.to for push in pushes} == {PLACE, SUCCESSOR}
    for push in pushes:
        effects = worker.on_pushed(JOB, push.number, 1.2, sent_bytes=10)
    effects += worker.tick(1.5)
    reports = [one.message for one in effects if isinstance(one, Send) and isinstance(one.message, Finished)]
    assert {item.replica_bytes for report in reports for item in report.items} == {20}
