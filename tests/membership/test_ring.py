"""The ring's claims: balance, minimal movement, distinct owners and zones, and that it is a value."""

from __future__ import annotations

import math
import statistics
import subprocess
import sys
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from membership.bounds import NodeId
from membership.errors import EmptyRing
from membership.ring import Ring
from membership.ring_loads import assign
from membership.ring_types import RingPeer, key_position, peer_positions
from membership.view import Member

KEYS = [f"key-{number}" for number in range(200)]

zones = st.sampled_from(["", "", "east", "west", "north"])
weights = st.sampled_from([0.25, 0.5, 1.0, 1.0, 2.0])
names = st.text("abcdefgh-0123456789é", min_size=1, max_size=6).map(NodeId)
peer_lists = st.lists(
    st.builds(RingPeer, names, weights, zones), min_size=1, max_size=9, unique_by=lambda peer: peer.id
)
zoneless_lists = st.lists(
    st.builds(RingPeer, names, weights), min_size=1, max_size=9, unique_by=lambda peer: peer.id
)


def plain_ring(count: int, cluster: str = "") -> Ring:
    return Ring.of(RingPeer(NodeId(f"{cluster}peer-{number}")) for number in range(count))


def without(ring: Ring, leaver: NodeId) -> Ring:
    return Ring.of(peer for peer in ring.peers if peer.id != leaver)


def first_owners(ring: Ring) -> dict[str, NodeId]:
    return {key: ring.owners(key, 1)[0] for key in KEYS}


# -- balance ---------------------------------------------------------------------------------------------


def test_ten_peers_with_64_points_stay_within_1_35_of_the_mean_load() -> None:
    """The reference ring peer-0 … peer-9, by its arcs and by 20,000 numbered keys."""
    ring = plain_ring(10)
    loads = Counter(ring.owners(f"task/{number}", 1)[0] for number in range(20_000))
    assert max(loads.values()) / 2_000 <= 1.35
    assert max(ring.share(peer.id) for peer in ring.peers) * 10 <= 1.35


@pytest.mark.slow
def test_nineteen_of_twenty_rings_of_ten_peers_stay_within_1_35_of_the_mean_share() -> None:
    """64 points leave a spread of 1/8 of the mean, so no bound holds for every set of names: 300 rings,
    exactly."""
    worst = []
    for cluster in range(300):
        ring = plain_ring(10, f"cluster-{cluster}/")
        worst.append(10 * max(ring.share(peer.id) for peer in ring.peers))
    worst.sort()
    assert worst[int(0.95 * len(worst))] <= 1.35
    assert statistics.median(worst) <= 1.25
    assert worst[-1] <= 1.7


def test_shares_follow_weights() -> None:
    peers = [RingPeer(NodeId(f"light-{number}"), 1.0) for number in range(20)]
    ring = Ring.of([*peers, RingPeer(NodeId("heavy"), 16.0)])
    assert ring.share(NodeId("heavy")) == pytest.approx(16 / 36, rel=0.1)


@given(peer_lists)
def test_shares_and_arcs_cover_the_circle_once(peers: list[RingPeer]) -> None:
    ring = Ring.of(peers)
    assert sum(length for peer in peers for _, length in ring.arcs(peer.id)) == 2**64


# -- a ring is a value -----------------------------------------------------------------------------------


@given(st.data(), peer_lists)
def test_the_order_of_insertion_leaves_no_mark(data: st.DataObject, peers: list[RingPeer]) -> None:
    shuffled = data.draw(st.permutations(peers))
    assert list(Ring.of(peers).points()) == list(Ring.of(shuffled).points())


def test_peers_on_the_same_point_are_ordered_by_id_whoever_came_first(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """2**64 is wide, but two peers that disagree about a tie would disagree for ever."""
    import membership.ring as ring_module

    monkeypatch.setattr(ring_module, "peer_positions", lambda peer: [5, 9])
    a, b, c = (RingPeer(NodeId(name)) for name in "abc")
    expected = [(5, "a"), (5, "b"), (5, "c"), (9, "a"), (9, "b"), (9, "c")]
    assert list(Ring.of([b, c, a]).points()) == expected
    assert list(Ring.of([c, a, b]).points()) == expected


def test_more_weight_adds_points_and_moves_none() -> None:
    light = peer_positions(RingPeer(NodeId("a"), 0.7))
    heavy = peer_positions(RingPeer(NodeId("a"), 3.0))
    assert len(light) == round(64 * 0.7)
    assert heavy[: len(light)] == light


def test_a_member_of_weight_zero_owns_nothing() -> None:
    idle, busy = Member(NodeId("idle"), "host:1", weight=0), Member(NodeId("busy"), "host:2", zone="east")
    assert Ring.of([idle, busy]).peers == (RingPeer(NodeId("busy"), 1, "east"),)


@pytest.mark.slow
def test_owners_do_not_depend_on_the_hash_seed() -> None:
    program = (
        "from membership.ring import Ring, RingPeer\n"
        "from membership.ring_loads import assign\n"
        "ring = Ring.of(RingPeer(f'peer-{n}', 1 + n % 3, 'ab'[n % 2]) for n in range(20))\n"
        "keys = [f'key-{n}' for n in range(200)]\n"
        "print([ring.owners(key, 3) for key in keys],\n"
        "      sorted(assign(ring, keys, 2).items()))\n"
    )
    outputs = set()
    for seed in ("0", "1", "4711"):
        done = subprocess.run(
            [sys.executable, "-c", program],
            env={"PYTHONHASHSEED": seed, "PYTHONPATH": ":".join(filter(None, sys.path)) or "."},
            capture_output=True,
            text=True,
            check=True,
        )
        outputs.add(done.stdout)
    assert len(outputs) == 1


# -- movement --------------------------------------------------------------------------------------------


@pytest.mark.slow
@given(peer_lists, st.data())
def test_a_leave_moves_only_the_leavers_keys(peers: list[RingPeer], data: st.DataObject) -> None:
    leaver = data.draw(st.sampled_from(peers))
    before = first_owners(Ring.of(peers))
    ring_after = without(Ring.of(peers), leaver.id)
    if len(ring_after) == 0:
        return
    after = first_owners(ring_after)
    assert {before[key] for key in KEYS if before[key] != after[key]} <= {leaver.id}
    assert leaver.id not in after.values()


@pytest.mark.slow
@given(peer_lists, names)
def test_a_join_moves_keys_to_the_joiner_only(peers: list[RingPeer], name: NodeId) -> None:
    ring = Ring.of(peers)
    if name in ring:
        return
    before, after = first_owners(ring), first_owners(Ring.of([*peers, RingPeer(name)]))
    assert {after[key] for key in KEYS if before[key] != after[key]} <= {name}


@pytest.mark.slow
@given(zoneless_lists, st.data())
def test_without_zones_a_lost_owner_is_replaced_by_the_next_and_the_others_stay(
    peers: list[RingPeer], data: st.DataObject
) -> None:
    """What fail-over rests on: the peer that takes over is the one that held the spare already."""
    leaver = data.draw(st.sampled_from(peers))
    ring = Ring.of(peers)
    after = without(ring, leaver.id)
    for key in KEYS[:50]:
        survivors = [owner for owner in ring.owners(key, 3) if owner != leaver.id]
        assert list(after.owners(key, 3))[: len(survivors)] == survivors if after else True


# -- owners and zones ------------------------------------------------------------------------------------


@given(peer_lists, st.integers(1, 12))
def test_owners_are_distinct_and_as_many_as_the_ring_can_give(peers: list[RingPeer], n: int) -> None:
    ring = Ring.of(peers)
    for key in KEYS[:30]:
        owners = ring.owners(key, n)
        assert len(set(owners)) == len(owners) == min(n, len(peers))


@given(peer_lists, st.integers(1, 9))
@pytest.mark.slow
def test_zones_are_used_as_evenly_as_their_sizes_allow_and_repeats_are_named(
    peers: list[RingPeer], n: int
) -> None:
    zone_of = {peer.id: peer.zone or f"own:{peer.id}" for peer in peers}
    sizes = Counter(zone_of.values())
    ring = Ring.of(peers)
    for key in KEYS[:30]:
        owners = ring.owners(key, n)
        used = Counter(zone_of[owner] for owner in owners)
        most = max(used.values())
        for zone, size in sizes.items():
            assert used[zone] >= min(size, most - 1), (
                "a zone is used again while another still has a fresh peer"
            )
        repeated = ", ".join(sorted(zone for zone, count in used.items() if count > 1))
        named = [line for line in ring.explain(key, n) if line.startswith("too few zones")]
        assert named == [f"too few zones for {n} owners: {repeated} used more than once"] * bool(repeated)


@pytest.mark.slow
@given(peer_lists)
def test_fewer_owners_are_the_beginning_of_more_owners(peers: list[RingPeer]) -> None:
    ring = Ring.of(peers)
    for key in KEYS[:20]:
        most = ring.owners(key, len(peers))
        for n in range(1, len(peers)):
            assert ring.owners(key, n) == most[:n]


def test_owners_without_zones_follow_the_points_clockwise() -> None:
    ring = plain_ring(5)
    points = list(ring.points())
    for key in KEYS[:40]:
        at = key_position(key)
        clockwise = [peer for position, peer in points if position >= at] + [peer for _, peer in points]
        assert list(ring.owners(key, 5)) == list(dict.fromkeys(clockwise))


def test_explain_names_the_position_every_owner_and_why_a_peer_was_skipped() -> None:
    ring = Ring.of(
        RingPeer(NodeId(name), 1.0, zone) for name, zone in [("a", "z1"), ("b", "z1"), ("c", "z2")]
    )
    key = next(
        key
        for key in KEYS
        if set(ring.owners(key, 2)) == {"a", "c"} and "skipped" in str(ring.explain(key, 2))
    )
    lines = ring.explain(key, 2)
    assert f"{key_position(key):#018x}" in lines[0]
    assert "a in zone z1: owner 1" in lines[1]
    assert "b in zone z1: skipped" in lines[2]
    assert "c in zone z2: owner 2" in lines[3]
    three = ring.explain(key, 4)
    assert "too few zones for 4 owners: z1 used more than once" in three
    assert three[-1] == "4 owners were asked for, the ring has only 3"
    assert "no peer owns it" in Ring().explain(key)[-1]


# -- bad input -------------------------------------------------------------------------------------------


@pytest.mark.parametrize("weight", [0.0, -1.0, float("nan"), float("inf"), 1001.0])
def test_a_weight_outside_its_bounds_is_refused_by_name(weight: float) -> None:
    with pytest.raises(ValueError, match="weight of peer a is"):
        RingPeer(NodeId("a"), weight)


def test_impossible_requests_are_refused() -> None:
    ring = plain_ring(2)
    with pytest.raises(ValueError, match="0 owners were asked for"):
        ring.owners("key", 0)
    with pytest.raises(ValueError, match="given twice"):
        Ring.of([RingPeer(NodeId("a")), RingPeer(NodeId("a"), 2.0)])
    with pytest.raises(EmptyRing):
        Ring().owner_at(0)
    with pytest.raises(EmptyRing):
        Ring().owners("key", 2)


# -- bounded loads ---------------------------------------------------------------------------------------


@settings(max_examples=60)
@given(peer_lists, st.integers(0, 200))
def test_no_peer_is_assigned_more_than_its_bounded_load(peers: list[RingPeer], count: int) -> None:
    owners = assign(Ring.of(peers), KEYS[:count])
    assert sorted(owners) == sorted(KEYS[:count])
    loads = Counter(first for (first,) in owners.values())
    for peer in peers:
        assert loads[peer.id] < count * peer.points / sum(one.points for one in peers) + 1


def test_with_bounded_loads_ten_peers_get_equally_many() -> None:
    for cluster in range(30):
        loads = Counter(assign(plain_ring(10, f"cluster-{cluster}/"), KEYS).values())
        assert max(loads.values()) == len(KEYS) / 10


@pytest.mark.slow
@given(peer_lists, st.randoms(use_true_random=False))
def test_an_assignment_does_not_depend_on_the_order_of_the_keys(peers: list[RingPeer], random) -> None:  # type: ignore[no-untyped-def]
    keys = KEYS[:100]
    shuffled = random.sample(keys, len(keys))
    assert assign(Ring.of(peers), shuffled + keys[:3]) == assign(Ring.of(reversed(peers)), keys)


def test_bounded_loads_move_few_keys_beyond_the_leavers_own() -> None:
    extra = 0
    for cluster in range(10):
        ring = plain_ring(10, f"cluster-{cluster}/")
        leaver = NodeId(f"cluster-{cluster}/peer-3")
        before, after = assign(ring, KEYS), assign(without(ring, leaver), KEYS)
        extra += sum(before[key][0] != after[key][0] and before[key][0] != leaver for key in KEYS)
    assert extra / (10 * len(KEYS)) < 0.1


@pytest.mark.parametrize(("keys", "most"), [(4, 1), (7, 2), (8, 2), (9, 3), (16, 4)])
def test_first_and_second_owners_together_are_spread_evenly(keys: int, most: int) -> None:
    for cluster in range(30):
        owners = assign(plain_ring(8, f"cluster-{cluster}/"), KEYS[:keys], 2)
        assert max(Counter(node for row in owners.values() for node in row).values()) <= most


@pytest.mark.parametrize("keys", [8, 9, 12, 17])
def test_no_peer_gets_a_further_key_while_another_lacks_its_share(keys: int) -> None:
    for cluster in range(30):
        rows = assign(plain_ring(8, f"cluster-{cluster}/"), KEYS[:keys], 2).values()
        for loads in (Counter(first for first, _ in rows), Counter(node for row in rows for node in row)):
            assert len(loads) == 8
            assert max(loads.values()) - min(loads.values()) <= 1


def test_spare_owners_are_distinct_in_other_zones_and_bounded() -> None:
    ring = Ring.of(RingPeer(NodeId(f"peer-{n}"), 1.0, f"zone-{n % 3}") for n in range(9))
    by_rank: list[Counter[NodeId]] = [Counter(), Counter(), Counter()]
    for owners in assign(ring, KEYS, 3).values():
        assert len(set(owners)) == 3
        assert len({ring.peer(owner).zone for owner in owners}) == 3
        for rank, owner in enumerate(owners):
            by_rank[rank][owner] += 1
    cap = math.ceil(1.25 * len(KEYS) / 9)
    assert max(by_rank[0].values()) <= cap
    assert max(by_rank[1].values()) <= cap


@pytest.mark.parametrize("count", [0, 2])
def test_fewer_peers_than_replicas_give_fewer_owners(count: int) -> None:
    assert [len(owners) for owners in assign(plain_ring(count), ["a", "b"], 3).values()] == [count, count]
