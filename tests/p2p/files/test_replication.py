"""Where blocks shall lie, and what each peer does about it."""

from __future__ import annotations

import random
from collections.abc import Iterable
from itertools import product
from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.claims import homes
from mapreduce.engines.ring.replicas.broken_disks import FAILING
from mapreduce.engines.ring.replicas.placement import DRAINING, FULL
from membership.bounds import NodeId
from membership.ring import Ring
from membership.view import Member, View
from p2p.blocks import RingPath, block_key, targets
from p2p.files.holdings import Holdings, state_of
from p2p.files.replication import Copy, Drop, Item, Peers, Wait, decide

FILE = "a" * 40


def ring_of(*names: str, zones: dict[str, str] | None = None) -> Ring:
    found = zones or {}
    return Ring.of(Member(NodeId(name), f"{name}:1", zone=found.get(name, "")) for name in names)


@pytest.mark.parametrize("replicas", [1, 2, 3, 5])
def test_each_block_has_its_places_and_they_are_distinct(replicas: int) -> None:
    target_lists = targets(FILE, 200, replicas, ring_of(*"abcd"))
    assert all(len(set(target_list)) == len(target_list) == min(replicas, 4) for target_list in target_lists)


def test_the_first_place_is_where_a_task_that_reads_the_block_goes() -> None:
    ring = ring_of(*"abcde")
    target_lists = targets(FILE, 100, 2, ring)
    assert [target_list[0] for target_list in target_lists] == homes(
        [block_key(FILE, block) for block in range(100)], ring
    )


def test_places_lie_in_distinct_zones_where_there_are_any() -> None:
    zones = {"a": "x", "b": "x", "c": "y", "d": "y"}
    target_lists = targets(FILE, 200, 2, ring_of(*"abcd", zones=zones))
    assert all({zones[node] for node in target_list} == {"x", "y"} for target_list in target_lists)


def test_nobody_on_the_ring_no_places() -> None:
    assert targets(FILE, 3, 2, Ring.of([])) == [(), (), ()]


def test_what_was_heard_of_a_peer_is_known_by_its_digest() -> None:
    holdings = Holdings()
    assert holdings.set(NodeId("b"), [(FILE, 5)], is_all=True)
    assert not holdings.set(NodeId("b"), [(FILE, 5)], is_all=False)
    assert holdings.state(NodeId("b")) == state_of({FILE: 5})
    assert holdings.set(NodeId("b"), [("c" * 40, 1)], is_all=False)
    assert holdings.set(NodeId("b"), [(FILE, 0)], is_all=False)
    assert holdings.state(NodeId("b")) == state_of({"c" * 40: 1})
    holdings.forget(NodeId("b"))
    assert holdings.state(NodeId("b")) == state_of({})


def test_a_path_of_the_ring_says_all_that_a_peer_needs() -> None:
    path = RingPath(file=FILE, block_bytes=10, size_bytes=35, name="a b/c.gz")
    assert RingPath.parse(str(path)) == path
    assert path.blocks(0, 10) == range(1)
    assert path.blocks(9, 21) == range(3)
    assert path.blocks(30, -1) == range(3, 4)
    for other in ("/a/b", "ring:x", "s3://x/y", f"ring://{FILE}/0/1/x", f"ring://{FILE[1:]}/1/1/x"):
        assert RingPath.parse(other) is None


def nodes(names: Iterable[str]) -> frozenset[NodeId]:
    return frozenset(map(NodeId, names))


def peers_of(names: str, awaited: str = "", unreported: str = "", zones: str = "", **marks: Any) -> Peers:
    """`zones` has a letter for each name, and `marks` gives peers one (key, value) of meta."""
    members = [
        Member(
            NodeId(name), f"{name}:1", zone=zones[at : at + 1], meta=(marks[name],) if name in marks else ()
        )
        for at, name in enumerate(names)
    ]
    return Peers.of(View.of(members), nodes(names) - nodes(unreported), nodes(awaited))


def verdict(holders: Iterable[str], peers: Peers, cramped: str = "", **more: Any) -> Any:
    item = Item(key="k", replicas=2, holders=nodes(holders), awaited=peers.awaited)
    return decide(replace(item, **more), peers, lambda node: node not in cramped)


LEAVES = (DRAINING, "1")


def test_a_copy_counts_outside_its_places_and_on_a_full_disk() -> None:
    assert verdict("ab", peers_of("abcd", a=(FULL, "1")), targets="cd") is None


def test_the_first_place_that_holds_an_item_sends_it_to_the_first_that_does_not() -> None:
    assert verdict("ab", peers_of("abcd"), targets="dbc", replicas=3) == Copy("b", ("d",), is_calm=True)


def test_nothing_is_sent_to_a_peer_before_its_report() -> None:
    assert verdict("a", peers_of("ab", unreported="b")) is Wait.FOR_PEERS


def test_an_item_waits_for_an_absent_holder_unless_a_job_reads_it() -> None:
    peers = peers_of("ab", awaited="c")
    assert verdict("a", peers) is Wait.FOR_PEERS
    assert verdict("a", peers, is_read=True) == Copy("a", ("b",), is_calm=False)
    assert verdict("a", peers, awaited=nodes("")) == Copy("a", ("b",), is_calm=True)


def test_a_leaving_peer_that_will_return_hands_over_only_last_copies() -> None:
    peers = peers_of("abc", awaited="a", a=LEAVES)
    assert verdict("ab", peers) is Wait.FOR_PEERS
    assert verdict("a", peers, targets="bc") == Copy("a", ("b",), is_calm=False)


def test_a_repair_leaves_room_for_jobs_but_a_handover_takes_it() -> None:
    assert verdict("a", peers_of("abc"), cramped="b", targets="ab").targets == ("c",)
    assert verdict("a", peers_of("abc"), cramped="bc") is Wait.FOR_ROOM
    assert verdict("ab", peers_of("abc", a=LEAVES), cramped="c") == Copy("b", ("c",), is_calm=False)


def test_a_zone_that_has_returned_gets_a_copy_and_keeps_it() -> None:
    peers = peers_of("abc", zones="xxy")
    assert verdict("ab", peers).targets == ("c",)
    assert verdict("abc", peers, recorded="ab") == Drop(("b",))


def test_a_peer_of_weight_zero_sheds_its_copies() -> None:
    members = [Member(NodeId(name), f"{name}:1", weight=int(name != "a")) for name in "abc"]
    peers = Peers.of(View.of(members), nodes("abc"), ())
    assert verdict("ab", peers).targets == ("c",)
    assert verdict("abc", peers) == Drop(("a",))


def test_full_peers_drop_their_surplus() -> None:
    peers = peers_of("abc", **dict.fromkeys("abc", (FULL, "1")))
    assert verdict("abc", peers, recorded="ca") == Drop(("b",))


@pytest.mark.parametrize("about", [{"a": LEAVES}, {"a": (FAILING, "I/O")}, {"unreported": "a"}])
def test_no_drop_relies_on_a_doubtful_holder(about: dict[str, Any]) -> None:
    assert verdict("abc", peers_of("abc", **about), recorded="ab") is None


def random_members(rng: random.Random) -> list[Member]:
    zones = rng.choice(([""], ["x", "y"], ["x", "x", "y", "z", ""]))
    return [
        Member(NodeId(name), f"{name}:1", zone=rng.choice(zones), weight=rng.choice((1, 1, 2)))
        for name in "abcdef"
    ]


@pytest.mark.parametrize("seed", range(10))
def test_peers_that_drop_at_once_by_different_views_leave_all_copies_and_zones(seed: int) -> None:
    rng = random.Random(seed)
    members = random_members(rng)
    marks = [(), (), (), ((FULL, "1"),), ((FAILING, "I/O"),), (LEAVES,)]
    views = [
        View.of(replace(one, meta=rng.choice(marks)) for one in rng.sample(members, rng.randint(3, 6)))
        for _ in range(12)
    ]
    beliefs = [Peers.of(view, nodes("abcdef"), ()) for view in [View.of(members), *views]]
    for key in range(30):
        holders = nodes(rng.sample("abcdef", rng.randint(3, 6)))
        replicas = rng.randint(1, 3)
        about = {"key": str(key), "replicas": replicas, "recorded": rng.sample("abcdef", rng.randint(0, 2))}
        verdicts = [verdict(holders, peers, cramped="abcdef", **about) for peers in beliefs]
        left = holders.difference(*(one.holders for one in verdicts if isinstance(one, Drop)))
        zone = beliefs[0].zone
        assert len(left) == replicas
        assert len(set(map(zone, left))) == min(replicas, len(set(map(zone, holders))))


@pytest.mark.parametrize("seed", range(10))
def test_one_round_of_copies_and_one_of_drops_bring_any_item_to_rest(seed: int) -> None:
    rng = random.Random(seed)
    peers = Peers.of(View.of(random_members(rng)), nodes("abcdef"), ())
    for key in range(30):
        holders = nodes(rng.sample("abcdef", rng.randint(1, 6)))
        replicas = rng.randint(1, 4)
        about: dict[str, Any] = {"key": str(key), "replicas": replicas}
        if isinstance(copy := verdict(holders, peers, **about), Copy):
            holders |= set(copy.targets)
        if isinstance(drop := verdict(holders, peers, **about), Drop):
            holders -= set(drop.holders)
        assert verdict(holders, peers, **about) is None
        assert len(holders) == replicas
        assert len(set(map(peers.zone, holders))) == min(replicas, len(set(map(peers.zone, peers.present))))


@pytest.mark.parametrize("recorded", ["", "c", "dc"])
def test_ranks_do_not_depend_on_a_peers_view(recorded: str) -> None:
    views = [peers_of("abcde"), peers_of("abc", awaited="d"), peers_of("abcd", d=LEAVES)]
    views += [peers_of("abcd", **{name: (FULL, "1")}) for name in "abcd"]
    for key in "klmnop":
        expected = verdict("abc", peers_of("abc"), key=key, recorded=recorded)
        assert isinstance(expected, Drop)
        for peers, target_list, cramped in product(views, ("ab", "bc", "ca"), "abc"):
            assert verdict("abc", peers, cramped, key=key, recorded=recorded, targets=target_list) == expected


def test_a_silent_peer_neither_counts_nor_gets_a_copy() -> None:
    view = View.of([Member(NodeId(name), f"{name}:1") for name in "abc"], silent=nodes("a"))
    peers = Peers.of(view, nodes("abc"), ())
    assert verdict("abc", peers, recorded="ab") is None
    assert verdict("b", peers, targets="ab").targets == ("c",)


def test_no_drop_relies_on_an_awaited_peer() -> None:
    peers = peers_of("abcd", awaited="a", unreported="a")
    assert verdict("abcd", peers, recorded="abc") == Drop(("d",))


def test_the_only_copy_goes_to_one_peer_even_without_room() -> None:
    peers = peers_of("abc", awaited="a", a=LEAVES)
    assert verdict("a", peers, cramped="bc", targets="bc").targets == ("b",)


def test_a_peer_of_weight_zero_drops_nothing_while_too_few_others_hold_the_item() -> None:
    members = [Member(NodeId(name), f"{name}:1", weight=int(name == "c")) for name in "abc"]
    assert verdict("abc", Peers.of(View.of(members), nodes("abc"), ())) is None
