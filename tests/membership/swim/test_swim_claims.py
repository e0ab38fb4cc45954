"""What the SWIM paper claims and we rely on, one test per claim, on real machines and a fake clock.

A. Das, I. Gupta, A. Motivala: "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership
Protocol", DSN 2002. Section numbers are the paper's.
"""

from __future__ import annotations

import statistics
from collections import Counter
from dataclasses import replace
from math import log

import pytest

from membership.bounds import NodeId
from membership.swim.config import LAN, LOCAL
from membership.swim.effects import MemberDied, MemberRefuted, MemberSuspected, Send
from membership.swim.messages import Ack, Gossip, Ping, PingRequest, Rumour
from membership.view import Status
from tests.membership.cluster import Cluster, node, record


def seconds_until_all_know(cluster: Cluster, number: int, within: float = 60.0) -> float:
    return cluster.run_until(lambda: cluster.status(number) == {Status.DEAD}, within)


def test_strong_completeness_every_crash_is_detected_by_every_other_member() -> None:
    """Section 2: every crashed member is eventually detected by all non-faulty members."""
    cluster = Cluster(10)
    cluster.run(3)
    for victim in (9, 4, 7):
        cluster.kill(victim)
    for victim in (9, 4, 7):
        seconds_until_all_know(cluster, victim)
    died = {event.member.id for _, _, event in cluster.announced(MemberDied)}
    assert died == {node(9), node(4), node(7)}


def test_accuracy_nobody_is_suspected_while_all_answer() -> None:
    cluster = Cluster(10)
    cluster.run(120)
    assert cluster.events == []


def test_time_bounded_completeness_each_member_is_probed_once_in_a_round_of_periods() -> None:
    """Section 4.3: in round-robin order two probes of one member are less than 2n - 1 periods apart."""
    cluster = Cluster(8)
    cluster.run(60)
    pings = [
        (at, message.target)
        for at, who, _, message in cluster.log
        if who == node(0) and isinstance(message, Ping)
    ]
    last_seen: dict[NodeId, float] = {}
    for at, target in pings:
        assert at - last_seen.get(target, at) <= (2 * 7 - 1) * LAN.probe_period_s + 0.1
        last_seen[target] = at
    assert len(last_seen) == 7


@pytest.mark.parametrize("count", [4, 8, 16, 32])
def test_expected_detection_time_does_not_grow_with_the_group(count: int) -> None:
    """Section 3.1: a crash is first probed after e/(e-1) periods on average, whatever the size."""
    first = []
    for seed in range(12):
        cluster = Cluster(count, seed=seed)
        cluster.run(4 + seed / 5)
        crash = cluster.now
        cluster.unplug(1)
        cluster.run_until(lambda: bool(cluster.announced(MemberSuspected)), 30)  # noqa: B023 - called at once
        first.append(cluster.announced(MemberSuspected)[0][0] - crash)
    # Until it is probed, plus the one period in which the probe fails.
    assert statistics.mean(first) < (1.58 + 1) * LAN.probe_period_s


@pytest.mark.parametrize("count", [4, 32])
def test_message_load_per_member_does_not_grow_with_the_group(count: int) -> None:
    """Section 3.1: in a quiet group, each member sends one ping and one ack a period."""
    cluster = Cluster(count, config=replace(LAN, sync_period_s=1e6))
    cluster.run(100)
    assert sum(cluster.sent.values()) / count / 100 == pytest.approx(2.0, abs=0.1)


def test_a_member_that_is_cut_off_from_the_prober_only_is_reached_through_others() -> None:
    """Section 3.1: indirect probes go around a lost link; no suspicion arises."""
    cluster = Cluster(5)
    a, b = record(0).address, record(1).address
    cluster.cut = lambda source, to: {source, to} == {a, b}
    cluster.run(60)
    assert cluster.sent["PingRequest"] > 0
    assert cluster.announced(MemberSuspected) == []


def test_k_others_are_asked_to_ping_after_the_timeout_and_not_before() -> None:
    cluster = Cluster(8)
    cluster.unplug(3)
    cluster.run(8)
    pings = {m.number: at for at, _, _, m in cluster.log if isinstance(m, Ping) and m.target == node(3)}
    asked = Counter((who, m.number) for _, who, _, m in cluster.log if isinstance(m, PingRequest))
    assert asked
    assert set(asked.values()) == {LAN.indirect_probes}
    for at, _, _, message in cluster.log:
        if isinstance(message, PingRequest):
            assert at - pings[message.number] >= LAN.probe_timeout_s - 1e-9


def test_a_suspect_that_objects_in_time_is_not_declared_dead() -> None:
    """Section 4.2: the suspicion sub-protocol."""
    cluster = Cluster(6)
    cluster.pause(2)
    cluster.run_until(lambda: bool(cluster.announced(MemberSuspected)), 20)
    cluster.resume(2)
    cluster.run(30)
    assert cluster.announced(MemberRefuted)
    assert cluster.announced(MemberDied) == []
    assert cluster.agreed()


def test_only_the_accused_itself_raises_its_incarnation() -> None:
    cluster = Cluster(6)
    cluster.pause(2)
    cluster.run_until(lambda: bool(cluster.announced(MemberSuspected)), 20)
    assert {swim.view.get(node(2)).incarnation for swim in cluster.alive()} == {1}
    cluster.resume(2)
    cluster.run(20)
    for swim in cluster.alive():
        incarnations = {member.id: member.incarnation for member in swim.view}
        assert incarnations.pop(node(2)) >= 2
        assert set(incarnations.values()) == {1}


@pytest.mark.parametrize("count", [8, 16, 32, 64])
def test_news_spread_in_a_logarithmic_number_of_gossip_periods(count: int) -> None:
    """Section 4.1: an epidemic reaches everybody in O(log n) periods."""
    slowest = 0.0
    for seed in range(5):
        cluster = Cluster(count, seed=seed)
        cluster.run(2)
        host = cluster.hosts[node(0)]
        cluster.perform(host, host.swim.update_self(cluster.now, slots=99))
        took = cluster.run_until(
            lambda: all(swim.get(node(0)).slots == 99 for swim in cluster.alive()),  # noqa: B023 - called at once
            within=10,
        )
        slowest = max(slowest, took)
    assert slowest <= log(count, 3) * LAN.gossip_period_s


def test_news_ride_on_pings_and_acks_when_nothing_else_is_sent() -> None:
    """Section 4.1: dissemination by piggy-backing, without messages of its own."""
    cluster = Cluster(4)
    cluster.run(1)
    host = cluster.hosts[node(0)]
    cluster.perform(host, host.swim.update_self(cluster.now, slots=99))
    ping = Ping(number=1, target=node(0), reply_to=record(1).address)
    (answer,) = host.swim.receive(ping, node(1), cluster.now)
    assert isinstance(answer, Send)
    assert isinstance(answer.message, Ack)
    assert [rumour.member.slots for rumour in answer.message.rumours] == [99]


def test_a_rumour_dies_out_so_that_a_quiet_group_gossips_nothing() -> None:
    cluster = Cluster(16)
    host = cluster.hosts[node(0)]
    cluster.perform(host, host.swim.update_self(cluster.now, slots=99))
    cluster.run(10)
    told = cluster.sent["Gossip"]
    assert 0 < told <= 16 * LAN.retransmit_mult * 2
    cluster.run(100)
    assert cluster.sent["Gossip"] == told


@pytest.mark.slow
@pytest.mark.guarantee
def test_the_death_of_a_member_is_known_to_all_within_two_seconds_on_one_machine() -> None:
    """The promise of the LOCAL profile where nothing but silence tells: median for up to 16 peers."""
    for count in (2, 3, 4, 8, 16):
        took = []
        for seed in range(9):
            cluster = Cluster(count, config=LOCAL, seed=seed)
            cluster.run(3 + seed / 7)
            cluster.unplug(count - 1)
            took.append(seconds_until_all_know(cluster, count - 1))
        assert statistics.median(took) <= 2.0


def test_accusations_of_a_stranger_are_remembered_and_passed_on() -> None:
    """Not in the paper, and lost in memberlist (issue 311): the accused must be able to object."""
    cluster = Cluster(2)
    swim = cluster[0]
    dead = record(9, incarnation=100, status=Status.DEAD)
    swim.receive(Gossip(rumours=(Rumour(member=dead),)), node(1), 0.1)
    assert swim.get(node(9)) is None
    told = [e.message for e in swim.tick(swim.next_deadline()) if isinstance(e, Send)]
    assert any(rumour.member == dead for message in told for rumour in getattr(message, "rumours", ()))
    swim.receive(Gossip(rumours=(Rumour(member=record(9, incarnation=2)),)), node(1), 0.3)
    assert swim.get(node(9)) is None


def test_a_dead_member_that_returns_with_too_low_an_incarnation_is_told_and_outbids_it() -> None:
    cluster = Cluster(4)
    cluster.run(2)
    cluster.kill(3)
    seconds_until_all_know(cluster, 3)
    lost_its_disk = record(3, incarnation=0, session=5)
    cluster.add(lost_its_disk, seeds=[record(0).address])
    cluster.run(3)
    assert cluster.agreed()
    assert cluster[0].get(node(3)).incarnation == 2
