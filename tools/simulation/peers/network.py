"""The network between simulated processes: `p2p.transport.interface.Transport` with delays and faults.

Each frame travels by itself. Frames of one link arrive in the order in which they were sent unless a fault
says otherwise. One that finds nobody at its address is tried again for `CONNECT_S`, as ZeroMQ keeps frames
until a connection stands; so a peer that is started again at once may hear what was said to its former
process.

A host that is up answers for a process that is gone: connections end, knocks are refused. A host without
power says nothing, and neither does anything behind a partition.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import count
from math import ceil
from random import Random

from p2p.errors import AddressInUse, OversizedFrame
from p2p.messages.roles import Role
from p2p.messages.wire import MAX_CONTROL_BYTES
from p2p.peer.loop import COMPRESSED, PLAIN
from p2p.transport.addresses import HostPort
from p2p.transport.interface import (
    IN_USE_S,
    NOBODY_THERE,
    Arrival,
    BulkArrival,
    Connection,
    HungUp,
    LinkEnded,
    LinkFailed,
    Notice,
    PortClosed,
    check_bulk,
)
from p2p.transport.keys import KeySet
from tools.simulation.peers.bandwidth import Bandwidth
from tools.simulation.peers.kernel import Kernel, Process

CONNECT_S = 2.0
RECONNECT_S = 0.1
BULK_ON_ITS_WAY = 4
REMEMBERED = 32  # last frames of a process, for those that arrive after its end
MAX_NOTICES = 4_096


@dataclass(slots=True)
class NetworkFaults:
    """How frames fare now; chances are of one frame."""

    lost: float = 0.0
    doubled: float = 0.0
    reordered: float = 0.0
    delayed: float = 0.0
    delay_s: float = 1.0
    late: float = 0.0
    """Of the last frames of a process that ends, so many arrive once more, long after."""


class _Connection(Connection):
    __slots__ = ("caller", "heard_at", "server")

    def __init__(self, caller: End, server: End) -> None:
        super().__init__()
        self.caller = caller
        self.server = server
        self.heard_at = 0.0


@dataclass(slots=True)
class _Link:
    """What one end sends to one address."""

    last_at: float = 0.0
    on_its_way: int = 0
    failed_at: float = -1e9
    waiting: list[Process] = field(default_factory=list)


class Network:
    """All ends.

    Args:
        kernel: the clock.
        random: for delays and faults.
        count_fault: told the name of each fault that happens to a frame.
        on_frame: told (from, to, bytes) of each frame that arrives.
    """

    def __init__(
        self,
        kernel: Kernel,
        random: Random,
        count_fault: Callable[[str], None],
        on_frame: Callable[[str, str, int], None],
    ) -> None:
        self.kernel = kernel
        self.faults = NetworkFaults()
        self.bandwidth = Bandwidth(kernel)
        self.tick_s = 0.001
        self.parted_until = -1e9
        self.blocked: set[tuple[str, str]] = set()
        """(from, to), by names of hosts: what is swallowed without a word."""
        self.lossless: set[str] = set()
        """Hosts that lose no frame, neither sent nor received."""
        self.slow: dict[str, float] = {}
        """By name of a host: how much longer frames from other peers take to reach it, in seconds."""
        self._random = random
        self._count = count_fault
        self._on_frame = on_frame
        self._ends: dict[str, End] = {}
        self._bulk_ends: dict[str, End] = {}
        self._ports = count(20_000)

    def open(
        self,
        keys: KeySet,
        *,
        listen: HostPort | None = None,
        bulk_port: int = 0,
        advertise: HostPort | None = None,
        slots: int = 0,
        route: object = None,
    ) -> End:
        """Do what `ZmqTransport` does when it is made, for the process that runs.

        Raises:
            AddressInUse: another process listens there.
        """
        del advertise, slots, route
        process = self.kernel.current
        assert process is not None, "a process opens its own transport"
        end = End(self, process, keys)
        if listen is not None:
            port = listen.port or next(self._ports)
            end.address = f"{listen.host}:{port}"
            end.bulk_address = f"{listen.host}:{bulk_port or next(self._ports)}"
            if end.address in self._ends:
                raise AddressInUse(f"{end.address} is in use")
            self._ends[end.address] = self._bulk_ends[end.bulk_address] = end
        return end

    def end_at(self, address: str) -> End | None:
        """Return who listens at an address."""
        return self._ends.get(address)

    # ---- frames --------------------------------------------------------------------------------------------

    def carry(
        self, source: End, host: str, link: _Link, size_bytes: int, arrive: Callable[[], str | None]
    ) -> None:
        """Take a frame along.

        Args:
            source: who sends it.
            host: where it goes.
            link: on what.
            size_bytes: of the frame.
            arrive: hands it over; returns None when it is done with, "" to try again.
        """
        self.bandwidth.carry(source.host, host, size_bytes, lambda: self._travel(source, host, link, arrive))

    def _travel(self, source: End, host: str, link: _Link, arrive: Callable[[], str | None]) -> None:
        faults, random = self.faults, self._random
        if faults.lost and random.random() < faults.lost and self.lossless.isdisjoint((source.host, host)):
            self._count("lost message")
            return
        at = self.kernel.now + 0.000_1 + random.random() * 0.000_4
        if source.address:
            at += self.slow.get(host, 0.0)
        if faults.delayed and random.random() < faults.delayed:
            self._count("delayed message")
            at += random.random() * faults.delay_s
        if faults.reordered and random.random() < faults.reordered:
            self._count("reordered message")
            at += random.random() * 0.02
        else:
            at = link.last_at = max(at, link.last_at)
        self._arrive_at(at, at + CONNECT_S, source, host, arrive)
        # Only peers say things again over other ways; what a client asks comes once over its one connection.
        if faults.doubled and source.address and random.random() < faults.doubled:
            self._count("doubled message")
            self._arrive_at(at + random.random() * 0.1, at, source, host, arrive)

    def _arrive_at(
        self, at: float, until: float, source: End, host: str, arrive: Callable[[], str | None]
    ) -> None:
        def attempt() -> None:
            if (source.host, host) in self.blocked:
                return
            if arrive() is not None and self.kernel.now < until:
                self._arrive_at(self.kernel.now + RECONNECT_S, until, source, host, arrive)

        # What comes in one tick is read in one turn, as by a process that is woken once for several frames.
        tick_s = self.tick_s
        self.kernel.at(ceil(at / tick_s) * tick_s, attempt)

    def is_reachable(self, source: str, target: str) -> bool:
        """Whether packets pass both ways between two hosts."""
        return (source, target) not in self.blocked and (target, source) not in self.blocked

    # ---- ends ----------------------------------------------------------------------------------------------

    def remove(self, gone: End, *, is_told: bool = True) -> None:
        """Take an end off the network; where its host lives, it tells those who are connected."""
        if self._ends.get(gone.address) is gone:
            del self._ends[gone.address]
            del self._bulk_ends[gone.bulk_address]
        if not gone.is_open:
            return
        gone.is_open = False
        gone.drop_bulk()
        for connection in [*gone.callers.values(), *gone.called.values()]:
            other = connection.caller if connection.server is gone else connection.server
            other.callers.pop(gone, None)
            other.called.pop(gone, None)
            if is_told and other.is_open and self.is_reachable(gone.host, other.host):
                self.kernel.after(0.000_3, lambda o=other, c=connection: o.hang_up(c))  # type: ignore[misc]
        if self.faults.late:
            for again in gone.last_frames:
                if self._random.random() < self.faults.late:
                    self.kernel.after(self._random.random() ** 2 * 20.0, again)

    def count_late(self) -> None:
        """A frame of a process that has ended has arrived."""
        self._count("message of a former process")


class End:
    """One process's transport; made by `Network.open`."""

    def __init__(self, network: Network, process: Process, keys: KeySet) -> None:
        self.address = self.bulk_address = ""
        self.process = process
        self.host: str = process.host.name
        self.is_open = True
        self.callers: dict[End, _Connection] = {}
        self.called: dict[End, _Connection] = {}
        self.last_frames: deque[Callable[[], None]] = deque(maxlen=REMEMBERED)
        self._network = network
        self._kernel = network.kernel
        self._keys = keys
        self.public = keys.roles[keys.strongest_role].public
        self._links: dict[tuple[str | End, bool], _Link] = {}
        self._inbox: deque[Arrival] = deque()
        self._bulk_inbox: deque[tuple[BulkArrival, _Link]] = deque()
        self._notices: deque[Notice] = deque(maxlen=MAX_NOTICES)
        self._watched: list[int] = []
        self._dropped = 0

    # ---- the interface -------------------------------------------------------------------------------------

    def connect(self, to: str) -> None:
        """Do nothing: `send` connects."""

    def send(self, to: str, frame: bytes) -> bool:
        """See `Transport.send`."""
        if len(frame) > MAX_CONTROL_BYTES:
            raise OversizedFrame(len(frame), MAX_CONTROL_BYTES)
        link = self._links.setdefault((to, False), _Link())
        host = to.rpartition(":")[0]

        def arrive() -> str | None:
            end = self._network.end_at(to)
            if end is None:
                self._fail(to, link)
                return ""
            end.take(self, frame)
            return None

        def again() -> None:
            end = self._network.end_at(to)
            if end is not None and (self.host, host) not in self._network.blocked:
                self._network.count_late()
                end.take(self, frame)

        if self._network.faults.late and self.address:
            self.last_frames.append(again)
        bandwidth = self._network.bandwidth
        scale = bandwidth.scale if self.address else bandwidth.client_scale
        self._network.carry(self, host, link, ceil(len(frame) / scale), arrive)
        return True

    def reply(self, connection: Connection, frame: bytes) -> bool:
        """See `Transport.reply`."""
        assert isinstance(connection, _Connection)
        if len(frame) > MAX_CONTROL_BYTES:
            raise OversizedFrame(len(frame), MAX_CONTROL_BYTES)
        caller = connection.caller
        if not caller.is_open or caller.called.get(self) is not connection:
            self._dropped += 1
            return False

        def arrive() -> None:
            if caller.is_open and caller.called.get(self) is connection:
                caller.accept(Arrival(frame, Role.PEER, None, self.address), self)

        link = self._links.setdefault((caller, False), _Link())
        scale = self._network.bandwidth.client_scale
        self._network.carry(self, caller.host, link, ceil(len(frame) / scale), arrive)
        return True

    def send_bulk(self, to: str, parts: Sequence[bytes | memoryview]) -> bool:
        """See `Transport.send_bulk`."""
        check_bulk(parts)
        link = self._links.setdefault((to, True), _Link())
        if link.on_its_way >= BULK_ON_ITS_WAY:
            return False
        end = self._network._bulk_ends.get(to)
        if end is None:
            return False
        arrival = BulkArrival(tuple(memoryview(bytes(part)) for part in parts), Role.PEER, self.address)

        def arrive() -> None:
            if end.is_open:
                end.accept_bulk(arrival, link, self)

        is_control = len(parts) == 2 and parts[0] in (PLAIN, COMPRESSED)
        scale = self._network.bandwidth.scale if is_control else 1
        self._network.carry(self, to.rpartition(":")[0], link, ceil(sum(map(len, parts)) / scale), arrive)
        return True

    def receive(self, most: int) -> list[Arrival]:
        """See `Transport.receive`."""
        return [self._inbox.popleft() for _ in range(min(most, len(self._inbox)))]

    def receive_bulk(self, most: int) -> list[BulkArrival]:
        """See `Transport.receive_bulk`."""
        taken = [self._bulk_inbox.popleft() for _ in range(min(most, len(self._bulk_inbox)))]
        for _, link in taken:
            link.on_its_way -= 1
        return [arrival for arrival, _ in taken]

    def take_notices(self) -> list[Notice]:
        """See `Transport.take_notices`."""
        notices = list(self._notices)
        self._notices.clear()
        return notices

    def is_link_idle(self, _to: str, /) -> bool:
        """See `Transport.is_link_idle`."""
        return False

    def knock(self, address: str) -> None:
        """See `Transport.knock`."""
        host = address.rpartition(":")[0]

        def answer() -> None:
            is_closed = self._network.end_at(address) is None
            if self.is_open and is_closed and self.process.host.hears_refusals_of(host):
                self._notice(PortClosed(address))

        self._kernel.after(0.000_5, answer)

    def wait(self, timeout_s: float) -> None:
        """See `Transport.wait`."""
        if self._inbox or self._bulk_inbox or any(map(self.process.host.is_readable, self._watched)):
            timeout_s = 0.0
        self._kernel.wait(timeout_s)

    def watch(self, descriptor: int) -> None:
        """See `Transport.watch`."""
        self._watched.append(descriptor)

    def maintain(self, now: float) -> None:
        """Do nothing: links cost nothing here."""

    def forget(self, address: str) -> None:
        """See `Transport.forget`."""
        self._links.pop((address, False), None)
        self._links.pop((address, True), None)

    def counters(self) -> Mapping[str, int]:
        """See `Transport.counters`."""
        return {"frames_dropped": self._dropped, "links": len(self._links)}

    def close(self) -> None:
        """See `Transport.close`."""
        self._network.remove(self)

    # ---- what arrives --------------------------------------------------------------------------------------

    def take(self, source: End, frame: bytes) -> None:
        """A frame has come to our inbox."""
        role = next((role for role, pair in self._keys.roles.items() if pair.public == source.public), None)
        assert role is not None, "all processes have keys of one cluster"
        connection = self.callers.get(source)
        if connection is None:
            connection = _Connection(source, self)
            if source.is_open:
                self.callers[source] = source.called[self] = connection
        connection.heard_at = self._kernel.now
        self.accept(Arrival(frame, role, connection, source.host), source)

    def accept(self, arrival: Arrival, source: End) -> None:
        """Put a frame where `receive` finds it."""
        self._network._on_frame(source.host, self.host, len(arrival.frame))
        self._inbox.append(arrival)
        self._kernel.wake(self.process)

    def accept_bulk(self, arrival: BulkArrival, link: _Link, source: End) -> None:
        """Put a bulk message where `receive_bulk` finds it."""
        self._network._on_frame(source.host, self.host, sum(map(len, arrival.parts)))
        link.on_its_way += 1
        self._bulk_inbox.append((arrival, link))
        self._kernel.wake(self.process)

    def drop_bulk(self) -> None:
        """Nobody will read what has come."""
        for _, link in self._bulk_inbox:
            link.on_its_way -= 1
        self._bulk_inbox.clear()

    def hang_up(self, connection: _Connection) -> None:
        """The other end of a connection is gone."""
        if not self.is_open:
            return
        if connection.server is self:
            if self._kernel.now - connection.heard_at < IN_USE_S:
                self._notice(HungUp(connection))
        elif not self.address:
            self._notice(LinkEnded(connection.server.address))

    def _fail(self, to: str, link: _Link) -> None:
        """Nobody listens there; told now and then, where the host says so."""
        host = to.rpartition(":")[0]
        if self.is_open and self._kernel.now - link.failed_at >= RECONNECT_S:
            link.failed_at = self._kernel.now
            if self.process.host.hears_refusals_of(host):
                self._notice(LinkFailed(to, NOBODY_THERE))

    def _notice(self, notice: Notice) -> None:
        self._notices.append(notice)
        self._kernel.wake(self.process)
