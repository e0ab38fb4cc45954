"""New work needs this release on every peer. Jobs of the previous release's clients run on both."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce.errors import UsageError
from mapreduce.interfaces.jobs import Job
from mapreduce.packing.specs.bundling import bundle
from mapreduce.packing.specs.spec import JobCode, JobPlan, JobSpec, StepPlan
from mapreduce.packing.specs.spec_building import spec_of
from mapreduce.packing.user_code.code_packing import pack
from mapreduce.plan import LAUNCH_VARIABLE
from membership.features import LEVEL, said_of_us
from membership.view import Member, NodeId
from p2p.client import releases
from p2p.client.sending.submit_client import SubmitClient
from p2p.errors import NewerFormat
from p2p.messages.inquiries import Vet
from p2p.messages.jobs import Submit, Submitted
from p2p.messages.questions import MembersAre
from p2p.messages.specs import MAX_SPEC_BYTES, pack_spec
from p2p.messages.stored import Stored
from p2p.transport.keys import generate
from p2p.transport.zmq_transport import new_key_pair
from tests.p2p.peer.test_peer_engine import Talking

OF_0_13 = (("level", "32"), ("release", "0.13.0"))
SPECS_OF_0_13 = Stored(JobSpec, "a job's spec", 14, MAX_SPEC_BYTES)


class AmongOlderPeers(Talking):
    def _known(self) -> list[Member]:
        return [Member(one.node, f"memory:{one.node}", meta=OF_0_13) for one in self.members[1:]]


@pytest.fixture
def peer(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[AmongOlderPeers]:
    made = AmongOlderPeers(tmp_path)
    monkeypatch.setattr(made.engine.parts.vetting, "look_at", lambda *_: None)
    yield made
    made.engine.close()


def offer(peer: AmongOlderPeers, monkeypatch: pytest.MonkeyPatch, **of_plan: Any) -> tuple[str, list[str]]:
    """Return why the peer refuses a job, and which others it has asked about it."""
    answers: list[Submitted] = []
    monkeypatch.setattr(peer.engine.parts.submissions, "_tell_client", lambda _, one: answers.append(one))
    plan = JobPlan(name="job", steps=(StepPlan(name="step"),), split_bytes=1, python="3.11", **of_plan)
    spec = JobSpec(plan=plan, code=JobCode(job=b"", files={}, file=None, digest=""))
    peer.hear(Submit(number=1, nonce="aa", spec=pack_spec(spec), upload=""), "client")
    asked = [say.to for say in peer.said if isinstance(say.message, Vet)]
    return "".join(answer.text for answer in answers), asked


def test_a_peer_refuses_a_new_job_before_it_asks_older_peers(peer, monkeypatch) -> None:
    refusal, asked = offer(peer, monkeypatch, level=LEVEL)
    assert "memory:b, memory:c run an earlier release: run 'ringreduce up'" in refusal
    assert asked == []


def test_a_peer_takes_the_job_of_an_older_client(peer, monkeypatch) -> None:
    assert offer(peer, monkeypatch) == ("", ["b", "c"])


def test_a_peer_refuses_an_older_clients_job_in_a_shared_folder(peer, monkeypatch) -> None:
    refusal, asked = offer(peer, monkeypatch, share="ab")
    assert refusal.endswith("upgrade ringreduce on the client")
    assert asked == []


def test_a_peer_of_0_13_cannot_read_a_new_job() -> None:
    job = Job(str.split)
    spec = spec_of(job, bundle(pack(job)), [], {})
    assert spec.plan.level == LEVEL
    with pytest.raises(NewerFormat):
        SPECS_OF_0_13.unpack(pack_spec(spec))


def test_a_client_refuses_until_the_last_peer_is_upgraded(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = [Member(NodeId("a"), "127.0.0.1:1", meta=said_of_us()), Member(NodeId("b"), "b:1", meta=OF_0_13)]

    def answer(client: SubmitClient, *_: object) -> MembersAre:
        client.contact.members[:] = ring
        return MembersAre(
            number=1, cluster="", me="a", health=0, ring_digest=b"", members=(*ring,), refused={}, counters={}
        )

    monkeypatch.setattr(SubmitClient, "_ask_one", answer)
    with SubmitClient(generate("ring", new_key_pair), ["127.0.0.1:1"]) as client:
        with pytest.raises(UsageError, match=r"^not submitted: peer b:1 runs an earlier .*'ringreduce up'"):
            client.check_release()
        ring[1] = Member(NodeId("b"), "b:1", meta=said_of_us())
        client.check_release()
        assert client.contact.members == ring


def test_a_launched_script_waits_for_the_end_of_an_upgrade(monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    older = [Member(NodeId("b"), "b:1", meta=OF_0_13)]
    upgraded = [Member(NodeId("b"), "b:1", meta=said_of_us())]
    monkeypatch.setattr(releases, "ASK_EVERY_S", 0.0)
    assert releases.outwait_upgrade(older, lambda: upgraded) == older
    monkeypatch.setenv(LAUNCH_VARIABLE, "launch 1")
    assert releases.outwait_upgrade(older, iter([older, upgraded]).__next__) == upgraded
    assert capsys.readouterr().err.count("waiting, because peer b:1 runs an earlier release") == 1
