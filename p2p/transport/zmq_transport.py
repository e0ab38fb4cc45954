"""The transport over TCP: ZeroMQ sockets with CURVE.

Theory
------
A peer listens with its inboxes (see "zmq inboxes"). A *link* is a DEALER to one address.
Each transport has its own context, so that transports in one process do not share a ZAP handler.

**Links.** With ``IMMEDIATE`` a DEALER accepts frames only while connected. Until then we queue a few frames
briefly, because old pings are useless. A link that cannot send for `STUCK_LIMIT_S` is closed and reopened on
demand: a DEALER that was refused once never retries, and a TCP connection may stay stalled long after a
partition heals. The kernel monitors the other links (``TCP_MAXRT``, keep-alive) at no cost to the loop.

**Threads.** A connection is encrypted by one of libzmq's I/O threads, for all its life. Control connections
share the first, so their frames and monitor events keep one order. A peer with many slots has further threads
for its bulk connections, and its pings then wait for no megabyte.

**Sizes.** libzmq silently drops a connection that sends a frame above ``MAXMSGSIZE``. Its limit is therefore
above ours. A frame between the two limits is counted and rejected by `p2p.transport.gate`; a larger one costs
the connection, but no memory.

**Crash detection.** When a process dies on a live host, its connections close. The inbox monitor reports the
descriptor of each, and every frame carries its descriptor, so we know the peer. Ports are tested with a plain
socket (see "knocks"), because libzmq does not distinguish a refusal from other failures.

**Failed handshakes.** A handshake may take `HANDSHAKE_LIMIT_S`. Socket monitors report failures. A monitor's
pipe must be unbounded, because a full one blocks libzmq's I/O thread and with it all traffic.
"""

from __future__ import annotations

import errno
import socket
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Mapping, Sequence

import zmq
from msgspec import Struct
from zmq.utils import z85

from p2p.errors import (
    BadAddress,
    KeysUnusable,
    LibraryTooOld,
    OversizedFrame,
    SelfTestFailed,
)
from p2p.messages.roles import Role
from p2p.messages.wire import MAX_CONTROL_BYTES
from p2p.transport.addresses import HostPort, parse_address
from p2p.transport.handshakes import ConnectionCounts
from p2p.transport.idle_links import is_link_idle
from p2p.transport.interface import (
    MAX_BULK_PARTS,
    Arrival,
    BulkArrival,
    Connection,
    HungUp,
    LinkEnded,
    LinkFailed,
    Notice,
    PortClosed,
    StrangerRefused,
    check_bulk,
)
from p2p.transport.keys import KeySet
from p2p.transport.route import DIRECT, PENDING, Route, Way
from p2p.transport.zap import judge, user_id
from p2p.transport.zmq_callers import Callers, RouterConnection
from p2p.transport.zmq_sockets import (
    ALL_FAILURES,
    BULK_STUCK_LIMIT_S,
    DOOR_EVENTS,
    DRAIN_LIMIT,
    LINK_EVENTS,
    READABLE,
    TOO_BUSY,
    WRITABLE,
    Link,
    Sockets,
    bind_error,
    connect_by,
    failure_reason,
    harden,
    make_client,
    monitor_events,
    new_key_pair,
    next_message,
    send_at_once,
    send_to_caller,
)

STUCK_LIMIT_S = 3.0
WAITING_LIMIT_S = 2.0
IDLE_LIMIT_S = 90.0
ROUTE_EVERY_S = 0.25
PENDING_EVERY_S = 0.01  # while a link waits for a login
MAX_WAITING = 64
MAX_LINKS = 512
MAX_ANSWERS = 4_096
MAX_NOTICES = 4_096


class ZmqTransport:
    """A `p2p.transport.interface.Transport` over TCP.

    Args:
        keys: Listening needs the cluster's whole key set.
        listen: It is a numeric address and a port (0 for any). It is None for a client, which has no inbox.
        bulk_port: The bulk inbox uses this port on the same host. With 0 it takes any free one.
        advertise: Others are told to connect there, if that differs from `listen`.
        slots: The peer has so many. More slots get more threads that encrypt.
        route: It returns the present route, see `p2p.transport.route`.
        clock: It returns monotonic seconds.

    Raises:
        AddressInUse, BadAddress: an inbox cannot be bound.
        KeysUnusable: the keys do not allow to serve.
        LibraryTooOld: this libzmq cannot serve.
        SelfTestFailed: a random key was let in.
    """

    def __init__(
        self,
        keys: KeySet,
        *,
        listen: HostPort | None = None,
        bulk_port: int = 0,
        advertise: HostPort | None = None,
        slots: int = 0,
        route: Callable[[], Route] = lambda: DIRECT,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._keys = keys
        self._pairs = list(keys.to_connect)
        self._clock = clock
        self.route = route
        self._follow_at = 0.0
        self._links: OrderedDict[tuple[str, bool], Link] = OrderedDict()
        self._answers: deque[Arrival] = deque(maxlen=MAX_ANSWERS)
        self._notices: deque[Notice] = deque(maxlen=MAX_NOTICES)
        self._knocks = Knocks()
        self._dropped = 0
        self._sockets = Sockets(slots)
        self._inboxes: Inboxes | None = None
        # False after a wait that saw none; reading an empty inbox is slow.
        self._may_have_frames = self._may_have_bulk = True
        self.address = self.bulk_address = ""
        try:
            if listen is not None:
                self._inboxes = Inboxes(self._sockets, keys, listen, bulk_port, self._notices, clock)
                told = advertise or listen
                port = told.port if advertise and told.port else self._inboxes.port
                self.address = str(HostPort(told.host, port))
                self.bulk_address = str(HostPort(told.host, self._inboxes.bulk_port))
        except BaseException:
            self.close()
            raise

    # ---- the interface -------------------------------------------------------------------------------------

    def connect(self, to: str) -> None:
        """See `Transport.connect`."""
        self._link(to, bulk=False)

    def send(self, to: str, frame: bytes) -> bool:
        """See `Transport.send`."""
        if len(frame) > MAX_CONTROL_BYTES:
            raise OversizedFrame(len(frame), MAX_CONTROL_BYTES)
        link = self._link(to, bulk=False)
        if link is None:
            self._dropped += 1
            return False
        self.route().asked(link.used_at)
        if not link.waiting and self._try_send(link, [frame]):
            return True
        if len(link.waiting) >= MAX_WAITING:
            link.waiting.popleft()  # the oldest is worth least
            self._dropped += 1
        link.waiting.append((link.used_at + WAITING_LIMIT_S, frame))
        return True

    def reply(self, connection: Connection, frame: bytes) -> bool:
        """See `Transport.reply`."""
        assert isinstance(connection, RouterConnection)
        assert self._inboxes is not None
        if len(frame) > MAX_CONTROL_BYTES:
            raise OversizedFrame(len(frame), MAX_CONTROL_BYTES)
        is_sent = send_to_caller(self._inboxes.control, [connection.identity, frame])
        if not is_sent:
            self._dropped += 1
        return is_sent

    def send_bulk(self, to: str, parts: Sequence[bytes | memoryview]) -> bool:
        """See `Transport.send_bulk`."""
        check_bulk(parts)
        link = self._link(to, bulk=True)
        return link is not None and self._try_send(link, parts)

    def receive(self, most: int) -> list[Arrival]:
        """See `Transport.receive`."""
        arrivals: list[Arrival] = []
        while self._answers and len(arrivals) < most:
            arrivals.append(self._answers.popleft())
        may_have_frames, self._may_have_frames = self._may_have_frames, True
        # A peer's last frames must be read before the notice that it has hung up.
        if self._inboxes is not None and (may_have_frames or self._notices):
            arrivals += self._inboxes.receive(most - len(arrivals))
        return arrivals

    def receive_bulk(self, most: int) -> list[BulkArrival]:
        """See `Transport.receive_bulk`."""
        may_have_bulk, self._may_have_bulk = self._may_have_bulk, True
        return self._inboxes.receive_bulk(most) if self._inboxes is not None and may_have_bulk else []

    def take_notices(self) -> list[Notice]:
        """See `Transport.take_notices`."""
        notices = list(self._notices)
        self._notices.clear()
        return notices

    def is_link_idle(self, to: str, /) -> bool:
        """See `Transport.is_link_idle`."""
        link = self._links.get((to, True)) or self._links.get((to, False))
        return link is not None and is_link_idle(link.descriptor, to)  # a tunnel leads elsewhere

    def knock(self, address: str) -> None:
        """See `Transport.knock`."""
        if self.is_connected(address):
            return
        way = self.route().way(address)
        descriptor = self._knocks.begin(address, way, self._clock())
        if descriptor is not None:
            events = zmq.POLLIN if way.path else zmq.POLLOUT
            self._sockets.register(descriptor, lambda _events: self._end_knock(descriptor), events)

    def wait(self, timeout_s: float) -> None:
        """See `Transport.wait`."""
        if self._answers:
            timeout_s = 0.0
        has_route = self.route() is not DIRECT
        if has_route:
            timeout_s = min(timeout_s, self._follow_at - self._clock())
        ready = self._sockets.wait(timeout_s)
        self._may_have_frames = self._inboxes is not None and self._inboxes.control in ready
        self._may_have_bulk = self._inboxes is not None and self._inboxes.bulk in ready
        if has_route and self._clock() >= self._follow_at:
            self._follow_route()

    def watch(self, descriptor: int) -> None:
        """See `Transport.watch`."""
        self._sockets.poller.register(descriptor, zmq.POLLIN)

    def unwatch(self, descriptor: int) -> None:
        """Undo `watch`."""
        self._sockets.poller.unregister(descriptor)

    def maintain(self, now: float) -> None:
        """See `Transport.maintain`."""
        for descriptor in self._knocks.overdue(now):
            self._end_knock(descriptor)
        for key, link in list(self._links.items()):
            while link.waiting and link.waiting[0][0] <= now:
                link.waiting.popleft()
                self._dropped += 1
            patience_s = BULK_STUCK_LIMIT_S if link.bulk else STUCK_LIMIT_S
            stuck = link.stuck_since is not None and now - link.stuck_since >= patience_s
            if stuck or now - link.used_at >= IDLE_LIMIT_S:
                self._close_link(key)

    def forget(self, address: str) -> None:
        """See `Transport.forget`."""
        for key in ((address, False), (address, True)):
            if key in self._links:
                self._close_link(key)

    def counters(self) -> Mapping[str, int]:
        """See `Transport.counters`."""
        return {
            "frames_dropped": self._dropped,
            "links": len(self._links),
            "connections_ended": self._inboxes.connections_ended if self._inboxes is not None else 0,
        }

    def close(self) -> None:
        """See `Transport.close`."""
        self._links.clear()
        self._knocks.close()
        self._sockets.close()

    def is_connected(self, address: str) -> bool:
        """Whether the control link to an address has finished its handshake, and takes frames."""
        link = self._links.get((address, False))
        # With IMMEDIATE, a socket is writable only while connected.
        return link is not None and bool(link.socket.poll(0, zmq.POLLOUT))

    @property
    def port(self) -> int:
        """The port on which the control inbox listens."""
        assert self._inboxes is not None
        return self._inboxes.port

    @property
    def keys(self) -> KeySet:
        """The keys that are valid now."""
        return self._keys

    def take_keys(self, keys: KeySet) -> None:
        """Accept and connect with these keys from now on. The ring key stays unchanged."""
        self._keys = keys
        self._pairs = list(keys.to_connect)
        if self._inboxes is not None:
            self._inboxes.admit(keys)

    # ---- the links -----------------------------------------------------------------------------------------

    def _link(self, address: str, *, bulk: bool) -> Link | None:
        key = (address, bulk)
        link = self._links.get(key)
        if link is None:
            if len(self._links) >= MAX_LINKS:
                self._close_link(next(iter(self._links)))
            try:
                link = self._open_link(key)
            except (BadAddress, zmq.ZMQError) as error:  # or no descriptors left
                self._notices.append(LinkFailed(address, str(error)))
                return None
        link.used_at = self._clock()
        self._links.move_to_end(key)
        return link

    def _open_link(self, key: tuple[str, bool]) -> Link:
        address, bulk = key
        if not parse_address(address).is_numeric:
            raise BadAddress(f"{address} holds a name: addresses on the wire are numbers")
        self.route().prepare(address)
        way = self.route().way(address)
        socket = self._sockets.dealer(self._links.values(), is_bulk=bulk)
        pair = self._pairs[0]
        monitor = None
        try:
            make_client(socket, self._keys.ring.public, pair, way.address, bulk=bulk)
            # Peers detect closed connections at their inboxes, but a client has none.
            lasting = 0 if self._inboxes is not None else zmq.EVENT_DISCONNECTED
            monitor = self._sockets.monitor(socket, LINK_EVENTS | lasting)
            connect_by(socket, way)
        except zmq.ZMQError:
            for made in (socket, monitor):
                if made is not None:
                    made.close(linger=0)
            raise
        now = self._clock()
        link = Link(address, bulk, socket, monitor, now, now, pair, way)
        if way.failure:
            self._notices.append(LinkFailed(address, way.failure))
        if way.failure or way == PENDING:
            self._follow_at = min(self._follow_at, now + PENDING_EVERY_S)
        self._links[key] = link
        self._sockets.register(monitor, lambda _events: self._link_news(link))
        self._sockets.register(socket, lambda events: self._link_ready(link, events))
        return link

    def _follow_route(self) -> None:
        """Reopen the links whose way has changed."""
        now = self._clock()
        route = self.route()
        route.tend(now)
        self._follow_at = now + ROUTE_EVERY_S
        for link in list(self._links.values()):
            if route.way(link.address) != link.way:
                if link.has_stood:
                    self._notices.append(LinkEnded(link.address))
                self._begin_anew(link)
            elif link.way == PENDING and now < link.tried_at + WAITING_LIMIT_S:
                self._follow_at = now + PENDING_EVERY_S

    def _try_send(self, link: Link, parts: Sequence[bytes | memoryview]) -> bool:
        try:
            send_at_once(link.socket, parts)
        except zmq.Again:
            if link.stuck_since is None:
                link.stuck_since = link.used_at
                self._sockets.poller.modify(link.socket, zmq.POLLIN | zmq.POLLOUT)
            return False
        return True

    def _link_ready(self, link: Link, events: int) -> None:
        if events & READABLE:
            self.route().heard()
            for _ in range(DRAIN_LIMIT):
                if not (parts := next_message(link.socket)):
                    break
                # The sender has the ring's secret key, or the handshake would have failed.
                self._answers.append(Arrival(parts[0].bytes, Role.PEER, None, link.address))
        if events & WRITABLE:
            link.stuck_since = None
            self._sockets.poller.modify(link.socket, zmq.POLLIN)
            while link.waiting and self._try_send(link, [link.waiting[0][1]]):
                link.waiting.popleft()

    def _link_news(self, link: Link) -> None:
        """Monitor a link until it connects (a client's until it disconnects), and report failures."""
        assert link.monitor is not None
        has_ended = False
        for event, value in monitor_events(link.monitor):
            if event == zmq.EVENT_CONNECTED:
                link.descriptor = value
                continue
            if event == zmq.EVENT_HANDSHAKE_SUCCEEDED:
                if self._inboxes is not None:
                    self._close_monitor(link)
                    return
                link.has_stood = True
                has_ended = False
                continue
            if link.has_stood or event == zmq.EVENT_DISCONNECTED:
                # Later events are reconnection attempts, of which only a success matters.
                has_ended |= link.has_stood and event == zmq.EVENT_DISCONNECTED
                continue
            if event == zmq.EVENT_HANDSHAKE_FAILED_AUTH and self._has_newer_key(link):
                self._begin_anew(link)
                return
            reason = failure_reason(event, value, self._clock() - link.tried_at, bool(link.way.path))
            link.tried_at = self._clock()
            self._notices.append(LinkFailed(link.address, reason, timed_out=reason is TOO_BUSY))
        if has_ended:
            self._notices.append(LinkEnded(link.address))

    def _has_newer_key(self, link: Link) -> bool:
        """Whether there is a newer key to try after the server has refused the older one."""
        if link.pair is self._pairs[0] and len(self._pairs) > 1:
            del self._pairs[0]
        return link.pair is not self._pairs[0]

    def _begin_anew(self, link: Link) -> None:
        """Reopen a link with the current key and way, keeping its queued frames."""
        waiting = list(link.waiting)
        link.waiting.clear()
        self._close_link((link.address, link.bulk))
        again = self._link(link.address, bulk=link.bulk)
        if again is None:
            return
        again.used_at = link.used_at
        if waiting or link.stuck_since is not None:
            again.waiting.extend(waiting)
            again.stuck_since = again.tried_at
            self._sockets.poller.modify(again.socket, zmq.POLLIN | zmq.POLLOUT)

    def _close_monitor(self, link: Link) -> None:
        if link.monitor is not None:
            self._sockets.unregister(link.monitor)
            link.socket.monitor(None, 0)
            link.monitor.close(linger=0)
            link.monitor = None

    def _close_link(self, key: tuple[str, bool]) -> None:
        link = self._links.pop(key)
        self._dropped += len(link.waiting)
        self._close_monitor(link)
        self._sockets.unregister(link.socket)
        link.socket.close(linger=0)

    def _end_knock(self, descriptor: int) -> None:
        self._sockets.unregister(descriptor)
        address = self._knocks.end(descriptor)
        if address is not None:
            self._notices.append(PortClosed(address))


# -- knocks ---------------------------------------------------------------------------------------------
#
# Knocks: plain TCP connections that test whether a port is open and are closed immediately.
#
# Theory
# ------
# Only a refusal is informative: the host reports that no process has the port. A successful connection shows
# that a process exists, not that it is healthy. Any other outcome (no route, timeout, out of descriptors) may
# be a local or network fault. `membership.probing.hints` decides what follows from a refusal.
#
# The target sees a connection that closes before its handshake and counts it as rejected ("unfinished"). So
# the transport knocks only if it has no connected link. For a live peer this happens after it was stopped for
# seconds and its links were closed; it then counts the abandoned links too.
#
# *Through SSH*, the local ssh accepts every connection, and closes it if the far sshd is refused. A peer's
# libzmq sends its greeting unasked. So a refusal is an end without a byte, while ssh still listens. A login
# that fails or ends says nothing about the peer.

KNOCK_LIMIT_S = 2.0  # later an answer would be of no use
MAX_KNOCKS = 32  # under way; further ones are not made


class _Knock(Struct, frozen=True):
    socket: socket.socket
    address: str
    result: int  # the immediate result of connecting
    ends_at: float
    path: str  # of the forwarding; "" for TCP


def _connect(way: Way) -> tuple[socket.socket, int]:
    """Begin a connection; return its socket and the immediate result."""
    destination: str | tuple[str, int] = way.path
    family: int = socket.AF_UNIX
    if not way.path:
        target = parse_address(way.address)
        if not target.is_numeric:
            raise BadAddress(f"resolving {way.address} would block")
        family, destination = target.family, (target.host, target.port)
    made = socket.socket(family)
    made.setblocking(False)
    return made, made.connect_ex(destination)


def _is_refused_behind_ssh(knock: _Knock) -> bool:
    try:
        if knock.result != 0 or knock.socket.recv(1):
            return False
        again, result = _connect(Way(path=knock.path))
    except OSError:  # also if nothing has come yet
        return False
    again.close()
    return result == 0


class Knocks:
    """The pending knocks, by descriptor. The owner polls them: TCP for writing, a forwarding for reading."""

    def __init__(self) -> None:
        self._under_way: dict[int, _Knock] = {}

    def __len__(self) -> int:
        return len(self._under_way)

    def begin(self, address: str, way: Way, now: float) -> int | None:
        """Knock at ``host:port``; returns the descriptor to watch, None where that was not possible."""
        if len(self._under_way) >= MAX_KNOCKS or not (way.address or way.path):
            return None
        try:
            made, result = _connect(way)
        except (BadAddress, OSError):
            return None
        self._under_way[made.fileno()] = _Knock(made, address, result, now + KNOCK_LIMIT_S, way.path)
        return made.fileno()

    def end(self, descriptor: int) -> str | None:
        """Close a knock, answered or not; returns the address if it was refused there."""
        knock = self._under_way.pop(descriptor)
        with knock.socket:
            if knock.path:
                return knock.address if _is_refused_behind_ssh(knock) else None
            result = knock.result
            if result in (0, errno.EINPROGRESS):
                result = knock.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
        return knock.address if result == errno.ECONNREFUSED else None

    def overdue(self, now: float) -> list[int]:
        """The descriptors of those that have waited long enough."""
        return [descriptor for descriptor, knock in self._under_way.items() if knock.ends_at <= now]

    def close(self) -> None:
        """Close all."""
        for knock in self._under_way.values():
            knock.socket.close()
        self._under_way.clear()


# -- zmq inboxes ----------------------------------------------------------------------------------------
#
# The listening side: two ROUTER sockets, for control and bulk frames.
#
# Theory
# ------
# **Authentication.** Every socket uses CURVE. For each handshake libzmq queries the socket bound to
# ``inproc://zeromq.zap.01``, which we serve from the loop without a thread (`p2p.transport.zap`). libzmq
# queries it only if a domain is set, and rejects connections without a handler only if ``ZAP_ENFORCE_DOMAIN``
# is set. Either setting alone admits anyone. This easily breaks, so a listening transport first connects to
# its own inboxes with a random key and refuses to start if that succeeds.
#
# **Identities.** We set none, so each ROUTER generates one per connection. An identity chosen by the sender
# could collide, and a ROUTER silently ignores a second connection with the same identity, even if the first
# is dead.
#
# A role may temporarily have two keys (`p2p.transport.keys`). A connection's ZAP user id includes the key, so
# the connection loses access when that key is dropped. Connections of peers are exempt.

# In earlier versions, a polled ROUTER loses the sender metadata of a message's first frame.
LEAST_LIBZMQ = (4, 3, 5)
SELF_TEST_LIMIT_S = 5.0
BACKLOG = 1_024


class Inboxes:
    """Binds and tests both inboxes. They are closed with `sockets`, and report to `notices`.

    Raises: as `ZmqTransport`.
    """

    def __init__(
        self,
        sockets: Sockets,
        keys: KeySet,
        listen: HostPort,
        bulk_port: int,
        notices: deque[Notice],
        clock: Callable[[], float],
    ) -> None:
        if zmq.zmq_version_info() < LEAST_LIBZMQ:
            raise LibraryTooOld(
                f"pyzmq uses libzmq {zmq.zmq_version()} here, and a peer needs"
                f" {'.'.join(map(str, LEAST_LIBZMQ))}: reinstall it with"
                "  pip install --force-reinstall --only-binary pyzmq 'pyzmq>=26'"
            )
        self._sockets = sockets
        self._ring_key = keys.ring
        self._notices = notices
        self._clock = clock
        self._admitted: dict[str, Role] = {}  # by ZAP user id, see `p2p.transport.zap`
        self._users: dict[bytes, Role] = {}
        self._ledger = ConnectionCounts()
        self._bulk_ledger = ConnectionCounts()
        self._callers = Callers()
        if not keys.may_serve:
            raise KeysUnusable(
                f"these keys are for {keys.strongest_role.label} only: a peer needs a peer's token"
            )
        self.admit(keys)
        doorman = self._sockets.context.socket(zmq.ROUTER)
        doorman.bind("inproc://zeromq.zap.01")  # before the inboxes, which ask it
        self._sockets.register(doorman, lambda _events: self._answer_the_door(doorman))
        self.control, self.port = self._open_inbox(listen, self._ledger, is_bulk=False)
        bulk_listen = HostPort(listen.host, bulk_port)
        self.bulk, self.bulk_port = self._open_inbox(bulk_listen, self._bulk_ledger, is_bulk=True)
        if listen.host == "0.0.0.0":
            own_host = "127.0.0.1"
        elif listen.is_wildcard:
            own_host = "::1"
        else:
            own_host = listen.host
        for own_port in (self.port, self.bulk_port):
            self._self_test(str(HostPort(own_host, own_port)))
        self._notices.clear()
        self._sockets.poller.register(self.control, zmq.POLLIN)
        self._sockets.poller.register(self.bulk, zmq.POLLIN)

    @property
    def connections_ended(self) -> int:
        """The count at both inboxes."""
        return self._ledger.ended + self._bulk_ledger.ended

    def receive(self, most: int) -> list[Arrival]:
        """See `Transport.receive`."""
        arrivals: list[Arrival] = []
        now = self._clock()
        while len(arrivals) < most and (message := next_message(self.control)):
            identity, *parts = message
            role, remote = self._authenticated(identity)
            if role is None:
                continue
            frame = parts[0].bytes if len(parts) == 1 else b""  # none of ours has several parts: garbage
            arrivals.append(Arrival(frame, role, self._caller(identity, now), remote))
        return arrivals

    def receive_bulk(self, most: int) -> list[BulkArrival]:
        """See `Transport.receive_bulk`."""
        arrivals: list[BulkArrival] = []
        while len(arrivals) < most and (message := next_message(self.bulk)):
            identity, *parts = message
            self._bulk_ledger.heard(identity.get(zmq.SRCFD))
            role, remote = self._authenticated(identity)
            if role is None:
                continue
            if 0 < len(parts) <= MAX_BULK_PARTS:
                arrivals.append(BulkArrival(tuple(part.buffer for part in parts), role, remote))
            else:
                self._notices.append(StrangerRefused("malformed", remote))
        return arrivals

    def admit(self, keys: KeySet) -> None:
        """Accept these keys from now on."""
        self._users = {z85.decode(public.encode()): role for public, role in keys.accepted}
        # Connections of peers outlast their key: to end them would look as if the peers were dead.
        lasting = {user: role for user, role in self._admitted.items() if role is Role.PEER}
        self._admitted = lasting | {user_id(key, role): role for key, role in self._users.items()}

    def _open_inbox(
        self, listen: HostPort, ledger: ConnectionCounts, *, is_bulk: bool
    ) -> tuple[zmq.Socket[bytes], int]:
        inbox = self._sockets.inbox(is_bulk=is_bulk)
        harden(inbox, is_bulk=is_bulk)
        inbox.setsockopt(zmq.CURVE_SERVER, 1)
        assert self._ring_key.secret is not None
        inbox.setsockopt(zmq.CURVE_SECRETKEY, self._ring_key.secret.encode())
        inbox.setsockopt(zmq.ROUTER_MANDATORY, 1)  # report undeliverable replies
        inbox.setsockopt(zmq.BACKLOG, BACKLOG)
        inbox.setsockopt(zmq.IPV6, 1 if ":" in listen.host else 0)
        monitor = self._sockets.monitor(inbox, sum(DOOR_EVENTS))
        self._sockets.register(monitor, lambda _events: self._note_at_the_door(monitor, ledger))
        try:
            inbox.bind(f"tcp://{listen}")
        except zmq.ZMQError as error:
            raise bind_error(listen, error) from None
        endpoint = inbox.getsockopt(zmq.LAST_ENDPOINT)
        assert isinstance(endpoint, bytes)
        return inbox, int(endpoint.rstrip(b"\0").rpartition(b":")[2])

    def _authenticated(self, identity: zmq.Frame) -> tuple[Role | None, str]:
        """Return the role and host that our ZAP handler attached to a frame's connection.

        The role is None if its key has been dropped meanwhile.
        """
        role = self._admitted.get(str(identity["User-Id"]))
        remote = str(identity["Peer-Address"])
        if role is None:
            self._notices.append(StrangerRefused("bad_key", remote))
        return role, remote

    def _answer_the_door(self, doorman: zmq.Socket[bytes]) -> None:
        for _ in range(DRAIN_LIMIT):
            if not (parts := [part.bytes for part in next_message(doorman)]):
                return
            verdict = judge(parts[2:], self._users)
            if verdict is None:
                continue
            if verdict.role is None:
                self._notices.append(StrangerRefused("bad_key", verdict.remote))
            send_to_caller(doorman, [*parts[:2], *verdict.reply])

    def _caller(self, identity: zmq.Frame, now: float) -> RouterConnection:
        """The connection that a frame came over."""
        descriptor = identity.get(zmq.SRCFD)
        self._ledger.heard(descriptor)
        return self._callers.heard(descriptor, identity.bytes, now)

    def _note_at_the_door(self, monitor: zmq.Socket[bytes], ledger: ConnectionCounts) -> None:
        for event, value in monitor_events(monitor):
            if event == zmq.EVENT_DISCONNECTED and ledger is self._ledger:
                caller = self._callers.closed(value, self._clock())
                if caller is not None:
                    self._notices.append(HungUp(caller))
            kind = ledger.note(DOOR_EVENTS[event], value)
            if kind is not None:
                self._notices.append(StrangerRefused(kind, ""))

    def _self_test(self, address: str) -> None:
        """Check that our own inbox rejects a random key."""
        verdict: list[int] = []
        stranger = self._sockets.context.socket(zmq.DEALER)
        make_client(stranger, self._ring_key.public, new_key_pair(), address)
        monitor = self._sockets.monitor(stranger, ALL_FAILURES | zmq.EVENT_HANDSHAKE_SUCCEEDED)
        self._sockets.register(
            monitor, lambda _events: verdict.extend(event for event, _ in monitor_events(monitor))
        )
        stranger.connect(f"tcp://{address}")
        deadline = self._clock() + SELF_TEST_LIMIT_S
        while not verdict and self._clock() < deadline:
            self._sockets.wait(0.05)
        self._sockets.unregister(monitor)
        stranger.monitor(None, 0)
        monitor.close()
        stranger.close()
        if verdict[:1] != [zmq.EVENT_HANDSHAKE_FAILED_AUTH]:
            what = "let in" if verdict == [zmq.EVENT_HANDSHAKE_SUCCEEDED] else "not clearly refused"
            raise SelfTestFailed(
                f"a random key was {what} at {address} by libzmq {zmq.zmq_version()}: not serving"
                " (check that nothing else answers there, and reinstall pyzmq)"
            )
