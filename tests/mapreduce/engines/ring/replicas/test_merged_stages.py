"""One task reduces all partitions of a light shuffle; see `interfaces.datasets.rules.join_partitions`."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import HeldGroup
from mapreduce.engines.protocol.stages import StageGraph
from mapreduce.engines.ring.replicas.output_tracker import OutputTracker
from mapreduce.plan import BYTES_PER_PARTITION, weight_counter
from tests.mapreduce.fake_swarm import FakeSwarm, changed, node, output_of, plan, plan_with, step

PLAN = plan_with(plan(), step("main", 2, partitions=8, may_merge=True))


def reducing(weight_bytes: int = 1) -> tuple[FakeSwarm, list[e.RunTask]]:
    """Return a ring that has begun to reduce a large shuffle whose two map tasks weigh so much each."""
    swarm = FakeSwarm(6)
    counters = {weight_counter("main"): weight_bytes}
    swarm.outcome = lambda order, _: changed(output_of(order), size_bytes=1 << 22, counters=counters)
    swarm.submit(PLAN)

    def orders() -> list[e.RunTask]:
        return [one for peer in swarm.peers.values() for one in peer.running.values() if one.reads]

    swarm.run_until(lambda: bool(orders()))
    return swarm, orders()


def tracker_of(swarm: FakeSwarm) -> OutputTracker:
    tracker = OutputTracker(StageGraph(PLAN), "0" * 32, swarm.view, JobsConfig())
    tracker.follow(swarm.record())
    return tracker


@pytest.mark.parametrize(("more", "tasks", "read"), [(0, 1, 8), (1, 8, 1)])
def test_the_sum_of_the_weights_decides_how_many_partitions_a_task_reads(
    more: int, tasks: int, read: int
) -> None:
    swarm, orders = reducing(BYTES_PER_PARTITION // 2 + more)
    assert (swarm.record().stages[1].tasks, len(orders[0].partitions)) == (tasks, read)
    assert orders[0].setup.partitions == tasks


def test_an_opened_stage_keeps_its_number_of_tasks_whatever_is_counted_later() -> None:
    record = replace(reducing()[0].record(), counters={weight_counter("main"): 1 << 40})
    graph = StageGraph(PLAN)
    assert graph.task_count(record, graph[1]) == 1


def test_only_a_peer_with_all_partitions_can_reduce() -> None:
    swarm, (order,) = reducing()
    tracker = tracker_of(swarm)
    for partitions, is_able in (((0, 1, 2, 3, 4, 5, 6), False), ((7,), True)):
        held = HeldGroup(stage=0, partitions=partitions, tasks=(0, 1), attempts=order.reads)
        tracker.inventory(node(0), [held])
        assert tracker.can_reduce(0, 0, node(0)) == is_able


def test_a_guest_gets_all_partitions_and_none_may_be_freed() -> None:
    tracker = tracker_of(reducing()[0])
    tracker.set_guests(0, {0: node(5)})
    runs = tracker._kept[0]
    assert runs.guests == dict.fromkeys(range(8), node(5))
    assert not runs.may_be_freed


def test_all_partitions_are_copied_to_the_targets_of_the_first() -> None:
    runs = tracker_of(reducing()[0])._kept[0]
    assert len({runs.target_lists.of(partition) for partition in range(8)}) > 1
    assert all(runs.lacking_runs(partition) == runs.lacking_runs(0) for partition in range(8))
