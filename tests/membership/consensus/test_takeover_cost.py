"""An election and a repair cost the same on a ring of any size.

Three nodes keep a register. Its leader is killed, and all others are told so. The test counts seconds and
messages until another leads, and from there until the group is whole again.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import pytest

from membership.bounds import NodeId
from membership.consensus.acceptor_id import AcceptorId
from membership.consensus.config import LOCAL_REGISTER
from membership.consensus.effects import GroupChanged, Leads, RegisterEvent
from membership.consensus.register import Group, Record, next_group
from membership.consensus.registers import Registers
from tools.simulation.chance import child_random
from tools.simulation.network import Network
from tools.simulation.node import Node
from tools.simulation.registers.host import RegisterCodec, RegisterProcess, disk_of, registers_of
from tools.simulation.trace import Trace
from tools.simulation.world import World

KEY = "job0"
GROUP_SIZE = 3
SETTLING_S = 2.0
LIMIT_S = 60.0
STEP_S = 0.01


class Traffic(Trace):
    """Counts what is sent, and forgets it."""

    def __init__(self) -> None:
        super().__init__()
        self.messages = 0
        self.sent_bytes = 0

    def record(
        self,
        now: float,
        what: str,
        detail: bytes,
        describe: Callable[[], str] | None = None,
    ) -> None:
        """Count a frame; see `World._transmit` for what `detail` is."""
        if what == "send":
            frame = detail.split(b" ", 2)[2]
            self.messages += 1
            self.sent_bytes += len(frame)


@dataclass(frozen=True, slots=True, kw_only=True)
class Takeover:
    """What it took after all knew that the leader was dead; messages and bytes of all peers together."""

    election_s: float
    election_messages: int
    repair_messages: int
    sent_bytes: int


class NoTakeover(Exception):
    """Nobody took over, or the group was not repaired, within `LIMIT_S`."""


def measure_takeover(nodes: int, seed: int) -> Takeover:
    """Kill the leader of a register that three of the nodes keep.

    Raises:
        NoTakeover: it did not come to that.
    """
    traffic = Traffic()
    world = World(seed, Network(child_random(seed, "network")), trace=traffic, codec=RegisterCodec())
    heard: list[tuple[Node, RegisterEvent]] = []

    def program(node: Node, now: float) -> RegisterProcess:
        return RegisterProcess(
            node,
            now,
            config=LOCAL_REGISTER,
            rng=child_random(seed, "registers", node.name),
            machine=Registers,
            report=lambda node, event: heard.append((node, event)),
            said=lambda _node, _message: None,
        )

    for index in range(nodes):
        world.boot(world.add_node(f"n{index}", f"10.0.0.{index}:7000", program))
    acceptors = [AcceptorId(NodeId(node.name), disk_of(node) or "none") for node in world.nodes]
    members = tuple(acceptors[:GROUP_SIZE])
    record = Record(generation=0, epoch=0, members=members)
    world.inject(world.nodes[0], registers_of(world.nodes[0]).found(KEY, record, _now(world, 0)))
    world.run(SETTLING_S / 2)
    for index, node in enumerate(world.nodes):
        group = Group(key=KEY, place=record.place, members=members)
        world.inject(node, registers_of(node).learn(group, _now(world, index)))
    _until(world, lambda: any(isinstance(event, Leads) for _, event in heard), "nobody led at first")
    world.run(world.now + SETTLING_S)

    leader = next(node for node, event in reversed(heard) if isinstance(event, Leads))
    world.crash(leader)
    heard.clear()
    messages, sent_bytes, began = traffic.messages, traffic.sent_bytes, world.now
    for index, node in enumerate(world.nodes):
        if node.running:
            dead = {NodeId(leader.name)}
            world.inject(node, registers_of(node).observe(dead, 0, _now(world, index)))
    _until(world, lambda: any(isinstance(event, Leads) for _, event in heard), "nobody took over")
    election_s, election_messages = world.now - began, traffic.messages - messages

    successor = next(node for node, event in heard if isinstance(event, Leads))
    alive = [acceptor for acceptor in acceptors if acceptor.node != leader.name]
    wanted = next_group(members, alive, GROUP_SIZE)
    if wanted is not None:
        now = successor.clock.read(world.now)
        world.inject(successor, registers_of(successor).seal(KEY, wanted, now))
        _until(world, lambda: any(isinstance(event, GroupChanged) for _, event in heard), "no new group")
    return Takeover(
        election_s=election_s,
        election_messages=election_messages,
        repair_messages=traffic.messages - messages - election_messages,
        sent_bytes=traffic.sent_bytes - sent_bytes,
    )


def _now(world: World, index: int) -> float:
    return world.nodes[index].clock.read(world.now)


def _until(world: World, holds: Callable[[], bool], otherwise: str) -> None:
    limit = world.now + LIMIT_S
    while not holds():
        if world.now >= limit:
            raise NoTakeover(f"{otherwise} within {LIMIT_S:g} s")
        world.run(world.now + STEP_S)


def test_an_election_and_a_repair_cost_the_same_messages_and_time_in_any_swarm() -> None:
    few, many = (measure_takeover(nodes, seed=1) for nodes in (10, 100))
    assert few.election_messages == many.election_messages > 0
    assert few.repair_messages == many.repair_messages > 0
    assert few.sent_bytes == many.sent_bytes > 0
    assert few.election_s == pytest.approx(many.election_s)
