"""No peer gives a loopback address to another machine; the data port follows the listening port."""

from __future__ import annotations

import socket
from types import SimpleNamespace
from typing import Any

import pytest

from p2p.errors import BadConfig, NameNotResolved
from p2p.process import config
from p2p.process.config import PeerConfig
from p2p.transport.addresses import HostPort
from p2p.transport.key_source import KeySource
from p2p.transport.keys import Token, generate
from p2p.transport.zmq_sockets import new_key_pair

NAMES = {"here": "127.0.1.1", "there": "10.0.0.2", "localhost": "127.0.0.1"}


@pytest.fixture(autouse=True)
def debian(monkeypatch: pytest.MonkeyPatch) -> None:
    """This machine is 10.0.0.1, its name means 127.0.1.1, and port 7801 is taken."""

    def look_up(name: str, port: int, **_: Any) -> list[Any]:
        if name not in NAMES:
            raise socket.gaierror(-2, "unknown")
        return [(socket.AF_INET, 0, 0, "", (NAMES[name], port))]

    def bind(address: tuple[str, int], **_: Any) -> Any:
        if address[1] == 7801:
            raise OSError
        return SimpleNamespace(close=lambda: None)

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setattr(socket, "create_server", bind)
    monkeypatch.setattr(config, "is_this_machine", lambda text: text.startswith(("127.", "10.0.0.1:")))
    for module in (config, config):
        monkeypatch.setattr(module, "outbound_host", lambda to: "127.0.0.1" if to.is_loopback else "10.0.0.1")


def peer(listen: str, *join: str, token: str | None = None) -> PeerConfig:
    return PeerConfig.from_text(listen=listen, join=join, keys=KeySource(token=token), bulk_port=None)


def test_a_peer_on_loopback_does_not_join_another_machine() -> None:
    token = Token(generate("c", new_key_pair), ("10.0.0.2:7700",)).to_text()
    for attempt in (lambda: peer("127.0.0.1", "there"), lambda: peer("127.0.0.1", token=token)):
        with pytest.raises(BadConfig, match=r"use --listen 10\.0\.0\.1:7700"):
            attempt()
    assert peer("localhost", "10.0.0.1").advertise.is_loopback


@pytest.mark.parametrize(
    "line", [("here", "there"), ("0.0.0.0", "here", "there"), ("0.0.0.0", ":1", "there")]
)
def test_the_address_that_leads_to_another_machine_is_advertised(line: tuple[str, ...]) -> None:
    assert peer(*line).advertise == HostPort("10.0.0.1", 7700)


@pytest.mark.parametrize("line", [("here",), ("0.0.0.0", "here")])
def test_a_machines_name_that_means_loopback_is_refused(line: tuple[str, ...]) -> None:
    with pytest.raises(BadConfig, match="/etc/hosts"):
        peer(*line)


def test_one_name_that_resolves_is_enough_to_join() -> None:
    started = peer("10.0.0.1", "unknown", "there")
    assert (started.join, len(started.unresolved)) == ((HostPort("10.0.0.2", 7700),), 1)
    with pytest.raises(NameNotResolved):
        peer("10.0.0.1", "unknown")


@pytest.mark.parametrize(
    ("listen", "port"),
    [("10.0.0.1", 7701), ("10.0.0.1:7800", 0), ("10.0.0.1:0", 0), ("10.0.0.1:65535", 0), ("127.0.0.1", 0)],
)
def test_the_data_port_is_the_next_one_where_that_is_free_and_useful(listen: str, port: int) -> None:
    assert peer(listen).bulk_port == port
