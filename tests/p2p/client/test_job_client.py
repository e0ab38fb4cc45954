"""The client that hands jobs in and fetches results: whom it asks next, and when it gives up.

Its peers are functions from a message to their answers; a peer that is `None` is one whose link has failed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest
import xxhash

from mapreduce.engines.protocol.outcome import JobStatus
from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from p2p.client.connection import Moved
from p2p.client.contact import Contact
from p2p.client.job_client import JobUnknown
from p2p.client.results import FETCH_ROUNDS, ResultGone
from p2p.client.sending.submit_client import SubmitClient
from p2p.errors import NoPeerReached
from p2p.messages import jobs as q
from p2p.transfers.pace import Pace
from p2p.transfers.short_circuit import LEAST_OFFERED_BYTES
from p2p.transport.tunnel import route_of

A, B, C = "127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"
JOB = "0123456789abcdef0123456789abcdef"
DATA = b"key\tvalue\n"

Peer = Callable[[Any], Sequence[Any]] | None


class ScriptedClient(SubmitClient):
    """A client whose peers are functions; `asked` are the addresses and messages in order."""

    def __init__(self, peers: dict[str, Peer]) -> None:
        self._peers = peers
        self._addresses, self._unresolved = list(peers), {}
        self.contact = Contact()
        self._route, self._route_changes = partial(route_of, ""), 0
        self._failed, self._number, self._timeout_s = {}, 0, 1.0
        self._beside = dict.fromkeys(peers, False)
        self._paces, self._silent = {}, set()
        self._has_old_links = self._is_heard = False
        self._waiting: list[Any] = []
        self.asked: list[tuple[str, Any]] = []

    def _send(self, address: str, message: Any) -> None:
        self.asked.append((address, message))
        peer = self._peers[address]
        if peer is None:
            self._failed[address] = "refused"
        else:
            self._waiting += peer(message)

    def _arrived(self, timeout_s: float) -> list[Any]:
        messages, self._waiting = self._waiting, []
        return messages

    def _pace(self, address: str, *, is_inward: bool = False) -> Pace:
        return self._paces.setdefault((address, is_inward), Pace(is_near=True))

    def _let_pass(self, seconds: float) -> None:
        pass

    def _turn_away(self, address: str, reason: str) -> None:
        self._failed[address] = reason
        self._addresses.remove(address)
        self._addresses.append(address)


def unknowing(message: Any) -> list[Any]:
    match message:
        case q.AskJobs():
            return [q.JobsAre(number=message.number, jobs=())]
        case q.Follow():
            return [q.JobIs(number=message.number, view=None)]
    return []


def knowing(message: Any) -> list[Any]:
    match message:
        case q.AskJobs():
            row = q.JobRow(
                job=JOB,
                name="",
                state=JobStatus.RUNNING,
                leader=NodeId("a"),
                done=0,
                total=1,
                born_at_s=0.0,
                ended_at_s=0.0,
                members=(),
                is_fresh=True,
            )
            return [q.JobsAre(number=message.number, jobs=(row,))]
    return []


def vetting(*nodes: str, reason: str = "group") -> Callable[[Any], list[Any]]:
    """A peer that would begin a job with these members, and says so or why not."""
    group = tuple(AcceptorId(NodeId(node), "disk") for node in nodes)

    def answer(message: q.Submit) -> list[Any]:
        if not message.group:
            return [q.Submitted(number=message.number, job=JOB, reason=reason, group=group)]
        members = tuple(acceptor.node for acceptor in message.group)
        return [q.Submitted(number=message.number, job=JOB, members=members)]

    return answer


def holding(data: bytes) -> Callable[[Any], list[Any]]:
    def answer(message: q.ReadPart) -> list[Any]:
        return [q.PartChunk(number=message.number, is_here=bool(data), offset=message.offset, data=data)]

    return answer


def part(*holders: str, data: bytes = DATA) -> q.PartRow:
    digest = xxhash.xxh3_128(data).digest()
    return q.PartRow(part=0, stage=1, attempt=1, size_bytes=len(data), digest=digest, holders=holders)


def test_a_peer_that_knows_no_jobs_is_not_the_last_one_asked() -> None:
    assert ScriptedClient({A: unknowing, B: knowing}).find(JOB[:6]) == JOB


def test_a_job_that_no_peer_knows_is_unknown() -> None:
    client = ScriptedClient({A: unknowing, B: unknowing, C: unknowing})
    with pytest.raises(JobUnknown):
        client.view(JOB)
    assert [address for address, _ in client.asked] == [A, B, C]


def test_who_follows_a_job_asks_another_peer_as_soon_as_the_connection_has_ended() -> None:
    def dying(_: Any) -> list[Any]:
        client._turn_away(A, "the connection has ended")
        client._peers[A] = unknowing  # it is started again
        return []

    client = ScriptedClient({A: dying, B: unknowing})
    followed = client.follow(JOB)
    assert next(followed) == Moved(A, B)
    with pytest.raises(JobUnknown):
        next(followed)
    assert [address for address, _ in client.asked] == [A, B, A]


def test_who_loses_the_only_peer_waits_for_it_and_of_several_takes_the_next() -> None:
    alone, with_another = ScriptedClient({A: unknowing}), ScriptedClient({A: unknowing, B: unknowing})
    alone._leave(A)
    assert (alone.addresses, alone._failed) == ((A,), {})
    with_another._leave(A)
    assert with_another.addresses == (B, A)
    with_another._leave(B)
    assert with_another.addresses == (B, A), "the last one is waited for"


def test_who_follows_a_job_gives_a_swarm_time_that_is_started_again() -> None:
    def back_again(seconds: float) -> None:
        client._peers |= {A: unknowing, B: unknowing}

    client = ScriptedClient({A: None, B: None})
    client._let_pass = back_again  # type: ignore[method-assign]
    followed = client.follow(JOB)
    assert next(followed) == Moved(A, B)
    with pytest.raises(JobUnknown):  # and not NoPeerReached
        next(followed)


def test_the_group_that_the_first_peer_names_is_the_one_that_every_peer_is_told() -> None:
    first, second = vetting("a", "b", "c"), vetting("x")

    def falls_silent(message: q.Submit) -> list[Any]:
        client._peers[A] = None
        return first(message)

    client = ScriptedClient({A: falls_silent, B: second})
    assert client.submit(b"spec").members == ("a", "b", "c")
    address, last = client.asked[-1]
    assert address == B
    assert [acceptor.node for acceptor in last.group] == ["a", "b", "c"]


@pytest.mark.parametrize("reason", ["quorum", "disk", "busy"])
def test_a_peer_that_cannot_take_a_job_is_left_for_one_that_can(reason: str) -> None:
    client = ScriptedClient({A: vetting(reason=reason), B: vetting("b", "c", "d")})
    assert client.submit(b"spec").members == ("b", "c", "d")


def test_a_submission_ends_when_no_peer_has_a_quorum() -> None:
    client = ScriptedClient({A: vetting(reason="quorum"), B: vetting(reason="quorum")})
    with pytest.raises(NoPeerReached):
        client.submit(b"spec")
    assert [address for address, _ in client.asked] == [A, B]


def test_a_part_comes_from_the_holder_that_has_it() -> None:
    assert ScriptedClient({A: holding(b""), B: holding(DATA)}).read_part(JOB, part(A, B)) == DATA


def test_a_part_that_its_holders_do_not_have_is_gone() -> None:
    with pytest.raises(ResultGone):
        ScriptedClient({A: holding(b""), B: holding(b"")}).read_part(JOB, part(A, B))


def test_a_part_that_is_shorter_than_it_should_be_is_not_waited_for() -> None:
    with pytest.raises(ResultGone):
        ScriptedClient({A: holding(DATA[:3])}).read_part(JOB, part(A))


def test_a_part_whose_holder_is_silent_may_be_there_still() -> None:
    with pytest.raises(NoPeerReached, match=B):
        ScriptedClient({A: holding(b""), B: None}).read_part(JOB, part(A, B))


def beside(path: Path, data: bytes) -> Callable[[Any], list[Any]]:
    """A peer on this machine that says where a part lies, and sends it as well."""

    def answer(message: Any) -> list[Any]:
        if isinstance(message, q.FindPart):
            return [q.PartFound(number=message.number, path=str(path), offset=4)]
        sent = data[message.offset : message.offset + message.most_bytes]
        return [q.PartChunk(number=message.number, offset=message.offset, data=sent)]

    return answer


@pytest.mark.parametrize("on_disk", ["whole", "damaged", "cut", "gone"])
def test_a_part_is_read_where_it_lies_or_else_sent(tmp_path: Path, on_disk: str) -> None:
    data = DATA * (5 * LEAST_OFFERED_BYTES // len(DATA))
    lies = {"whole": data, "damaged": data[:-1] + b"?", "cut": data[:-1]}
    if on_disk in lies:
        (tmp_path / "part").write_bytes(b"head" + lies[on_disk])
    client = ScriptedClient({A: beside(tmp_path / "part", data)})
    client._beside[A] = True
    assert client.read_part(JOB, part(A, data=data)) == data
    assert any(isinstance(message, q.ReadPart) for _, message in client.asked) == (on_disk != "whole")


def test_a_silent_holder_on_this_machine_is_waited_for_once_a_round() -> None:
    client = ScriptedClient({A: None})
    client._beside[A] = True
    with pytest.raises(NoPeerReached):
        client.read_part(JOB, part(A, data=bytes(LEAST_OFFERED_BYTES)))
    assert len(client.asked) == FETCH_ROUNDS


def test_a_holder_whose_process_is_gone_gets_time_to_come_back() -> None:
    def back_again(seconds: float) -> None:
        client._peers[A] = holding(DATA)

    client = ScriptedClient({A: None})
    client._let_pass = back_again  # type: ignore[method-assign]
    assert client.read_part(JOB, part(A)) == DATA


@pytest.mark.parametrize(("packing_s", "calls"), [(0.01, ["connect"]), (5.0, ["connect", "forget"])])
def test_an_early_connection_is_used_only_while_it_is_fresh(monkeypatch, packing_s, calls) -> None:
    clock = Mock(monotonic=lambda: 100.0)
    monkeypatch.setattr("p2p.client.sending.submit_client.time", clock)
    client = ScriptedClient({"a": lambda submit: [q.Submitted(number=submit.number, job=JOB)]})
    client._transport = Mock()
    client.connect()
    clock.monotonic = lambda: 100.0 + packing_s
    for _ in range(2):
        client.submit(b"spec")
    assert [name for name, *_ in client._transport.method_calls] == calls


def test_a_peer_that_missed_an_earlier_question_is_waited_for_when_all_are_asked() -> None:
    def printing(message: Any) -> list[Any]:
        return [q.LogsAre(number=message.number, node=NodeId("a"), text="printed")]

    client = ScriptedClient({A: printing, B: None})
    client._failed[A] = "no answer"
    question = q.AskLogs(number=0, job=JOB)
    answers = client.gather([(A, question), (B, question)], q.LogsAre)
    assert [one and one.text for one in answers] == ["printed", None]
