"""Peers of different releases count each other as absent, and refuse the work of other clients."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from membership.bounds import NodeId
from membership.view import Member, View
from p2p.messages.jobs import CancelJob, Submit
from p2p.messages.questions import AskMembers, MembersAre, Refused
from p2p.messages.releases import COMMON_VERSION, ENDINGS, LATER_RELEASE, is_work
from p2p.messages.roles import Role
from p2p.messages.wire import PROTOCOL_VERSION, WireFormat
from p2p.peer.cut_off import CUT_OFF, LASTS_S, MAX_HEARD, OtherReleases
from p2p.peer.loop import JOIN_PATIENCE_S, Peer
from p2p.peer.message_table import KINDS
from p2p.process.known_peers import FILE, MAX_PEERS, KnownPeers, known_peers
from tests.p2p.peer.test_peer import WIRE, Asker, World
from tests.p2p.power import Power

COMMON = WireFormat(KINDS, version=COMMON_VERSION)
LATER = WireFormat(KINDS, version=PROTOCOL_VERSION + 1)
SUBMIT = Submit(number=7, nonce="ab", spec=b"")


def beside_two(world: World, wire: WireFormat) -> Peer:
    """Return a peer of ours that tries to join two of another release."""
    first = world.add("a", wire=wire).swim.me.address
    world.add("b", join=(first,), wire=wire)
    assert world.run(10, world.agreed)
    return world.add("z", join=(first,))


def test_peers_of_an_earlier_release_are_absent_and_named_and_block_nothing() -> None:
    world = World()
    ours = beside_two(world, COMMON)
    world.run(2)
    assert [len(peer.swim.view) for peer in world.peers] == [2, 2, 1]
    submitter = Asker(world, Role.SUBMIT)
    assert submitter.ask(ours, SUBMIT) == []  # it has no engine, which would answer
    (members,) = submitter.ask(ours, AskMembers(number=1))
    assert members.earlier_peers.startswith("peer a ")
    assert "'ringreduce up'" in members.earlier_peers
    assert (members.cut_off, world.logs[NodeId("z")].count(members.earlier_peers)) == ("", 1)


def test_a_peer_is_named_only_until_it_is_upgraded() -> None:
    world = World()
    ours = beside_two(world, COMMON)
    world.run(2)
    for peer in world.peers[:2]:
        world.crash(peer)
    world.add("a", join=(ours.swim.me.address,))
    assert world.run(5, world.agreed)
    assert Asker(world).ask(ours, AskMembers(number=1))[0].earlier_peers == ""


def test_a_lone_peer_that_has_missed_an_upgrade_takes_no_jobs_and_says_why() -> None:
    world = World()
    ours = beside_two(world, LATER)
    submitter = Asker(world, Role.SUBMIT)
    submitter.say(ours, SUBMIT)  # it waits for the seed's first answer
    world.run(JOIN_PATIENCE_S / 2)
    (refused,) = submitter.heard()
    assert (refused.number, refused.kind) == (SUBMIT.number, CUT_OFF)
    assert "runs a later release" in refused.text
    assert submitter.ask(ours, AskMembers(number=1))[0].cut_off == refused.text
    assert [bool(peer.cut_off(world.now)) for peer in world.peers] == [False, False, True]


def test_a_ring_is_not_cut_off_by_one_later_peer() -> None:
    world = World()
    first = world.add("a")
    world.add("b", join=(first.swim.me.address,))
    assert world.run(10, world.agreed)
    world.add("z", join=(first.swim.me.address,), wire=LATER)
    world.run(2)
    assert not any(peer.cut_off(world.now) for peer in world.peers)


def test_peers_of_another_release_are_forgotten_and_only_so_many_remembered() -> None:
    others, alone = OtherReleases(ours=3), View.of([Member(NodeId("me"), "host:1")])
    for number in range(2 * MAX_HEARD):
        others.hear(NodeId(f"{number}"), 4, f"host:{number}", 0.0)
    assert len(others._heard) == MAX_HEARD
    assert (bool(others.cut_off(alone, 1.0)), others.cut_off(alone, LASTS_S)) == (True, "")


def test_a_client_of_an_earlier_release_gets_answers_but_its_work_is_refused() -> None:
    world = World()
    peer = world.add("a")
    client = Asker(world, Role.PEER, wire=COMMON)
    assert isinstance(client.ask(peer, AskMembers(number=1))[0], MembersAre)
    assert client.ask(peer, CancelJob(number=2, job="ab")) == []  # it has no engine, which would answer
    (refused,) = client.ask(peer, SUBMIT)
    assert (type(refused), refused.kind) == (Refused, LATER_RELEASE)
    assert refused.text.endswith("upgrade ringreduce on this computer")
    assert client.ask(peer, AskMembers(number=3)) == [refused]  # so that a pool says why it waits
    assert Asker(world, wire=COMMON).ask(peer, AskMembers(number=1))[0].earlier_peers == ""


def test_a_client_of_a_later_release_is_told_in_the_common_version_to_upgrade_the_ring() -> None:
    world = World()
    peer = world.add("a")
    client = Asker(world, Role.PEER, wire=LATER)
    client.say(peer, AskMembers(number=1))
    world.run(1)
    client.wire = COMMON
    assert "'ringreduce up'" in client.heard()[0].text
    assert peer.cut_off(world.now) == ""


def test_the_endings_are_messages_that_would_otherwise_count_as_work() -> None:
    assert {kind.message.__name__ for kind in KINDS if kind.role > Role.OBSERVE} > ENDINGS
    assert (is_work(SUBMIT, WIRE), is_work(AskMembers(number=0), WIRE)) == (True, False)


# -- the addresses of the others ------------------------------------------------------------------------


def test_the_others_addresses_are_kept_for_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    power = Power(monkeypatch)
    world = World()
    first = world.add("a")
    others = [
        world.add(name, join=(first.swim.me.address,), address=address)
        for name, address in (("b", "10.0.0.2:7700"), ("c", "10.0.0.3:7700"))
    ]
    assert world.run(10, world.agreed)
    keeper = KnownPeers(tmp_path, first.swim, print)
    keeper.tick(world.now)
    assert set(known_peers(tmp_path)) == {peer.swim.me.address for peer in others}
    world.crash(others[0])
    world.run(10, world.agreed)
    keeper.tick(world.now)
    power.cut(tmp_path)
    assert set(known_peers(tmp_path)) == {peer.swim.me.address for peer in others}  # the dead may be back


@pytest.mark.parametrize(
    "text",
    ["", "{", "[]", '{"format": 2, "addresses": ["a:1"]}', '{"format": 1, "addresses": [1]}', "[" * 9_999],
)
def test_a_file_that_is_not_understood_is_no_hint(tmp_path: Path, text: str) -> None:
    (tmp_path / FILE).write_text(text)
    assert known_peers(tmp_path) == ()


def test_addresses_that_cannot_be_used_do_not_keep_a_peer_from_starting(tmp_path: Path) -> None:
    found = ["nonsense", "gone.invalid:7700", "10.0.0.1:99999", "10.0.0.1:7700", "[::1]:7700", 7, ""]
    (tmp_path / FILE).write_text(json.dumps({"format": 1, "addresses": found}))
    assert known_peers(tmp_path) == ("10.0.0.1:7700", "[::1]:7700")


def test_no_more_addresses_than_a_few_are_kept(tmp_path: Path) -> None:
    (tmp_path / FILE).write_text(f'{{"format": 1, "addresses": {["10.0.0.1:1"] * 99}}}'.replace("'", '"'))
    assert len(known_peers(tmp_path)) == MAX_PEERS
