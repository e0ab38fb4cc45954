"""When a peer has its spools published, on a fake clock."""

from __future__ import annotations

import os
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from mapreduce.engines.ring.replicas.placement import FULL
from mapreduce.packing.specs.spec import RingCache
from membership.swim.effects import MemberDied, MemberUpdated
from membership.view import Member, View
from p2p.core.service import Origin
from p2p.messages.caches import CachePublished, Publish, PublishCache, Upkeep
from p2p.messages.deliveries import DeliveryIs
from p2p.messages.roles import Role
from p2p.process.cache_service import CacheService
from p2p.storage.spools import Spools
from p2p.transport import keys
from p2p.transport.zmq_sockets import new_key_pair

CACHE = RingCache(name="a.b/c", generation="ab")
PLAN: Any = SimpleNamespace(caches=(CACHE,), side_inputs=(), cache_versions=("cd",))
ME, OTHER = (Member(id=name * 16, address="127.0.0.1:1", incarnation=1, slots=1) for name in "ab")


class FakeChild:
    """Each order takes a second."""

    def __init__(self, peer: Peer, packed: bytes) -> None:
        self._peer = peer
        self.resume(packed)
        peer.children += 1

    def resume(self, packed: bytes) -> bool:
        _, order = msgpack.decode(packed, type=tuple[str, Publish | Upkeep])
        (self._peer.rounds if isinstance(order, Publish) else self._peer.upkeeps).append(order)
        self._ends_at = self._peer.now + 1
        return True

    def answer(self) -> DeliveryIs | None:
        return DeliveryIs(number=0, error=self._peer.error) if self._peer.now >= self._ends_at else None

    def close(self) -> None:
        self._peer.children -= 1


class Peer:
    def __init__(self, folder: Path) -> None:
        self.now = 0.0
        self.error = ""
        self.children = 0
        self.rounds: list[Any] = []
        self.upkeeps: list[Any] = []
        self.warnings: list[str] = []
        self.wanted: set[RingCache] = set()
        self.spools = Spools(str(folder))
        os.mkdir(self.spools.path(CACHE))
        self.swim: Any = SimpleNamespace(me=ME, view=View.of([ME, OTHER]))
        held = keys.generate("default", new_key_pair)
        self.service = CacheService(
            lambda: held,
            self.swim,
            self.spools,
            lambda: self.wanted,
            self.warnings.append,
            lambda packed: FakeChild(self, packed),
        )

    def wait(self, seconds: float) -> list[bool]:
        """Return whether each round that has begun keeps the spool's files."""
        end = self.now + seconds
        while (due := self.service.next_deadline()) <= end:
            self.now = max(self.now, due)
            self.service.tick(self.now)
        self.now = end
        rounds, self.rounds = self.rounds, []
        return [order.keeps_files for order in rounds]

    def ask(self, request: str, *, merges: bool = False) -> CachePublished:
        question = PublishCache(number=1, request=request, cache=CACHE, merges=merges)
        [reply] = self.service.receive(question, Origin("client", 0, Role.SUBMIT, object()), self.now)
        return reply.message

    def is_at_rest(self) -> bool:
        return self.service.next_deadline() == inf and not self.children


@pytest.fixture
def peer(tmp_path: Path) -> Peer:
    return Peer(tmp_path)


def test_a_task_from_an_outage_waits_for_a_fetch_that_has_begun_after_it_came(peer: Peer) -> None:
    awaited = Path(peer.spools.path(CACHE), "awaited")
    peer.spools.use("job", PLAN)
    peer.spools.await_others(PLAN)
    peer.wait(0.5)
    peer.spools.await_others(PLAN)
    peer.wait(1)
    assert awaited.exists()
    peer.wait(1)
    assert not awaited.exists()
    assert [(one.has_all_publish, one.fetches) for one in peer.upkeeps] == [(True, True)] * 2


def test_a_peer_without_caches_does_nothing(peer: Peer) -> None:
    os.rmdir(peer.spools.path(CACHE))
    peer.service.start(0)
    assert peer.ask("a").is_over
    peer.spools.use("job", SimpleNamespace(caches=()))
    peer.service.hear(MemberDied(OTHER, ME.id), 0)
    peer.spools.release("job")
    assert peer.service.may_leave(0, True, True)
    assert peer.is_at_rest()


def test_a_spool_is_published_each_minute_and_when_its_job_ends(peer: Peer) -> None:
    peer.swim.view = View.of([ME])
    peer.spools.use("job", PLAN)
    for _ in range(5):
        assert peer.wait(60) in ([True], [True, True])
    assert {(order.merges, order.fetches) for order in peer.upkeeps} == {(True, False)}
    peer.spools.release("job")
    assert peer.wait(2) == [False]
    peer.wait(200)
    assert peer.is_at_rest()


def test_a_restarted_peer_publishes_at_once_and_keeps_the_logs_for_its_jobs(peer: Peer) -> None:
    mark = Path(peer.spools.path(CACHE), "full")
    mark.touch()
    peer.service.start(0)
    assert (peer.wait(0), mark.exists()) == ([True], False)
    assert peer.wait(200)[-1] is False
    assert peer.is_at_rest()


def test_a_peer_that_takes_over_tasks_fetches_newer_tables_for_a_while(peer: Peer) -> None:
    peer.service.hear(MemberDied(OTHER, ME.id), 0)
    peer.spools.use("job", PLAN)
    peer.wait(2)
    assert [(order.fetches, order.versions) for order in peer.upkeeps] == [(True, {"cd"})]
    peer.wait(60)
    peer.upkeeps.clear()
    peer.wait(200)
    assert not any(order.fetches for order in peer.upkeeps)


def test_a_peer_that_runs_out_of_room_publishes_at_once(peer: Peer) -> None:
    peer.spools.use("job", PLAN)
    peer.wait(10)
    peer.swim.me = replace(ME, meta=((FULL, "1"),))
    peer.swim.view = View.of([peer.swim.me, OTHER])
    assert peer.wait(1) == [True]


def test_peers_fetch_newer_tables_for_as_long_as_another_lacks_room(peer: Peer) -> None:
    def fetches_in(seconds: float) -> bool:
        peer.upkeeps.clear()
        peer.wait(seconds)
        return any(order.fetches for order in peer.upkeeps)

    peer.spools.use("job", PLAN)
    peer.wait(10)
    full = replace(OTHER, meta=((FULL, "1"),))
    peer.swim.view = View.of([ME, full])
    peer.service.hear(MemberUpdated(full, OTHER), peer.now)
    assert [fetches_in(2), fetches_in(600), fetches_in(60)] == [True] * 3
    peer.swim.view = View.of([ME, OTHER])
    peer.service.hear(MemberUpdated(OTHER, full), peer.now)
    peer.wait(60)
    assert not fetches_in(200)


def test_a_job_that_names_no_version_gets_the_tables_of_all(peer: Peer) -> None:
    peer.spools.use("job", PLAN)
    peer.spools.use("ignores edits", SimpleNamespace(caches=(CACHE,), cache_versions=()))
    assert not peer.spools.versions_of_jobs(CACHE)


def test_a_peer_says_whether_tasks_can_still_read_its_published_logs(peer: Peer) -> None:
    peer.service.start(0)
    for request, keeps_logs in (("a", True), ("b", False)):
        peer.ask(request)
        peer.wait(100)
        assert peer.ask(request).keeps_logs is keeps_logs


def test_a_client_waits_for_a_round_that_began_after_its_question(peer: Peer) -> None:
    assert not peer.ask("a").is_over
    assert not peer.ask("b", merges=True).is_over
    peer.wait(1.5)
    assert (peer.ask("a").is_over, peer.ask("b").is_over) == (True, False)
    peer.wait(1)
    assert peer.ask("b").is_over
    assert [order.merges for order in peer.upkeeps] == [True]


def test_a_failed_round_is_reported_once_and_repeated(peer: Peer) -> None:
    peer.error = "no majority"
    peer.ask("a")
    assert len(peer.wait(100)) == 3
    assert (peer.ask("a").error, len(peer.warnings)) == ("no majority", 1)


def test_a_peer_leaves_for_good_only_once_its_last_results_are_published(peer: Peer) -> None:
    assert not peer.service.may_leave(0, False, True)
    assert peer.wait(2)
    peer.error = "no majority"
    assert not peer.service.may_leave(peer.now, True, True)
    peer.wait(2)
    assert peer.service.may_leave(peer.now, True, False)  # its disk comes back
    assert not peer.service.may_leave(peer.now, True, True)
    peer.error = ""
    peer.wait(10)
    assert peer.service.may_leave(peer.now, True, True)


def test_the_last_peer_waits_for_nothing(peer: Peer) -> None:
    peer.swim.view = View.of([ME])
    assert peer.service.may_leave(0, True, False)


def test_a_cache_counts_as_used_while_its_job_waits_for_a_first_slot(peer: Peer) -> None:
    os.rmdir(peer.spools.path(CACHE))
    assert not peer.ask("a").is_used
    peer.wanted.add(CACHE)
    assert peer.ask("b").is_used
