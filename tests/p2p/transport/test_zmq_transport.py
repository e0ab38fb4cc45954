"""What only the real transport can get wrong: the doors, the links, the descriptors."""

from __future__ import annotations

import contextlib
import errno
import gc
import socket
import subprocess
import sys
from collections.abc import Iterator
from typing import Any, cast

import pytest
import zmq

from p2p.errors import LibraryTooOld, SelfTestFailed
from p2p.messages.roles import Role
from p2p.transport import zmq_sockets, zmq_transport
from p2p.transport.addresses import HostPort
from p2p.transport.interface import IN_USE_S, HungUp, LinkFailed
from p2p.transport.keys import generate
from p2p.transport.zap import Verdict
from p2p.transport.zmq_sockets import TOO_BUSY, new_key_pair
from p2p.transport.zmq_transport import (
    IDLE_LIMIT_S,
    KNOCK_LIMIT_S,
    MAX_KNOCKS,
    STUCK_LIMIT_S,
    WAITING_LIMIT_S,
    ZmqTransport,
)
from tests.descriptors import open_descriptors

KEYS = generate("test", new_key_pair)
LOOPBACK = HostPort("127.0.0.1", 0)


class Clock:
    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def end(clock: Clock) -> Iterator[ZmqTransport]:
    made = ZmqTransport(KEYS, clock=clock)
    yield made
    made.close()


@pytest.fixture
def deaf_address() -> Iterator[str]:
    """Somebody who takes connections and never says a word."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.getsockname()[1]}"


class Options:
    """A socket that only notes how it is set."""

    def __init__(self) -> None:
        self.set: dict[int, Any] = {}

    def setsockopt(self, option: int, value: Any) -> None:
        self.set[option] = value


def test_the_kernel_waits_longer_for_a_slow_receiver_of_outputs_than_the_link_does() -> None:
    options = Options()
    zmq_sockets.harden(cast("Any", options), is_bulk=True)
    assert options.set[zmq.TCP_MAXRT] > zmq_transport.BULK_STUCK_LIMIT_S * 1000
    zmq_sockets.harden(cast("Any", options), is_bulk=False)
    assert options.set[zmq.TCP_MAXRT] > STUCK_LIMIT_S * 1000


def test_a_libzmq_that_loses_who_sent_a_frame_is_refused_by_peers_and_not_by_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(zmq, "zmq_version_info", lambda: (4, 3, 4))
    with pytest.raises(LibraryTooOld, match=r"a peer needs 4\.3\.5"):
        ZmqTransport(KEYS, listen=LOOPBACK)
    ZmqTransport(KEYS).close()


def test_a_doorman_who_lets_everybody_in_keeps_the_transport_from_opening(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def kind_judge(request: list[bytes], _users: object) -> Verdict:
        return Verdict([request[0], request[1], b"200", b"OK", b"peer", b""], Role.PEER, "")

    monkeypatch.setattr(zmq_transport, "judge", kind_judge)
    with pytest.raises(SelfTestFailed, match="a random key was let in"):
        ZmqTransport(KEYS, listen=LOOPBACK)


def test_an_inbox_whose_domain_was_forgotten_keeps_the_transport_from_opening(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    set_option = zmq.Socket.setsockopt

    def forgetful(self: zmq.Socket[bytes], option: int, *value: Any) -> None:
        if option != zmq.ZAP_DOMAIN:
            set_option(self, option, *value)

    monkeypatch.setattr(zmq.Socket, "setsockopt", forgetful)
    with pytest.raises(SelfTestFailed, match="a random key was let in"):
        ZmqTransport(KEYS, listen=LOOPBACK)


def test_a_doorman_who_does_not_answer_keeps_the_transport_from_opening(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(zmq_transport, "judge", lambda _request, _users: None)
    monkeypatch.setattr(zmq_transport, "SELF_TEST_LIMIT_S", 0.2)
    with pytest.raises(SelfTestFailed, match="not clearly refused"):
        ZmqTransport(KEYS, listen=LOOPBACK)


def test_frames_that_wait_for_a_connection_grow_old_and_are_dropped(
    end: ZmqTransport, clock: Clock, deaf_address: str
) -> None:
    assert end.send(deaf_address, b"ping")
    clock.now += WAITING_LIMIT_S
    end.maintain(clock.now)
    assert end.counters()["frames_dropped"] == 1
    assert end.counters()["links"] == 1


def test_only_so_many_frames_wait_and_the_oldest_go_first(end: ZmqTransport, deaf_address: str) -> None:
    for number in range(zmq_transport.MAX_WAITING + 10):
        end.send(deaf_address, b"%d" % number)
    assert end.counters()["frames_dropped"] == 10


def test_a_link_that_cannot_send_is_closed_and_made_afresh_when_needed(
    end: ZmqTransport, clock: Clock, deaf_address: str
) -> None:
    end.send(deaf_address, b"ping")
    clock.now += STUCK_LIMIT_S
    end.maintain(clock.now)
    assert end.counters()["links"] == 0
    end.send(deaf_address, b"ping")
    assert end.counters()["links"] == 1


def test_an_idle_link_is_closed(clock: Clock, end: ZmqTransport) -> None:
    server = ZmqTransport(KEYS, listen=LOOPBACK)
    try:
        end.send(server.address, b"hello")
        while not server.receive(1):
            server.wait(0.005)
            end.wait(0.005)
        clock.now += IDLE_LIMIT_S - 1
        end.maintain(clock.now)
        assert end.counters()["links"] == 1
        clock.now += 1
        end.maintain(clock.now)
        assert end.counters()["links"] == 0
    finally:
        server.close()


def test_a_connection_that_ends_after_a_long_silence_is_no_news(clock: Clock) -> None:
    """Its owner closed it because nobody needed it: that happens among the living all day."""
    server = ZmqTransport(KEYS, listen=LOOPBACK, clock=clock)
    friends = [ZmqTransport(KEYS) for _ in range(2)]
    try:
        for patience_s, friend in zip((IN_USE_S, IN_USE_S - 1), friends, strict=True):
            friend.send(server.address, b"hello")
            while not server.receive(1):
                server.wait(0.005)
                friend.wait(0.005)
            clock.now += patience_s
            ended = server.counters()["connections_ended"]
            friend.close()
            while server.counters()["connections_ended"] == ended:
                server.wait(0.005)
        assert len([notice for notice in server.take_notices() if isinstance(notice, HungUp)]) == 1
        assert IN_USE_S < IDLE_LIMIT_S
    finally:
        for end in (server, *friends):
            end.close()


def test_a_knock_that_is_not_answered_is_given_up_without_a_word(
    end: ZmqTransport, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket.socket, "connect_ex", lambda *_: errno.EINPROGRESS)
    end.knock("127.0.0.1:9")
    assert len(end._knocks) == 1
    clock.now += KNOCK_LIMIT_S
    end.maintain(clock.now)
    assert len(end._knocks) == 0
    assert end.take_notices() == []


@pytest.mark.parametrize("fault", [errno.ENETUNREACH, errno.EHOSTUNREACH, errno.ETIMEDOUT, errno.EACCES])
def test_only_a_refusal_is_evidence(end: ZmqTransport, monkeypatch: pytest.MonkeyPatch, fault: int) -> None:
    monkeypatch.setattr(socket.socket, "connect_ex", lambda *_: fault)
    end.knock("127.0.0.1:9")
    while len(end._knocks):
        end.wait(0.005)
    assert end.take_notices() == []


def test_only_so_many_knocks_are_under_way_and_nobody_asks_a_resolver(
    end: ZmqTransport, deaf_address: str
) -> None:
    for address in ("localhost:7700", "nonsense:", *[deaf_address] * (MAX_KNOCKS + 5)):
        end.knock(address)
    assert len(end._knocks) == MAX_KNOCKS


def test_there_are_only_so_many_links_and_the_one_not_used_for_longest_goes_first(
    end: ZmqTransport, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(zmq_transport, "MAX_LINKS", 3)
    for port in (1, 2, 3, 1, 4):
        end.send(f"127.0.0.1:{port}", b"x")
    assert end.counters()["links"] == 3
    assert end.counters()["frames_dropped"] == 1  # that which waited for port 2
    end.forget("127.0.0.1:1")
    assert end.counters()["links"] == 2


@pytest.mark.parametrize("address", ["localhost:7700", "no-such-host.invalid:1", "nonsense:", "127.0.0.1:x"])
def test_an_address_that_would_ask_a_resolver_is_not_connected_to(end: ZmqTransport, address: str) -> None:
    assert not end.send(address, b"x")
    (notice,) = end.take_notices()
    assert isinstance(notice, LinkFailed)
    assert notice.address == address


def test_a_wait_ends_when_a_watched_descriptor_can_be_read(end: ZmqTransport) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        end.watch(ours.fileno())
        theirs.send(b"!")
        end.wait(60.0)  # returns, or the test hangs


@pytest.mark.guarantee
@pytest.mark.skipif(sys.platform != "linux", reason="counts descriptors in /proc")
@pytest.mark.slow
def test_a_transport_leaves_no_descriptor_behind(deaf_address: str) -> None:
    gc.collect()  # what earlier tests have left must not close in between
    before = open_descriptors()
    for _ in range(3):
        made = ZmqTransport(KEYS, listen=LOOPBACK)
        made.send(made.address, b"to myself")
        made.send(deaf_address, b"to nobody")
        made.knock(deaf_address)
        made.knock("127.0.0.1:9")
        made.wait(0.01)
        made.close()
    assert not open_descriptors() - before


@pytest.mark.slow
def test_a_transport_that_is_dropped_open_closes_its_sockets(deaf_address: str) -> None:
    # Its handlers refer to it, so it goes with the garbage collector, which waited for the sockets for ever.
    code = f"""
import gc, os
from p2p.transport.keys import generate
from p2p.transport.zmq_sockets import new_key_pair
from p2p.transport.zmq_transport import ZmqTransport
keys = generate("test", new_key_pair)
def descriptors_after_one():
    transport = ZmqTransport(keys)
    transport.send("{deaf_address}", b"frame")
    del transport
    gc.collect()
    return len(os.listdir("/dev/fd"))
descriptors_after_one()
assert descriptors_after_one() == descriptors_after_one()
"""
    subprocess.run([sys.executable, "-c", code], check=True, timeout=60)


def test_a_peer_that_is_too_busy_for_a_handshake_is_named_as_such(
    monkeypatch: pytest.MonkeyPatch, deaf_address: str
) -> None:
    monkeypatch.setattr(zmq_sockets, "HANDSHAKE_LIMIT_S", 0.2)
    with contextlib.closing(ZmqTransport(KEYS)) as client:
        client.send(deaf_address, b"hello")
        notices = client.take_notices()
        while not notices:
            client.wait(1.0)
            notices = client.take_notices()
    assert notices[0] == LinkFailed(deaf_address, TOO_BUSY, timed_out=True)


@pytest.mark.parametrize(("slots", "threads"), [(2, 1), (4, 2), (16, 6), (256, 9)])
def test_more_slots_get_more_threads_that_encrypt(slots: int, threads: int) -> None:
    with contextlib.closing(ZmqTransport(KEYS, slots=slots)) as made:
        assert made._sockets.context.get(zmq.IO_THREADS) == threads


def test_bulk_links_spread_over_the_threads_and_leave_the_first_to_control_frames() -> None:
    with contextlib.ExitStack() as stack:
        sender, *others = (
            stack.enter_context(contextlib.closing(ZmqTransport(KEYS, listen=LOOPBACK, slots=9)))
            for _ in range(4)
        )
        for other in others:
            sender.connect(other.address)
            sender.send_bulk(other.bulk_address, [b"chunk"])
        sender.forget(others[1].bulk_address)
        sender.send_bulk(others[1].bulk_address, [b"chunk"])
        masks = [(link.bulk, link.socket.getsockopt(zmq.AFFINITY)) for link in sender._links.values()]
        assert sorted(masks) == [(False, 1)] * 3 + [(True, 2), (True, 4), (True, 8)]
        assert sender._inboxes is not None
        inboxes = sender._inboxes.control, sender._inboxes.bulk
        assert [inbox.getsockopt(zmq.AFFINITY) for inbox in inboxes] == [1, 14]
