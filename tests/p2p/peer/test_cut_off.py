"""A peer that cannot talk to its former ring founds no second cluster."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from membership.features import said_of_us
from membership.view import Member, NodeId, Status, View
from p2p.messages.jobs import Submit
from p2p.messages.questions import AskMembers, Refused
from p2p.messages.roles import Role
from p2p.messages.wire import PROTOCOL_VERSION, WireFormat
from p2p.peer.cut_off import CUT_OFF, LASTS_S, MAX_HEARD, CutOff
from p2p.peer.loop import JOIN_PATIENCE_S
from p2p.peer.message_table import KINDS
from p2p.process.known_peers import FILE, MAX_PEERS, KnownPeers, known_peers
from tests.p2p.peer.test_peer import Asker, World
from tests.p2p.power import Power

LOWER = WireFormat(KINDS, version=PROTOCOL_VERSION - 1)
SUBMIT = Submit(number=7, nonce="ab", spec=b"")


def of(*members: Member) -> View:
    return View.of(members)


ME, OTHER = Member(NodeId("a"), "host:1", meta=said_of_us()), Member(NodeId("b"), "host:2")


@pytest.mark.parametrize(
    ("version", "view", "is_cut_off"),
    [(2, of(ME), True), (2, of(ME, OTHER), True), (4, of(ME), True), (4, of(ME, OTHER), False)],
)
def test_the_lower_version_keeps_the_ring(version: int, view: View, is_cut_off: bool) -> None:
    cut_off = CutOff(ours=3)
    assert cut_off.reason(view, 0.0) == ""
    cut_off.hear(NodeId("x"), version, "host:9", 1.0)
    assert (f"host:9 speaks protocol version {version}" in cut_off.reason(view, 1.0)) is is_cut_off
    assert cut_off.reason(view, 1.0 + LASTS_S) == ""


def test_who_joins_a_ring_that_is_cut_off_is_cut_off_too() -> None:
    marked = Member(NodeId("b"), "host:2", meta=((CUT_OFF, "1"),))
    assert "host:2 has met peers" in CutOff(ours=3).reason(of(ME, marked), 0.0)
    assert CutOff(ours=3).own_reason(of(ME, marked), 0.0) == ""


@pytest.mark.parametrize(
    ("level", "status", "is_cut_off"),
    [("31", Status.ALIVE, True), ("31", Status.LEFT, False), ("32", Status.ALIVE, False)],
)
def test_no_release_before_the_previous_may_be_in_the_ring(
    level: str, status: Status, is_cut_off: bool
) -> None:
    other = Member(NodeId("b"), "host:2", status=status, meta=(("level", level), ("release", "0.x")))
    assert ("host:2 runs release 0.x" in CutOff(ours=3).reason(of(ME, other), 0.0)) is is_cut_off


# -- in the loop ----------------------------------------------------------------------------------------


def former_ring(world: World) -> str:
    """Two peers of the lower version; returns an address."""
    first = world.add("a", wire=LOWER).swim.me.address
    world.add("b", join=(first,), wire=LOWER)
    assert world.run(10, world.agreed)
    return first


def test_a_peer_that_was_upgraded_alone_takes_no_jobs_and_says_why() -> None:
    world = World()
    upgraded = world.add("z", join=(former_ring(world),))
    world.run(2)
    submitter = Asker(world, Role.SUBMIT)
    (refused,) = submitter.ask(upgraded, SUBMIT)
    assert isinstance(refused, Refused)
    assert (refused.number, refused.kind) == (SUBMIT.number, CUT_OFF)
    assert f"speaks protocol version {LOWER.version}" in refused.text
    (members,) = submitter.ask(upgraded, AskMembers(number=1))
    assert members.cut_off == refused.text
    assert any(refused.text in line for line in world.logs[NodeId("z")])
    # Those that it left go on as before.
    assert all(not peer.cut_off(world.now) for peer in world.peers if peer is not upgraded)


def test_a_job_that_comes_before_the_first_answer_waits_for_it() -> None:
    world = World()
    upgraded = world.add("z", join=(former_ring(world),))
    submitter = Asker(world, Role.SUBMIT)
    submitter.say(upgraded, SUBMIT)
    world.run(JOIN_PATIENCE_S / 2)
    assert [type(answer) for answer in submitter.heard()] == [Refused]


def test_a_second_peer_that_joins_the_upgraded_one_takes_no_jobs_either() -> None:
    world = World()
    upgraded = world.add("z", join=(former_ring(world),))
    world.run(2)
    second = world.add("y", join=(upgraded.swim.me.address,))
    world.run(2)
    assert len(second.swim.view) == 2
    assert "this ring is cut off" in second.cut_off(world.now)


def test_a_peer_is_cut_off_no_more_when_the_others_are_gone() -> None:
    world = World()
    upgraded = world.add("z", join=(former_ring(world),))
    world.run(2)
    for peer in [peer for peer in world.peers if peer is not upgraded]:
        world.crash(peer)
    world.run(LASTS_S + 1)
    assert upgraded.cut_off(world.now) == ""
    assert CUT_OFF not in dict(upgraded.swim.me.meta)
    assert Asker(world, Role.SUBMIT).ask(upgraded, SUBMIT) == []  # it has no engine, which would answer


def test_a_ring_takes_jobs_as_soon_as_the_last_peer_is_upgraded() -> None:
    world = World()
    former_ring(world)
    last, first = world.peers
    world.crash(first)
    upgraded = world.add("b", join=(last.swim.me.address,))
    world.run(2)
    assert upgraded.cut_off(world.now)
    world.crash(last)
    world.add("a", join=(upgraded.swim.me.address,))
    assert world.run(5, lambda: not any(peer.cut_off(world.now) for peer in world.peers) and world.agreed())


def test_only_so_many_peers_of_another_version_are_remembered() -> None:
    cut_off = CutOff(ours=3)
    for number in range(2 * MAX_HEARD):
        cut_off.hear(NodeId(f"{number}"), 2, f"host:{number}", 0.0)
    assert len(cut_off._heard) == MAX_HEARD


def test_a_client_of_another_version_is_no_lost_ring() -> None:
    world = World()
    peer = world.add("a")
    Asker(world, Role.PEER, wire=LOWER).say(peer, AskMembers(number=1))
    world.run(1)
    assert any("wrong_version" in line for line in world.logs[NodeId("a")])
    assert peer.cut_off(world.now) == ""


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
