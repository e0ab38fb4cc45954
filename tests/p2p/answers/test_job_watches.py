"""What followers are told of a job, by a peer that does not lead it, while several others say how it is."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.engines.protocol.outcome import JobStatus, Totals
from membership.bounds import NodeId
from p2p.answers.watches import SILENCE_S, JobWatches
from p2p.messages import inquiries as iq
from p2p.messages import jobs as q
from p2p.reasons import Condition

JOB = "ab" * 16
LEADER, KEEPER, CLIENT = NodeId("leader"), NodeId("keeper"), NodeId("client")
HANGS = "no progress for 10 s: waiting for map-00000 on n1"


def view(*, leads: bool, waiting_for: str = "", ballot: int = 1, **fields: Any) -> q.JobView:
    """A job as its leader, or who else keeps its record, tells it."""
    return q.JobView(
        job=JOB,
        name="job",
        state=fields.pop("state", JobStatus.RUNNING),
        leader=LEADER,
        ballot=ballot,
        epoch=1,
        members=(LEADER, KEEPER),
        stages=(),
        counters={},
        totals=Totals(),
        failure=None,
        events=(),
        born_at_s=0.0,
        ended_at_s=0.0,
        input_bytes=0,
        out_format="",
        waiting_for=waiting_for,
        condition=Condition.STALLED if waiting_for else Condition.NONE,
        is_fresh=leads,
    )


class Desk:
    """A peer that knows nothing of the job itself, and one client that follows it there."""

    def __init__(self) -> None:
        self.me = NodeId("me")
        self.clock = SimpleNamespace(at=lambda now: now)
        self.told: list[str] = []
        self.sent: list[tuple[NodeId, type]] = []
        self.now = 0.0
        parts: list[Any] = [
            self,
            SimpleNamespace(is_gone=lambda _job: False, heard={}),
            None,
            SimpleNamespace(group=lambda _key: None),
            SimpleNamespace(get=lambda _job: None),
            SimpleNamespace(view=lambda _job: None, hearsay=lambda _job: None),
        ]
        self.watches = JobWatches(*parts, None)
        self.pass_time(0.0)

    def member_ids(self) -> set[NodeId]:
        return {self.me, LEADER, KEEPER}

    def send(self, node: NodeId, message: Any) -> None:
        self.sent.append((node, type(message)))

    def answer(self, _connection: Any, answer: q.JobIs) -> None:
        assert answer.view is not None
        if not self.told or self.told[-1] != answer.view.waiting_for:
            self.told.append(answer.view.waiting_for)

    def hear(self, sender: NodeId, said: q.JobView) -> None:
        message = iq.JobRead(number=0, job=JOB, leader=LEADER, view=said)
        self.watches.on_read(message, sender, self.now)

    def shortfall_of(self, _view: object, _now: float) -> None:
        return None

    def pass_time(self, seconds: float) -> None:
        """Let some time go by, in which the client goes on following."""
        self.now += seconds
        follow = q.Follow(number=1, job=JOB, lease_s=4.0)
        self.watches.follow(follow, CLIENT, None, self.now)  # type: ignore[arg-type]
        self.watches.tick(self.now)


@pytest.fixture
def desk() -> Desk:
    return Desk()


def test_a_job_that_hangs_is_told_once_though_keepers_of_its_record_know_no_reason(desk: Desk) -> None:
    desk.hear(LEADER, view(leads=True))
    desk.pass_time(0.5)
    for _ in range(30):
        desk.hear(LEADER, view(leads=True, waiting_for=HANGS))
        desk.pass_time(0.5)
        desk.hear(KEEPER, view(leads=False))
        desk.pass_time(0.5)
    assert desk.told == ["", HANGS]


def test_after_a_silence_a_keeper_does_not_make_a_job_move_that_hangs(desk: Desk) -> None:
    desk.hear(LEADER, view(leads=True, waiting_for=HANGS))
    desk.pass_time(0.5)
    for _ in range(3):
        desk.pass_time(SILENCE_S)
    desk.hear(KEEPER, view(leads=False))
    desk.pass_time(0.5)
    silent = (
        "waiting for the peers that keep its record: none of them answers;"
        " if the loss is permanent, run 'ringreduce restart abababababab'"
    )
    assert desk.told == [HANGS, silent, HANGS]


def test_what_an_earlier_leader_waited_for_is_not_said_of_the_next(desk: Desk) -> None:
    desk.hear(LEADER, view(leads=True, waiting_for=HANGS))
    desk.pass_time(0.5)
    for _ in range(3):
        desk.hear(KEEPER, view(leads=False, ballot=2))
        desk.pass_time(0.5)
    assert desk.told == [HANGS, ""]


def test_a_leader_that_answers_is_asked_once_a_second_and_a_silent_one_more_often(desk: Desk) -> None:
    desk.sent.clear()
    for step in range(40):
        if step == 0 or desk.sent[-1:] == [(LEADER, iq.ReadJob)]:
            desk.hear(LEADER, view(leads=True))
            desk.sent.append((LEADER, iq.JobRead))
        desk.pass_time(0.1)
    assert 3 <= desk.sent.count((LEADER, iq.ReadJob)) <= 4
    desk.sent.clear()
    for _ in range(20):
        desk.pass_time(0.1)
    assert (KEEPER, iq.ReadJob) in desk.sent


@pytest.mark.parametrize(
    ("after_s", "has_ended", "delay_s"), [(1, False, 0.1), (1, True, 0), (9, True, None)]
)
def test_a_leader_reports_a_commit_to_the_peers_that_have_lately_asked(desk, after_s, has_ended, delay_s):
    watches = desk.watches
    watches._watches.clear()
    watches._leading = SimpleNamespace(get=lambda _job: SimpleNamespace(has_ended=has_ended))
    watches._registers = SimpleNamespace(leader=lambda _key: desk.me)
    watches._finals = SimpleNamespace(when_known=lambda _job, answer, _now: answer())
    watches.tell_peer(iq.ReadJob(number=0, job=JOB), KEEPER, 0.0)
    watches.tick(after_s)
    desk.sent.clear()
    for _ in range(2):
        watches.job_moved(JOB, after_s)
    assert watches.next_deadline() == after_s + (delay_s or 0)
    watches.tick(watches.next_deadline())
    assert desk.sent == ([] if delay_s is None else [(KEEPER, iq.JobRead)])


def test_a_job_that_has_ended_waits_for_nothing(desk: Desk) -> None:
    desk.hear(LEADER, view(leads=True, waiting_for=HANGS))
    desk.pass_time(0.5)
    desk.hear(KEEPER, view(leads=True, state=JobStatus.COMMITTED))
    desk.pass_time(0.5)
    assert desk.told == [HANGS, ""]
