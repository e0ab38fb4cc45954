"""A mapper's own copy counts, and each run still has its copies and zones, before and after a loss."""

from __future__ import annotations

from itertools import combinations, permutations

import pytest

from mapreduce.bitmaps import bits_of
from mapreduce.engines.protocol.effects import Push
from mapreduce.engines.protocol.outcome import Failure, FailureKind, StageKind
from mapreduce.engines.ring.replicas.placement import DRAINING, FULL, TargetList, TargetLists, Zone
from mapreduce.engines.ring.replicas.run_targets import lacking_runs, run_duties, with_ample_room
from membership.bounds import NodeId
from tests.mapreduce.fake_swarm import FakeSwarm, node, output_of, plan

NODES = A, B, C, D, E = tuple(map(node, range(5)))
ZONINGS = [[(one,) for one in NODES], [NODES], [(A, B), (C, D, E)], [(A, B), (C, D), (E,)]]
TARGET_LISTS = [target_list for replicas in (1, 2, 3) for target_list in permutations(NODES, replicas)]
MAPS, PARTITIONS = 10, 5


def is_as_safe(holders: set[NodeId], target_list: TargetList, zones: list[Zone]) -> bool:
    used, least = (sum(not set(nodes).isdisjoint(zone) for zone in zones) for nodes in (holders, target_list))
    return target_list[0] in holders and len(holders) >= len(target_list) and used >= least


@pytest.mark.parametrize("zones", ZONINGS)
def test_a_fresh_run_has_the_copies_and_zones_of_its_list_and_needs_no_repair(zones: list[Zone]) -> None:
    for target_list in TARGET_LISTS:
        for mapper in NODES:
            places = set(run_duties(TargetLists((target_list,)), 1, mapper, zones))
            assert len(places) == len(target_list)
            assert is_as_safe(places, target_list, zones)
            assert not any(lacking_runs(target_list, 1, dict.fromkeys(places, 1), zones).values())


@pytest.mark.parametrize("zones", ZONINGS)
def test_repair_restores_copies_and_zones_whichever_peers_hold_a_run(zones: list[Zone]) -> None:
    leaver = node(9)
    tasks = [{leaver, *some} for count in range(4) for some in combinations(NODES, count)]
    held = {one: bits_of(t for t, some in enumerate(tasks) if one in some) for one in (leaver, *NODES)}
    for target_list in TARGET_LISTS:
        lacking = lacking_runs(target_list, held[leaver], held, zones)
        for task, holders in enumerate(tasks):
            copies = {one for one in target_list if lacking[one] >> task & 1}
            assert is_as_safe(holders - {leaver} | copies, target_list, zones)
            assert bool(copies) != is_as_safe(holders - {leaver}, target_list, zones)


def test_a_mapper_that_accepts_no_copies_sends_to_the_whole_list() -> None:
    assert run_duties(TargetLists(((A, B),)), 2, C, [(A,), (B,)]) == {A: (0, 1), B: (0, 1)}


def mapped(*, replicas: int = 2, reduce_s: float = 8.0, free_bytes: int = 1 << 40) -> FakeSwarm:
    """Five peers whose job has committed its maps."""
    swarm = FakeSwarm(5)
    for number in range(5):
        swarm.peers[node(number)].worker.on_free_bytes(free_bytes)
    swarm.duration = lambda order, _: reduce_s if order.setup.kind is StageKind.REDUCE else 0.05
    swarm.submit(plan(MAPS, PARTITIONS, replicas=replicas))
    swarm.run_until(lambda: swarm.done() == MAPS)
    return swarm


def sent_runs(swarm: FakeSwarm) -> int:
    groups = [one.group for name, one in swarm.effects if isinstance(one, Push) and one.to != name]
    return sum(len(group.tasks) * len(group.partitions) for group in groups)


def assert_ends_without_mapping_again(swarm: FakeSwarm) -> None:
    assert swarm.commit().counters == {"maps": MAPS, "parts": PARTITIONS}
    assert len(swarm.runs(StageKind.MAP)) == MAPS


@pytest.mark.parametrize("replicas", [2, 3])
def test_a_run_crosses_once_for_each_further_copy_and_a_new_leader_adds_none(replicas: int) -> None:
    swarm = mapped(replicas=replicas, reduce_s=2.0)
    swarm.lead("0" * 32, 1)
    swarm.commit()
    assert sent_runs(swarm) == (replicas - 1) * MAPS * PARTITIONS


def test_on_small_disks_the_next_owner_reduces_without_another_copy() -> None:
    swarm = mapped(reduce_s=1.0, free_bytes=1)
    swarm.push_s = lambda push, _sender: 1e6 if push.is_repair else 0.01
    swarm.kill(1, disk=False)
    assert_ends_without_mapping_again(swarm)


@pytest.mark.parametrize("lost", list(combinations(range(1, 5), 2)))
def test_three_copies_outlive_any_two_peers(lost: tuple[int, int]) -> None:
    swarm = mapped(replicas=3, reduce_s=0.5)
    for number in lost:
        swarm.kill(number, disk=False)
    assert_ends_without_mapping_again(swarm)


def test_two_copies_outlive_one_leader_after_another() -> None:
    swarm = mapped()
    for number in range(3):
        swarm.kill(number, disk=False)
        swarm.lead("0" * 32, number + 1)
        swarm.run_for(1.5)
    assert_ends_without_mapping_again(swarm)


@pytest.mark.parametrize("flag", [DRAINING, FULL])
def test_the_copies_of_a_mapper_that_drains_or_fills_up_are_replaced(flag: str) -> None:
    swarm = mapped(reduce_s=2.0)
    swarm.change(1, meta=((flag, "1"),))
    swarm.run_for(0.5)
    swarm.kill(1, disk=False)
    swarm.kill(2, disk=False)
    assert_ends_without_mapping_again(swarm)


def test_a_reduce_task_that_fails_on_its_only_holder_is_tried_on_another_peer() -> None:
    swarm = mapped(reduce_s=0.01)
    failure = Failure(kind=FailureKind.ENVIRONMENT_FAILED, message="it has no memory")
    swarm.outcome = lambda order, name: failure if name == B else output_of(order)
    swarm.push_s = lambda _push, _sender: 1.0
    assert swarm.commit().totals.failed_attempts == 1


@pytest.mark.parametrize("zones", [[(A,), (C,)], [(B,), (C,)]])
def test_a_list_with_a_peer_that_is_short_of_room_gets_all_runs(zones: list[Zone]) -> None:
    assert run_duties(TargetLists(((A, B),)), 1, C, zones) == {A: (0,), B: (0,)}
    assert lacking_runs((A, B), 0b11, {A: 0b01, C: 0b11}, zones) == {A: 0b10, B: 0b11}


@pytest.mark.parametrize(("peer", "share_bytes"), [(A, 200), (B, 100), (D, 100)])
def test_a_peer_needs_room_for_three_times_its_lists_and_at_least_one(peer: NodeId, share_bytes: int) -> None:
    target_lists = TargetLists(((A, B), (C, A)))
    zones = ((peer,), (E,))
    assert with_ample_room(zones, target_lists, 200, {peer: 3 * share_bytes}) == zones
    assert with_ample_room(zones, target_lists, 200, {peer: 3 * share_bytes - 1}) == ((E,),)
