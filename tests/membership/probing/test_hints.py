"""A process that was killed is known dead soon, and a living one is not: what connections tell of both."""

from __future__ import annotations

import random
import statistics

import pytest

from membership.bounds import NodeId
from membership.probing.hints import Hints
from membership.probing.roster import Roster
from membership.swim.config import LAN, LOCAL, SwimConfig
from membership.swim.effects import Knock, MemberDied, MemberSuspected, Send
from membership.swim.history import Cause
from membership.swim.messages import Ack, Nack, Ping, PingRequest
from membership.view import Status
from tests.membership.cluster import Cluster, node, record


def address(number: int) -> str:
    return record(number).address


def between(*pairs: tuple[int, int]) -> frozenset[frozenset[str]]:
    return frozenset(frozenset((address(a), address(b))) for a, b in pairs)


# -- who is dead is known dead -------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.guarantee
@pytest.mark.parametrize(("config", "promise_s"), [(LOCAL, 0.6), (LAN, 2.0)], ids=["local", "lan"])
@pytest.mark.parametrize("count", [2, 3, 4, 8, 16])
def test_a_killed_process_is_known_dead_to_all_soon(count: int, config: SwimConfig, promise_s: float) -> None:
    took = []
    for seed in range(9):
        cluster = Cluster(count, config=config, seed=seed)
        cluster.run(3 + seed / 7)
        cluster.kill(count - 1)
        took.append(cluster.run_until(lambda: cluster.status(count - 1) == {Status.DEAD}, 60))  # noqa: B023
    assert statistics.median(took) <= promise_s


def test_three_killed_at_one_instant_are_found_one_after_another_without_waiting_for_periods() -> None:
    cluster = Cluster(8, config=LAN)
    cluster.run(20)
    for victim in (1, 4, 6):
        cluster.kill(victim)
    cluster.run_until(lambda: all(cluster.status(n) == {Status.DEAD} for n in (1, 4, 6)), within=4.0)
    assert {event.member.id for _, _, event in cluster.announced(MemberDied)} == {node(1), node(4), node(6)}


def test_without_any_hint_a_refused_knock_still_accuses_before_the_period_ends() -> None:
    """Nobody was connected with the dead one lately: it is found by its turn."""
    cluster = Cluster(5, config=LAN)
    cluster.run(10)
    for host in cluster.hosts.values():
        host.heard.clear()
    cluster.kill(4)
    cluster.run_until(lambda: bool(cluster.announced(MemberSuspected)), 10)
    at, who, _ = cluster.announced(MemberSuspected)[0]
    pinged = max(
        t for t, by, _, m in cluster.log if by == who and isinstance(m, Ping) and m.target == node(4)
    )
    assert at - pinged < LAN.probe_period_s
    assert cluster.hosts[who].swim.why(node(4))[0].cause is Cause.REFUSED


def test_where_two_are_alone_the_refusal_needs_no_witness() -> None:
    cluster = Cluster(2, config=LAN)
    cluster.run(3)
    cluster.kill(1)
    cluster.run_until(lambda: cluster.status(1) == {Status.DEAD}, LAN.refused_suspicion_s(2) + 0.1)
    assert cluster[0].health == 0


# -- who is alive is not -------------------------------------------------------------------------------


def test_a_living_member_whose_connection_ended_is_asked_at_once_and_not_accused() -> None:
    cluster = Cluster(5)
    cluster.run(3.3)
    host, asked_at = cluster.hosts[node(0)], cluster.now
    cluster.perform(host, host.swim.hung_up(node(3), cluster.now))
    (ping,) = [m for at, who, _, m in cluster.log if at == asked_at and who == node(0)]
    assert isinstance(ping, Ping)
    assert ping.target == node(3)
    cluster.run(60)
    assert cluster.events == []


def test_while_the_hinted_are_alive_one_hint_is_followed_a_period_and_the_rotation_goes_on() -> None:
    cluster = Cluster(8)
    cluster.run(3)
    host, begin = cluster.hosts[node(0)], cluster.now
    for _ in range(200):
        cluster.perform(host, host.swim.hung_up(node(3), cluster.now))
        cluster.run(0.1)
    pings = [m.target for at, who, _, m in cluster.log if at > begin and who == node(0) and type(m) is Ping]
    assert len(pings) <= 2 * 20 + 2
    assert all(pings.count(node(other)) >= 2 for other in range(1, 8))
    assert cluster.events == []


@pytest.mark.parametrize("config", [LOCAL, LAN], ids=["local", "lan"])
def test_a_firewall_that_rejects_between_two_living_members_makes_a_detour_and_no_suspect(
    config: SwimConfig,
) -> None:
    cluster = Cluster(5, config=config)
    cluster.run(3)
    closed = between((0, 1))
    cluster.rejects = lambda source, to: frozenset((source, to)) in closed
    for one, other in ((0, 1), (1, 0)):
        host = cluster.hosts[node(one)]
        cluster.perform(host, host.swim.hung_up(node(other), cluster.now))
    cluster.run(100 * config.probe_period_s)
    assert cluster.knocks
    assert cluster.announced(MemberSuspected) == []
    assert cluster[0].detour(node(1)) is not None


def test_a_bridge_between_two_sides_that_reject_each_other_keeps_both_alive() -> None:
    cluster = Cluster(5, config=LOCAL)
    closed = between((0, 2), (0, 3), (1, 2), (1, 3))
    cluster.rejects = lambda source, to: frozenset((source, to)) in closed
    cluster.run(60)
    assert cluster.announced(MemberDied) == []


def test_who_is_refused_by_all_and_hears_no_witness_accuses_as_slowly_as_by_silence() -> None:
    """A firewall of its own rejects all that it sends: everybody's port seems closed."""
    cluster = Cluster(6, config=LAN)
    cluster.run(3)
    cluster.rejects = lambda source, _to: source == address(0)
    begin = cluster.now
    cluster.run(30)
    buried = [at for at, who, _ in cluster.announced(MemberDied) if who == node(0)]
    assert cluster.knocks
    assert all(at - begin > LAN.suspicion_min_s(6) for at in buried)
    assert Cause.REFUSED not in {entry.cause for n in range(1, 6) for entry in cluster[0].why(node(n))}
    assert cluster[0].health > 0


def test_a_host_that_is_gone_refuses_nobody_so_silence_decides() -> None:
    cluster = Cluster(5, config=LAN)
    cluster.run(3)
    cluster.unplug(4)
    took = cluster.run_until(lambda: bool(cluster.announced(MemberDied)), 30)
    assert cluster.knocks
    assert took >= LAN.suspicion_min_s(5)


def test_a_process_that_is_back_at_its_address_in_time_is_not_buried() -> None:
    cluster = Cluster(5, config=LAN)
    cluster.run(3)
    cluster.kill(4)
    cluster.run(LAN.refused_suspicion_s(5) / 2)
    assert Status.SUSPECT in cluster.status(4)
    cluster.restart(4, seeds=[address(0)])
    cluster.run(20)
    assert cluster.announced(MemberDied) == []
    assert cluster.agreed()
    assert cluster[0].get(node(4)).incarnation == 2


@pytest.mark.slow
@pytest.mark.parametrize("count", [3, 5, 16])
def test_a_living_suspect_has_the_time_to_object_over_others(count: int) -> None:
    """The accusation and the refutation both go around the link that rejects, by gossip."""
    in_time = 0
    for seed in range(50):
        cluster = Cluster(count, config=LOCAL, seed=seed)
        cluster.run(3 + seed / 7)
        closed = between((0, count - 1))
        cluster.rejects = lambda source, to, closed=closed: frozenset((source, to)) in closed  # type: ignore[misc]
        host = cluster.hosts[node(0)]
        host.swim._beliefs.accuse(node(count - 1), cluster.now, [], refused=True)
        cluster.perform(host, host.swim.hung_up(node(1), cluster.now))  # any call: it takes note of the time
        cluster.run(LOCAL.refused_suspicion_s(count) + 0.01)
        in_time += cluster[0].get(node(count - 1)).status is Status.ALIVE
    assert in_time >= 49


# -- witnesses -----------------------------------------------------------------------------------------


def test_a_relay_knocks_too_and_if_it_is_refused_it_says_so_at_once() -> None:
    relay = Cluster(4)[0]
    request = PingRequest(number=7, target=node(3), target_address=address(3), reply_to=address(1))
    assert Knock(address(3)) in relay.receive(request, node(1), 0.11)
    assert relay.refused(address(3), 0.12) == []
    assert relay.next_deadline() <= 0.12
    nacks = [e for e in relay.tick(0.12) if isinstance(e, Send) and e.message == Nack(number=7)]
    assert [nack.to for nack in nacks] == [node(1)]


def test_one_witness_who_reaches_the_target_outweighs_the_refusal_and_all_others() -> None:
    swim = Cluster(5)[0]
    (ping, _) = swim.hung_up(node(4), 0.1)
    asked = [e.to for e in swim.refused(address(4), 0.11) if isinstance(e, Send)]
    assert sorted(asked) == [node(1), node(2), node(3)]
    number = ping.message.number
    swim.receive(Nack(number=number), node(1), 0.12)
    swim.receive(Nack(number=number), node(2), 0.12)
    swim.receive(Ack(number=number), node(3), 0.12)
    while swim.next_deadline() < 0.1 + LAN.probe_period_s:
        swim.tick(swim.next_deadline())
    assert swim.get(node(4)).status is Status.ALIVE


def test_an_answer_from_an_address_that_nobody_asks_about_changes_nothing() -> None:
    swim = Cluster(5)[0]
    swim.hung_up(node(4), 0.1)
    assert swim.refused(address(3), 0.11) == []
    assert swim.refused("10.9.9.9:1", 0.11) == []


# -- bounds --------------------------------------------------------------------------------------------


def test_so_many_hints_wait_and_those_about_the_gone_are_skipped() -> None:
    hints = Hints(2)
    for name in ("a", "b", "a", "c"):
        hints.add(NodeId(name))
    assert len(hints) == 2
    roster = Roster([NodeId("b"), NodeId("c")], {NodeId("b"): 0, NodeId("c"): 1})
    assert hints.take(roster) == "b"
    assert hints.take(roster) is None


def test_hints_about_strangers_and_the_dead_are_ignored() -> None:
    swim = Cluster(3)[0]
    assert swim.hung_up(NodeId("a client"), 0.1) == []
    assert swim.hung_up(swim.me.id, 0.1) == []


def test_one_seed_gives_one_history_with_knocks_in_it() -> None:
    def history() -> list[object]:
        cluster = Cluster(6, config=LOCAL, seed=random.Random(3).randrange(99))
        cluster.run(3)
        cluster.kill(2)
        cluster.run(3)
        return [*cluster.log, *cluster.knocks]

    assert history() == history()
