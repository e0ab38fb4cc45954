"""OpenSubmissions: who must have answered before a job is born."""

from __future__ import annotations

from typing import cast

import pytest
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.broken_disks import FAILING
from membership.bounds import NodeId
from membership.view import Member, View
from p2p.jobs.submitting.submissions import OpenSubmissions
from p2p.jobs.submitting.vetting import VET_LIMIT_S
from p2p.messages.inquiries import Vetted
from p2p.messages.keys import DISK_META
from p2p.reasons import SubmitReason
from p2p.transport.interface import Connection
from tests.mapreduce.fake_swarm import plan

JOB = "0123456789abcdef"
NODES = tuple(NodeId(name) for name in ("a", "b", "c", "d"))


VIEW = View.of(
    Member(node, f"127.0.0.1:{1 + place}", meta=((DISK_META, "disk"),)) for place, node in enumerate(NODES)
)


@pytest.fixture
def submissions() -> OpenSubmissions:
    made = OpenSubmissions()
    client = (cast(Connection, object()), 7)
    made.begin(JOB, "digest", plan(), client, NODES, 0.0)
    return made


def vetted(reason: str = "", text: str = "") -> Vetted:
    return Vetted(number=0, job=JOB, reason=reason, text=text)


def test_the_group_is_told_when_all_have_answered(submissions: OpenSubmissions) -> None:
    for node in NODES:
        assert submissions.due(VIEW, 1.0) == []
        submissions.on_vetted(vetted(), node)
    (answered,) = submissions.due(VIEW, 1.0)
    assert answered.answer.reason == "group"
    assert len(answered.answer.group) == 3


def test_a_few_who_say_nothing_are_left_out(submissions: OpenSubmissions) -> None:
    for node in NODES[:3]:
        submissions.on_vetted(vetted(), node)
    (answered,) = submissions.due(VIEW, VET_LIMIT_S)
    assert {member.node for member in answered.answer.group} == set(NODES[:3])


def test_a_peer_with_trouble_of_its_own_is_left_out_and_named_and_the_job_is_not_refused(
    submissions: OpenSubmissions,
) -> None:
    for node in NODES[:3]:
        submissions.on_vetted(vetted(), node)
    submissions.on_vetted(
        vetted(SubmitReason.UNABLE, "the job's spec did not arrive: no peer has it"), NODES[3]
    )
    (answered,) = submissions.due(VIEW, 1.0)
    assert answered.answer.reason == "group"
    assert {member.node for member in answered.answer.group} == set(NODES[:3])
    assert answered.answer.warnings == (
        "peer d is left out of the job's start: the job's spec did not arrive: no peer has it",
    )


def test_a_peer_that_most_others_do_not_answer_begins_nothing(submissions: OpenSubmissions) -> None:
    # It slept, and its time for answers was over when it woke; meanwhile another peer had begun the job.
    for node in NODES[:2]:
        submissions.on_vetted(vetted(), node)
    (born,) = submissions.due(VIEW, VET_LIMIT_S)
    assert born.answer.reason == "quorum"
    assert "2 of 4" in born.answer.text


def test_the_dead_need_not_answer(submissions: OpenSubmissions) -> None:
    for node in NODES[2:]:
        submissions.peer_is_gone(node)
    submissions.on_vetted(vetted(), NODES[0])
    submissions.on_vetted(vetted(), NODES[1])
    assert submissions.due(VIEW, 1.0)[0].answer.reason == "group"


def test_a_job_that_somebody_keeps_is_not_begun_again(submissions: OpenSubmissions) -> None:
    for node in NODES[:3]:
        submissions.on_vetted(vetted(), node)
    submissions.on_vetted(vetted("known", "b c d"), NODES[3])
    (born,) = submissions.due(VIEW, 1.0)
    assert (born.answer.reason, born.answer.members) == ("", ("b", "c", "d"))


def test_nothing_begins_before_the_client_has_fixed_the_group(submissions: OpenSubmissions) -> None:
    # Two peers that took one submission in turn may have different views; the client names one group to both.
    for node in NODES:
        submissions.on_vetted(vetted(), node)
    (answered,) = submissions.due(VIEW, 1.0)
    assert submissions.get(JOB) is None
    elsewhere = OpenSubmissions()
    client = (cast(Connection, object()), 8)
    elsewhere.begin_birth(JOB, "digest", plan(), client, 2.0)
    assert elsewhere.due(VIEW, 2.0) == []
    (born,) = elsewhere.founded(JOB, answered.answer.group)
    assert (born.answer.reason, len(born.answer.members)) == ("", 3)


def test_a_birth_that_finds_no_majority_is_told(submissions: OpenSubmissions) -> None:
    for node in NODES:
        submissions.on_vetted(vetted(), node)
    submissions.due(VIEW, 1.0)
    client = (cast(Connection, object()), 8)
    submissions.begin_birth(JOB, "digest", plan(), client, 2.0)
    assert submissions.due(VIEW, 2.0) == []
    (told,) = submissions.due(VIEW, submissions.next_deadline())
    assert told.answer.reason == "quorum"


def test_failing_disks_are_named_with_the_remedy(submissions: OpenSubmissions) -> None:
    for node in NODES:
        submissions.on_vetted(vetted(), node)
    failing = View.of(replace(member, meta=((DISK_META, "disk"), (FAILING, "EIO"))) for member in VIEW)
    (answered,) = submissions.due(failing, 1.0)
    assert answered.answer.reason == SubmitReason.QUORUM
    assert "the disk is nearly full or fails at 127.0.0.1:1, " in answered.answer.text
    assert "free some space there" in answered.answer.text
