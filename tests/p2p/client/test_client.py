"""The client: it goes on with another peer, and says why when there is none."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from p2p.client import connection as client_module
from p2p.client.connection import Client
from p2p.client.local_peers import LocalPeers
from p2p.errors import NameNotResolved, NoPeerReached
from p2p.messages.questions import AskMembers, MembersAre
from p2p.transport.key_source import KeySource
from p2p.transport.keys import KeySet, generate
from p2p.transport.zmq_sockets import new_key_pair
from tools.benchmarks.detection import Watchtower

pytestmark = pytest.mark.slow


@pytest.fixture
def keys(local: LocalPeers, tower: Watchtower, keys_directory: Path) -> KeySet:
    return KeySource(directory=keys_directory).load().keys


@pytest.fixture
def nobody() -> Iterator[Client]:
    with Client(generate("c", new_key_pair), ["127.0.0.1:1", "127.0.0.1:2"], timeout_s=5.0) as made:
        yield made


def test_when_nobody_answers_at_the_default_address_the_error_says_how_to_start_a_peer(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with socket.socket() as reserved:  # bound but not listening, so it refuses connections
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        monkeypatch.setattr("p2p.transport.saved_ring.DEFAULT_PEER", address)
        with (
            Client(generate("c", new_key_pair), [address], timeout_s=5.0) as client,
            pytest.raises(NoPeerReached, match="start a peer with 'ringreduce peer'"),
        ):
            client.ask(AskMembers(number=0), MembersAre)


def test_when_nobody_answers_each_address_has_its_reason(nobody: Client) -> None:
    with pytest.raises(NoPeerReached) as failure:
        nobody.ask(AskMembers(number=0), MembersAre)
    assert str(failure.value) == ("no peer reached (127.0.0.1:1: no response; 127.0.0.1:2: no response)")
    assert failure.value.exit_code == 3


def test_a_name_that_does_not_resolve_is_no_matter_while_another_address_does(
    keys: KeySet, local: LocalPeers
) -> None:
    with Client(keys, ["no-such-host.invalid", local.peers[0].address]) as asking:
        assert asking.ask(AskMembers(number=0), MembersAre).me == local.peers[0].id
    with pytest.raises(NameNotResolved):
        Client(keys, ["no-such-host.invalid"])


def test_after_a_failure_the_one_that_answered_is_asked_first(keys: KeySet, local: LocalPeers) -> None:
    with Client(keys, ["127.0.0.1:1", local.peers[0].address]) as asking:
        for _ in range(3):
            assert asking.ask(AskMembers(number=0), MembersAre).me == local.peers[0].id
        assert asking._addresses[0] == local.peers[0].address


def test_watching_goes_on_with_another_peer_when_the_watched_one_dies(
    keys: KeySet, local: LocalPeers, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client_module, "WATCH_RENEW_S", 0.1)
    victim, other = local.peers[-1], local.peers[0]
    with Client(keys, [victim.address, other.address], timeout_s=1.0) as watching:
        events = watching.watch()
        first = next(events)
        assert (first.event, first.node) == ("watching", victim.id)
        victim.process.kill()
        victim.process.wait()
        # Its death is known to all before we look for another one, so only what comes later is told.
        again = next(events)
        assert (again.event, again.node) == ("watching", other.id)
        local.peers.remove(victim)
        (newcomer,) = local.start(1)
        while (told := next(events)).event != "joined":
            pass
        assert told.node == newcomer.id
