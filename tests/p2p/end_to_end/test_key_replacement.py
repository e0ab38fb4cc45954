"""Keys are replaced while the cluster runs: a new one beside the old, on one machine after another."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2p.cli import cli
from p2p.errors import KeysUnusable
from p2p.messages.roles import Role
from p2p.process.key_file import LOOK_EVERY_S, KeyFile
from p2p.transport import keys
from p2p.transport.addresses import HostPort
from p2p.transport.interface import LinkFailed, StrangerRefused
from p2p.transport.keys import KEY_FILE, KeySet, Token
from p2p.transport.zmq_sockets import new_key_pair
from p2p.transport.zmq_transport import ZmqTransport

pytestmark = pytest.mark.slow

OLD = keys.generate("home", new_key_pair)
BOTH = OLD.with_successor(Role.SUBMIT, new_key_pair()).with_successor(Role.PEER, new_key_pair())
NEW = BOTH.without_older(Role.SUBMIT).without_older(Role.PEER)


@pytest.fixture
def opened() -> Iterator[Callable[..., ZmqTransport]]:
    ends: list[ZmqTransport] = []

    def make(held: KeySet, *, listens: bool = False) -> ZmqTransport:
        ends.append(ZmqTransport(held, listen=HostPort("127.0.0.1", 0) if listens else None))
        return ends[-1]

    yield make
    for end in ends:
        end.close()


def answers(*ends: ZmqTransport, kind: type = LinkFailed) -> list[object]:
    """Let ends work until the first has heard something; return that, as text or a notice of that kind."""
    deadline = time.monotonic() + 10.0
    while time.monotonic() < deadline:
        for end in ends:
            end.wait(0.005)
        heard: list[object] = [one.frame for one in ends[0].receive(10)]
        notices = [one for end in ends for one in end.take_notices()]
        heard += [one for one in notices if isinstance(one, kind)]
        if heard:
            return heard
    return []


@pytest.mark.parametrize(("server", "client"), [(OLD, BOTH), (BOTH, OLD), (BOTH, NEW), (NEW, BOTH)])
def test_machines_that_are_a_step_apart_talk_to_each_other(
    opened: Callable[..., ZmqTransport], server: KeySet, client: KeySet
) -> None:
    inbox, sender = opened(server, listens=True), opened(client)
    sender.send(inbox.address, b"hello")
    assert answers(inbox, sender) == [b"hello"]


def test_a_token_holds_the_new_key_only_and_outlives_the_old_one(
    opened: Callable[..., ZmqTransport],
) -> None:
    inbox = opened(BOTH, listens=True)
    old, new = opened(OLD.restricted_to(Role.SUBMIT)), opened(BOTH.restricted_to(Role.SUBMIT))
    for client in (old, new):
        client.send(inbox.address, b"before")
        assert answers(inbox, client) == [b"before"]
    inbox.take_keys(NEW)
    old.send(inbox.address, b"its connection stands")
    assert answers(inbox, old, kind=StrangerRefused) == [StrangerRefused("bad_key", "127.0.0.1")]
    new.send(inbox.address, b"after")
    assert answers(inbox, new) == [b"after"]


def test_both_keys_survive_the_file_and_the_token(tmp_path: Path) -> None:
    assert keys.store(BOTH, tmp_path)
    assert keys.load(tmp_path) == BOTH
    assert Token.from_text(Token(BOTH).to_text()).keys == BOTH
    assert keys.store(NEW, tmp_path, replaces=True)
    assert keys.load(tmp_path) == NEW
    assert "successors" not in json.loads((tmp_path / KEY_FILE).read_text())


def test_a_role_has_two_keys_at_the_most_and_one_at_the_least() -> None:
    with pytest.raises(KeysUnusable, match="two keys already"):
        BOTH.with_successor(Role.PEER, new_key_pair())
    with pytest.raises(KeysUnusable, match="one key only"):
        OLD.without_older(Role.PEER)
    with pytest.raises(KeysUnusable, match="for submit only"):
        OLD.restricted_to(Role.SUBMIT).with_successor(Role.SUBMIT, new_key_pair())


def test_a_running_peer_takes_the_keys_of_its_ring_from_the_file_and_no_others(tmp_path: Path) -> None:
    keys.store(OLD, tmp_path)
    taken: list[KeySet] = []
    log: list[str] = []
    file = KeyFile(tmp_path, OLD, taken.append, log.append)
    file.start(0.0)
    file.tick(0.0)
    assert (taken, log, file.next_deadline()) == ([], [], LOOK_EVERY_S)
    for held in (BOTH, keys.generate("home", new_key_pair), NEW):
        keys.store(held, tmp_path, replaces=True)
        file.tick(0.0)
    (tmp_path / KEY_FILE).write_text("{")
    file.tick(0.0)
    (tmp_path / KEY_FILE).unlink()
    file.tick(0.0)
    assert taken == [BOTH, NEW]
    assert ["another ring" in log[1], "cannot be used" in log[3], len(log)] == [True, True, 4]


def test_the_commands_replace_a_key_in_two_steps_on_two_machines(tmp_path: Path) -> None:
    def run(*arguments: str, text: str | None = None) -> str:
        outcome = CliRunner().invoke(cli, arguments, input=text)
        assert outcome.exit_code == 0, outcome.output
        return outcome.stdout

    here, there = str(tmp_path / "here"), str(tmp_path / "there")
    run("init", "--keys", here)
    run("init", "--keys", there, "--token", "-", text=run("token", "--keys", here))
    for step in ("--renew", "--retire"):
        run("keys", "--keys", here, step, "submit")
        run("init", "--keys", there, "--update", "--token", "-", text=run("token", "--keys", here))
        assert keys.load(Path(there)) == keys.load(Path(here))
    other = run("token", "--keys", here, "--role", "submit")
    refused = CliRunner().invoke(cli, ["init", "--keys", there, "--update", "--token", "-"], input=other)
    assert (refused.exit_code, "only for submit" in refused.stderr) == (2, True)
    refused = CliRunner().invoke(cli, ["init", "--keys", there, "--update"])
    assert (refused.exit_code, "another cluster" in refused.stderr) == (2, True)
