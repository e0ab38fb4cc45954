"""What the kernel says of a connection's link."""

from __future__ import annotations

import socket
import sys
from collections.abc import Iterator
from types import SimpleNamespace

import pytest

from p2p.transport import idle_links
from p2p.transport.idle_links import is_link_idle

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux is asked")


def wait_for_cores(monkeypatch: pytest.MonkeyPatch, *, is_long: bool) -> None:
    monkeypatch.setattr(idle_links, "_core_waits", SimpleNamespace(are_long=lambda: is_long))


@pytest.fixture
def sender(monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    """A connection of a busy machine that has delivered some bytes."""
    wait_for_cores(monkeypatch, is_long=True)
    monkeypatch.setattr(idle_links, "LEAST_BYTES_PER_S", 1)
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as made,
        server.accept()[0] as receiver,
    ):
        for _ in range(8):
            made.sendall(b"x")
            receiver.sendall(receiver.recv(1))
            made.recv(1)
        yield made


def test_only_the_connection_to_that_address_counts(sender: socket.socket) -> None:
    port = sender.getpeername()[1]
    assert is_link_idle(sender.fileno(), f"127.0.0.1:{port}")
    assert not is_link_idle(sender.fileno(), f"127.0.0.2:{port}")
    assert not is_link_idle(sender.fileno(), f"127.0.0.1:{port - 1}")
    assert not is_link_idle(-1)


def test_with_free_cores_a_proxy_is_not_taken_for_an_idle_link(
    sender: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    wait_for_cores(monkeypatch, is_long=False)
    assert not is_link_idle(sender.fileno())


@pytest.mark.parametrize(
    ("unacknowledged", "mbit", "is_idle"), [(0, 1000, True), (50, 1000, False), (0, 200, False)]
)
def test_a_link_that_has_a_queue_or_is_slow_is_not_idle(
    monkeypatch: pytest.MonkeyPatch, unacknowledged: int, mbit: int, is_idle: bool
) -> None:
    wait_for_cores(monkeypatch, is_long=True)
    info = idle_links._TCP_INFO.pack(unacknowledged, mbit * 125_000)
    monkeypatch.setattr(idle_links, "_ask", lambda *_: info)
    assert is_link_idle(0) is is_idle
