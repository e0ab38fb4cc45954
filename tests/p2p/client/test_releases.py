"""A client prefers peers of its own release, may ask the others, and sends them no work."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from mapreduce.errors import UsageError
from mapreduce.system.warning_lines import forget_warnings
from membership.bounds import NodeId
from membership.features import LEVEL
from membership.view import Member
from p2p.client import connection
from p2p.client.connection import Client
from p2p.client.releases import require_this_release
from p2p.errors import NoPeerReached, RequestRefused
from p2p.messages.jobs import Submitted
from p2p.messages.wire import WireFormat
from p2p.peer.loop import Peer
from p2p.peer.message_table import KINDS
from tests.p2p.peer.test_cut_off import LATER, SUBMIT
from tests.p2p.peer.test_peer import KEYS, STEP_S, WIRE, World

EARLIER = WireFormat(KINDS, version=LEVEL - 1)


class Submitter(Client):
    topics = frozenset({"ring", "jobs"})


@pytest.fixture
def world() -> World:
    return World()


@pytest.fixture
def client_of(world: World, monkeypatch: pytest.MonkeyPatch) -> Callable[..., Client]:
    def transport(*_: object, **__: object) -> object:
        end = world.network.open(KEYS, listen=False)
        monkeypatch.setattr(end, "wait", lambda _timeout_s: world.run(STEP_S))
        return end

    monkeypatch.setattr(connection, "ZmqTransport", transport)
    monkeypatch.setattr(connection, "lines_to", lambda *_: NoLines())
    forget_warnings()
    return lambda *peers: Submitter(KEYS, [peer.swim.me.address for peer in peers], timeout_s=30.0)


class NoLines:
    def borrow(self, _topics: object) -> None:
        return None


def add(world: World, number: int, wire: WireFormat = WIRE, join: tuple[str, ...] = ()) -> Peer:
    return world.add(f"peer{number}", address=f"127.0.0.{number}:1", wire=wire, join=join)


def test_a_late_peer_is_passed_over_and_named(world, client_of, capsys) -> None:
    late = add(world, 1, EARLIER)
    ours = add(world, 2, join=(late.swim.me.address,))
    world.run(1)
    assert client_of(late, ours).ask_members().me == "peer2"
    assert "an earlier release, which counts as absent: run 'ringreduce up'" in capsys.readouterr().err


def test_a_late_peer_does_not_stand_in_for_a_ring_that_was_met(world, client_of) -> None:
    late, ours = add(world, 1, EARLIER), add(world, 2)
    client = client_of(ours, late)
    client.ask_members()
    world.crash(ours)
    with pytest.raises(NoPeerReached, match="it runs an earlier release"):
        client.ask_members()


@pytest.mark.parametrize(("wire", "remedy"), [(EARLIER, "'ringreduce up'"), (LATER, "on this computer")])
def test_a_ring_of_another_release_answers_questions_and_gets_no_work(world, client_of, wire, remedy) -> None:
    client = client_of(add(world, 1, wire))
    assert client.ask_members().me == "peer1"
    with pytest.raises(RequestRefused, match=remedy):
        client.ask(SUBMIT, Submitted)
    assert client.ask_members().me == "peer1"


@pytest.mark.parametrize(
    ("level", "remedy"), [(LEVEL - 1, "'ringreduce up'"), (LEVEL + 1, "on this computer")]
)
def test_no_job_is_prepared_for_a_ring_of_another_release(level: int, remedy: str) -> None:
    with pytest.raises(UsageError, match=f"^not submitted: .*{remedy}"):
        require_this_release([Member(NodeId("a"), "a:1", meta=(("level", str(level)),))], "not submitted")
