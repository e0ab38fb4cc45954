"""Connections that pass from one client of a process to the next."""

from __future__ import annotations

import os
from typing import Any
from unittest.mock import Mock

import pytest

from membership.view import Status
from p2p.client import connection, lines, scout
from p2p.client.blobs.client import BlobClient
from p2p.client.connection import Client
from p2p.client.contact import Addresses, Contact
from p2p.client.files import FileClient
from p2p.client.jobs import JobHandle
from p2p.client.lines import Lines, lines_to
from p2p.client.sending.peer_inputs import _ListingClient
from p2p.client.sending.submit_client import SubmitClient
from p2p.client.swarm import Swarm
from p2p.dashboard.observer import ObservingClient
from p2p.errors import NoPeerReached, RequestRefused
from p2p.extensions.calls.client.connection import CallConnection
from p2p.extensions.shares.client.exchange import FolderConnection
from p2p.messages.client_protocol import client_wire_format
from p2p.messages.jobs import JobIs
from p2p.messages.own_files import ListOwnFiles, OwnFilesAre
from p2p.messages.questions import AskMembers, MembersAre
from p2p.transport.interface import LinkEnded
from p2p.transport.keys import generate
from p2p.transport.zmq_sockets import new_key_pair

KEYS = generate("ring", new_key_pair)
FIRST, SECOND = "127.0.0.1:1", "127.0.0.1:2"


@pytest.fixture
def transports(monkeypatch: pytest.MonkeyPatch) -> list[Mock]:
    made: list[Mock] = []

    def make(*_: object, **__: object) -> Mock:
        transport = Mock(receive=lambda _: [], take_notices=list)
        transport.is_connected = lambda address: address in dialled(transport)
        made.append(transport)
        return transport

    monkeypatch.setattr(connection, "ZmqTransport", make)
    return made


@pytest.fixture
def peers() -> Addresses:
    contact = Contact()
    contact.lines = Lines(KEYS.ring.public)
    return Addresses.of([FIRST], contact)


@pytest.fixture
def ask(monkeypatch: pytest.MonkeyPatch) -> Mock:
    members = [Mock(id=name, address=one, status=Status.ALIVE) for name, one in (("a", FIRST), ("b", SECOND))]
    asking = Mock(return_value=Mock(me="a", members=members))
    monkeypatch.setattr(Client, "ask_members", asking)
    monkeypatch.setattr(Client, "_ask_one", asking)
    monkeypatch.setattr(Client, "_note_members", Mock())
    return asking


class Late:
    """A peer that answers each question with `answer`, and repeats that to the next client of the line."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, answer: Any) -> None:
        def send(_client: Client, _address: str, question: Any) -> None:
            self.coming += [*self.repeated, answer(question)]
            self.repeated = self.coming[-1:]

        def make(*_: object, **__: object) -> Mock:
            return Mock(receive=lambda _: [self.coming.pop(0)] if self.coming else [], take_notices=list)

        self.coming: list[Any] = []
        self.repeated: list[Any] = []
        monkeypatch.setattr(connection, "ZmqTransport", make)
        monkeypatch.setattr(Client, "_send", send)
        monkeypatch.setattr(Client, "_messages_in", lambda _, message: [message])


def dialled(transport: Mock) -> set[str]:
    return {call.args[0] for call in transport.connect.call_args_list}


def test_the_next_client_goes_on_with_the_line_and_its_numbers(transports, peers):
    numbers = []
    for _ in range(2):
        with Client(KEYS, peers) as client:
            numbers.append(client._numbered(AskMembers(number=0)).number)
        client.close()
    assert (numbers, len(transports)) == ([1, 2], 1)
    with Client(KEYS, peers), Client(KEYS, peers), SubmitClient(KEYS, peers):
        assert len(transports) == 3


def test_jobs_and_files_share_a_line_that_decodes_the_late_answers_of_both(transports):
    FileClient(KEYS, [FIRST]).close()
    with Client(KEYS, [FIRST]) as client:
        assert client._wire is client_wire_format(FileClient.topics | Client.topics)
    assert len(transports) == 1


def test_a_question_without_an_answer_cannot_leave_after_its_client(transports):
    with Client(KEYS, [FIRST, SECOND]) as client:
        client._send(SECOND, AskMembers(number=1))
    transports[0].forget.assert_called_once_with(SECOND)


def test_a_late_answer_does_not_count_for_the_next_clients_question(transports, monkeypatch):
    with Client(KEYS, [FIRST]) as earlier:
        late = earlier._numbered(AskMembers(number=0))
    monkeypatch.setattr(Client, "_admitted", lambda *_: late)
    with Client(KEYS, [FIRST]) as client:
        client._send(FIRST, client._numbered(AskMembers(number=0)))
        client._messages_in(Mock(remote=FIRST))
    transports[0].forget.assert_called_once_with(FIRST)


def test_a_late_page_of_one_listing_is_not_taken_for_the_next(monkeypatch, peers):
    Late(monkeypatch, lambda asked: OwnFilesAre(number=asked.number, node="a", host=asked.listing))
    member = Mock(id="a", address=FIRST)
    for name in "12":
        question = ListOwnFiles(number=0, listing=name, pattern=b"*", hidden=False, first=0)
        with _ListingClient(KEYS, peers) as client:
            [listed] = client.listings("peers:*", [member], question)
        assert listed.last.host == name


def test_a_dashboard_does_not_take_the_state_of_the_job_that_it_showed_before(monkeypatch, peers):
    Late(monkeypatch, lambda asked: JobIs(number=asked.number, view=asked.job))
    for job in "12":
        with ObservingClient(KEYS, peers) as client:
            first, renewed = client.watched(job), client.watched(job)
        assert (first.view, renewed) == (job, first)


@pytest.mark.parametrize("is_probe", [False, True])
def test_a_late_answer_says_nothing_about_the_next_clients_ring(monkeypatch, peers, is_probe):
    fields = {"me": "a", "health": 0, "ring_digest": b"", "members": (), "refused": {}, "counters": {}}
    late = Late(monkeypatch, lambda asked: MembersAre(number=asked.number, cluster="", **fields))
    monkeypatch.setattr(Client, "_note_members", noted := Mock())
    with Client(KEYS, peers) as earlier:
        earlier.ask_members()
        if is_probe:
            earlier._probe()
    noted.reset_mock()
    with Client(KEYS, peers) as client:
        late.coming = late.repeated
        assert client._arrived(0.0) == []
        assert (noted.called, client._is_heard) == (False, False)


@pytest.mark.parametrize("address", [FIRST, SECOND], ids=["its last peer", "an earlier client's peer"])
def test_a_link_that_ends_while_a_client_has_the_line_is_not_inherited(transports, peers, address):
    with Client(KEYS, peers) as client:
        transports[0].take_notices = lambda: [LinkEnded(address)]
        client._arrived(0.0)
        assert transports[0].forget.called == (address == SECOND)
    transports[0].forget.assert_called_once_with(address)


def test_a_collected_handle_hangs_up_since_the_collector_may_interrupt_the_reserve(transports, peers):
    swarm = Mock(_handles=Mock(add=id))
    Swarm._handle(swarm, JobHandle(SubmitClient(KEYS, peers), "a" * 32))
    transports[0].close.assert_called_once()


@pytest.mark.usefixtures("transports")
def test_a_closed_client_waits_for_no_peer(peers):
    peers.contact.answered.add(FIRST)
    with Client(KEYS, peers) as client:
        client._arrived = Mock(side_effect=AssertionError("it waits"))
    with peers.contact.patient():
        assert not client.outlast()


def test_a_closed_client_does_not_use_the_line_of_the_next(transports):
    with Client(KEYS, [FIRST]) as closed:
        pass
    with Client(KEYS, [FIRST]), pytest.raises(NoPeerReached, match="this client is closed"):
        closed.ask_members()
    transports[0].send.assert_not_called()


def test_a_line_that_another_thread_waits_on_is_not_passed_on(transports):
    client = Client(KEYS, [FIRST])
    transports[0].wait = lambda _timeout_s: client.close()
    client._arrived(0.0)
    transports[0].close.assert_called_once()


def test_a_refusal_ends_the_line(transports):
    client = Client(KEYS, [FIRST])
    with pytest.raises(RequestRefused):
        client._admitted(b"?", FIRST)
    client.close()
    transports[0].close.assert_called_once()


@pytest.mark.parametrize(("is_used", "tries"), [(False, 1), (True, 2)])
def test_silence_on_an_inherited_link_gets_a_second_try(transports, monkeypatch, is_used, tries):
    with Client(KEYS, [FIRST]) as earlier:
        earlier._number += is_used
    monkeypatch.setattr(Client, "_answer_of", answer_of := Mock(return_value=None))
    monkeypatch.setattr(Client, "outlast", lambda _: False)
    with pytest.raises(NoPeerReached), Client(KEYS, [FIRST]) as client:
        client.ask_members()
    assert (answer_of.call_count, transports[0].forget.call_count) == (tries, tries)


@pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")
def test_a_forked_process_makes_its_own_line(transports):
    Client(KEYS, [FIRST]).close()
    if (child := os.fork()) == 0:
        Client(KEYS, [FIRST])
        os._exit(len(transports))
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 2


def test_an_error_ends_the_line(transports, peers):
    with pytest.raises(KeyboardInterrupt), Client(KEYS, peers):
        raise KeyboardInterrupt
    transports[0].close.assert_called_once()
    with Client(KEYS, peers):
        assert len(transports) == 2


def test_a_link_that_has_ended_meanwhile_is_not_inherited(transports, peers):
    Client(KEYS, peers).close()
    transports[0].take_notices = lambda: [LinkEnded(FIRST)]
    Client(KEYS, peers).close()
    transports[0].forget.assert_called_once_with(FIRST)


def test_two_rings_with_the_same_keys_have_lines_of_their_own():
    assert lines_to(KEYS, [FIRST]) is lines_to(KEYS, [FIRST])
    assert lines_to(KEYS, [FIRST]) is not lines_to(KEYS, [SECOND])


def test_the_scout_dials_the_lines_that_the_clients_of_a_pool_borrow(transports, peers, ask):
    scout.survey(KEYS, peers, shares_files=True)
    kinds = (SubmitClient, CallConnection, FolderConnection, BlobClient)
    reached = [dialled(peers.contact.lines.borrow(kind.topics).transport) for kind in kinds]
    assert reached == [{FIRST}, {FIRST, SECOND}, {FIRST, SECOND}, {FIRST}]
    assert (len(transports), ask.call_count) == (4, 1)


@pytest.mark.usefixtures("transports")
def test_the_members_are_asked_for_again_only_after_a_moment(peers, ask, monkeypatch):
    monkeypatch.setattr(lines, "RECENT_S", 60.0)
    for _ in range(2):
        scout.survey(KEYS, peers, shares_files=False)
    assert ask.call_count == 1
    monkeypatch.setattr(lines, "RECENT_S", 0.0)
    scout.survey(KEYS, peers, shares_files=False)
    assert ask.call_count == 2


def test_lines_that_were_cut_unnoticed_are_dialled_anew(transports, peers, ask, monkeypatch):
    monkeypatch.setattr(lines, "RECENT_S", 0.0)
    members = scout.survey(KEYS, peers, shares_files=False)
    ask.side_effect = [None, ask.return_value]
    assert scout.survey(KEYS, peers, shares_files=False) == members
    assert [transport.close.call_count for transport in transports] == [1, 1, 0, 0]


def test_no_line_stays_if_the_ring_is_absent(transports, peers, ask):
    ask.side_effect = NoPeerReached("refused")
    with pytest.raises(NoPeerReached):
        scout.survey(KEYS, peers, shares_files=True)
    assert [transport.close.call_count for transport in transports] == [1] * 4
