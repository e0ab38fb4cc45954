"""The keeper by itself: what reports of finished attempts are worth."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.change_kinds import Lost, LostTask, MoveTargets
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import HeldGroup
from mapreduce.engines.protocol.record import Winner
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from mapreduce.engines.ring.replicas.placement import FULL, output_targets
from membership.bounds import NodeId
from membership.view import Status
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan, plan_with, step


def a_tracker(replicas: int) -> OutputTracker:
    """Of a job with one map task, whose output lies by partition at six peers; version 1 is told."""
    swarm = FakeSwarm(6)
    job_plan = plan(tasks=1, partitions=16, replicas=replicas)
    job = swarm.submit(job_plan)
    swarm.run_until(lambda: swarm.record().stage == 0)
    tracker = OutputTracker(StageGraph(job_plan), job, swarm.view, JobsConfig())
    tracker.follow(swarm.record())
    assert tracker.new_version(0) == 1
    assert len(tracker.target_lists(0).nodes) > 2
    return tracker


def test_a_report_of_which_a_part_may_lie_nowhere_does_not_count_until_a_new_version_is_satisfied() -> None:
    """Else its worker, told that all is well, would drop the only output that is whole."""
    tracker = a_tracker(replicas=1)
    nodes = tracker.target_lists(0).nodes
    tracker.forget(nodes[0])
    assert tracker.finished(0, 0, 1, nodes[1]) == ()
    assert not tracker.is_held(0, 0)
    version = tracker.new_version(0)
    assert set(tracker.finished(0, 0, version, nodes[1])) == set(nodes)
    assert tracker.is_held(0, 0)


@pytest.mark.parametrize("forgotten", [0, 1])
def test_a_report_counts_for_the_other_places_where_they_hold_everything(forgotten: int) -> None:
    tracker = a_tracker(replicas=2)
    nodes = tracker.target_lists(0).nodes
    tracker.forget(nodes[forgotten])
    assert set(tracker.finished(0, 0, 1, nodes[2])) == {*nodes} - {nodes[forgotten]}
    assert tracker.is_held(0, 0)


def of_three_tasks(*, is_map_only: bool = False) -> tuple[FakeSwarm, OutputTracker]:
    """A keeper of a job's first stage, of whose tasks none has its winner; version 1 is told."""
    swarm = FakeSwarm(4)
    job_plan = plan_with(plan(replicas=2), step("main", 3, partitions=2, map_only=is_map_only))
    job = swarm.submit(job_plan)
    swarm.run_until(lambda: swarm.record().stage == 0)
    tracker = OutputTracker(StageGraph(job_plan), job, swarm.view, JobsConfig())
    tracker.follow(swarm.record())
    tracker.new_version(0)
    return swarm, tracker


def commit(tracker: OutputTracker, *tasks: int) -> NodeId:
    """Tasks get their winners, which lie at all places; returns the first place of partition 0."""
    for task in tasks:
        assert tracker.finished(0, task, tracker.version, node(0))
        tracker.committed(0, task, 10 + task, is_empty=False)
    return tracker.target_lists(0).of(0)[0]


def test_a_partition_can_be_reduced_where_the_outputs_of_all_winners_lie() -> None:
    _, tracker = of_three_tasks()
    place = commit(tracker, 0)
    outsider = next(node(number) for number in range(4) if node(number) not in tracker.target_lists(0).of(0))
    assert tracker.can_reduce(0, 0, place)
    assert not tracker.can_reduce(0, 0, outsider)
    assert not tracker.can_reduce(1, 0, place)
    assert tracker.reducers(0, 0) == tracker.target_lists(0).of(0)
    tracker.committed(0, 1, 11, is_empty=True)  # there is nothing to hold
    assert tracker.can_reduce(0, 0, place)
    tracker.committed(0, 2, 12, is_empty=False)
    assert not tracker.can_reduce(0, 0, place)
    assert tracker.reducers(0, 0) == ()
    tracker.lost(0, [2])
    assert tracker.can_reduce(0, 0, place)


def test_of_what_a_peer_says_it_holds_only_outputs_of_winners_count() -> None:
    _, tracker = of_three_tasks()
    commit(tracker, 0, 1)
    for place in tracker.target_lists(0).nodes:
        tracker.forget(place)
    assert tracker.gone() == {(0, 0), (0, 1)}
    before = tracker.generation
    held = HeldGroup(stage=0, partitions=(), tasks=(0, 1, 3, 7), attempts=(10, 99, 3, 7))
    tracker.inventory(node(3), [HeldGroup(stage=5, partitions=(), tasks=(0,), attempts=(10,)), held])
    assert tracker.generation > before
    assert (tracker.is_held(0, 0), tracker.is_held(0, 1)) == (True, False)
    assert tracker.gone() == {(0, 1)}
    tracker.missing(node(3), 0, [0])
    assert tracker.gone() == {(0, 0), (0, 1)}
    tracker.lost(0, [0, 1])
    assert tracker.gone() == frozenset()
    tracker.inventory(node(3), [held])
    assert not tracker.is_held(0, 0)  # its winner was taken back


def test_what_is_given_up_is_taken_back_by_name() -> None:
    _, tracker = of_three_tasks()
    commit(tracker, 0, 1)
    lost = tracker.declare_lost([(0, 1), (0, 0)])
    assert lost == [Lost(stage=0, tasks=(LostTask(task=1, attempt=11), LostTask(task=0, attempt=10)))]


def test_a_peer_that_was_forgotten_is_in_doubt_until_there_is_a_new_version() -> None:
    _, tracker = of_three_tasks()
    place, other = tracker.target_lists(0).of(0)
    tracker.forget(place)
    assert (tracker.is_forgotten(place), tracker.is_forgotten(other)) == (True, False)
    tracker.new_version(0)
    assert not tracker.is_forgotten(place)


def test_reports_of_another_stage_or_of_a_version_long_ago_do_not_count() -> None:
    _, tracker = of_three_tasks()
    assert tracker.finished(1, 0, 1, node(0)) == tracker.finished(0, 0, 99, node(0)) == ()
    for _ in range(255):
        tracker.new_version(0)
    assert tracker.finished(0, 0, 1, node(0))
    tracker.new_version(0)
    assert tracker.finished(0, 0, 1, node(0)) == ()


def test_places_that_move_are_told_to_the_record_once() -> None:
    swarm, tracker = of_three_tasks()
    assert not tracker.on_view(swarm.view)
    assert tracker.take_moves() == []
    before, gone = tracker.target_lists(0), tracker.target_lists(0).of(0)[0]
    swarm.change(int(gone[1:]), status=Status.DEAD)
    generation = tracker.generation
    assert tracker.on_view(swarm.view)
    assert tracker.generation > generation
    moved = [
        (number, target_list)
        for number, target_list in enumerate(tracker.target_lists(0).lists)
        if target_list != before.lists[number]
    ]
    assert gone not in tracker.target_lists(0).nodes
    assert gone not in tracker.finished(0, 0, 1, node(0))
    assert tracker.take_moves() == [MoveTargets(stage=0, lists=tuple(moved))]
    assert tracker.take_moves() == []


def test_what_finishes_again_lies_where_the_last_report_says_and_old_reports_are_news() -> None:
    swarm, tracker = of_three_tasks()
    before = tracker.generation
    first, full = tracker.target_lists(0).of(0)
    tracker.finished(0, 0, 1, first)
    assert tracker.generation == before  # nobody is waiting for this yet
    swarm.change(int(full[1:]), meta=((FULL, ""),))
    tracker.on_view(swarm.view)
    tracker.new_version(0)
    assert full not in tracker.finished(0, 0, 2, first)
    tracker.committed(0, 0, 10, is_empty=False)
    assert full not in tracker.reducers(0, 0)
    before = tracker.generation
    tracker.finished(0, 1, 1, first)
    assert tracker.generation > before


def test_a_copy_that_is_missing_is_ordered_once_and_anew_when_its_place_begins_anew() -> None:
    swarm, tracker = of_three_tasks()
    place = commit(tracker, 0, 1)
    assert tracker.orders(swarm.now) == []
    tracker.missing(place, 0, [0])
    ((source, order),) = tracker.orders(swarm.now)
    assert (order.to, order.tasks, order.attempts) == (place, (0,), (10,))
    assert source in tracker.target_lists(0).nodes
    assert tracker.orders(swarm.now) == tracker.copies.unanswered(swarm.now) == []
    assert tracker.copies.unanswered(swarm.now + JobsConfig().retry_s) == [(source, order)]
    tracker.forget(place)
    again = tracker.orders(swarm.now)
    assert {(one.to, task) for _, one in again for task in one.tasks} == {(place, 0), (place, 1)}
    before = tracker.generation
    assert tracker.copied(99, "", swarm.now) == ""
    assert tracker.generation == before
    assert tracker.copied(again[0][1].number, "", swarm.now) != ""
    assert tracker.generation > before


def test_only_what_the_record_still_needs_is_kept() -> None:
    swarm, tracker = of_three_tasks()
    commit(tracker, 0, 1, 2)
    for place in tracker.target_lists(0).nodes:
        tracker.forget(place)
    assert len(tracker.gone()) == 3
    swarm.run_until(lambda: swarm.record().stage == 1)
    record = swarm.record()
    winner = Winner(attempt=1, worker=0)
    reduces = replace(record.stages[1], winners=(winner,) * 2)
    swarm.change(int(tracker.target_lists(0).of(0)[0][1:]), status=Status.DEAD)
    tracker.on_view(swarm.view)
    tracker.follow(replace(record, stages=(record.stages[0], reduces)))
    assert {stage for stage, _ in tracker.gone()} == {1}  # all partitions of the maps are reduced
    dropped = replace(record.stages[0], is_dropped=True, winners=())
    tracker.follow(replace(record, stages=(dropped, record.stages[1])))
    assert tracker.target_lists(0).lists == ()
    assert {move.stage for move in tracker.take_moves() if isinstance(move, MoveTargets)} <= {1}


def test_places_that_have_gone_before_a_leader_came_are_replaced_when_it_reads_the_record() -> None:
    swarm, tracker = of_three_tasks()
    gone = tracker.target_lists(0).of(0)[0]
    swarm.change(int(gone[1:]), status=Status.DEAD)
    later = OutputTracker(StageGraph(swarm.plans["0" * 32]), "0" * 32, swarm.view, JobsConfig())
    later.follow(swarm.record())
    assert gone not in later.target_lists(0).nodes
    assert later.copies_possible == 2


def test_who_holds_a_part_is_said_in_the_order_of_its_places() -> None:
    _, tracker = of_three_tasks(is_map_only=True)
    runner = next(node(number) for number in range(4) if node(number) not in tracker.target_lists(0).of(0))
    first, second = tracker.target_lists(0).of(0)
    assert tracker.finished(0, 0, 1, runner) == (runner, first)
    assert tracker.finished(0, 1, 1, second) == output_targets(tracker.target_lists(0).of(1), second, 2)
    tracker.committed(0, 0, 10, is_empty=False)
    held = HeldGroup(stage=0, partitions=(), tasks=(0,), attempts=(10,))
    tracker.inventory(second, [held])
    assert tracker.holders(0, 0) == (first, second, runner)
    assert tracker.holders(0, 2) == tracker.holders(7, 0) == ()
    assert not tracker.is_held(7, 0)
    assert output_targets((), runner, 2) == (runner,)


@pytest.mark.parametrize("is_map_only", [False, True])
def test_a_copy_is_made_if_its_holder_goes_between_a_tasks_end_and_its_commit(is_map_only: bool) -> None:
    swarm, tracker = of_three_tasks(is_map_only=is_map_only)
    staying, going = tracker.target_lists(0).of(0)
    assert tracker.finished(0, 0, tracker.version, staying)
    tracker.forget(going)
    swarm.change(int(going[1:]), status=Status.DEAD)
    tracker.on_view(swarm.view)
    assert tracker.orders(0.0) == []
    tracker.committed(0, 0, 10, is_empty=False)
    orders = tracker.orders(JobsConfig().retry_s)
    assert {order.tasks for _, order in orders} == {(0,)}
    for _, order in orders:
        tracker.copied(order.number, "", 2.0)
    assert not tracker.is_short(0)
