"""Who leads a register while nodes die, restart, are cut off and hand on their places: one at a time."""

from __future__ import annotations

from math import inf

import pytest
from msgspec.structs import replace

from membership.bounds import NodeId
from membership.consensus.config import LOCAL_REGISTER
from membership.consensus.effects import (
    Committed,
    GroupChanged,
    LeaderHeard,
    Leads,
    Outbid,
    QuorumLost,
)
from membership.consensus.messages import AskHearing, Prepare, Promise
from membership.consensus.register import GroupPlace, Record
from tests.membership.bench import Bench, acceptor, append, members

CONFIG = LOCAL_REGISTER
JOB = "job"
TAKEOVER_S = CONFIG.silence_s + 2 * CONFIG.stagger_s + 0.1  # with a suspicion, by the first or second in rank


def job_bench(count: int = 3) -> Bench:
    bench = Bench(count, is_led=lambda key: key.startswith(JOB))
    bench.found(*range(min(count, 3)), key=JOB)
    for number in range(count):
        bench.introduce(number, *range(min(count, 3)), key=JOB)
    bench.advance(1.0)
    return bench


def leaders(bench: Bench) -> list[int]:
    """The nodes that lead, as far as they know."""
    return [
        host.number
        for host in bench.hosts
        if host.registers and JOB in host.registers.proposers and host.registers.proposers[JOB].leads
    ]


def suspect(bench: Bench, *numbers: int, gone: bool = False) -> None:
    """Tell all that these nodes are suspected."""
    suspected = {NodeId(f"n{number}") for number in numbers}
    known = suspected if gone else set()
    for host in bench.hosts:
        if host.registers is not None:
            bench.perform(host.number, host.registers.observe(suspected, 0, bench.now, known))


def test_the_first_member_of_a_new_register_leads_it_at_once() -> None:
    bench = Bench(3, is_led=lambda key: key == JOB)
    bench.found(0, 1, 2, key=JOB)
    assert leaders(bench) == [0]
    assert [event.leader for event in bench.hosts[2].told(LeaderHeard)] == ["n0"]


def test_a_leader_that_is_well_is_never_replaced() -> None:
    bench = job_bench()
    bench.advance(60.0)
    assert leaders(bench) == [0]
    assert sum(len(host.told(Leads)) for host in bench.hosts) == 1


@pytest.mark.guarantee
def test_a_dead_leader_is_replaced_once_by_the_next_in_rank_within_the_stated_time() -> None:
    bench = job_bench()
    bench.propose(0, append("a"), JOB)
    bench.advance(1.0)
    bench.kill(0)
    suspect(bench, 0)
    bench.advance(TAKEOVER_S)
    assert leaders(bench) == [1]
    (lead,) = bench.hosts[1].told(Leads)
    assert lead.record.payload == b"a"
    assert lead.fence > bench.hosts[0].told(Committed)[-1].fence
    bench.advance(30.0)
    assert leaders(bench) == [1]


def test_a_leader_that_was_killed_on_a_living_host_is_replaced_before_others_would_doubt_its_silence() -> (
    None
):
    bench = job_bench()
    bench.propose(0, append("a"), JOB)
    bench.advance(1.0)
    bench.kill(0)
    suspect(bench, 0, gone=True)
    bench.advance(2 * CONFIG.heartbeat_s + 0.1)
    assert leaders(bench) == [1]


def test_a_leader_that_restarts_at_once_is_replaced_though_nobody_suspects_it() -> None:
    bench = job_bench()
    bench.kill(0)
    bench.boot(0)
    bench.advance(CONFIG.desertion_s + 3 * CONFIG.stagger_s + 0.5)
    assert len(leaders(bench)) == 1


def test_a_member_that_alone_does_not_hear_the_leader_does_not_stop_it() -> None:
    bench = job_bench()
    bench.lost = lambda letter: letter.source == NodeId("n0") and letter.to == NodeId("n2")
    suspect(bench, 0)
    bench.advance(30.0)
    assert leaders(bench) == [0]
    assert not bench.hosts[0].told(Outbid)


def test_a_leader_that_is_outbid_while_it_is_heard_again_is_replaced_within_a_moment() -> None:
    bench = job_bench()
    n0, n1, n2 = (NodeId(f"n{number}") for number in range(3))
    bench.lost = lambda letter: letter.source == n0 or isinstance(letter.message, Promise)
    suspect(bench, 0)
    bench.advance(CONFIG.silence_s)
    assert any(isinstance(letter.message, Prepare) and letter.source == n1 for letter in bench.sent)
    # The promises are given and lost; the old leader is heard again, and cannot do anything any more.
    bench.lost = lambda letter: isinstance(letter.message, Promise) and letter.source in (n0, n2)
    bench.advance(1.5 * CONFIG.heartbeat_s)
    bench.lost = lambda _letter: False
    bench.propose(0, append("a"), JOB)
    suspect(bench)
    bench.advance(CONFIG.silence_s)
    assert len(leaders(bench)) == 1
    bench.propose(leaders(bench)[0], append("b"), JOB)
    bench.advance(0.5)
    assert "b" in bench.log(leaders(bench)[0], JOB)


def test_a_leader_that_is_cut_off_loses_the_lead_and_hears_of_it_when_it_is_back() -> None:
    bench = job_bench()
    bench.lost = lambda letter: NodeId("n0") in (letter.source, letter.to) and letter.source != letter.to
    suspect(bench, 0)
    bench.propose(0, append("lost"), JOB)
    bench.advance(5.0)
    assert leaders(bench) == [0, 1]  # it can't know; but it can do nothing either
    assert bench.hosts[0].told(QuorumLost)
    assert not bench.hosts[0].told(Committed)
    bench.propose(1, append("a"), JOB)
    bench.advance(1.0)
    bench.lost = lambda _letter: False
    bench.advance(3.0)
    assert leaders(bench) == [1]
    assert len(bench.hosts[0].told(Outbid)) == 1
    assert bench.log(1, JOB) == "a"


def test_a_leader_hands_a_dead_members_place_on_and_leads_the_new_group() -> None:
    bench = job_bench(4)
    bench.kill(2)
    bench.perform(0, bench[0].seal(JOB, members(0, 1, 3), bench.now))
    bench.advance(2.0)
    assert leaders(bench) == [0]
    assert bench.hosts[0].told(GroupChanged)[-1].group.members == members(0, 1, 3)
    assert bench[3].leader(JOB) == bench[1].leader(JOB) == "n0"
    bench.kill(0)
    suspect(bench, 0)
    bench.advance(TAKEOVER_S)
    assert leaders(bench) == [1]


def test_with_a_terminal_record_nobody_leads_and_nobody_stands() -> None:
    bench = job_bench()
    bench.propose(0, append("END"), JOB)
    bench.advance(60.0)
    assert sum(len(host.told(Leads)) for host in bench.hosts) == 1
    assert all(JOB not in bench[number].elections for number in (1, 2))
    for number in range(3):
        bench.kill(number)
        bench.boot(number)
    bench.advance(60.0)
    assert leaders(bench) == []


def test_after_all_were_killed_the_restarted_elect_a_leader_that_knows_everything() -> None:
    bench = job_bench()
    bench.propose(0, append("a"), JOB)
    bench.advance(1.0)
    for number in range(3):
        bench.kill(number)
    for number in range(3):
        bench.boot(number)
    bench.advance(CONFIG.desertion_s + TAKEOVER_S)
    (leader,) = leaders(bench)
    assert bench.hosts[leader].told(Leads)[-1].record.payload == b"a"


def test_a_lone_member_leads_itself() -> None:
    bench = Bench(1, is_led=lambda _key: True)
    bench.found(0, key=JOB)
    assert leaders(bench) == [0]
    bench.propose(0, append("a"), JOB)
    bench.advance(0.1)
    assert bench.log(0, JOB) == "a"


def test_keys_without_a_leader_have_no_election() -> None:
    bench = Bench(3)
    bench.found(0, 1, 2, key="lock")
    bench.advance(10.0)
    assert all(not bench[number].elections for number in range(3))
    assert bench[1].next_deadline() == float("inf")


def test_the_founder_of_another_generation_does_not_lead_the_old_one_any_more() -> None:
    bench = job_bench(4)
    record = Record(generation=1, epoch=0, members=(acceptor(0), acceptor(1), acceptor(3)))
    bench.perform(0, bench[0].found(JOB, record, bench.now))
    bench.advance(5.0)
    (leader,) = leaders(bench)
    assert bench.hosts[leader].told(Leads)[-1].fence.place == GroupPlace(1, 0)
    assert replace(record, payload=b"").place == GroupPlace(1, 0)


def test_a_leader_that_hands_its_own_place_on_leads_the_new_group_until_it_resigns() -> None:
    bench = job_bench(4)
    (leader,) = leaders(bench)
    others = [number for number in range(4) if number != leader]
    bench.perform(leader, bench[leader].seal(JOB, members(*others), bench.now))
    bench.advance(5.0)
    assert leaders(bench) == [leader]
    assert {bench[number].leader(JOB) for number in range(4)} == {NodeId(f"n{leader}")}
    bench.perform(leader, bench[leader].resign(JOB, bench.now))
    assert bench[leader].leader(JOB) is None  # it has no say any more
    bench.advance(10.0)
    (successor,) = leaders(bench)
    assert successor in others
    assert list(bench[leader].elections) == []


def test_who_comes_into_a_group_that_has_a_leader_does_not_ask_for_another_at_once() -> None:
    """Be it that its process is new, or its place in the group."""
    bench = job_bench(4)
    bench.kill(1)
    bench.boot(1)
    bench.sent.clear()
    bench.advance(0.1)
    bench.perform(0, bench[0].seal(JOB, members(0, 1, 3), bench.now))
    bench.advance(0.1)
    assert [letter for letter in bench.sent if isinstance(letter.message, AskHearing)] == []
    assert leaders(bench) == [0]


def test_a_forgotten_register_wakes_nobody() -> None:
    bench = job_bench()
    assert bench[1].next_deadline() < inf
    bench.perform(1, bench[1].forget(JOB))
    assert bench[1].next_deadline() == inf
    assert bench[1].leader(JOB) is None


def test_a_member_that_has_missed_the_end_learns_it_without_heartbeats() -> None:
    bench = job_bench()
    bench.kill(2)
    bench.propose(0, append("END"), JOB)
    bench.advance(1.0)
    bench.boot(2)
    bench.advance(CONFIG.desertion_s + 2 * TAKEOVER_S)
    assert bench[2].acceptor.get(JOB).record.terminal


@pytest.mark.parametrize("members", [2, 3])
def test_a_leader_sends_no_heartbeats_once_the_record_is_terminal(members: int) -> None:
    bench = job_bench(members)
    bench.propose(0, append("END"), JOB)
    bench.advance(1.0)
    bench.sent.clear()
    bench.advance(60.0)
    assert bench.sent == []
    assert leaders(bench) == [0]
