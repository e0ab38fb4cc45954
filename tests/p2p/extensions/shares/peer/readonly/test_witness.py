"""Which attempts count in a folder with read-only paths. The test plays the FUSE server too."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import Mock

import pytest
from msgspec.msgpack import Decoder

from mapreduce.system.sharing.mount_note import MountNote
from membership.bounds import NodeId
from p2p.extensions.shares.peer.readonly import pipe as p
from p2p.extensions.shares.peer.readonly import relay
from p2p.extensions.shares.peer.readonly.cache import PAGE_BYTES, SHARDS, DiskCache
from p2p.extensions.shares.peer.readonly.mounts import MAX_FAILURES
from p2p.extensions.shares.peer.readonly.relay import Relay
from p2p.messages import readonly as r
from p2p.messages import shares as s
from p2p.storage.removals import IN_PLACE
from p2p.storage.spares import Spares
from p2p.tasks import events as t
from tests.p2p.extensions.shares.peer.played import JOB, SHARE, PlayedPeer, PlayedThread
from tests.p2p.extensions.shares.peer.readonly.played_server import DATA


class Played:
    """A peer and its latest server, which says `greeting` when it starts."""

    def __init__(self, peer: PlayedPeer) -> None:
        self.peer = peer
        self.greeting: p.FromServer = p.Ready(has_namespace=True)
        self.answers_checks = True
        self.starts = 0
        self.setups: list[p.Setup] = []
        self.pipe: p.Pipe[p.FromServer, p.ToServer] | None = None

    def start(self, _command: object, *, stdin: int, **_options: object) -> Mock:
        self.kill()
        connection = socket.fromfd(stdin, socket.AF_UNIX, socket.SOCK_STREAM)
        connection.setblocking(False)
        self.pipe = p.Pipe(connection, Decoder(p.ToServer))
        self.starts += 1
        self.say(self.greeting)
        return Mock(pid=self.starts)

    def say(self, message: p.FromServer) -> None:
        assert self.pipe is not None
        self.pipe.send(message)
        self.pipe.flush()

    def kill(self) -> None:
        if self.pipe is not None:
            self.pipe.connection.close()
            self.pipe = None

    def open(self) -> PlayedPeer:
        self.peer.open_channel()
        self.peer.channel.send(s.OpenFolder(SHARE, (b"out",), readonly=(DATA,)))
        self.peer.update({"out/seed": b""})
        self.turn()
        return self.peer

    def turn(self) -> None:
        for _ in range(30):
            self.peer.turn(1)
            for message in self.pipe.receive() if self.pipe and self.answers_checks else ():
                if isinstance(message, p.Check):
                    self.say(p.Checked(message.number))
                elif isinstance(message, p.Setup):
                    self.setups.append(message)


class InPlace(threading.Thread):
    def start(self) -> None:
        self.run()


@pytest.fixture
def played(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Played]:
    thread = PlayedThread()
    both = Played(PlayedPeer(tmp_path, thread))
    monkeypatch.setattr("p2p.extensions.shares.peer.folder.ThreadPoolExecutor", lambda *_, **__: thread)
    monkeypatch.setattr("p2p.extensions.shares.peer.readonly.mounts.subprocess", Mock(Popen=both.start))
    monkeypatch.setattr("os.killpg", lambda *_: None)
    monkeypatch.setattr(Relay, "_homes", lambda _: p.Homes(NodeId("a"), ()))
    yield both
    both.peer.host.leave()
    both.turn()
    both.kill()
    assert not both.peer.root.parent.exists()


def test_a_result_waits_until_the_server_has_answered(played: Played) -> None:
    peer = played.open()
    assert peer.seen(r.Mounted)
    played.answers_checks = False
    result = peer.report(peer.begin())
    played.turn()
    assert not peer.released
    played.answers_checks = True
    played.turn()
    assert peer.released == [result]


@pytest.mark.parametrize("end", [PlayedPeer.report, PlayedPeer.die])
@pytest.mark.parametrize("mishap", ["killed", "failed", "detached"])
def test_no_outcome_and_no_file_counts_after_a_mishap_and_a_new_server_goes_on(
    played: Played, mishap, end
) -> None:
    peer = played.open()
    attempt = peer.begin()
    (peer.root / "out/wrong").write_text("no such input")
    end(peer, attempt)
    if mishap == "killed":
        played.answers_checks = False
        played.turn()
        played.kill()
        played.answers_checks = True
    elif mishap == "failed":
        played.say(p.Failed(b"data/f", "it keeps changing"))
    else:
        (peer.root / "data").rmdir()
    played.turn()
    assert peer.released == [t.BatchUndone(JOB, attempt)]
    assert not peer.home
    assert played.starts == 2
    result = peer.report(peer.begin())
    played.turn()
    assert peer.released[1:] == [result]


def test_no_attempt_begins_before_workers_can_find_the_new_server(played: Played) -> None:
    peer = played.open()
    played.kill()
    peer.turn(1)
    attempt = peer.begin()
    for _ in range(30):
        peer.turn(1)
        assert attempt not in peer.running or MountNote.read(str(peer.root)).holder == 2
    assert attempt in peer.running


def test_a_worker_that_has_checked_its_job_in_the_old_mounts_gets_no_attempt(played: Played) -> None:
    peer = played.open()
    peer.runner.checks_in.return_value = True
    played.kill()
    played.turn()
    attempt = peer.begin()
    played.turn()
    assert attempt not in peer.running
    checker = Mock(killed_for="", orders=[])
    peer.runner.checks_in.return_value = False
    peer.runner.children_of.side_effect = lambda _share: [] if checker.kill.called else [checker]
    played.turn()
    assert checker.kill.called
    assert attempt in peer.running


@pytest.mark.slow
def test_only_failures_without_a_result_in_between_fail_the_work(played: Played) -> None:
    peer = played.open()
    for count in MAX_FAILURES - 1, MAX_FAILURES:
        assert not peer.seen(r.ReadFailed)
        peer.report(peer.begin())
        played.turn()
        for _ in range(count):
            peer.begin()
            played.say(p.Failed(b"data/f", "it keeps changing"))
            played.turn()
    assert [failure.path for failure in peer.seen(r.ReadFailed)] == [b"data/f"]


def test_a_read_that_the_client_has_refused_fails_the_work_at_once(played: Played) -> None:
    peer = played.open()
    peer.begin()
    played.say(p.Failed(b"data/f", "the client has refused it", is_final=True))
    played.turn()
    assert [failure.path for failure in peer.seen(r.ReadFailed)] == [b"data/f"]


def test_the_client_hears_of_a_write_before_its_result_leaves(played: Played) -> None:
    peer = played.open()
    peer.is_storing = False
    attempt = peer.begin()
    played.say(p.Written(b"data/f"))
    peer.report(attempt)
    played.turn()
    assert peer.seen(r.WriteRefused) == [r.WriteRefused(b"data/f", (attempt,))]
    assert isinstance(peer.heard[-1], s.Harvested)
    assert not peer.released


def test_a_generation_is_admitted_only_after_the_kernel_has_forgotten_what_is_stale(played: Played) -> None:
    peer = played.open()
    played.answers_checks = False
    peer.channel.send(r.Stale((b"data/f",)))
    peer.update({})
    attempt = peer.begin(peer.generation)
    played.turn()
    assert not peer.running
    played.answers_checks = True
    played.turn()
    assert peer.running == {attempt}


@pytest.mark.parametrize("greeting", [r.NeedsCopy("it has no /dev/fuse"), p.Failed(b"data", "it crashes")])
def test_a_peer_that_cannot_mount_takes_a_copy_and_sends_changes_there(played: Played, greeting) -> None:
    played.greeting = greeting
    peer = played.open()
    assert [refusal.reason for refusal in peer.seen(r.NeedsCopy)] == [greeting.reason]
    peer.update({"data/f": b"copy"})
    assert peer.files()["data/f"] == b"copy"
    peer.call({"data/f": b"written"})
    assert peer.home == {"data/f": b"written"}


def test_the_cache_shrinks_with_the_room_that_the_store_leaves(
    played: Played, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay, "threading", Mock(Thread=InPlace))
    peer = played.open()
    cache = DiskCache(str(peer.readonly_cache), 1 << 30)
    for number in range(2 * SHARDS):
        cache.put(b"%d" % number, b"block")
    peer.readonly_cache_bytes = SHARDS * PAGE_BYTES
    peer.now += relay.REVIEW_EVERY_S
    peer.turn(2)
    assert 0 < len(list(peer.readonly_cache.glob("*/*"))) <= SHARDS
    assert played.pipe is not None
    assert p.CacheBound(SHARDS * PAGE_BYTES) in played.pipe.receive()


def test_an_idle_cache_shares_the_budget_with_the_others(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(relay, "threading", Mock(Thread=InPlace))
    cache = DiskCache(str(tmp_path), 1 << 30)
    for number in range(20):
        cache.put(b"%d" % number, b"block")
    spares = Spares(20 * PAGE_BYTES)
    idle = relay.Relay(Mock(), str(tmp_path), lambda: 1 << 30, spares, IN_PLACE)
    for now in (0.0, 1.0):
        idle.listen(now)
    assert spares.outside_bytes == 20 * PAGE_BYTES
    spares.add("blob", Mock(), cached_bytes=10 * PAGE_BYTES)
    spares.trim()
    assert 0 < len(list(tmp_path.glob("*/*"))) <= 10


def test_a_reopened_share_does_not_reuse_the_numbers_of_questions_that_other_peers_may_still_answer(
    played: Played,
) -> None:
    for _ in range(2):
        played.open()
    first, second = played.setups
    assert first.share == second.share
    assert abs(first.first_number - second.first_number) > 10**6
