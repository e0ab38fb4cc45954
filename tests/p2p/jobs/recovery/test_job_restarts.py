"""A job whose record has lost its quorum for good goes on when its operator says so, and never otherwise."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations, product
from pathlib import Path

import pytest

from mapreduce.packing.specs.spec import JobCode, JobSpec
from membership.consensus.locks import TOKENS_PER_BALLOT, locks_in
from p2p.messages.keys import LOCK_KEY, SPEC_ATTEMPT
from p2p.messages.restarts import JobRestarted, RestartJob
from p2p.messages.specs import pack_spec, spec_digest
from p2p.storage.segments import SPEC_STAGE
from tests.p2p.jobs.test_job_groups import JOB, PLAN, assert_goes_on, begin_job, leader
from tests.p2p.memory_swarm import Asker, MemorySwarm, Node

LONG_S = 60.0


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[MemorySwarm]:
    made = MemorySwarm(tmp_path)
    yield made
    made.close()


def begin(swarm: MemorySwarm, *, with_locks: bool = False) -> list[str]:
    """Have a job run on six peers, which all have its spec; return its group, the leader first."""
    swarm.start(*"abcdef")
    packed = pack_spec(JobSpec(plan=PLAN, code=JobCode(job=b"", files={}, file=None, digest="")))
    for node in swarm.nodes.values():
        node.engine.parts.store.put(JOB, SPEC_STAGE, 0, SPEC_ATTEMPT, packed)
    return begin_job(swarm, with_locks=with_locks, digest=spec_digest(packed))


def lose(swarm: MemorySwarm, names: list[str], *, wipe: bool = True) -> None:
    """Have peers crash, with their disks, and the others know that these are gone."""
    for name in names:
        swarm.crash(name, wipe=wipe)
    assert swarm.run(LONG_S, swarm.agreed)


def restart(swarm: MemorySwarm, node: Node) -> JobRestarted:
    answer = Asker(swarm).ask(node, RestartJob(number=1, job=JOB), 20.0)
    assert isinstance(answer, JobRestarted)
    return answer


def others(swarm: MemorySwarm, group: list[str]) -> list[Node]:
    return [node for name, node in swarm.nodes.items() if name not in group]


def generations(swarm: MemorySwarm) -> set[int]:
    """In which generations peers believe the job's register to be."""
    groups = [node.engine.parts.registers.job_group(JOB) for node in swarm.nodes.values()]
    return {group.place.generation for group in groups if group is not None}


@pytest.mark.slow
@pytest.mark.parametrize("who", ["leader-stays", "leader-is-asked", "leader-lost", "all-lost"])
def test_a_job_that_lost_most_of_its_keepers_goes_on(swarm: MemorySwarm, who: str) -> None:
    group = begin(swarm)
    lost = {"leader-lost": group[:2], "all-lost": group}.get(who, group[1:])
    lose(swarm, lost)
    swarm.run(3.0)  # in which its leader tries in vain
    asked = swarm.nodes[group[0]] if who == "leader-is-asked" else others(swarm, group)[0]
    answer = restart(swarm, asked)
    assert (answer.reason, set(answer.lost)) == ("", set(lost))
    assert len(answer.members) == 3
    assert_goes_on(swarm)


def test_a_job_that_has_a_quorum_is_left_alone(swarm: MemorySwarm) -> None:
    group = begin(swarm)
    lose(swarm, group[:1])
    answer = restart(swarm, others(swarm, group)[0])
    assert answer.reason == "quorum"
    assert generations(swarm) == {0}


def test_a_job_that_has_ended_is_not_run_again(swarm: MemorySwarm) -> None:
    group = begin(swarm)
    assert_goes_on(swarm)  # which ends it
    swarm.run(2.0)
    assert restart(swarm, others(swarm, group)[0]).reason == "quorum"
    lose(swarm, group)
    answer = restart(swarm, others(swarm, group)[0])
    assert (answer.reason, "ended" in answer.text) == ("ended", True)


def test_the_end_of_a_job_is_read_again_from_the_one_keeper_that_is_left(swarm: MemorySwarm) -> None:
    group = begin(swarm)
    assert_goes_on(swarm)
    lose(swarm, group[1:])
    asked = others(swarm, group)[0]
    assert restart(swarm, asked).reason == ""
    found = swarm.run(5.0, lambda: asked.engine.parts.finals.seek(JOB, swarm.now) is not None)
    assert found


def test_a_job_that_nobody_knows_is_not_made_up(swarm: MemorySwarm) -> None:
    swarm.start(*"ab")
    assert restart(swarm, swarm.nodes["a"]).reason == "unknown"


def test_who_does_not_answer_may_have_the_record(swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch) -> None:
    group = begin(swarm)
    lose(swarm, group[1:])
    asked, silent, *_ = others(swarm, group)
    monkeypatch.setattr(silent.engine.parts.restarts, "receive", lambda *_: None)
    answer = restart(swarm, asked)
    assert (answer.reason, silent.id in answer.text) == ("silent", True)


@pytest.mark.slow
def test_of_two_restarts_at_once_on_one_ring_at_most_one_founds_a_generation(swarm: MemorySwarm) -> None:
    group = begin(swarm)
    lose(swarm, group[1:])
    clients = [(Asker(swarm), node) for node in others(swarm, group)[:2]]
    for client, node in clients:
        client.say(node, RestartJob(number=1, job=JOB))
    swarm.run(5.0)
    reasons = sorted(answer.reason for client, _ in clients for answer in client.heard())
    assert reasons in (["", "busy"], ["busy", "busy"], ["", "quorum"])
    swarm.run(10.0)
    for _, node in clients:  # said again, it is done by one and needed by no other
        restart(swarm, node)
    assert len(generations(swarm) - {0}) == 1
    assert_goes_on(swarm)


@pytest.mark.slow
def test_keepers_that_come_back_after_all_serve_the_lost_generation_no_more(swarm: MemorySwarm) -> None:
    group = begin(swarm)
    lose(swarm, group, wipe=False)
    assert restart(swarm, others(swarm, group)[0]).reason == ""
    assert swarm.run(20.0, lambda: leader(swarm) is not None)
    join = [next(iter(swarm.nodes.values())).end.address]
    for name in group:
        swarm.add(name, join)
    assert swarm.run(LONG_S, lambda: swarm.agreed() and len(generations(swarm)) == 1)
    assert_goes_on(swarm)


@pytest.mark.slow
def test_an_old_majority_that_was_only_cut_off_gives_way_when_it_is_back(swarm: MemorySwarm) -> None:
    """The operator was wrong: until the two sides meet, both run the job."""
    group = begin(swarm)
    away = [swarm.nodes[name] for name in group[:2]]
    here = [node for node in swarm.nodes.values() if node not in away]

    def led_by(side: list[Node]) -> bool:
        return any(node.engine.parts.leading.get(JOB) is not None for node in side)

    def see_no_others(side: list[Node]) -> bool:
        names = {node.id for node in side}
        return all(node.engine.parts.context.member_ids() == names for node in side)

    for one, other in product(away, here):
        for source, target in permutations((one.end.address, other.end.address)):
            swarm.network.cut(source, target)
    assert swarm.run(LONG_S, lambda: see_no_others(here) and see_no_others(away))
    assert restart(swarm, here[0]).reason == ""
    assert swarm.run(20.0, lambda: led_by(here) and led_by(away))
    swarm.network.mend()
    assert swarm.run(LONG_S, lambda: swarm.agreed() and len(generations(swarm)) == 1)
    assert swarm.run(20.0, lambda: led_by(here + away))
    assert sum(node.engine.parts.leading.get(JOB) is not None for node in swarm.nodes.values()) == 1
    swarm.run(2.0)  # in which everybody hears who leads
    assert_goes_on(swarm)


def test_the_tokens_of_a_restarted_jobs_locks_are_higher(swarm: MemorySwarm) -> None:
    group = begin(swarm, with_locks=True)
    lose(swarm, group[1:])
    assert restart(swarm, others(swarm, group)[0]).reason == ""
    assert swarm.run(20.0, lambda: leader(swarm) is not None)
    swarm.run(1.0)
    leads = leader(swarm)
    assert leads is not None
    found = leads.engine.parts.leading.get(JOB)
    assert found is not None
    leads.engine.parts.locks.lead(JOB, found.record, swarm.now, is_wanted=True)
    swarm.run(2.0)
    generation = max(generations(swarm))
    votes = [node.engine.parts.registers.acceptor.get(LOCK_KEY + JOB) for node in swarm.nodes.values()]
    newest = max((vote for vote in votes if vote is not None), key=lambda vote: vote.place)
    assert newest.place.generation == generation
    assert locks_in(newest.record).last_token == generation * TOKENS_PER_BALLOT
