"""Peers find closed data ports, agree on whom to leave out, and take it back."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from mapreduce.engines.ring.replicas.closed_ports import is_left_out, is_slow
from mapreduce.engines.ring.replicas.link_shares import Link
from membership.features import said_of_us
from membership.view import Status
from p2p.cli.health import own_problems
from p2p.client.files import block_segment
from p2p.core.data_ports import COMPLAINTS, PROBE_EVERY_S, RECOVERY_S, LinkSaturated
from p2p.core.own_link import SLOW_FOR_S
from p2p.messages.files import PutBlock
from p2p.messages.questions import AskMembers
from tests.p2p.memory_swarm import Asker, MemorySwarm
from tests.p2p.memory_transport import MemoryTransport
from tests.p2p.ring_puts import BLOCK, content, put

NOTICE_S = PROBE_EVERY_S + COMPLAINTS + 5.0


class Firewalled(MemorySwarm):
    """`closed` holds "ab" if a's data does not reach b."""

    closed: Sequence[str] = ()

    def left_out(self) -> set[str]:
        """Return those that all peers leave out."""
        views = [node.peer.swim.view for node in self.nodes.values()]
        (agreed,) = {frozenset(one.id for one in view if is_left_out(one)) for view in views}
        return set(agreed)


@pytest.fixture
def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Firewalled]:
    made, send = Firewalled(tmp_path), MemoryTransport.send_bulk

    def send_bulk(end: MemoryTransport, to: str, parts: Sequence[bytes]) -> bool:
        names = {node.end.address: name for name, node in made.nodes.items()}
        return names[end.address] + names.get(to, "") in made.closed or send(end, to, parts)

    monkeypatch.setattr(MemoryTransport, "send_bulk", send_bulk)
    made.meta = dict(said_of_us())
    made.start("a", "b", "c")
    yield made
    made.close()


@pytest.mark.parametrize(
    ("closed", "left_out"),
    [("ac bc", "c"), ("ab", "b"), ("ab ac", "a"), ("ab ba ac ca", "a"), ("ab ac ba bc ca cb", "bc")],
)
def test_the_fewest_peers_are_left_out_until_the_ports_open(
    swarm: Firewalled, closed: str, left_out: str
) -> None:
    swarm.closed = closed.split()
    swarm.run(NOTICE_S)
    assert swarm.left_out() == set(left_out)
    swarm.closed = ()
    swarm.run(5.0)
    assert swarm.left_out() == set()


def test_a_closed_port_is_named_and_files_get_their_copies_elsewhere(swarm: Firewalled) -> None:
    swarm.closed = ["ac", "bc"]
    swarm.run(NOTICE_S)
    node = swarm.nodes["c"]
    named = f"has a closed data port: {node.end.bulk_address} cannot be reached from memory"
    assert all(any(named in line for line in one.log) for one in swarm.nodes.values())
    assert own_problems(node.peer.answers.members(AskMembers(number=0), swarm.now)) == [f"it {named}"]
    assert not put(swarm, "file", content(6 * BLOCK)).reason
    assert node.engine.parts.store.bytes_held == 0


@pytest.mark.slow
def test_a_peer_is_known_as_slow_for_a_while(swarm: Firewalled) -> None:
    swarm.nodes["a"].engine.parts.context.send(swarm.nodes["c"].id, LinkSaturated(peak_bytes_per_s=10**7))
    for seconds, slow in ((3.0, ["c"]), (SLOW_FOR_S, [])):
        swarm.run(seconds)
        assert [one.id for one in swarm.nodes["b"].peer.swim.view if is_slow(one)] == slow


def test_a_peer_whose_link_has_collapsed_claims_with_its_new_speed(swarm: Firewalled) -> None:
    parts = swarm.nodes["c"].engine.parts
    swarm.run(3.0)
    parts.ports.link._link = Link(10**7, 1)
    parts.bulk.traffic.add(10**5, swarm.now)
    parts.ports.link.saturated(10**7, swarm.now)
    swarm.run(1.5)
    assert parts.worker._link_bytes_per_s == 10**5


@pytest.mark.parametrize(("sent", "claimed"), [(5 * 10**6, 10**7), (10**5, 10**5)])
def test_only_far_slower_transfers_overrule_a_measurement(swarm: Firewalled, sent: int, claimed: int) -> None:
    parts = swarm.nodes["c"].engine.parts
    parts.ports.link._link = Link(10**7, 1)
    parts.bulk.speed.bytes_per_s = sent
    assert parts.ports.link.sending_bytes_per_s(swarm.now) == claimed


def test_a_link_that_receives_slowly_stays_marked_although_it_sends_as_before(swarm: Firewalled) -> None:
    link = swarm.nodes["c"].engine.parts.ports.link
    link._link = Link(10**7, 1)
    link.saturated(10**7, swarm.now)
    link._take(Link(10**7, 1), swarm.now)
    swarm.run(1.5)
    assert is_slow(swarm.nodes["c"].peer.swim.me)


def test_a_put_gets_its_copies_without_waiting_for_a_slow_holder(swarm: Firewalled) -> None:
    swarm.nodes["a"].engine.parts.context.send(swarm.nodes["c"].id, LinkSaturated(peak_bytes_per_s=10**7))
    swarm.run(3.0)
    swarm.closed = ["ac", "bc"]  # as slow as can be
    data, asker = content(BLOCK), Asker(swarm)
    for block in range(6):
        header, body = block_segment("a" * 40, block, data, b"", b"")
        chunk = PutBlock(
            number=1, upload=f"{block:040x}", header=header, offset=0, data=body, blocks=6, copies=2
        )
        asker.say(swarm.nodes["a"], chunk)
    swarm.run(1.0)
    assert [answer.copies for answer in asker.heard() if answer.copies] == [2] * 6


def test_complaints_that_piled_up_during_a_pause_close_no_port(swarm: Firewalled) -> None:
    swarm.closed = ["ac"]
    for _ in range(3 * COMPLAINTS):
        swarm.nodes["c"].engine.parts.ports.complained(swarm.nodes["a"].id, swarm.now)
    swarm.run(1.5)
    assert swarm.left_out() == set()


@pytest.mark.slow
def test_data_connections_get_time_to_recover_after_a_partition(swarm: Firewalled) -> None:
    a, b, c = swarm.nodes.values()
    swarm.closed = ["ac", "bc"]
    for other in (a, b):
        swarm.network.cut(c.end.address, other.end.address)
        swarm.network.cut(other.end.address, c.end.address)

    def all_alive() -> bool:
        return all(one.status is Status.ALIVE for node in (a, b, c) for one in node.peer.swim.view)

    assert swarm.run(10.0, lambda: not all_alive())
    swarm.run(3.0)
    swarm.network.mend()
    assert swarm.run(30.0, all_alive)
    assert not swarm.run(RECOVERY_S - 3.0, lambda: is_left_out(c.peer.swim.me))
    swarm.run(NOTICE_S)
    assert swarm.left_out() == {"c"}
