"""A reduce task moves to an idle worker if that is quicker than waiting, and only then."""

from __future__ import annotations

from collections import Counter
from math import inf
from unittest.mock import MagicMock, Mock, patch

import pytest

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.effects import CancelPush, Push, RunTask, TaskOutput
from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.ring.leader.reducers import Reducers
from mapreduce.engines.ring.replicas.placement import FULL
from mapreduce.reports.traces.journal import MEASURES
from mapreduce.reports.traces.live import Live
from membership.bounds import NodeId
from tests.mapreduce.fake_swarm import PUSH_S, FakeSwarm, changed, node, output_of, plan

MB = 1_000_000
MAPS = 4


def add_peer(swarm: FakeSwarm, slots: int) -> NodeId:
    number = len(swarm.peers)
    swarm.slots = slots
    swarm.join(number)
    swarm.peers[node(number)].worker.on_link_speed(10 * MB)
    return node(number)


def shuffling(
    *slots: int,
    partitions: int,
    task_s: float,
    part_bytes: int = 1_000,
    replicas: int = 2,
) -> FakeSwarm:
    """Peers with these slots and links of 10 MB/s, whose job is about to map."""

    def outcome(order: RunTask, _name: NodeId) -> TaskOutput:
        is_map = order.setup.kind is StageKind.MAP
        return changed(output_of(order), size_bytes=part_bytes * partitions // MAPS if is_map else part_bytes)

    swarm = FakeSwarm(0)
    for count in slots:
        add_peer(swarm, count)
    swarm.outcome = outcome
    swarm.duration = lambda order, _: task_s if order.setup.kind is StageKind.REDUCE else 0.01
    swarm.submit(plan(MAPS, partitions, replicas=replicas))
    swarm.run_until(lambda: swarm.record().stage == 0)
    return swarm


def reducers(swarm: FakeSwarm) -> Counter[NodeId]:
    return Counter(name for _, name in swarm.runs(StageKind.REDUCE))


def copies(swarm: FakeSwarm) -> list[Push]:
    return [one for _, one in swarm.effects if isinstance(one, Push) and one.is_repair]


def report(swarm: FakeSwarm, name: NodeId, live: Live) -> None:
    for job, attempt in swarm.peers[name].running:
        swarm.peers[name].worker.on_task_progress(job, attempt, live.packed(), b"")


def test_small_machines_do_not_delay_slow_reducers() -> None:
    swarm = shuffling(16, 1, 1, 1, partitions=64, task_s=2.5)
    record = swarm.commit(limit_s=1.1 * 64 * 2.5 / 16)
    assert (record.counters["parts"], reducers(swarm).total()) == (64, 64)


def test_a_peer_that_joins_during_the_stage_reduces_and_keeps_its_parts() -> None:
    swarm = shuffling(1, 1, partitions=16, task_s=2.0)
    swarm.run_for(1.0)
    joiner = add_peer(swarm, 6)
    swarm.commit(limit_s=5.0)
    for task, name in swarm.runs(StageKind.REDUCE):
        assert len(swarm.holders(1, task)) == 2
        assert name in swarm.holders(1, task)
    assert reducers(swarm)[joiner] >= 10


def test_equal_links_send_equally_many_large_parts_whatever_the_slots() -> None:
    swarm = shuffling(8, 2, 1, 1, partitions=16, task_s=0.2, part_bytes=10 * MB)
    swarm.push_s = lambda push, sender: PUSH_S if push.to == sender else 1.0
    swarm.commit()
    assert set(reducers(swarm).values()) == {4}
    assert not copies(swarm)


@pytest.mark.slow
def test_an_idle_guest_does_not_make_the_leader_search_all_tasks_again_and_again() -> None:
    swarm = shuffling(1, 1, partitions=1_000, task_s=0.3)
    swarm.run_for(0.2)
    add_peer(swarm, 2)
    swarm.run_for(1.5)  # until it has sent its inventory
    with patch.object(Reducers, "holds", autospec=True, side_effect=Reducers.holds) as holds:
        swarm.run_for(1.0)
    assert 0 < holds.call_count < 1_000


def test_a_copy_that_never_arrives_delays_no_task() -> None:
    swarm = shuffling(1, 1, partitions=8, task_s=1.0)
    swarm.run_for(0.5)
    swarm.blocked.add(add_peer(swarm, 4))
    swarm.commit(limit_s=4.0)
    assert copies(swarm)


def test_copies_for_a_stand_in_stop_when_the_silent_place_returns() -> None:
    swarm = shuffling(2, 2, 2, 2, partitions=8, task_s=100.0)
    swarm.run_for(0.5)
    swarm.push_s = lambda _push, _sender: 10.0
    swarm.silence(3)
    swarm.run_for(1.0)
    swarm.silence()
    swarm.run_for(0.1)
    assert sum(isinstance(one, CancelPush) for _, one in swarm.effects) == len(copies(swarm)) > 0


def test_repairs_do_not_wait_for_the_copies_of_guests() -> None:
    swarm = shuffling(1, 1, 1, partitions=24, task_s=100.0, part_bytes=2 * MB)
    swarm.run_for(0.5)
    guest = add_peer(swarm, 16)
    swarm.blocked.add(guest)
    swarm.run_until(lambda: len(copies(swarm)) == swarm.config.copies_in_flight)
    swarm.change(2, meta=((FULL, "1"),))
    swarm.run_for(0.01)
    assert len(copies(swarm)) > swarm.config.copies_in_flight


def test_a_full_peer_is_not_invited() -> None:
    swarm = shuffling(1, 1, partitions=8, task_s=1.0)
    swarm.run_for(0.5)
    add_peer(swarm, 4)
    swarm.change(2, meta=((FULL, "1"),))
    swarm.commit()
    assert not copies(swarm)


@pytest.mark.parametrize(("free_bytes", "is_invited"), [(2 * MB, False), (30 * MB, True)])
def test_a_guest_needs_room_for_the_rest_of_the_stage(free_bytes: int, is_invited: bool) -> None:
    swarm = shuffling(1, 1, partitions=8, task_s=1.0, part_bytes=MB)
    swarm.run_for(0.5)
    swarm.peers[add_peer(swarm, 4)].worker.on_free_bytes(free_bytes)
    swarm.commit()
    assert bool(copies(swarm)) == is_invited


def test_the_tasks_of_a_guest_that_dies_run_elsewhere() -> None:
    swarm = shuffling(1, 1, partitions=8, task_s=2.0)
    swarm.run_for(0.5)
    guest = add_peer(swarm, 4)
    swarm.run_until(lambda: bool(swarm.peers[guest].running))
    swarm.kill(2)
    assert swarm.commit().counters == {"maps": MAPS, "parts": 8}


@pytest.mark.parametrize(("reports", "limit_s"), [(False, 17.0), (True, 12.5)])
def test_a_slow_reducer_gets_a_backup_on_a_peer_without_its_partition(reports: bool, limit_s: float) -> None:
    swarm = shuffling(1, 1, 1, partitions=3, task_s=6.0, replicas=1)
    usual = swarm.duration
    swarm.duration = lambda order, name: usual(order, name) * (4 if name == node(2) else 1)
    for half_seconds in range(1, 15):
        swarm.run_for(0.5)
        if reports:
            report(swarm, node(2), Live(running_s=half_seconds / 2, share_done=half_seconds / 48))
    assert swarm.commit(limit_s=limit_s - 7.0).totals.speculated == 1


def test_a_copy_that_outlasts_its_timeout_still_counts() -> None:
    swarm = shuffling(1, 1, partitions=8, task_s=100.0)
    swarm.run_for(0.5)
    swarm.push_s = lambda _push, _sender: 1.2 * swarm.config.copy_timeout_s
    guest = add_peer(swarm, 1)
    swarm.run_until(lambda: bool(swarm.peers[guest].running), limit_s=40.0)


def test_no_holder_sends_a_slow_copy_twice() -> None:
    swarm = shuffling(1, 1, 1, partitions=3, task_s=200.0)
    swarm.run_for(0.5)
    swarm.push_s = lambda _push, _sender: 3 * swarm.config.copy_timeout_s
    swarm.kill(2)
    swarm.run_for(2.0)
    begun = len(copies(swarm))
    swarm.run_for(swarm.config.copy_timeout_s + 2.0)
    assert len(copies(swarm)) == begun > 0


@pytest.mark.parametrize(("advances", "backups"), [(True, 0), (False, 1)])
def test_beside_tasks_without_records_only_one_that_hangs_gets_a_backup(advances: bool, backups: int) -> None:
    nothing_read = MEASURES.pack(0, 0, 0, 0, 0, 0, 0, 0, 0)
    swarm = FakeSwarm(3)
    swarm.duration = lambda order, _: 15.0 if (order.setup.stage, order.task) == (0, 0) else 0.01
    swarm.outcome = lambda order, _: changed(output_of(order), measures=nothing_read if order.task else b"")
    swarm.submit(plan(tasks=6))
    for second in range(15):
        swarm.run_for(1.0)
        for name in swarm.peers:
            report(swarm, name, Live(advances=second if advances else 0))
    assert swarm.commit().totals.speculated == backups


@pytest.mark.parametrize(("has_retried", "advances", "backups"), [(False, 1, 1), (True, 1, 0), (True, 0, 1)])
def test_an_attempt_that_has_retried_a_call_gets_a_backup_only_if_it_hangs(
    has_retried: bool, advances: int, backups: int
) -> None:
    swarm = FakeSwarm(3)
    swarm.duration = lambda order, _: 15.0 if (order.setup.stage, order.task) == (0, 0) else 2.0
    swarm.submit(plan(tasks=6))
    for second in range(15):
        swarm.run_for(1.0)
        for name in swarm.peers:
            report(swarm, name, Live(advances=second * advances, has_retried=has_retried))
    assert swarm.commit().totals.speculated == backups


@pytest.mark.parametrize(
    ("part_bytes", "needed_bytes"),
    [(None, 400 + 2 * 400), (0, 300), (500, 300 + 2 * 1_500)],
    ids=["no task has finished", "parts are empty", "parts are larger than partitions"],
)
def test_a_guest_needs_room_for_the_output_too(part_bytes: int | None, needed_bytes: int) -> None:
    guest = Mock(node=node(0), idle=1, link_bytes_per_s=MB)
    tracker = Mock(partition_bytes=lambda _: 100, can_reduce=lambda *_: False)
    peers = MagicMock(get=lambda _: None)
    stage = Reducers(0, Mock(count=4), peers, tracker, lambda *_: True, JobsConfig())
    if part_bytes is not None:
        with patch(f"{Reducers.__module__}.bytes_read", return_value=100):
            stage.finished(node(1), Mock(size_bytes=part_bytes), 0.0)
    tracker.free_bytes = {guest.node: needed_bytes - 1}
    assert stage.backup_fetch_s(guest, 1) == inf
    tracker.free_bytes = {guest.node: needed_bytes + 1}
    assert stage.backup_fetch_s(guest, 1) < inf
