"""A leader by itself: what it answers to each message, and what it makes of changes around it."""

from __future__ import annotations

from typing import Any, TypeVar

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol import messages as m
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import AttemptResult
from mapreduce.engines.protocol.outcome import Failure
from mapreduce.engines.ring.leader.leader import Leader, LeaderPhase
from mapreduce.engines.ring.replicas.broken_disks import FAILING
from mapreduce.engines.ring.replicas.closed_ports import CLOSED
from membership.bounds import NodeId
from membership.view import Status, View
from tests.mapreduce.fake_swarm import FakeSwarm, node, plan, plan_with, step

A, B, C = (node(number) for number in range(3))
CONFIG = JobsConfig()
JOB = "0" * 32
Kind = TypeVar("Kind")


def leading(tasks: int = 4) -> tuple[FakeSwarm, Leader]:
    """A leader of a job whose first stage runs, and the swarm around it, whose tasks take long."""
    swarm = FakeSwarm(3)
    swarm.task_s = 50.0
    swarm.submit(plan(tasks=tasks))
    swarm.run_until(lambda: swarm.leader().phase is LeaderPhase.RUNNING)
    swarm.run_for(0.1)
    return swarm, swarm.leader()


def sent(kind: type[Kind], effects: list[Any]) -> list[tuple[NodeId, Kind]]:
    """The messages of a type, and to whom."""
    return [
        (effect.to, effect.message)
        for effect in effects
        if isinstance(effect, e.Send) and isinstance(effect.message, kind)
    ]


def events(effects: list[Any]) -> list[str]:
    """What is told to whoever follows the job, in short."""
    told = [effect.event for effect in effects if isinstance(effect, e.Announce)]
    return [f"{one.event.kind} {one.event.node}" for one in told if isinstance(one, e.Happened)]


def claim(ballot: int = 1, stage: int = 0, session: int = 1, **about: Any) -> m.Claim:
    return m.Claim(job=JOB, ballot=ballot, stage=stage, session=session, seen=99, room=1, **about)


# -- whose messages count -------------------------------------------------------------------------------


def test_who_speaks_to_an_earlier_leader_hears_who_leads_now_and_others_hear_nothing() -> None:
    swarm, leader = leading()
    for message in (claim(ballot=0), m.AskFate(job=JOB)):
        ((to, beat),) = sent(m.Beat, leader.receive(message, B, swarm.now))
        assert (to, beat.ballot, beat.stage, beat.needs_you) == (B, 1, 0, False)
    assert leader.receive(claim(ballot=2), B, swarm.now) == []
    assert leader.receive(claim(), NodeId("stranger"), swarm.now) == []


def test_until_the_record_names_it_a_leader_answers_nobody() -> None:
    swarm = FakeSwarm(3)
    swarm.quorum = False
    swarm.submit(plan())
    leader = swarm.leader()
    assert leader.receive(m.AskFate(job=JOB), B, swarm.now) == []
    assert leader.waiting_for == "waiting for the job's group to agree on a leader"


def test_a_worker_whose_data_port_closes_is_named_and_loses_its_attempts_for_good() -> None:
    swarm, leader = leading()
    seat = leader._peers.get(B)
    assert seat is not None
    assert seat.attempts
    members = [replace(one, meta=((CLOSED, A),)) if one.id == B else one for one in swarm.view]
    assert "warning n1" in events(leader.on_view(View.of(members), swarm.now))
    swarm.run_for(3 * CONFIG.beat_s)  # the worker reports them again
    assert not seat.attempts


def test_what_an_earlier_process_of_a_worker_says_does_not_count_and_a_later_one_has_nothing() -> None:
    swarm, leader = leading()
    seat = leader._peers.get(B)
    assert seat is not None
    assert seat.attempts
    assert leader.receive(claim(session=0), B, swarm.now) == []
    version = leader._tracker.version
    effects = leader.receive(claim(session=2), B, swarm.now)
    assert "restarted n1" in events(effects)
    offers = [offer for _, offer in sent(m.Offer, effects)]
    assert {offer.version for offer in offers} == {version + 1}
    assert dict(zip(offers[0].nodes, offers[0].sessions, strict=True))[B] == 2
    assert sent(m.Grant, effects) != []
    effects = leader.receive(claim(session=2), B, swarm.now)
    assert events(effects) == []


# -- messages -------------------------------------------------------------------------------------------


def test_messages_about_another_stage_are_answered_and_change_nothing() -> None:
    swarm, leader = leading()
    ((_, beat),) = sent(m.Beat, leader.receive(claim(stage=1), B, swarm.now))
    assert beat.stage == 0
    done = m.Finished(
        job=JOB, ballot=1, stage=1, version=1, items=(m.Done(task=0, attempt=7, result=AttemptResult()),)
    )
    settled = m.Settled(job=JOB, ballot=1, stage=0, attempts=(7,))
    assert sent(m.Settled, leader.receive(done, B, swarm.now)) == [(B, settled)]
    failure = Failure(kind="JobDefinitionError", message="x")
    failed = m.Failed(job=JOB, ballot=1, stage=1, task=0, attempt=7, failure=failure)
    effects = leader.receive(failed, B, swarm.now)
    assert sent(m.Settled, effects) == [(B, settled)]
    assert events(effects) == []
    attempts = dict(leader._stage.run.pool.attempts)  # type: ignore[union-attr]
    returned = m.Returned(job=JOB, ballot=1, stage=1, attempts=tuple(attempts))
    assert leader.receive(returned, B, swarm.now) == []
    working = m.Working(job=JOB, ballot=1, stage=1, session=1, seen=99, held=())
    assert sent(m.Settled, leader.receive(working, B, swarm.now)) == []
    assert leader._stage.run.pool.attempts == attempts  # type: ignore[union-attr]


def test_an_attempt_that_fails_is_settled_and_told_of() -> None:
    swarm, leader = leading()
    number = next(iter(leader._peers.get(B).attempts))  # type: ignore[union-attr]
    task = leader._stage.run.pool.attempts[number].task  # type: ignore[union-attr]
    failure = Failure(kind="BadKey", message="x")
    failed = m.Failed(job=JOB, ballot=1, stage=0, task=task, attempt=number, failure=failure)
    effects = leader.receive(failed, B, swarm.now)
    assert [to for to, _ in sent(m.Settled, effects)] == [B]
    assert events(effects) == ["failed n1", "failed n1"]  # the attempt, and the job
    assert leader.receive(claim(), C, swarm.now) == []  # nothing is granted that cannot matter
    leader._peers.get(C).wants_any = True  # type: ignore[union-attr]
    returned = m.Returned(job=JOB, ballot=1, stage=0, attempts=tuple(leader._peers.get(C).attempts))  # type: ignore[union-attr]
    assert not sent(m.Grant, leader.receive(returned, C, swarm.now + 60))


def test_who_asks_is_told_the_offer_and_what_is_missing_is_noted() -> None:
    swarm, leader = leading()
    ((to, offer),) = sent(m.Offer, leader.receive(m.AskOffer(job=JOB, ballot=1), C, swarm.now))
    assert (to, offer.stage, offer.members) == (C, 0, (A, B, C))
    missing = m.Missing(job=JOB, ballot=1, stage=0, tasks=(0,), attempts=(1,))
    assert events(leader.receive(missing, C, swarm.now)) == ["missing n2"]
    assert events(leader.receive(m.Copied(job=JOB, ballot=1, number=99), C, swarm.now)) == []


def test_who_has_said_all_that_it_holds_has_said_so_whatever_comes_later() -> None:
    swarm, leader = leading()
    seat = leader._peers.get(C)
    assert seat is not None
    seat.knows_inventory = False
    for is_last, knows in ((False, False), (True, True), (False, True)):
        part = m.Inventory(job=JOB, ballot=1, session=1, groups=(), is_last=is_last)
        leader.receive(part, C, swarm.now)
        assert seat.knows_inventory == knows


def test_nobody_is_asked_what_it_holds_of_a_job_that_has_not_begun() -> None:
    swarm, _ = leading()
    assert swarm.sent["AskInventory"] == 0
    swarm.lead(JOB, 1)
    swarm.run_for(0.1)
    assert swarm.sent["AskInventory"] > 0


def test_a_leader_writes_with_its_first_words_which_disks_fail() -> None:
    swarm = FakeSwarm(3)
    swarm.change(2, meta=((FAILING, "no space"),))
    swarm.submit(plan())
    swarm.run_until(lambda: swarm.proposals == 1)
    assert ("refuses", C) in {(event.kind, event.node) for event in swarm.record().events}


def test_a_job_says_how_many_outputs_it_looks_for() -> None:
    swarm = FakeSwarm(5)
    swarm.task_s = 2.0
    swarm.submit(plan(tasks=2, partitions=1, replicas=1))
    swarm.run_until(lambda: swarm.done() == 2)
    holder = next(name for name, peer in swarm.peers.items() if peer.stored)
    if holder == A:
        swarm.lead(JOB, 4)
    swarm.kill(int(holder[1:]), disk=False)
    swarm.run_until(lambda: "outputs that no peer holds" in swarm.leader().waiting_for)


# -- the group and the members --------------------------------------------------------------------------


def test_without_a_quorum_nothing_is_granted_and_claims_are_answered_when_it_is_back() -> None:
    swarm, leader = leading(tasks=100)
    assert events(leader.on_quorum((B, C), swarm.now)) == ["quorum n0"]
    assert leader.lacks_quorum
    assert leader.waiting_for == "waiting for a quorum: {n1, n2} do not answer"
    assert events(leader.on_quorum((B,), swarm.now)) == []
    assert sent(m.Grant, leader.receive(claim(), B, swarm.now)) == []
    effects = leader.on_quorum((), swarm.now)
    assert events(effects) == ["quorum n0"]
    assert [to for to, _ in sent(m.Grant, effects)] == [B]
    assert sent(m.Grant, leader.on_quorum((), swarm.now)) == []


def test_everybody_hears_of_a_group_that_was_healed() -> None:
    swarm, leader = leading()
    effects = leader.on_members((B, C), swarm.now)
    assert events(effects) == ["healed n0"]
    assert {(to, offer.members) for to, offer in sent(m.Offer, effects)} == {
        (one, (B, C)) for one in (A, B, C)
    }


@pytest.mark.parametrize(("status", "told"), [(Status.DEAD, "lost n1"), (Status.LEFT, "left n1")])
def test_what_a_peer_that_is_gone_had_in_hand_is_given_to_others(status: Status, told: str) -> None:
    swarm, leader = leading()
    swarm.peers[A].leaders.clear()
    swarm.change(1, status=status)
    effects = leader.on_view(swarm.view, swarm.now)
    assert told in events(effects)
    proposals = [effect.proposal for effect in effects if isinstance(effect, e.Propose)]
    lost = sum(getattr(change, "peers_lost", 0) for proposal in proposals for change in proposal.changes)
    assert lost == (status is Status.DEAD)
    run = leader._stage.run
    assert run is not None
    assert {attempt.worker for attempt in run.pool.attempts.values()} == {A, C}
    assert B not in {place for target_list in leader._tracker.target_lists(0).lists for place in target_list}


def test_who_comes_is_told_what_there_is_to_do() -> None:
    swarm, leader = leading()
    swarm.peers[A].leaders.clear()
    swarm.join(3)
    effects = leader.on_view(swarm.view, swarm.now)
    assert "came n3" in events(effects)
    assert node(3) in [to for to, _ in sent(m.Offer, effects)]


# -- time, and the end ----------------------------------------------------------------------------------


def test_all_hear_a_leader_once_a_second() -> None:
    _, leader = leading()
    due = leader._beat_at
    assert sent(m.Beat, leader.tick(due - 0.01)) == []
    assert [to for to, _ in sent(m.Beat, leader.tick(due))] == [A, B, C]
    assert leader._beat_at == due + CONFIG.beat_s
    assert leader.next_deadline() <= due + CONFIG.beat_s


def test_what_is_not_answered_or_not_renewed_is_looked_after_with_each_beat() -> None:
    swarm, leader = leading()
    order = m.CopyOrder(job=JOB, ballot=0, number=1, stage=0, to=C, partitions=(), tasks=(0,), attempts=(7,))
    leader._tracker.copies.unanswered = lambda _now: [(B, order)]  # type: ignore[method-assign]
    effects = leader.tick(leader._beat_at)
    assert sent(m.CopyOrder, effects) == [(B, replace(order, ballot=1))]
    run = leader._stage.run
    assert run is not None
    before = set(run.pool.attempts)
    leader.tick(swarm.now + 3 * CONFIG.lease_s)
    assert before.isdisjoint(run.pool.attempts)


def test_a_leader_wakes_when_its_stage_or_its_next_proposal_is_due() -> None:
    swarm, leader = leading()
    run = leader._stage.run
    assert run is not None
    run.grants._steal_at = swarm.now + 0.002
    assert leader.next_deadline() == swarm.now + 0.002
    leader._proposals.due_at = swarm.now + 0.001
    assert leader.next_deadline() == swarm.now + 0.001


def test_a_job_moves_with_each_task_that_is_begun_and_each_that_is_done() -> None:
    swarm = FakeSwarm(3)
    swarm.submit(plan(tasks=4))
    swarm.run_until(lambda: swarm.done() == 4)
    assert swarm.leader()._counts.moves == 8


def test_workers_are_told_once_that_outputs_are_not_needed_any_more() -> None:
    swarm = FakeSwarm(3)
    steps = step("one", 4, partitions=2), step("two", after=(0,), partitions=1)
    swarm.submit(plan_with(plan(), *steps))
    swarm.commit()
    told = sent(m.DropOutputs, [effect for _, effect in swarm.effects])
    assert (0,) in {drop.stages for _, drop in told}
    assert len(told) == len({(to, drop.stages) for to, drop in told})


def test_a_leader_whose_job_has_ended_only_says_so() -> None:
    swarm, leader = leading()
    (proposal,) = [one for one in leader.cancel("somebody", swarm.now) if isinstance(one, e.Propose)]
    swarm.call(A, [proposal])
    swarm.run_until(lambda: swarm.record().status.is_final)
    assert leader.has_ended
    assert leader.cancel("somebody", swarm.now) == []
    assert leader.on_view(swarm.view, swarm.now) == []
    ((to, fate),) = sent(m.Dissolve, leader.receive(claim(), B, swarm.now))
    assert (to, fate.status) == (B, swarm.record().status)


def test_a_record_under_another_token_is_not_this_leaders() -> None:
    swarm, leader = leading()
    record = replace(swarm.record(), token="another", ballot=9)
    assert leader.on_committed(record, swarm.now) == []


def test_a_worker_that_names_only_committed_tasks_gets_others_at_once() -> None:
    swarm, leader = leading(tasks=60)
    leader._stage.run.pool.committed(0)
    ((_, grant),) = sent(m.Grant, leader.receive(claim(tasks=(0,)), B, swarm.now))
    assert grant.items
