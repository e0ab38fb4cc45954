"""An exception that nobody expected, while a peer works for a job: the job fails, and the peer goes on."""

from __future__ import annotations

import errno
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce.engines.protocol import effects as e
from mapreduce.engines.protocol.config import JobsConfig
from mapreduce.engines.protocol.messages import AskOffer, Beat, Dissolve
from mapreduce.engines.protocol.outcome import JobStatus
from mapreduce.engines.protocol.record import JobRecord
from mapreduce.engines.ring.leader.leader import Leader
from mapreduce.engines.ring.worker.worker import Worker
from membership.consensus.registers import Registers
from membership.consensus.vote_format import decode_vote
from p2p.errors import DataDirectoryUnusable, NewerFormat
from p2p.jobs.faults import job_of
from p2p.jobs.locks import JobLocks
from p2p.jobs.submitting.submissions import JobSubmissions
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.messages.keys import JOB_KEY, LOCK_KEY
from p2p.messages.leader_worker import unpack_record
from p2p.storage.votes import VoteStore
from p2p.tasks import events as t
from tests.p2p.peer.test_peer_engine import JOB, Leading, Talking


def broken(*_: Any, **__: Any) -> Any:
    raise AttributeError("'int' object has no attribute 'encode'")


@pytest.fixture
def peer(tmp_path: Path) -> Iterator[Leading]:
    """One that leads a job."""
    leading = Leading(tmp_path)
    leading.come_to_lead()
    yield leading
    leading.engine.close()


def record_of(peer: Leading) -> JobRecord:
    vote = peer.engine.parts.registers.acceptor.get(JOB_KEY + JOB)
    assert vote is not None
    return unpack_record(vote.record.payload)


def assert_failed(peer: Leading) -> None:
    record = record_of(peer)
    assert record.status is JobStatus.FAILED
    assert record.failure is not None
    assert record.failure.message == (
        "peer a cannot work for this job, which is a bug in ringreduce: "
        "AttributeError: 'int' object has no attribute 'encode'"
    )


@pytest.mark.parametrize(
    ("machine", "method"), [(Leader, "tick"), (Leader, "receive"), (Worker, "receive"), (Worker, "tick")]
)
def test_whatever_breaks_a_machine_of_the_job_ends_the_job_for_good(
    peer: Leading, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, machine: type, method: str
) -> None:
    with monkeypatch.context() as patched:
        if (machine, method) == (Worker, "tick"):
            patched.setattr(Worker, "_go_on", broken)  # it is called for one job after another
        else:
            patched.setattr(machine, method, broken)
        peer.hear(AskOffer(job=JOB, ballot=1), "b")
        peer.advance(5.0)
    assert_failed(peer)
    assert not peer.leads()
    told = {say.address for say in peer.said if isinstance(say.message, Dissolve)}
    assert told == {"memory:b", "memory:c"}
    saved = VoteStore(str(tmp_path / "votes")).load()
    assert decode_vote(saved[JOB_KEY + JOB]).record.terminal, "nobody who restarts takes it up again"


def test_a_successor_that_breaks_of_the_same_job_ends_it_at_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Leader, "start", broken)
    peer = Leading(tmp_path)
    try:
        with pytest.raises(AssertionError):
            peer.come_to_lead()
        assert_failed(peer)
    finally:
        peer.engine.close()


def test_a_change_that_cannot_be_made_leaves_the_record_and_ends_the_job(
    peer: Leading, monkeypatch: pytest.MonkeyPatch
) -> None:
    before = record_of(peer)
    with monkeypatch.context() as patched:
        patched.setattr("p2p.jobs.leading.apply", broken)
        peer.hear(iq.EndJob(number=1, job=JOB, by="a client"), "b")
        assert record_of(peer) == before
        peer.advance(3.0)
    assert_failed(peer)


def test_a_leader_lets_a_job_fail_that_another_peer_cannot_work_for(peer: Leading) -> None:
    peer.hear(iq.EndJob(number=0, job=JOB, by="peer b", reason="ValueError: x"), "b")
    peer.advance(2.0)
    record = record_of(peer)
    assert record.failure is not None
    assert (record.status, record.failure.node) == (JobStatus.FAILED, "b")
    assert record.failure.message.startswith("peer b cannot work for this job")


def test_a_worker_asks_the_leader_to_end_a_job_that_it_cannot_work_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(JobLocks, "asked", broken)
    peer = Talking(tmp_path)
    try:
        peer.hear(Beat(job=JOB, ballot=1, spec_digest="00" * 32, stage=0, version=0), "b")
        asked = t.LockAsked(job=JOB, attempt=1, ticket=1, name="x", is_wanted=True)
        monkeypatch.setattr(peer.engine.parts.runner, "pump", lambda: [asked])
        for _ in range(3):
            peer._take(peer.engine.pump([], peer.now))
        peer.advance(2.5)
        ends = [say for say in peer.said if isinstance(say.message, iq.EndJob)]
        assert {say.address for say in ends} == {"memory:b"}
        assert 2 <= len(ends) <= 3, "once a second, until it is over"
        assert ends[0].message.reason == "AttributeError: 'int' object has no attribute 'encode'"
    finally:
        peer.engine.close()


def test_a_question_that_cannot_be_answered_ends_neither_peer_nor_job(
    peer: Leading, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(JobSubmissions, "submit", broken)
    peer.answers.clear()
    peer.hear(q.Submit(number=5, spec=b"odd", nonce=b"0" * 16), "client")
    (refused,) = peer.answers
    assert (refused.number, refused.reason) == (5, "code")
    assert refused.text.endswith("AttributeError: 'int' object has no attribute 'encode'")
    peer.advance(3.0)
    assert peer.leads()


def no_room(*_: Any) -> Any:
    raise OSError(errno.ENOSPC, "No space left on device")


def test_a_job_that_a_later_release_has_written_is_left_to_those_who_can_read_it(
    peer: Leading, monkeypatch: pytest.MonkeyPatch
) -> None:
    def later(*_: Any) -> Any:
        raise NewerFormat("the job's record", 9, 2)

    with monkeypatch.context() as patched:
        patched.setattr(Leader, "tick", later)
        peer.advance(5.0)
    assert record_of(peer).status is JobStatus.RUNNING


def cancel_and_go_on(peer: Leading) -> None:
    peer.hear(iq.EndJob(number=1, job=JOB, by="a client"), "b")
    peer.advance(JobsConfig().linger_s + 1)


@pytest.mark.parametrize(
    ("place", "method", "error"),
    [(VoteStore, "save", DataDirectoryUnusable), (Leader, "tick", OSError), (Worker, "receive", OSError)],
)
def test_a_machine_that_fails_ends_its_peer_and_no_job(
    peer: Leading, monkeypatch: pytest.MonkeyPatch, place: type, method: str, error: type[Exception]
) -> None:
    monkeypatch.setattr(place, method, no_room)
    with pytest.raises(error):
        cancel_and_go_on(peer)
    assert record_of(peer).status is not JobStatus.FAILED


@pytest.mark.parametrize(
    ("place", "method", "error"),
    [(VoteStore, "save", DataDirectoryUnusable), (Registers, "_complete", AttributeError)],
)
def test_whatever_may_break_a_promise_ends_the_peer(
    peer: Leading, monkeypatch: pytest.MonkeyPatch, place: type, method: str, error: type[Exception]
) -> None:
    monkeypatch.setattr(place, method, broken)
    with pytest.raises(error):
        cancel_and_go_on(peer)
    assert record_of(peer).status is not JobStatus.FAILED


def test_what_is_the_fault_of_no_job_ends_the_peer(peer: Leading, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(peer.engine.parts.results, "tick", broken)
    peer.engine.parts.hooked[:] = [peer.engine.parts.results]
    with pytest.raises(AttributeError):
        peer.advance(3.0)


@pytest.mark.parametrize(
    "subject",
    [
        JOB,
        JOB_KEY + JOB,
        LOCK_KEY + JOB,
        e.StepDown(job=JOB),
        e.Send(to="b", message=iq.EndJob(number=1, job=JOB, by="b")),  # type: ignore[arg-type]
    ],
)
def test_a_piece_of_work_says_for_which_job_it_is(subject: object) -> None:
    assert job_of(subject) == JOB


@pytest.mark.parametrize("subject", [None, "a", 5, q.AskJobs(number=1), object()])
def test_what_is_for_no_job_says_none(subject: object) -> None:
    assert job_of(subject) == ""
