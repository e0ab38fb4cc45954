"""What a host says of its processes: connections that end, and ports that refuse.

=================================  =======================  ==========================================
what happened                      who was connected hears  who knocks hears
=================================  =======================  ==========================================
a process died, its host lives     that it hung up          that nobody listens
the host is gone (``HOST``)        nothing                  nothing
the way is cut or parted           nothing                  nothing
a firewall rejects (``REJECT``)    perhaps that it hung up  that nobody listens, though somebody may
a connection ended (``HANG_UP``)   that it hung up          nothing: somebody listens
=================================  =======================  ==========================================

What a paused process would hear waits for it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random

from p2p.transport.interface import IN_USE_S
from tools.simulation.chance import child_random
from tools.simulation.kinds import Fault
from tools.simulation.node import Node, NodeState
from tools.simulation.swim_process import SwimProcess
from tools.simulation.world import World

PAUSED_POLL_S = 0.05


class Ports:
    """The hosts of a world whose processes are all ``SwimProcess``.

    Args:
        world: whose nodes they are; every crash in it is told to those who were connected.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._draw = child_random(world.seed, "ports")
        self._rejecting = False
        world.when_crashed.append(self._tell_crash)

    def knock(self, node: Node, address: str) -> None:
        """Let a node find out whether anybody listens at an address."""
        process = node.process

        def arrive() -> None:
            if self._refuses(node.address, address):
                self._later(lambda: self._tell(node, process, lambda swim, now: swim.refused(address, now)))

        self._later(arrive)

    def reject(self, _node: Node, random: Random) -> bool:
        """Have a firewall reject what one node sends to another, or both to each other, for a while.

        One at a time: by itself it must do no harm, as others reach both.
        """
        if self._rejecting:
            return False
        self._rejecting = True
        one, other = random.sample(self._world.nodes, 2)
        links = [(one.address, other.address)]
        if random.random() < 0.5:
            links.append((other.address, one.address))
        for link in links:
            self._world.network.reject(*link)
        if random.random() < 0.5:  # some firewalls end the connections that stand, too
            self._hang_up(one, other)
            self._hang_up(other, one)

        def accept() -> None:
            self._rejecting = False
            for link in links:
                self._world.network.accept(*link)

        self._world.at(self._world.now + random.uniform(0.5, 20.0), accept)
        return False  # counted when it has refused somebody who knocks at a living process

    def end_connection(self, node: Node, random: Random) -> bool:
        """Close a connection between two processes that go on."""
        return self._hang_up(node, random.choice(self._world.nodes))

    def _refuses(self, source: str, address: str) -> bool:
        network, target = self._world.network, self._world.node_at(address)
        if network.rejects(source, address):
            if target is not None and target.running:
                network.fired[Fault.REJECT] += 1
            return True
        if network.is_parted(source, address) or network.is_parted(address, source):
            return False
        return target is None or (target.state is NodeState.DOWN and not target.unplugged)

    def _tell_crash(self, gone: Node) -> None:
        if not gone.unplugged:
            for node in self._world.nodes:
                self._hang_up(gone, node)

    def _hang_up(self, one: Node, other: Node) -> bool:
        """Tell ``other`` that a connection with ``one`` has ended, if it had one and the news can come."""
        process = other.process
        if one is other or not isinstance(process, SwimProcess):
            return False
        heard_at = process.callers.get(one.name)
        if heard_at is None or other.clock.read(self._world.now) - heard_at >= IN_USE_S:
            return False
        if self._world.network.is_parted(one.address, other.address):
            return False
        name = one.name
        self._later(lambda: self._tell(other, process, lambda swim, now: swim.hung_up(name, now)))
        return True

    def _tell(
        self, node: Node, process: object, tell: Callable[[SwimProcess, float], Iterable[object]]
    ) -> None:
        if node.process is not process or not isinstance(process, SwimProcess):
            return  # another life
        if node.running:
            self._world.inject(node, tell(process, node.clock.read(self._world.now)))
        else:
            self._world.at(self._world.now + PAUSED_POLL_S, lambda: self._tell(node, process, tell))

    def _later(self, action: Callable[[], None]) -> None:
        is_so = self._world.network.conditions
        self._world.at(self._world.now + is_so.latency_s + is_so.jitter_s * self._draw.random(), action)
