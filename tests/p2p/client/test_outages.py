"""A client outlasts its own outage while it follows a job, and does not wait for a host that is off."""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import suppress
from math import inf
from types import SimpleNamespace
from typing import Any
from unittest.mock import MagicMock

import pytest

from mapreduce.engines.protocol.record import born
from mapreduce.system import warning_lines
from mapreduce.system.work_directory import WorkDirectory
from membership.bounds import NodeId
from membership.view import Member, Status
from p2p.client import connection
from p2p.client.contact import Addresses, Contact
from p2p.client.job_client import JobClient
from p2p.client.jobs import JobHandle, JobTimeout
from p2p.client.receiving.delivery import run_to_end
from p2p.client.swarm import Swarm
from p2p.errors import NameNotResolved, NoPeerReached
from p2p.jobs.views import view_of
from p2p.messages import jobs as q
from p2p.messages.client_protocol import client_wire_format
from p2p.messages.questions import AskMembers, MembersAre
from p2p.messages.wire import Envelope
from p2p.transport import keys
from p2p.transport.zmq_sockets import new_key_pair

A, B, C = "127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"
JOB = "ab" * 16
VIEW = view_of(born(JOB, "00", 0.0), None, members=(), epoch=0)
REST: Any = {"cluster": "", "me": "", "health": 0, "ring_digest": b"", "refused": {}, "counters": {}}
KEYS = keys.generate("default", new_key_pair)
WIRE = client_wire_format(JobClient.topics)


class Network:
    """The transport of all clients, with a clock. A peer answers at once if it `is_up`."""

    def __init__(self) -> None:
        self.now = 0.0
        self.is_up: Callable[[str], bool] = lambda _address: True
        self.seen: dict[str, Status] = {}
        self.interrupts_at = inf
        self.asked: list[str] = []
        self.warnings: list[str] = []
        self._frames: list[Any] = []

    def send(self, address: str, frame: bytes) -> None:
        question = WIRE.decode(frame).message
        answer: Any = q.JobsAre(number=question.number, jobs=())
        if isinstance(question, AskMembers):
            members = [Member(id=NodeId(at[-1]), address=at, status=one) for at, one in self.seen.items()]
            answer = MembersAre(number=question.number, members=tuple(members), **REST)
        elif isinstance(question, q.Follow):
            answer = q.JobIs(number=question.number, view=VIEW)
        else:
            self.asked.append(address)
        if self.is_up(address):
            sent = Envelope(cluster="default", ring_digest=b"", sender="p", incarnation=0, message=answer)
            self._frames.append(SimpleNamespace(frame=WIRE.encode(sent), remote=address))

    def wait(self, timeout_s: float) -> None:
        self.now += 0.001 if self._frames else max(timeout_s, 0.001)
        if self.now > self.interrupts_at:
            self.interrupts_at = inf
            raise KeyboardInterrupt

    def receive(self, _limit: int) -> list[Any]:
        frames, self._frames = self._frames, []
        return frames

    def take_notices(self) -> list[Any]:
        return []

    def forget(self, _address: str) -> None:
        pass


@pytest.fixture
def network(monkeypatch: pytest.MonkeyPatch) -> Network:
    made = Network()
    monkeypatch.setattr(time, "monotonic", lambda: made.now)
    monkeypatch.setattr(connection, "ZmqTransport", lambda _keys, **_: made)
    monkeypatch.setattr(warning_lines, "outlets", [made.warnings.append])
    monkeypatch.setattr(warning_lines, "_given", set())
    return made


@pytest.mark.parametrize("seen", [{A: Status.DEAD, B: Status.SUSPECT}, {}], ids=["dead", "forgotten"])
def test_hosts_that_are_off_delay_no_question(network: Network, seen: dict[str, Status]) -> None:
    network.is_up, network.seen = lambda address: address == C, seen
    addresses = Addresses.of([A, B, C], Contact())
    JobClient(KEYS, addresses).jobs()
    assert network.now < 0.3
    JobClient(KEYS, addresses).jobs()
    assert network.asked[:2] == [A, C]
    assert network.asked[2:] == [C], "the next client of the same swarm knows"


def test_a_slow_peer_that_the_others_see_is_waited_for(network: Network) -> None:
    network.is_up, network.seen = lambda address: address == B, {A: Status.ALIVE}
    JobClient(KEYS, [A, B]).jobs()
    assert network.now >= connection.DEFAULT_TIMEOUT_S


def test_a_peer_that_has_never_answered_is_not_waited_for(network: Network) -> None:
    network.is_up = lambda _address: False
    with pytest.raises(NoPeerReached) as caught:
        JobHandle(JobClient(KEYS, [A]), JOB).wait()
    assert caught.value.exit_code == 3


@pytest.mark.parametrize("peers", [[A], [A, B]])
def test_a_follower_says_that_it_waits_and_continues(network: Network, peers: list[str]) -> None:
    network.is_up = lambda _address: not 2 < network.now < 600
    events = JobHandle(JobClient(KEYS, peers), JOB).events()
    assert next(event for event in events if network.now > 600).kind == "moved"
    assert network.now < 602
    assert ["waiting for one" in line for line in network.warnings] == [True]


def test_a_later_job_turns_to_the_peers_that_an_earlier_one_has_seen(network: Network) -> None:
    network.seen = {A: Status.ALIVE, B: Status.ALIVE}
    swarm = Swarm(A, token=keys.Token(KEYS).to_text())
    events = JobHandle(swarm._client(swarm._runs.sibling()), JOB).events()
    next(events)
    network.is_up, network.interrupts_at = lambda address: address == B, 60.0
    with swarm._runs.patient(), suppress(KeyboardInterrupt):
        swarm._client(swarm._runs).jobs()
    assert network.asked == [A, B]


def test_a_timeout_ends_the_wait_as_a_timeout(network: Network) -> None:
    network.is_up = lambda _address: network.now < 2
    with pytest.raises(JobTimeout, match="no peer reached") as caught:
        JobHandle(JobClient(KEYS, [A]), JOB).wait(10)
    assert (round(network.now), caught.value.exit_code) == (10, 4)
    assert ["until the timeout" in line for line in network.warnings] == [True]


def test_after_ctrl_c_nothing_waits_again(network: Network) -> None:
    network.is_up, network.interrupts_at = lambda _address: network.now < 2, 50.0
    with pytest.raises(KeyboardInterrupt):
        run_to_end(JobHandle(JobClient(KEYS, [A]), JOB), WorkDirectory(), list)
    assert network.now < 60


def test_no_outage_cancels_a_job() -> None:
    handle = MagicMock()
    handle.result.side_effect = NoPeerReached("gone")
    with pytest.raises(NoPeerReached):
        run_to_end(handle, WorkDirectory(), list)
    handle.cancel.assert_not_called()


def test_a_swarm_that_has_ended_is_not_waited_for() -> None:
    contact = Contact(is_gone=lambda: True)
    contact.answered.add(A)
    with contact.patient():
        assert not contact.is_patient(0.0)


@pytest.mark.usefixtures("network")
def test_a_host_keeps_its_address_while_its_name_does_not_resolve(monkeypatch: pytest.MonkeyPatch) -> None:
    addresses = Addresses.of(["localhost:1"], Contact())
    before = JobClient(KEYS, addresses).addresses
    monkeypatch.setattr(connection, "resolve", MagicMock(side_effect=NameNotResolved("no network")))
    assert JobClient(KEYS, addresses).addresses == before
