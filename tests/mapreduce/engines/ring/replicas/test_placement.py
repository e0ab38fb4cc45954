"""Where outputs go: target lists while peers come, go and fill up."""

from __future__ import annotations

from typing import Any

from mapreduce.engines.ring.replicas.broken_disks import FAILING
from mapreduce.engines.ring.replicas.placement import (
    DRAINING,
    FULL,
    TargetLists,
    can_hold,
    can_work,
    draw_target_lists,
    failing_disks,
    output_targets,
    repair_target_lists,
)
from membership.bounds import NodeId
from membership.ring import Ring
from membership.ring_loads import assign
from membership.ring_types import RingPeer
from membership.view import Member, Status, View

NODES = tuple(NodeId(name) for name in "abcde")


def ring_of(*nodes: NodeId) -> Ring:
    return Ring.of([RingPeer(node, 1.0) for node in nodes]) if nodes else Ring()


def test_while_nobody_takes_copies_lists_are_empty_and_are_filled_by_who_comes() -> None:
    target_lists = draw_target_lists("job", 0, 3, 2, ring_of())
    assert target_lists == TargetLists(((), (), ()))
    mended = repair_target_lists("job", 0, target_lists, 2, ring_of(*NODES[:1]), frozenset(NODES[:1]))
    assert mended == TargetLists(((NODES[0],),) * 3)


def test_a_list_has_as_many_places_as_there_are_copies_or_peers() -> None:
    for peers, replicas in ((5, 3), (2, 3), (5, 1)):
        for target_list in draw_target_lists("job", 0, 8, replicas, ring_of(*NODES[:peers])).lists:
            assert len(set(target_list)) == len(target_list) == min(peers, replicas)


def test_a_place_that_is_gone_is_replaced_and_the_others_stay_where_they_are() -> None:
    target_lists = draw_target_lists("job", 0, 8, 2, ring_of(*NODES))
    gone, staying = NODES[0], NODES[1:]
    mended = repair_target_lists("job", 0, target_lists, 2, ring_of(*staying), frozenset(staying))
    for before, after in zip(target_lists.lists, mended.lists, strict=True):
        assert (before != after) == (gone in before)
        assert len(set(after)) == 2
        assert [node for node in before if node != gone] == [node for node in after if node in before]


def test_a_full_peer_stays_the_place_where_there_is_no_other() -> None:
    target_lists = TargetLists(((NODES[0],),))
    assert repair_target_lists("job", 0, target_lists, 1, ring_of(), frozenset(NODES[:1])) == target_lists
    mended = repair_target_lists("job", 0, target_lists, 1, ring_of(NODES[1]), frozenset(NODES[:2]))
    assert mended.lists == ((NODES[1],),)


def test_a_part_lies_in_its_list_and_first_where_it_was_computed() -> None:
    a, b, c, d, _ = NODES
    assert output_targets((), d, 3) == (d,)
    assert output_targets((a, b, c), b, 3) == (b, a, c)
    assert output_targets((a, b, c), d, 3) == (a, b, c)


def test_a_peer_that_keeps_its_part_replaces_the_place_in_its_own_zone() -> None:
    a, b, c, d, e = NODES
    zones = ((a, d), (b,), (c,), (e,))
    assert output_targets((a, b), d, 2, zones) == (d, b)
    assert output_targets((b, a, c), d, 3, zones) == (d, b, c)
    assert output_targets((a, b), e, 2, zones) == (e, a)


def test_a_stage_with_more_items_than_lists_uses_them_in_turn() -> None:
    a, b, c, _, _ = NODES
    target_lists = TargetLists(((a, b), (b, c)))
    assert [target_lists.of(item) for item in range(3)] == [(a, b), (b, c), (a, b)]
    assert target_lists.nodes == (a, b, c)


def test_only_a_peer_that_says_so_has_a_failing_disk() -> None:
    metas = ((), ((FAILING, "no space"),), (("zone", "z1"),))
    nodes = zip(NODES, metas, strict=False)
    view = View.of(Member(node, f"127.0.0.1:{1 + n}", meta=meta) for n, (node, meta) in enumerate(nodes))
    assert len(list(failing_disks(view))) == 1


def test_who_takes_tasks_and_who_takes_copies() -> None:
    def takes(**about: Any) -> tuple[bool, bool]:
        member = Member(NODES[0], "127.0.0.1:1", **about)
        return can_work(member), can_hold(member)

    assert takes() == takes(status=Status.SUSPECT) == takes(meta=(("zone", "z1"),)) == (True, True)
    assert takes(weight=0.0) == takes(meta=((FULL, ""),)) == takes(meta=((FAILING, ""),)) == (True, False)
    assert takes(meta=((DRAINING, ""),)) == takes(status=Status.DEAD) == (False, False)


def test_lists_follow_from_the_jobs_id_its_step_and_their_number() -> None:
    ring = ring_of(*NODES)
    keys = [f"job/5/{number}" for number in range(2)]
    drawn = draw_target_lists("job", 5, 2, 2, ring)
    owners = assign(ring, keys, 2)
    assert drawn.lists == tuple(tuple(owners[key]) for key in keys)
    mended = repair_target_lists("job", 5, TargetLists(((), ())), 2, ring, frozenset(NODES))
    assert mended.lists == tuple(tuple(ring.owners(key, 2)) for key in keys)


def test_where_nobody_takes_copies_a_place_that_is_gone_is_none() -> None:
    target_lists = TargetLists(((NODES[0], NODES[1]),))
    mended = repair_target_lists("job", 0, target_lists, 2, ring_of(), frozenset(NODES[:1]))
    assert mended.lists == ((NODES[0],),)


def test_a_replacement_avoids_the_zones_of_the_survivors() -> None:
    ring = Ring.of([RingPeer(node, 1.0, zone) for node, zone in zip(NODES, "xxyyz", strict=True)])
    mended = repair_target_lists("job", 0, TargetLists(((NODES[0],),) * 32), 3, ring, frozenset(NODES))
    assert all({ring.peer(node).zone for node in target_list} == set("xyz") for target_list in mended.lists)
