"""The speeds of links decide the shares of partitions, blocks and tasks."""

from __future__ import annotations

from collections import Counter

import pytest

from mapreduce.engines.protocol.outcome import StageKind
from mapreduce.engines.ring.replicas.closed_ports import SLOW
from mapreduce.engines.ring.replicas.link_shares import LINK, Link, is_dispensable, shares_of
from mapreduce.engines.ring.replicas.placement import (
    avoided_links,
    blocks_ring,
    draw_target_lists,
    holders_ring,
)
from membership.view import Member, View
from tests.mapreduce.fake_swarm import FakeSwarm, changed, node, output_of, plan

MB = 1_000_000


def member(number: int, speed: int, survey: int = 1, key: str = LINK, zone: str = "") -> Member:
    meta = ((key, Link(speed * MB, survey).note),)
    return Member(node(number), f"h{number}:1", zone=zone, meta=meta)


def view_of(*speeds: int) -> View:
    return View.of(member(number, speed) for number, speed in enumerate(speeds))


@pytest.mark.parametrize("speeds", [(10, 12, 8, 13), (10, 10, 100), (10, 0, 10), (1, 100), ()])
def test_noise_one_outlier_and_unknown_speeds_leave_shares_equal(speeds: tuple[int, ...]) -> None:
    assert shares_of(view_of(*speeds)) == {}


def test_the_first_to_notice_that_all_links_are_slower_keeps_its_share() -> None:
    assert shares_of(View.of([member(0, 100), member(1, 100), member(2, 5, survey=2)])) == {}


@pytest.mark.parametrize(
    ("speeds", "is_spared"),
    [((10, 100, 100), True), ((1, 10, 10), True), ((5, 10, 10), False), ((*[1] * 8, 10, 10), False)],
)
def test_a_link_is_spared_if_such_links_add_little(speeds: tuple[int, ...], is_spared: bool) -> None:
    assert is_dispensable(node(0), view_of(*speeds)) is is_spared


@pytest.mark.parametrize("replicas", [1, 2, 3])
@pytest.mark.parametrize(("partitions", "owned"), [(6, [2, 2, 2, 0]), (33, [10, 10, 10, 3])])
def test_a_slower_link_gets_only_the_partitions_that_it_finishes_in_time(
    partitions: int, owned: list[int], replicas: int
) -> None:
    view = view_of(10, 10, 10, 3)
    target_lists = draw_target_lists(
        "job", 0, partitions, replicas, holders_ring(view), shares_of(view)
    ).lists
    assert [
        sum(target_list[0] == node(number) for target_list in target_lists) for number in range(4)
    ] == owned
    assert all(len(set(target_list)) == replicas for target_list in target_lists)


def test_a_slow_peer_gets_copies_if_a_copy_or_a_zone_needs_it() -> None:
    fast = [member(0, 10, zone="home"), member(1, 10, zone="home")]
    beside = View.of([*fast, member(2, 1, key=SLOW, zone="home")])
    assert avoided_links(beside, 2) == [node(2)]
    assert avoided_links(beside, 3) == []
    assert avoided_links(View.of([*fast, member(2, 1, key=SLOW, zone="away")]), 2) == []


def test_new_blocks_follow_links() -> None:
    members = [*view_of(10, 10, 5), member(3, 1, key=SLOW)]
    assert [peer.weight for peer in blocks_ring(View.of(members), 2).peers] == [1, 1, 0.5]


def swarm_with_outputs(size_bytes: int, task_s: float) -> FakeSwarm:
    swarm = FakeSwarm(3)
    swarm.task_s = task_s
    swarm.outcome = lambda order, _: changed(output_of(order), size_bytes=size_bytes)
    for peer in swarm.peers.values():
        peer.worker.on_link_speed(MB)
    return swarm


@pytest.mark.parametrize(("size_bytes", "tasks"), [(10, range(11, 14)), (10 * MB, range(5))])
def test_a_slow_link_s_machine_gets_the_work_that_is_all_computing(size_bytes: int, tasks: range) -> None:
    swarm = swarm_with_outputs(size_bytes, task_s=0.5)
    swarm.change(1, meta=((SLOW, "1"),))
    swarm.submit(plan(tasks=36))
    swarm.commit()
    assert Counter(name for _, name in swarm.runs(StageKind.MAP))[node(1)] in tasks


@pytest.mark.parametrize(("size_bytes", "tasks"), [(10, range(60, 61)), (3 * MB, range(6, 13))])
def test_workers_claim_no_more_than_their_links_will_soon_send(size_bytes: int, tasks: range) -> None:
    swarm = swarm_with_outputs(size_bytes, task_s=0.05)
    swarm.push_s = lambda _push, _sender: 2.0
    swarm.submit(plan(tasks=60))
    swarm.run_for(1.5)
    assert len(swarm.runs(StageKind.MAP)) in tasks
    swarm.push_s = lambda _push, _sender: 0.01
    swarm.commit()
