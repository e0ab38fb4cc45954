"""The listening side of `p2p.transport.zmq_transport`: two ROUTER sockets, for control and bulk frames.

Theory
------
**Authentication.** Every socket uses CURVE. For each handshake libzmq queries the socket bound to
``inproc://zeromq.zap.01``, which we serve from the loop without a thread (`p2p.transport.zap`). libzmq
queries it only if a domain is set, and rejects connections without a handler only if ``ZAP_ENFORCE_DOMAIN``
is set. Either setting alone admits anyone. This is easy to break, so a listening transport first connects to
its own inboxes with a random key and refuses to start if that succeeds.

**Identities.** We set none, so each ROUTER generates one per connection. An identity chosen by the sender
could collide, and a ROUTER silently ignores a second connection with the same identity, even if the first is
dead.

A role may temporarily have two keys (`p2p.transport.keys`). A connection's ZAP user id includes the key, so
the connection loses access when that key is dropped. Connections of peers are exempt.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import zmq
from zmq.utils import z85

from p2p.errors import (
    KeysUnusable,
    LibraryTooOld,
    SelfTestFailed,
)
from p2p.messages.roles import Role
from p2p.transport.addresses import HostPort
from p2p.transport.handshakes import ConnectionCounts
from p2p.transport.interface import (
    MAX_BULK_PARTS,
    Arrival,
    BulkArrival,
    HungUp,
    Notice,
    StrangerRefused,
)
from p2p.transport.keys import KeySet
from p2p.transport.zap import judge, user_id
from p2p.transport.zmq_callers import Callers, RouterConnection
from p2p.transport.zmq_sockets import (
    ALL_FAILURES,
    DOOR_EVENTS,
    DRAIN_LIMIT,
    Sockets,
    bind_error,
    harden,
    make_client,
    monitor_events,
    new_key_pair,
    next_message,
    send_to_caller,
)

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
