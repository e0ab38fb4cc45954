"""How a peer gets a job's packages, and what it says when it cannot."""

from __future__ import annotations

import io
import sys
from math import inf
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from mapreduce.engines.protocol.failures import NO_ROOM
from mapreduce.engines.ring.replicas.environment_rules import LACKS_META
from mapreduce.packing.specs.package_choice import choose
from mapreduce.packing.specs.spec import JobEnvironment
from mapreduce.packing.user_code.package_store import PackageStore
from p2p.files.blobs.extent_copies import ExtentCopy
from p2p.jobs.submitting.packages import RETRY_S, JobPackages, State, _Build, _build

WANTED: Any = SimpleNamespace(choice=choose(JobEnvironment(packages="ab" * 16)))


class Peer:
    """Stands for all that `JobPackages` uses; its fetches end when the test says so."""

    def __init__(self, directory: Path) -> None:
        self.me, self.swim = "a", SimpleNamespace(me=SimpleNamespace(meta=()), stopped=False)
        self.archive = ""
        self.fetches: list[ExtentCopy] = []
        self.sets = self.archives = PackageStore(str(directory))
        fake: Any = self
        self.packages = JobPackages(fake, fake, fake, fake, Mock(next_deadline=lambda: inf))

    def get(self, _name: str) -> Any:
        return SimpleNamespace(file=self.archive, block_bytes=8, size_bytes=8) if self.archive else None

    def begin(self, *_: Any, **_options: Any) -> ExtentCopy:
        self.fetches.append(ExtentCopy(active=[Any]))
        return self.fetches[-1]

    def fail_fetch(self, problem: str) -> None:
        copy = self.fetches.pop()
        copy.problem = problem
        copy.active.clear()

    def set_own_meta(self, meta: Any, _now: float) -> None:
        self.swim.me.meta = meta

    def nothing(self, *_: Any) -> tuple[()]:
        return ()

    warn = nothing

    def state(self, job: str, now: float) -> State:
        self.packages.tick(now)
        return self.packages.obtain(job, WANTED, now)[0]


def test_two_jobs_share_a_build_and_a_peer_that_can_fetch_no_archive_gives_up(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    assert peer.state("one", 0) is State.WANTED
    for now, archive, after in [(1, "first", State.WANTED), (3, "second", State.FAILED)]:
        peer.archive = archive
        assert peer.state("one", now) is peer.state("two", now) is State.BUILDING
        peer.fail_fetch("no answer")
        assert (peer.state("one", now + 1), peer.fetches) == (after, [])


def test_jobs_that_share_a_directory_fill_it_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    peer, begun = Peer(tmp_path), list[object]()
    choice = choose(JobEnvironment(parcels=("cd" * 16,)))
    peer.archives.build(choice.code_archives[0].key, lambda _directory: None)
    monkeypatch.setattr(JobPackages, "_start", lambda *arguments: begun.append(arguments))
    for job, place in [("one", "session/"), ("two", "session/"), ("three", "other/")]:
        opened: Any = SimpleNamespace(choice=choice, private=(place,))
        assert peer.packages.obtain(job, opened, 0).state is State.BUILDING
    assert len(begun) == 2


def test_a_peer_says_that_it_lacks_a_running_jobs_packages_until_it_has_them(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    assert not peer.packages.may_work_on("one", WANTED, 0)
    assert LACKS_META in dict(peer.swim.me.meta)
    peer.sets.build(WANTED.choice.key, lambda _directory: None)
    peer.packages.tick(RETRY_S)
    assert (peer.swim.me.meta, peer.packages.may_work_on("one", WANTED, RETRY_S)) == ((), True)


def test_a_broken_installation_fails_a_build_with_its_reason(tmp_path, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "mapreduce.packing.user_code.distributions", None)
    build = _Build()
    _build(PackageStore(str(tmp_path)), WANTED.choice.packages[0], build, io.BytesIO())
    assert "mapreduce.packing.user_code.distributions" in build.failure
    assert not build.is_lost


def test_a_peer_without_room_says_so_asks_for_no_new_archive_and_tries_again_later(tmp_path: Path) -> None:
    peer = Peer(tmp_path)
    peer.archive = "first"
    peer.state("one", 0)
    peer.fail_fetch(NO_ROOM)
    assert peer.state("one", 1) is State.FAILED
    assert NO_ROOM in peer.packages.obtain("one", WANTED, 1).reason
    assert peer.state("one", 1 + RETRY_S) is State.BUILDING
