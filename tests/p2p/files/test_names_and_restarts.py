"""A name is given once, whatever peers restart or have just started."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from membership.bounds import NodeId
from p2p.core.service import Origin
from p2p.files.catalogue import CLAIM_S, Catalogue
from p2p.files.catching_up import ALONE_AGAIN_S, ALONE_S, LONGEST_S, CatchingUp
from p2p.files.name_writing import ClaimFile
from p2p.messages import file_upkeep as u
from p2p.messages import files as f
from p2p.messages.entries import Entry
from p2p.messages.roles import Role
from tests.p2p.memory_swarm import STEP_S, Asker, MemorySwarm, Node
from tests.p2p.power import Power
from tests.p2p.ring_puts import entry_of

OTHERS = [NodeId("b"), NodeId("c")]


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[MemorySwarm]:
    made = MemorySwarm(tmp_path)
    yield made
    made.close()


def naming(file: str, *, replaces: bool = False) -> f.NameFile:
    return f.NameFile(number=1, entry=entry_of("x", b"", file * 40, 1), replaces=replaces)


def standing(node: Node) -> Entry | None:
    return node.engine.parts.ring_files.catalogue.get("x")


def is_claimed(node: Node) -> bool:
    return node.engine.parts.ring_files.catalogue.is_claimed_by("x", "f" * 40)


def turn_until_claimed(swarm: MemorySwarm, *nodes: Node) -> None:
    """Let only these peers work, until each has granted the name."""
    for _ in range(20):
        for node in nodes:
            swarm.now += 0.001
            node.peer.turn(swarm.now)
        if all(map(is_claimed, nodes)):
            return
    pytest.fail("the name was not granted")


def test_of_two_puts_of_one_name_one_is_refused_although_peers_restart_in_between(swarm: MemorySwarm) -> None:
    a, b, c = swarm.start("a", "b", "c")
    swarm.run(3)
    first, second = Asker(swarm), Asker(swarm)
    first.say(a, naming("f"))
    turn_until_claimed(swarm, a, b)
    assert not is_claimed(c)
    for name in "bc":
        swarm.crash(name)
        swarm.add(name, [a.peer.swim.me.address])
    assert swarm.run(1.0, swarm.agreed)
    second.say(swarm.nodes["c"], naming("0"))

    answers: dict[str, str] = {}

    def both_answered() -> bool:
        for file, asker in (("f", first), ("0", second)):
            answers.update((file, answer.reason) for answer in asker.heard())
        return len(answers) == 2

    assert swarm.run(15, both_answered)
    done = [file for file, reason in answers.items() if not reason]
    assert len(done) == 1
    swarm.run(10)
    assert {entry.file[0] for node in swarm.nodes.values() if (entry := standing(node))} == set(done)


def test_a_peer_that_has_just_started_gives_no_name_that_exists(swarm: MemorySwarm) -> None:
    a, *_ = swarm.start("a", "b", "c")
    asker = Asker(swarm)
    assert asker.ask(a, naming("1")).reason == ""
    newcomer = swarm.add("d", [a.peer.swim.me.address])
    assert asker.ask(newcomer, naming("f")).reason == "exists"
    swarm.run(10)
    assert {entry.file[0] for node in swarm.nodes.values() if (entry := standing(node))} == {"1"}


def test_peers_that_join_a_single_one_together_grant_no_name_that_only_it_knows(swarm: MemorySwarm) -> None:
    a = swarm.add("a")
    asker = Asker(swarm)
    assert asker.ask(a, naming("1")).reason == ""
    newcomer = swarm.add("b", [a.peer.swim.me.address])
    swarm.add("c", [a.peer.swim.me.address])
    assert asker.ask(newcomer, naming("f")).reason == "exists"


def test_the_first_peer_of_a_new_ring_gives_a_name_within_a_second(swarm: MemorySwarm) -> None:
    began = swarm.now
    assert Asker(swarm).ask(swarm.add("a"), naming("1")).reason == ""
    assert swarm.now - began < 1.0


def test_a_put_that_was_cut_off_replaces_no_later_one(swarm: MemorySwarm) -> None:
    a, b, c = swarm.start("a", "b", "c")
    swarm.run(3)
    Asker(swarm).say(a, naming("f"))
    turn_until_claimed(swarm, a, b, c)
    for other in (b, c):
        swarm.network.cut(a.end.address, other.end.address)
    while not standing(a):  # the others have granted the name, and do not hear what it stands for
        swarm.now += 0.001
        a.peer.turn(swarm.now)
    swarm.crash("a")
    swarm.run(CLAIM_S + 1)
    assert Asker(swarm).ask(b, naming("0")).reason == ""
    swarm.network.mend()
    swarm.add("a", [b.peer.swim.me.address])
    swarm.run(10)
    assert {entry.file[0] for node in swarm.nodes.values() if (entry := standing(node))} == {"0"}


def test_a_claim_that_is_given_back_before_it_is_answered_is_never_granted(swarm: MemorySwarm) -> None:
    node = swarm.add("a")
    origin = Origin(NodeId("b"), 1, Role.PEER, None)
    files = node.engine.parts.ring_files
    for put in ("1" * 40, "2" * 40):
        files.receive(u.ClaimName(number=1, name=put[0], put=put, replaces=False), origin, swarm.now)
    files.receive(u.UnclaimName(name="1", put="1" * 40), origin, swarm.now)
    swarm.run(2 * ALONE_S)
    assert not files.catalogue.is_claimed_by("1", "1" * 40)
    assert files.catalogue.is_claimed_by("2", "2" * 40)


def test_an_entry_is_written_for_a_coordinator_only_while_its_put_has_the_name(swarm: MemorySwarm) -> None:
    node = swarm.add("a")
    swarm.run(2 * ALONE_S)
    origin = Origin(NodeId("b"), 1, Role.PEER, None)
    files = node.engine.parts.ring_files
    entry = replace(entry_of("x", b"", "1" * 40, 1), version=1)
    files.receive(u.KeepName(number=1, entry=entry), origin, swarm.now)
    files.tick(swarm.now)
    assert standing(node) is None
    files.receive(u.ClaimName(number=2, name="x", put="1" * 40, replaces=False), origin, swarm.now)
    files.receive(u.KeepName(number=2, entry=entry), origin, swarm.now)
    files.tick(swarm.now)
    assert standing(node) == entry


def test_claims_that_come_together_are_synced_together(
    swarm: MemorySwarm, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = swarm.add("a")
    swarm.run(2 * ALONE_S)
    origin, files = Origin(NodeId("b"), 1, Role.PEER, None), node.engine.parts.ring_files
    power = Power(monkeypatch)
    for number in range(1, 9):
        claim = u.ClaimName(number=number, name=f"n{number}", put=str(number) * 40, replaces=False)
        files.receive(claim, origin, swarm.now)
    files.tick(swarm.now)
    assert all(files.catalogue.is_claimed_by(f"n{number}", str(number) * 40) for number in range(1, 9))
    assert power.syncs <= 2  # the file, and its directory


def test_a_peer_that_has_said_goodbye_writes_no_name_as_it_hands_on_no_blocks_any_more(
    swarm: MemorySwarm,
) -> None:
    a, b = swarm.start("a", "b")
    swarm.run(2 * ALONE_S)
    origin, files = Origin(a.id, 1, Role.PEER, None), b.engine.parts.ring_files
    files.receive(u.ClaimName(number=1, name="x", put="1" * 40, replaces=False), origin, swarm.now)
    b.peer.leave(swarm.now)
    while b.peer.swim.me.status.in_ring:
        swarm.run(STEP_S)
        b.peer.leave(swarm.now)
    files.receive(u.KeepName(number=1, entry=entry_of("x", b"", "1" * 40, 1)), origin, swarm.now)
    files.tick(swarm.now)
    assert standing(b) is None


# -- the parts of it ------------------------------------------------------------------------------------


def test_whoever_is_granted_a_name_after_another_put_may_write_a_higher_version_than_that() -> None:
    catalogue = Catalogue()
    assert catalogue.claim("x", "1", 0.0, replaces=False) == ("", 0)
    assert catalogue.claim("x", "2", CLAIM_S, replaces=False) == ("", 1)
    assert catalogue.claim("x", "2", CLAIM_S, replaces=False) == ("", 1)
    assert not catalogue.is_claimed_by("x", "1")
    assert catalogue.is_claimed_by("x", "2")


def test_claims_are_on_disk_until_all_are_given_back(tmp_path: Path) -> None:
    path = str(tmp_path / "claims")
    claims = ClaimFile(path)
    assert claims.load() == []
    claims.note("books/one two", "a" * 40, 3)
    claims.note("y", "b" * 40, 0)
    assert ClaimFile(path).load() == [("books/one two", "a" * 40, 3), ("y", "b" * 40, 0)]
    claims.rewrite([("y", "b" * 40, 0)])
    claims.note("z", "c" * 40, 1)
    assert ClaimFile(path).load() == [("y", "b" * 40, 0), ("z", "c" * 40, 1)]
    claims.clear()
    assert ClaimFile(path).load() == []


def test_a_torn_claim_spoils_no_other(tmp_path: Path) -> None:
    path = tmp_path / "claims"
    ClaimFile(str(path)).note("x", "a" * 40, 1)
    with path.open("ab") as file:
        file.write(b"bbbb")
    ClaimFile(str(path)).note("y", "c" * 40, 1)
    assert ClaimFile(str(path)).load() == [("x", "a" * 40, 1), ("y", "c" * 40, 1)]


def test_a_peer_takes_part_when_it_has_compared_with_everybody() -> None:
    known = CatchingUp(has_run_before=False, now=0.0)
    known.compared(OTHERS[0])
    known.look(OTHERS, ALONE_S, is_joining=False)
    assert not known.is_done
    known.compared(OTHERS[1])
    known.look(OTHERS, ALONE_S, is_joining=False)
    assert known.is_done


@pytest.mark.parametrize(
    ("has_run_before", "is_joining", "until"),
    [(False, False, ALONE_S), (True, False, ALONE_AGAIN_S), (False, True, LONGEST_S)],
)
def test_a_peer_that_is_alone_waits_for_others_but_not_for_ever(
    has_run_before: bool, is_joining: bool, until: float
) -> None:
    known = CatchingUp(has_run_before=has_run_before, now=0.0)
    known.look([], until - 0.01, is_joining=is_joining)
    assert not known.is_done
    known.look([], until, is_joining=is_joining)
    assert known.is_done


def test_a_removal_that_arrives_late_spares_a_later_file(swarm: MemorySwarm) -> None:
    a, *_ = swarm.start("a", "b", "c")
    asker = Asker(swarm)
    versions = []
    for file in "12":
        assert not asker.ask(a, naming(file, replaces=True)).reason
        versions.append(standing(a).version)
    for version, reason in zip(versions, ("busy", ""), strict=True):
        removal = Entry(name="x", version=version, file="c" * 40, is_removal=True)
        assert asker.ask(a, f.NameFile(number=1, entry=removal, replaces=True)).reason == reason


@pytest.mark.parametrize("asked", ["a", "c"])
def test_a_repeated_put_succeeds_although_one_peer_has_an_interrupted_puts_entry(
    swarm: MemorySwarm, monkeypatch, asked
) -> None:
    monkeypatch.setattr("p2p.files.service.COMPARE_EVERY_S", 1e6)
    nodes = swarm.start("a", "b", "c")
    swarm.run(3)
    for node, file, version in zip(nodes, "00f", (2, 2, 1), strict=True):
        node.engine.parts.ring_files.catalogue.learn(replace(naming(file).entry, version=version))
    asker = Asker(swarm)
    asker.say(swarm.nodes[asked], naming("0"))
    swarm.run(4)
    assert [answer.reason for answer in asker.heard()] == [""]
