"""A peer begins each delivery once, and ends those that nobody waits for."""

from __future__ import annotations

import os
from contextlib import closing
from math import inf
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import msgpack

from p2p.core.service import Origin
from p2p.jobs.results.result_outputs import ResultOutputs
from p2p.messages.deliveries import Deliver, DeliveryIs
from p2p.messages.roles import Role
from p2p.process import deliveries
from p2p.process.deliveries import IDLE_S, LEASE_S, MAX_RUNNING, DeliveryService
from p2p.transport import keys
from p2p.transport.zmq_sockets import new_key_pair


class FakeProcess:
    def __init__(self, request: bytes) -> None:
        self.token = keys.Token.from_text(msgpack.decode(request)[0])
        self.state: DeliveryIs | None = None
        self.is_closed = False
        self.is_alive = True

    def resume(self, _request: bytes) -> bool:
        self.state = None
        return self.is_alive

    def answer(self) -> DeliveryIs | None:
        return self.state

    def close(self) -> None:
        self.is_closed = True


class Peer:
    def __init__(self) -> None:
        self.processes: list[FakeProcess] = []
        self.warnings: list[str] = []
        held = keys.generate("default", new_key_pair)
        context: Any = SimpleNamespace(me="me", view=SimpleNamespace(ring_members=()))
        outputs = ResultOutputs(context, *[context] * 3)
        self.service = DeliveryService(lambda: held, "127.0.0.1:1", self.warnings.append, outputs, self.start)

    def start(self, request: bytes) -> Any:
        self.processes.append(FakeProcess(request))
        return self.processes[-1]

    def ask(self, delivery: int, now: float = 0.0, output: str = "ring:out", **more: Any) -> DeliveryIs:
        request = Deliver(number=7, delivery=f"{delivery:x}", job="ab", output=output, **more)
        (reply,) = self.service.receive(request, Origin("client", 0, Role.SUBMIT, object()), now)
        return reply.message

    def end_all(self, error: str = "") -> None:
        for process in self.processes:
            process.state = DeliveryIs(number=0, is_over=True, error=error)
        self.service.tick(0.0)

    def closed(self) -> list[bool]:
        return [process.is_closed for process in self.processes]


@pytest.fixture
def peer() -> Peer:
    return Peer()


def test_a_repeated_request_begins_one_process_without_a_peers_key(peer: Peer) -> None:
    assert peer.ask(1) == peer.ask(1) == DeliveryIs(number=7)
    (process,) = peer.processes
    assert process.token.keys.strongest_role is Role.SUBMIT
    process.state = DeliveryIs(number=0, is_over=True)
    assert peer.ask(1) == peer.ask(1) == DeliveryIs(number=7, is_over=True)
    assert (len(peer.processes), process.is_closed, peer.service.next_deadline()) == (1, True, inf)


def test_only_a_detached_delivery_outlives_its_client_and_its_failure_is_logged(peer: Peer) -> None:
    peer.ask(1), peer.ask(2, is_detached=True), peer.ask(3), peer.ask(3, now=1.0)
    peer.service.tick(LEASE_S)
    assert [process.is_closed for process in peer.processes] == [True, False, False]
    peer.service.close()
    assert all(process.is_closed for process in peer.processes)
    assert peer.warnings == ["job ab: ring:out is not written: the peer is stopping"]


def test_waiting_publishers_are_limited_but_leave_room_for_staging(peer: Peer) -> None:
    errors = [peer.ask(number, is_detached=True).error for number in range(MAX_RUNNING + 1)]
    assert errors == [""] * MAX_RUNNING + [f"it writes {MAX_RUNNING} outputs already"]
    assert peer.ask(99, parts=(0,)).error == ""


def test_one_process_that_has_staged_on_the_ring_takes_the_next_such_delivery(peer: Peer) -> None:
    peer.ask(1, parts=(0,)), peer.ask(2, parts=(0,))
    peer.end_all()
    assert not peer.ask(3, now=1.0, parts=(0,)).is_over
    peer.service.tick(IDLE_S)
    assert peer.closed() == [False, True]


@pytest.mark.parametrize("stops", [False, True])
def test_an_idle_process_ends_after_a_while_or_with_its_peer(peer: Peer, stops: bool) -> None:
    peer.ask(1, parts=(0,))
    peer.end_all()
    assert peer.service.next_deadline() == IDLE_S
    peer.service.close() if stops else peer.service.tick(IDLE_S)
    assert (peer.closed(), peer.service.next_deadline()) == ([True], inf)


@pytest.mark.parametrize("other", [{}, {"parts": (0,), "output": "s3://bucket/out"}])
def test_other_deliveries_neither_leave_a_process_nor_take_one(peer: Peer, other: dict[str, Any]) -> None:
    peer.ask(1, **other), peer.ask(2, parts=(0,))
    peer.end_all()
    peer.ask(3, **other)
    assert peer.closed() == [True, False, False]


@pytest.mark.parametrize(("error", "is_alive"), [("no room", True), ("", False)])
def test_a_process_that_has_failed_or_died_is_replaced(peer: Peer, error: str, is_alive: bool) -> None:
    peer.ask(1, parts=(0,))
    peer.end_all(error)
    peer.processes[0].is_alive = is_alive
    assert not peer.ask(2, parts=(0,)).is_over
    assert peer.closed() == [True, False]


ECHO = """
from p2p.client.receiving import delivery_process as d
d.deliver = lambda packed, _limit: d.DeliveryIs(number=len(packed), is_over=True)
d.main()
"""


@pytest.mark.slow
def test_a_real_process_answers_each_request_until_it_is_killed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(deliveries, "_BOOT", ECHO)
    first, *later = (
        msgpack.encode(("", Deliver(number=0, delivery="", job="", output="ring:out", parts=(0,) * count)))
        for count in (50, 1, 500)
    )
    with closing(deliveries.DeliveryProcess(first)) as process:
        for request in (first, *later):
            assert request is first or process.resume(request)
            while (answer := process.answer()) is None:
                os.sched_yield()
            assert answer == DeliveryIs(number=len(request), is_over=True)
        process._process.kill()
        process._process.wait()
        assert not process.resume(first)
