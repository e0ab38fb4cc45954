"""A client puts the trace of a finished job together from peers whose copies differ."""

from __future__ import annotations

from collections import OrderedDict
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec.structs import replace

from mapreduce.reports.traces.head import HEAD, Head, pack_head
from membership.bounds import NodeId
from membership.view import Member
from p2p.client.contact import Contact
from p2p.client.traces import TraceClient
from p2p.messages.questions import AskMembers
from p2p.messages.traces import MAX_HELD, AskHeld, HeldIs
from p2p.traces.copies import TraceCopy
from tests.mapreduce.reports.traces.test_replay import finish, leader

JOB = "a" * 32
SLOW_S = 1.0


class TwoPeers(TraceClient):
    """One peer answers at once, the other after `SLOW_S` of a clock that only waiting advances."""

    lateness = 0.5  # of the slow peer's `HeldIs`, as a share of `SLOW_S`

    def __init__(self, quick: TraceCopy, slow: TraceCopy) -> None:
        self.now = 0.0
        self._peers = {"127.0.0.1:1": (quick, 0.0), "127.0.0.1:2": (slow, SLOW_S)}
        self._addresses, self._failed, self._number, self._timeout_s = list(self._peers), {}, 0, 3.0
        self.contact = Contact()
        self._copies = OrderedDict()
        self._due: list[tuple[float, Any]] = []
        self.held: dict[str, list[int]] = {at: [] for at in self._peers}  # a missing peer is silent

    def find(self, prefix: str) -> str:
        return prefix

    def ask(self, question: Any, _answer_type: Any, **_: Any) -> Any:
        assert isinstance(question, AskMembers)
        members = [Member(NodeId(at), at, session=1, slots=1) for at in self._peers]
        return SimpleNamespace(me="127.0.0.1:1", members=members)

    def _send(self, address: str, message: Any) -> None:
        copy, delay_s = self._peers[address]
        if isinstance(message, AskHeld):
            if address not in self.held:
                return
            attempts = tuple([one for one in self.held[address] if one > message.after][:MAX_HELD])
            self._due.append(
                (self.now + delay_s * self.lateness, HeldIs(number=message.number, attempts=attempts))
            )
            return
        piece = copy.next_piece(message.sizes) if message.wants_data else copy.offer()
        self._due.append((self.now + delay_s, replace(piece, number=message.number, is_current=True)))

    def _arrived(self, _timeout_s: float) -> list[Any]:
        self.now += 0.01
        arrived = [message for at_s, message in self._due if at_s <= self.now]
        self._due = [one for one in self._due if one[0] > self.now]
        return arrived


def whole_copy(done: int) -> TraceCopy:
    """Of a job with one takeover, whose second leader has committed so many tasks."""
    first, second = leader("a", 100), leader("b", 110)
    for task in range(done):
        second.granted(task + 1, task, "b")
        finish(second, task + 1)
        second.committed([task + 1])
    summary = {"job_id": JOB, "name": "", "state": "FAILED", "engine": "swarm", "leader_changes": 1}
    summary |= {"started_at_s": 0, "ended_at_s": 200, "wall_s": 200}
    head = Head(summary=summary, stages=[("map", "main", done, 9)], events=[], counters={}, versions={})
    return TraceCopy(JOB, {1: first.data, 2: second.data, HEAD: bytearray(pack_head(head))})


def client_of(quick: TraceCopy, slow: TraceCopy, monkeypatch: pytest.MonkeyPatch) -> TwoPeers:
    client = TwoPeers(quick, slow)
    monkeypatch.setattr("p2p.client.connection.time", SimpleNamespace(monotonic=lambda: client.now))
    return client


@pytest.mark.parametrize("done", [0, 2])
@pytest.mark.parametrize("kept", [(), (1,), (2,)])
def test_a_peer_that_knows_the_end_but_lacks_journals_does_not_hide_a_slower_one_that_has_them(
    done: int, kept: tuple[int, ...], monkeypatch: pytest.MonkeyPatch
) -> None:
    whole = whole_copy(done)
    newcomer = TraceCopy(JOB, {number: whole.parts[number] for number in (*kept, HEAD)})
    trace = client_of(newcomer, whole, monkeypatch).trace(JOB)
    assert ([one.peer for one in trace.leaders], len(trace.attempts)) == (["a", "b"], done)


def test_nor_does_one_that_lacks_the_last_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    whole = whole_copy(2)
    behind = TraceCopy(JOB, {**whole.parts, 2: whole_copy(1).parts[2]})
    assert client_of(behind, whole, monkeypatch).trace(JOB).is_complete


def test_nobody_else_is_awaited_after_a_whole_copy(monkeypatch: pytest.MonkeyPatch) -> None:
    client = client_of(whole_copy(2), whole_copy(2), monkeypatch)
    assert client.trace(JOB).is_complete
    assert client.now < SLOW_S


def test_rows_that_nobody_has_are_looked_for_once(monkeypatch: pytest.MonkeyPatch) -> None:
    bare = TraceCopy(JOB, {HEAD: whole_copy(2).parts[HEAD]})
    client = client_of(bare, bare, monkeypatch)
    assert not client.trace(JOB).is_complete
    before_s = client.now
    client.trace(JOB)
    assert client.now == before_s


def test_holders_are_the_peers_that_store_an_output_now(monkeypatch: pytest.MonkeyPatch) -> None:
    client = client_of(whole_copy(2), whole_copy(2), monkeypatch)
    quick, slow = "127.0.0.1:1", "127.0.0.1:2"
    client.held = {quick: [1, 2], slow: [2]}
    trace = client.trace(JOB)
    assert [one.holders for one in trace.attempts] == [(quick,), (quick, slow)]
    assert (trace.stages[0].holders, trace.unanswered) == ({quick: 2, slow: 1}, ())
    client.held = {quick: [], slow: [1]}
    assert [one.holders for one in client.trace(JOB).attempts] == [(slow,), ()]


def test_a_peer_tells_of_more_outputs_than_fit_into_one_answer(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("p2p.messages.traces.MAX_HELD", 2)
    monkeypatch.setitem(globals(), "MAX_HELD", 2)
    client = client_of(whole_copy(5), whole_copy(5), monkeypatch)
    client.held = {"127.0.0.1:1": [1, 2, 3, 4, 5], "127.0.0.1:2": [2, 4]}
    assert client.trace(JOB).stages[0].holders == {"127.0.0.1:1": 5, "127.0.0.1:2": 2}


@pytest.mark.parametrize("is_silent", [False, True])
def test_a_peer_that_is_late_or_silent_is_named_and_not_awaited(
    is_silent: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    client = client_of(whole_copy(1), whole_copy(1), monkeypatch)
    client.lateness = 100
    client.held = {"127.0.0.1:1": [1]} | ({} if is_silent else {"127.0.0.1:2": [1]})
    trace = client.trace(JOB)
    assert (trace.attempts[0].holders, trace.unanswered) == (("127.0.0.1:1",), ("127.0.0.1:2",))
    assert client.now < 2
