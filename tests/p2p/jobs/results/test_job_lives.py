"""How long a peer keeps what lies with it of a job that is over, whatever others go on saying of the job."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.effects import DropJob
from mapreduce.engines.protocol.messages import AskFate, Beat, Dissolve, Grant, GrantItem
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.packing.specs.spec import InputSplit, JobPlan, StepPlan
from membership.bounds import NodeId
from membership.view import Member
from p2p.core import table as job_table
from p2p.core.service import Say
from p2p.jobs.results.lifetimes import LISTENS_S
from p2p.jobs.submitting.vetting import UNBORN_S
from p2p.messages import inquiries as iq
from p2p.messages.keys import JOB_KEY, LOCK_KEY
from p2p.messages.specs import spec_digest
from p2p.storage.votes import VoteStore
from tests.mapreduce.engines.ring.worker.test_worker import offer_of
from tests.mapreduce.fake_swarm import plan
from tests.p2p.peer.test_peer_engine import (
    JOB,
    LEFT_S,
    ORPHAN_S,
    Alone,
    Talking,
    outputs_from,
    spec_of_another_python,
)

KEEP_S = 600.0
PART, ATTEMPT = 1, 2  # the result's stage, and the attempt whose output lies here
OVER = Dissolve(job=JOB, ballot=5, status=JobStatus.COMMITTED, keep_stage=PART, keep_s=KEEP_S)


def with_a_part(directory: Path, job: str = JOB) -> Talking:
    """A peer that has heard a job's end since it started, and holds a part of its result."""
    peer = Talking(directory)
    peer.engine.parts.store.put(job, PART, 0, ATTEMPT, b"part")
    peer.hear(replace(OVER, job=job), "b")
    return peer


def told(peer: Talking) -> list[float]:
    """For how long others were told to keep what they have."""
    return [one.message.keep_s for one in peer.said if isinstance(one.message, Dissolve)]


def test_who_submits_again_a_job_that_is_over_does_not_shorten_the_life_of_its_result(tmp_path: Path) -> None:
    job, packed = "1" * 32, spec_of_another_python()
    peer = with_a_part(tmp_path, job)
    try:
        peer.hear(iq.Vet(number=1, job=job, spec_digest=spec_digest(packed), spec=packed), "b")
        peer.leave_alone(UNBORN_S)
        assert peer.engine.parts.store.holds(job, PART, ATTEMPT)
        peer.leave_alone(KEEP_S - UNBORN_S)
        assert not peer.engine.parts.store.holds(job, PART, ATTEMPT)
    finally:
        peer.engine.close()


@pytest.mark.parametrize("had_leader", [False, True])
def test_a_peer_without_a_vote_keeps_the_outputs_of_a_waiting_job_for_a_week(
    tmp_path: Path, had_leader: bool
) -> None:
    peer = Alone(tmp_path, status=None)
    try:
        peer.engine.parts.store.put(JOB, 0, 0, 1, b"output")
        peer.engine.parts.lifetimes.start(peer.now)
        if had_leader:
            peer.hear(Beat(job=JOB, ballot=1, spec_digest="00" * 32, stage=0, version=0), "b")
        peer.leave_alone(6.9 * 86_400)
        assert peer.engine.parts.store.holds(JOB, 0, 1)
        peer.leave_alone(0.2 * 86_400)
        assert not peer.engine.parts.store.holds(JOB, 0, 1)
    finally:
        peer.engine.close()


def test_a_leader_that_slept_while_its_job_ended_does_not_make_its_result_immortal(tmp_path: Path) -> None:
    peer = with_a_part(tmp_path)
    try:
        peer.hear(Beat(job=JOB, ballot=1, spec_digest="00" * 32, stage=0, version=0), "c")
        peer.leave_alone(KEEP_S)
        assert not peer.engine.parts.store.holds(JOB, PART, ATTEMPT)
    finally:
        peer.engine.close()


def test_a_job_that_has_ended_and_expired_while_a_peer_was_cut_off_frees_its_slot(tmp_path: Path) -> None:
    peer = Talking(tmp_path)
    try:
        parts = peer.engine.parts
        leader = NodeId("c")
        parts.store.put(JOB, PART, 0, ATTEMPT, b"part")
        parts.worker.receive(replace(offer_of(3, 2, leader), job=JOB), leader, peer.now)
        parts.worker.on_plan(JOB, plan(tasks=4, partitions=1), peer.now)
        items = (GrantItem(task=0, attempt=10, number=1),)
        grant = Grant(job=JOB, ballot=3, stage=0, number=1, items=items, lease_s=10.0)
        parts.worker.receive(grant, leader, peer.now)
        assert parts.worker.running_count() == 1
        parts.lifetimes.time_is_over(JOB, peer.now)
        peer.advance(LISTENS_S)
        assert JOB not in parts.store.jobs
        assert parts.worker.running_count() == 0
    finally:
        peer.engine.close()


def test_who_brings_outputs_long_after_the_end_keeps_its_own_for_what_is_left(tmp_path: Path) -> None:
    peer = with_a_part(tmp_path / "a")
    try:
        peer.leave_alone(KEEP_S - 10.0)
        peer.said.clear()
        for arrival in outputs_from(tmp_path / "b", 0):
            peer._take(peer.engine.pump([arrival], peer.now))
        assert told(peer)
        assert max(told(peer)) == pytest.approx(10.0, abs=4.0)
    finally:
        peer.engine.close()


def test_outputs_of_a_job_of_which_nothing_is_heard_are_asked_about_and_do_not_stay(tmp_path: Path) -> None:
    # Who brings them has slept for long, and this peer has begun since.
    peer = Talking(tmp_path / "a")
    try:
        peer.engine.drain(peer.now)
        for arrival in outputs_from(tmp_path / "b", 0):
            peer._take(peer.engine.pump([arrival], peer.now))
        assert peer.engine.parts.store.holds(JOB, 0, 1)
        peer.advance(2 * JobsConfig().orphan_s)
        assert any(isinstance(one.message, AskFate) for one in peer.said)
        assert peer.engine.parts.worker.may_leave  # for all that, it does not wait
        peer.leave_alone(JobsConfig().forget_s)
        assert JOB not in peer.engine.parts.store.jobs
    finally:
        peer.engine.close()


class Keeper(Talking):
    """The one member of the job's group, started anew after the end."""

    def __init__(self, directory: Path) -> None:
        self.said: list[Say] = []
        Alone.__init__(self, directory, members=1)

    def _known(self) -> list[Member]:
        return [Member(NodeId("b"), "memory:b")]


def test_who_read_of_the_end_in_the_record_tells_others_to_keep_the_result_for_what_is_left(
    tmp_path: Path,
) -> None:
    peer = Keeper(tmp_path)
    try:
        step = StepPlan(
            name="main", map_only=True, splits=(InputSplit(path="/0", name="0", size_bytes=1, key="/0:0"),)
        )
        plan = JobPlan(name="job", steps=(step,), split_bytes=100, python="3.11", ttl_s=ORPHAN_S)
        peer.engine.parts.table.take_plan(JOB, plan)
        peer.hear(AskFate(job=JOB), "b")
        peer.advance(0.2)  # it reads the register
        assert told(peer) == [pytest.approx(LEFT_S)]
    finally:
        peer.engine.close()


def test_a_vote_for_the_end_of_a_job_that_may_go_on_costs_it_no_locks(tmp_path: Path) -> None:
    peer = Alone(tmp_path)  # it has voted for the end, and heard of no majority
    try:
        peer.engine.parts.lifetimes.drop(DropJob(job=JOB, keep_stage=-1, keep_s=60.0), peer.now)
        peer.advance(1.0)
        assert LOCK_KEY + JOB in peer.engine.parts.registers.acceptor
        peer.hear(OVER, "b")
        assert LOCK_KEY + JOB not in peer.engine.parts.registers.acceptor
    finally:
        peer.engine.close()


def test_locks_that_were_forgotten_take_no_room_among_the_jobs_that_were(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(job_table, "MAX_GONE", 2)
    votes = VoteStore(str(tmp_path / "votes"))
    for key in [prefix + job for job in ("1", "2", "3") for prefix in (JOB_KEY, LOCK_KEY)]:
        votes.save(key, b"state")
        votes.save(key, None)
    peer = Alone(tmp_path)
    try:
        assert [peer.engine.parts.table.is_gone(job) for job in ("1", "2", "3")] == [False, True, True]
    finally:
        peer.engine.close()


class Voter(Talking):
    """A peer that was started anew, and has accepted the end of a job; two others keep its record, too."""

    def __init__(self, directory: Path) -> None:
        self.said: list[Say] = []
        Alone.__init__(self, directory)


def test_a_peer_that_voted_for_an_end_that_was_never_chosen_hears_the_leader_before_it_forgets_the_job(
    tmp_path: Path,
) -> None:
    peer = Voter(tmp_path)
    try:
        peer.advance(2.0)  # its vote says that the time to live is over since
        peer.hear(Beat(job=JOB, ballot=1, spec_digest="00" * 32, stage=0, version=0), "b")
        peer.advance(2 * LISTENS_S)
        assert peer.knows_the_job()
        assert not peer.engine.parts.table.is_gone(JOB)
    finally:
        peer.engine.close()


def test_where_nobody_leads_the_job_that_vote_is_believed(tmp_path: Path) -> None:
    peer = Voter(tmp_path)
    try:
        peer.advance(2 * LISTENS_S)
        assert peer.engine.parts.table.is_gone(JOB)
    finally:
        peer.engine.close()
