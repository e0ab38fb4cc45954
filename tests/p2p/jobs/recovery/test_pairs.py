"""A ring of two survives the loss of either peer, and drops nothing when the two meet again."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import permutations, product
from pathlib import Path
from random import Random

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.lock_protocol import LockClaim, WantLocks
from mapreduce.engines.protocol.outcome import JobStatus, StageKind
from mapreduce.engines.protocol.record import JobRecord, StageRecord, Winner
from mapreduce.packing.specs.spec import JobCode, JobSpec
from membership.bounds import NodeId
from membership.consensus.register import Group, GroupPlace, Record
from membership.features import said_of_us
from p2p.jobs.recovery.pair_rules import REPLACED, Standing
from p2p.messages import jobs as q
from p2p.messages.files import ForgetAbsent
from p2p.messages.keys import ALONE_META, JOB_KEY, LOCK_KEY, SPEC_ATTEMPT
from p2p.messages.results import TimeIsOver
from p2p.messages.roles import Role
from p2p.messages.specs import pack_spec, spec_digest
from p2p.reasons import Condition
from p2p.storage.segments import SPEC_STAGE
from tests.p2p.jobs.recovery.test_job_restarts import generations, lose, restart
from tests.p2p.jobs.test_job_groups import JOB, PLAN, assert_goes_on, begin_job
from tests.p2p.memory_swarm import WALL_S, Asker, MemorySwarm, Node

pytestmark = pytest.mark.slow

RUN = "p2p.files.task_inputs.RingInputs.run"
LONG_S = 60.0
CODE = JobCode(job=b"", files={}, file=None, digest="")
SPEC = pack_spec(JobSpec(plan=PLAN, code=CODE))


@pytest.fixture
def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[MemorySwarm]:
    monkeypatch.setattr(RUN, lambda *_: None)  # tasks never end
    made = MemorySwarm(tmp_path)
    made.meta.update(said_of_us())
    yield made
    made.close()


def begin(swarm: MemorySwarm, names: str = "ab", *, with_locks: bool = False) -> list[Node]:
    """Have a job run; return its keepers, the leader first."""
    for node in swarm.start(*names):
        node.engine.parts.store.put(JOB, SPEC_STAGE, 0, SPEC_ATTEMPT, SPEC)
    group = begin_job(swarm, with_locks=with_locks, digest=spec_digest(SPEC))
    swarm.run(1.0)
    return [swarm.nodes[name] for name in group]


def cut(swarm: MemorySwarm, *sides: list[Node]) -> None:
    for one, other in permutations(sides, 2):
        for source, target in product(one, other):
            swarm.network.cut(source.end.address, target.end.address)
    assert swarm.run(
        LONG_S,
        lambda: all(
            len(node.engine.parts.context.member_ids()) == len(side) for side in sides for node in side
        ),
    )
    swarm.run(2.0)


def mend(swarm: MemorySwarm) -> None:
    swarm.network.mend()
    assert swarm.run(LONG_S, lambda: swarm.agreed() and len(generations(swarm)) == 1)
    swarm.run(2.0)


def join(swarm: MemorySwarm, name: str, through: Node) -> Node:
    node = swarm.add(name, [through.end.address])
    if node.engine.parts.table.plan(JOB) is None:
        node.engine.parts.store.put(JOB, SPEC_STAGE, 0, SPEC_ATTEMPT, SPEC)
    return node


def vote(node: Node) -> Record:
    found = node.engine.parts.registers.acceptor.get(JOB_KEY + JOB)
    assert found is not None
    return found.record


def record(node: Node) -> JobRecord:
    return node.engine.parts.table.record_in(vote(node))


def keepers(node: Node) -> set[str]:
    return {member.node for member in vote(node).members}


def leads(node: Node) -> bool:
    leader = node.engine.parts.leading.get(JOB)
    return leader is not None and leader.record.leader == node.id and vote(node).generation > 0


def view(swarm: MemorySwarm, node: Node) -> q.JobView:
    found = Asker(swarm).ask(node, q.Follow(number=1, job=JOB)).view
    assert isinstance(found, q.JobView)
    return found


def write(swarm: MemorySwarm, node: Node, **fields: object) -> None:
    """Commit a change as a leader on this peer would."""
    table = node.engine.parts.table

    def change(before: Record) -> bytes:
        return table.packed(replace(table.record_in(before), **fields))

    node.engine.parts.registers.propose(JOB, change, swarm.now)
    swarm.run(0.5)


def end(swarm: MemorySwarm, node: Node, status: JobStatus, digest: bytes = b"") -> None:
    if status is JobStatus.CANCELLED:
        Asker(swarm).ask(node, q.CancelJob(number=1, job=JOB))
    elif status is not JobStatus.RUNNING:
        winners = (Winner(attempt=1, worker=0, digest=digest, is_empty=True),)
        stage = StageRecord(kind=StageKind.MAP, tasks=1, partitions=0, winners=winners)
        node.engine.parts.leading.give_up(JOB)
        write(swarm, node, status=status, stages=(stage,), ended_at_s=WALL_S + swarm.now)
    assert record(node).status is status


def ask_for_a_lock(swarm: MemorySwarm, node: Node) -> None:
    claim = LockClaim(lock="name", serial=1, token=0)
    wanted = WantLocks(job=JOB, session=node.peer.swim.me.session, number=1, claims=(claim,))
    node.engine.parts.locks.hear(wanted, node.id, swarm.now)
    swarm.run(1.0)


def keeps_locks(node: Node) -> bool:
    return node.engine.parts.registers.group(LOCK_KEY + JOB) is not None


@pytest.mark.parametrize("lost", [0, 1], ids=["leader", "follower"])
def test_the_survivor_continues_with_all_that_was_committed(swarm: MemorySwarm, lost: int) -> None:
    pair = begin(swarm)
    write(swarm, pair[0], counters={"lines": 7})
    lose(swarm, [pair.pop(lost).id])
    assert swarm.run(2.0, lambda: leads(pair[0]))
    assert record(pair[0]).counters == {"lines": 7}
    assert_goes_on(swarm)


def test_the_survivors_running_task_outlives_the_loss_and_the_return_of_the_other(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    runs: list[str] = []
    monkeypatch.setattr("p2p.jobs.submitting.vetting.JobVetting.open_files", lambda *_: None)
    monkeypatch.setattr(RUN, lambda inputs, *_: runs.append(inputs._context.me))
    begin(swarm)
    (survivor,) = runs
    (lost,) = swarm.nodes.keys() - {survivor}
    lose(swarm, [lost], wipe=False)
    swarm.run(3.0)
    back = join(swarm, lost, swarm.nodes[survivor])
    swarm.run(5.0)
    assert (keepers(back), runs) == ({"a", "b"}, [survivor])


def test_the_attempts_of_a_job_with_locks_do_not_continue_in_a_generation_that_founds_its_locks_anew(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    carried: list[str] = []
    monkeypatch.setattr(
        "mapreduce.engines.ring.worker.worker.Worker.carry_over", lambda _self, job, *_: carried.append(job)
    )
    a, b = begin(swarm, with_locks=True)
    cut(swarm, [a], [b])
    end(swarm, a, JobStatus.CANCELLED)
    assert (vote(a).generation > 0, carried) == (True, [])


def test_a_result_outlives_its_keeper_and_the_return_of_a_peer_that_cancelled_the_job(
    swarm: MemorySwarm,
) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    end(swarm, a, JobStatus.COMMITTED)
    end(swarm, b, JobStatus.CANCELLED)
    view(swarm, a)
    swarm.crash(b.id)
    c = join(swarm, "c", a)
    assert swarm.run(LONG_S, lambda: bool(c.engine.parts.finals.records.stored_number(JOB)))
    lose(swarm, [a.id])
    b = join(swarm, b.id, c)
    swarm.run(15.0)
    assert view(swarm, b).state is view(swarm, c).state is JobStatus.COMMITTED


def test_the_only_peer_that_comes_back_after_a_power_cut_continues(swarm: MemorySwarm) -> None:
    begin(swarm)
    swarm.crash("a")
    swarm.crash("b")
    survivor = swarm.add("a")
    assert swarm.run(15.0, lambda: leads(survivor))


def test_a_queued_job_stays_queued_on_the_survivor_until_its_turn(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("p2p.jobs.submitting.admission.MAX_BEGUN_JOBS", 0)
    monkeypatch.setattr("tests.p2p.jobs.test_job_groups.leader", lambda swarm: swarm.nodes["a"])
    a, b = begin(swarm)
    lose(swarm, [b.id])
    swarm.run(3.0)
    assert (keepers(a), view(swarm, a).condition) == ({a.id}, Condition.QUEUED)
    monkeypatch.setattr("p2p.jobs.submitting.admission.MAX_BEGUN_JOBS", 1)
    assert swarm.run(5.0, lambda: leads(a))


def test_a_job_submitted_to_one_peer_survives_it_once_the_other_is_back(swarm: MemorySwarm) -> None:
    (first,) = begin(swarm, "a")
    second = join(swarm, "b", first)
    swarm.run(5.0)
    lose(swarm, ["a"])
    assert swarm.run(2.0, lambda: leads(second))


@pytest.mark.parametrize("wipe", [False, True], ids=["same-disk", "new-disk"])
def test_the_two_peers_may_be_lost_in_turn(swarm: MemorySwarm, wipe: bool) -> None:
    begin(swarm)
    for lost, survivor in ("ab", "ba"):
        lose(swarm, [lost], wipe=wipe)
        swarm.run(1.0)
        back = join(swarm, lost, swarm.nodes[survivor])
        swarm.run(5.0)
        assert (keepers(back), record(back).absent) == ({"a", "b"}, ())
    assert_goes_on(swarm)


def test_a_replacement_makes_a_ring_of_two_again(swarm: MemorySwarm) -> None:
    begin(swarm)
    lose(swarm, ["b"])
    third = join(swarm, "c", swarm.nodes["a"])
    swarm.run(5.0)
    lose(swarm, ["a"])
    assert swarm.run(2.0, lambda: leads(third))


def test_a_replacement_that_joins_before_the_death_is_declared_is_no_third_peer(swarm: MemorySwarm) -> None:
    begin(swarm)
    swarm.crash("b")
    swarm.run(0.01)
    third = join(swarm, "c", swarm.nodes["a"])
    assert swarm.run(LONG_S, lambda: third.engine.parts.context.member_ids() == {"a", "c"})
    swarm.run(5.0)
    lose(swarm, ["a"])
    assert swarm.run(2.0, lambda: leads(third))


def test_a_peer_that_was_heard_after_a_third_had_joined_still_counts_when_it_is_dead(
    swarm: MemorySwarm,
) -> None:
    a, b = begin(swarm)
    c = join(swarm, "c", a)
    swarm.run(2.0)
    lose(swarm, [b.id])
    swarm.run(5.0)
    cut(swarm, [a], [c])
    assert generations(swarm) == {0}


ENDS = (JobStatus.RUNNING, JobStatus.FAILED, JobStatus.CANCELLED, JobStatus.COMMITTED)


@pytest.mark.parametrize(("first", "second"), list(product(ENDS, ENDS)))
def test_the_better_end_counts_on_both_peers_when_they_meet(
    swarm: MemorySwarm, first: JobStatus, second: JobStatus
) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    end(swarm, a, first)
    end(swarm, b, second)
    assert (view(swarm, a).state, view(swarm, b).state) == (first, second)
    mend(swarm)
    best = max(first, second, key=ENDS.index)
    assert [view(swarm, node).state for node in (a, b)] == [best, best]
    assert keepers(a) == keepers(b) == {"a", "b"}
    is_overridden = first is not second and first.is_final and second.is_final
    assert any("overrides the end" in event.text for event in record(b).events) == is_overridden


@pytest.mark.parametrize("ahead", [0, 1])
def test_of_two_running_sides_the_one_with_more_tasks_done_wins(swarm: MemorySwarm, ahead: int) -> None:
    pair = begin(swarm)
    cut(swarm, pair[:1], pair[1:])
    write(swarm, pair[ahead], totals=replace(record(pair[ahead]).totals, map_tasks=5))
    mend(swarm)
    assert [record(node).totals.map_tasks for node in pair] == [5, 5]
    assert_goes_on(swarm)


def merge_unheard(swarm: MemorySwarm, a: Node, b: Node) -> None:
    """Let the peers meet, and cut them again before the second hears that the first has merged."""
    swarm.network.mend()
    hear = a.engine.parts.pairs.hear

    def hear_and_lose_the_answer(*arguments: object) -> None:
        swarm.network.cut(a.end.address, b.end.address)
        hear(*arguments)  # type: ignore[arg-type]

    a.engine.parts.pairs.hear = hear_and_lose_the_answer  # type: ignore[method-assign,assignment]
    assert swarm.run(LONG_S, lambda: keepers(a) == {"a", "b"})
    a.engine.parts.pairs.hear = hear  # type: ignore[method-assign]


def test_a_cancel_that_overtakes_the_meeting_is_kept(swarm: MemorySwarm) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    write(swarm, a, totals=replace(record(a).totals, map_tasks=5))
    merge_unheard(swarm, a, b)
    end(swarm, b, JobStatus.CANCELLED)
    mend(swarm)
    assert record(a).status is record(b).status is JobStatus.CANCELLED


@pytest.mark.parametrize(("digest", "is_late"), [(b"a", False), (b"b", False), (b"b", True)])
def test_a_result_that_loses_to_other_bytes_is_warned_of(
    swarm: MemorySwarm, digest: bytes, is_late: bool
) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    end(swarm, a, JobStatus.COMMITTED, b"a" * 16)
    if is_late:
        merge_unheard(swarm, a, b)
    end(swarm, b, JobStatus.COMMITTED, digest * 16)
    mend(swarm)
    for seen in (view(swarm, a), view(swarm, b)):
        assert [event.kind for event in seen.events].count(REPLACED) == (digest != b"a")
        assert any("not deterministic" in line for line in seen.notices) == (digest != b"a")


def test_a_merge_keeps_the_absent_peers_of_both_sides(swarm: MemorySwarm) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    write(swarm, a, absent=(b.id, NodeId("x")))
    write(swarm, b, absent=(a.id, NodeId("y")))
    mend(swarm)
    assert record(a).absent == record(b).absent == ("x", "y")


def test_a_peer_tells_a_later_branch_that_its_job_uses_locks(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = begin(swarm, with_locks=True)
    heard: list[Standing] = []
    monkeypatch.setattr(b.engine.parts.pairs, "hear", lambda standing, *_: heard.append(standing))
    later = Group(key=JOB_KEY + JOB, place=GroupPlace(1 << 30, 0), members=(b.engine.parts.registers.me,))
    b.engine.parts.context.send(a.id, later)
    assert swarm.run(2.0, lambda: bool(heard))
    assert heard[0].uses_locks


def test_the_loser_of_a_merge_replaces_its_own_submission(swarm: MemorySwarm) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    other = pack_spec(JobSpec(plan=replace(PLAN, name="other"), code=CODE))
    a.engine.parts.vetting.take_spec(JOB, other, spec_digest(other), replace(PLAN, name="other"), swarm.now)
    write(swarm, a, spec_digest=spec_digest(other))
    end(swarm, a, JobStatus.COMMITTED)
    mend(swarm)
    assert view(swarm, b).name == "other"
    assert any("second submission" in line for line in view(swarm, b).notices)


def test_a_branch_does_not_expire_with_the_other_side(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("p2p.jobs.submitting.admission.MAX_BEGUN_JOBS", 0)
    monkeypatch.setattr("tests.p2p.jobs.test_job_groups.leader", lambda swarm: swarm.nodes["a"])
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    b.engine.parts.lifetimes.time_is_over(JOB, swarm.now)
    assert swarm.run(LONG_S, lambda: b.engine.parts.table.is_gone(JOB))
    swarm.network.mend()
    assert swarm.run(LONG_S, swarm.agreed)
    b.engine.parts.context.send(a.id, TimeIsOver(job=JOB))
    swarm.run(2.0)
    assert not a.engine.parts.table.is_gone(JOB)


def test_a_third_peer_that_joined_one_side_follows_the_merge(swarm: MemorySwarm) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    c = join(swarm, "c", a)
    cut(swarm, [a, c], [b])
    swarm.run(3.0)
    assert keepers(c) == {a.id, "c"}
    end(swarm, b, JobStatus.COMMITTED)
    mend(swarm)
    assert {view(swarm, node).state for node in (a, b, c)} == {JobStatus.COMMITTED}


def test_a_job_that_uses_locks_waits_and_says_why_until_it_is_restarted(swarm: MemorySwarm) -> None:
    a, b = begin(swarm, with_locks=True)
    cut(swarm, [a], [b])
    assert generations(swarm) == {0}
    for node in (a, b):
        assert "task.lock" in view(swarm, node).waiting_for
        assert f"ringreduce restart {JOB[:12]}" in view(swarm, node).waiting_for
    assert restart(swarm, b).reason == ""
    assert swarm.run(2.0, lambda: leads(b))


@pytest.mark.parametrize("asked", [0, 1], ids=["leader", "follower"])
def test_one_of_two_peers_cancels_a_job_that_waits_for_its_locks(swarm: MemorySwarm, asked: int) -> None:
    pair = begin(swarm, with_locks=True)
    cut(swarm, pair[:1], pair[1:])
    answer = Asker(swarm).ask(pair[asked], q.CancelJob(number=1, job=JOB))
    assert (answer.view.state, record(pair[1 - asked]).status) == (JobStatus.CANCELLED, JobStatus.RUNNING)
    mend(swarm)
    assert {view(swarm, node).state for node in pair} == {JobStatus.CANCELLED}


def test_clients_learn_of_a_first_lock_before_any_task_is_committed(swarm: MemorySwarm) -> None:
    leader, follower = begin(swarm)
    assert not view(swarm, leader).uses_locks
    ask_for_a_lock(swarm, leader)
    assert view(swarm, leader).uses_locks
    assert view(swarm, follower).uses_locks


@pytest.mark.parametrize("way_out", ["meeting", "restart"])
def test_a_first_lock_after_the_cut_waits_for_the_other_peer(swarm: MemorySwarm, way_out: str) -> None:
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    for node in (a, b):
        ask_for_a_lock(swarm, node)
        assert not keeps_locks(node)
        assert view(swarm, node).condition is Condition.QUORUM_LOST
        assert "task.lock" in view(swarm, node).waiting_for
    if way_out == "meeting":
        mend(swarm)
    else:
        assert restart(swarm, a).lost == (b.id,)
        swarm.run(1.0)
    leader = a if leads(a) else b
    ask_for_a_lock(swarm, leader)
    assert keeps_locks(leader)


def test_peers_that_were_told_to_wait_continue_only_together(swarm: MemorySwarm) -> None:
    swarm.meta[ALONE_META] = "wait"
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    assert generations(swarm) == {0}
    assert "--when-alone wait" in view(swarm, b).waiting_for
    mend(swarm)
    assert_goes_on(swarm)


def test_a_job_that_runs_once_continues_only_when_the_link_is_back(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.p2p.jobs.test_job_groups.PLAN", replace(PLAN, runs_once=True))
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    assert generations(swarm) == {0}
    assert "max_attempts=1" in view(swarm, b).waiting_for
    mend(swarm)
    assert_goes_on(swarm)


def test_a_ring_of_three_that_lost_one_peer_keeps_its_majority_rule(swarm: MemorySwarm) -> None:
    a, b, c = begin(swarm, "abc")
    lose(swarm, [c.id])
    swarm.run(5.0)
    cut(swarm, [a], [b])
    assert generations(swarm) == {0}


def test_a_ring_of_three_becomes_a_ring_of_two_when_one_leaves(swarm: MemorySwarm) -> None:
    a, b, c = begin(swarm, "abc")
    swarm.leave(c.id)
    swarm.run(5.0)
    lose(swarm, [a.id])
    assert swarm.run(2.0, lambda: leads(b))


def test_a_pair_becomes_a_group_of_three_when_a_peer_joins(swarm: MemorySwarm) -> None:
    a, b = begin(swarm)
    c = join(swarm, "c", a)
    swarm.run(5.0)
    cut(swarm, [a], [b], [c])
    assert (keepers(a), generations(swarm)) == ({"a", "b", "c"}, {0})


def test_a_dead_peer_that_an_operator_gave_up_stays_so_when_the_peer_that_was_asked_is_replaced(
    swarm: MemorySwarm,
) -> None:
    a, b, c = begin(swarm, "abc")
    lose(swarm, [c.id])
    swarm.run(3.0)
    assert Asker(swarm, Role.PEER).ask(b, ForgetAbsent(number=1)).nodes == (c.id,)
    swarm.run(3.0)
    assert keepers(a) == {a.id, b.id}
    lose(swarm, [b.id])
    join(swarm, b.id, a)
    swarm.run(5.0)
    lose(swarm, [b.id])
    assert swarm.run(2.0, lambda: leads(a) and keepers(a) == {a.id})


@pytest.mark.parametrize("seed", [0, 2, 9])
def test_three_sides_that_have_diverged_end_in_one_group_with_the_best_end(
    swarm: MemorySwarm, seed: int
) -> None:
    rng = Random(seed)
    a, b = begin(swarm)
    cut(swarm, [a], [b])
    c = join(swarm, "c", a)
    cut(swarm, [a, c], [b])
    swarm.run(3.0)
    sides = [a, b]
    if rng.random() < 0.6:
        cut(swarm, [a], [b], [c])
        sides.append(c)
    ends = [rng.choice(ENDS) if seed % 2 else JobStatus.RUNNING for _ in sides]
    for node, status in zip(sides, ends, strict=True):
        write(swarm, node, totals=replace(record(node).totals, map_tasks=rng.randrange(3)))
        end(swarm, node, status)
    swarm.network.mend()
    swarm.run(15.0)
    settled = generations(swarm)
    swarm.run(3.0)
    assert generations(swarm) == settled
    assert {view(swarm, node).state for node in (a, b, c)} == {max(ends, key=ENDS.index)}
    assert not any(node.engine.parts.registers.absent(JOB) for node in (a, b, c))
