"""A peer that is asked from elsewhere to leave takes nothing along."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from mapreduce.errors import UsageError
from membership.bounds import NodeId
from membership.view import Member, Status
from p2p.client.drain import DrainFailed, drain, member_of
from p2p.client.local_peers import LocalPeers
from p2p.messages.questions import Refused
from p2p.messages.ring import AskDrain, DrainIs
from tests.p2p.conftest import Run
from tests.p2p.memory_swarm import KEYS, Asker, MemorySwarm
from tests.p2p.ring_puts import BLOCK, content, put


@pytest.fixture
def swarm(tmp_path: Path) -> Iterator[MemorySwarm]:
    made = MemorySwarm(tmp_path)
    yield made
    made.close()


class Operator(Asker):
    """A client with a key of role peer."""

    def __init__(self, swarm: MemorySwarm) -> None:
        super().__init__(swarm)
        self.end = swarm.network.open(KEYS, listen=False)


def ask(node: str, *, begins: bool = True, is_forced: bool = False) -> AskDrain:
    return AskDrain(number=7, node=NodeId(node), begins=begins, is_forced=is_forced)


def test_it_leaves_when_others_hold_what_it_held_whoever_was_asked(swarm: MemorySwarm) -> None:
    n1, n2, n3 = swarm.start("n1", "n2", "n3")
    put(swarm, "a", content(100))
    leaving, asked = (n2, n3) if n2.engine.parts.ring_files.blocks.mine else (n3, n2)
    state = Operator(swarm).ask(asked, ask(leaving.id))
    assert isinstance(state, DrainIs)
    assert (state.number, state.refusal, state.is_draining) == (7, "", True)
    assert swarm.run(30.0, lambda: leaving.peer.has_left)
    assert [len(node.engine.parts.ring_files.blocks.mine) for node in (n1, asked)] == [1, 1]


def test_it_stays_where_too_few_could_take_its_copies_unless_it_is_forced(swarm: MemorySwarm) -> None:
    n1, n2 = swarm.start("n1", "n2")
    operator = Operator(swarm)
    assert operator.ask(n1, ask("n2")).refusal == "1 other peer can take copies, and 2 are needed"
    assert not swarm.run(5.0, lambda: n2.peer.has_left)
    assert operator.ask(n1, ask("n2", is_forced=True)).is_draining
    assert swarm.run(30.0, lambda: n2.peer.has_left)


@pytest.mark.slow
def test_it_waits_while_others_are_lost_that_it_needs(swarm: MemorySwarm) -> None:
    n1, n2, n3 = swarm.start("n1", "n2", "n3")
    put(swarm, "a", content(5 * BLOCK))
    mine, its = (node.engine.parts.ring_files.blocks.mine["a" * 40] for node in (n2, n1))
    assert mine & ~its, "there is something to be copied to n1"
    operator = Operator(swarm)
    swarm.crash("n1")
    assert operator.ask(n3, ask("n2")).is_draining, "nobody has noticed yet"
    assert not swarm.run(30.0, lambda: n2.peer.has_left)
    assert "1 other peer" in operator.ask(n3, ask("n2", begins=False)).waits_for
    swarm.add("n4", join=[n3.peer.swim.me.address])
    assert swarm.run(30.0, lambda: n2.peer.has_left)


@pytest.mark.parametrize("other", ["dead", "running", "left"])
def test_it_names_the_files_that_leave_with_it_unless_all_peers_leave(swarm: MemorySwarm, other: str) -> None:
    n1, n2 = swarm.start("n1", "n2")
    put(swarm, "a/b", content(100))
    if other == "dead":
        swarm.crash("n2")
    elif other == "left":
        Operator(swarm).ask(n2, ask("n2", is_forced=True))
    swarm.run(10.0, lambda: not n1.peer.swim.get(n2.id).status.in_ring)
    Operator(swarm).ask(n1, ask("n1", is_forced=True))
    assert swarm.run(30.0, lambda: n1.peer.has_left)
    is_told = any("leaves with the only reachable copy of a/b:" in line for line in n1.log)
    assert is_told == (other == "dead")


def test_it_names_the_users_files_before_the_inputs_of_jobs(swarm: MemorySwarm) -> None:
    n1, n2 = swarm.start("n1", "n2")
    put(swarm, "a", content(100))
    put(swarm, ".inputs/x", content(100), file="b" * 40)
    swarm.crash("n2")
    swarm.run(10.0, lambda: not n1.peer.swim.get(n2.id).status.in_ring)
    Operator(swarm).ask(n1, ask("n1", is_forced=True))
    assert swarm.run(30.0, lambda: n1.peer.has_left)
    assert any("only reachable copy of a, .inputs/x:" in line for line in n1.log)


def test_it_takes_a_peers_key(swarm: MemorySwarm) -> None:
    n1, _ = swarm.start("n1", "n2")
    answer = Asker(swarm).ask(n1, ask("n2", is_forced=True))
    assert isinstance(answer, Refused)
    assert answer.kind == "not_allowed"


def test_a_peer_is_named_as_members_shows_it() -> None:
    members = [
        Member(NodeId("aa11"), "10.0.0.1:1"),
        Member(NodeId("aa22"), "10.0.0.2:1"),
        Member(NodeId("bb11"), "10.0.0.2:1", status=Status.LEFT),
    ]
    assert member_of(members, "aa1").id == "aa11"
    assert member_of(members, "10.0.0.2:1").id == "aa22", "who is here counts first"
    assert member_of(members, "bb").status is Status.LEFT
    for wanted, said in (("", "empty"), ("aa", "aa11, aa22"), ("c", "no peer c")):
        with pytest.raises(UsageError, match=said):
            member_of(members, wanted)


@pytest.mark.slow
def test_the_command_waits_until_the_process_is_gone(local: LocalPeers, ringreduce: Run) -> None:
    leaving = local.peers[0]
    outcome = ringreduce("drain", leaving.id[:8], "--peer", leaving.address)
    assert (outcome.returncode, outcome.stdout) == (0, "")
    assert f"peer {leaving.id} at {leaving.address} has left" in outcome.stderr
    assert leaving.process.wait(5.0) == 0


@pytest.mark.slow
def test_the_command_warns_of_last_copies_and_ends_if_the_peer_restarts(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def answer(question, kind):
        if kind is DrainIs:
            return DrainIs(number=0, is_draining=question.begins)
        return SimpleNamespace(members=[Member(NodeId("aa11"), "127.0.0.1:1")])

    monkeypatch.setattr("p2p.client.drain.ASK_EVERY_S", 0.0)
    client, warnings = SimpleNamespace(ask=answer, add_addresses=list), []
    client.ask_members = lambda: answer(None, None)
    with pytest.raises(DrainFailed, match="was restarted"):
        drain(client, "aa11", is_forced=True, tell=lambda state: None, warn=warnings.append)
    assert "keep its --data" in warnings[0]
