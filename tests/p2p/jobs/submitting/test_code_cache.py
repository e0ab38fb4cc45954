"""How long a peer, and the ring, keep the packages and own files of jobs."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any

import pytest

from mapreduce.packing.specs.package_choice import ANY, Archive
from mapreduce.packing.specs.spec import JobEnvironment
from mapreduce.packing.user_code.package_store import PackageStore
from p2p.files import history
from p2p.files.catalogue import Catalogue, archive_name, supersedes
from p2p.jobs.submitting.code_cache import CODE_ARCHIVE, CODE_ARCHIVE_TTL_S, CodeCache
from p2p.messages.entries import Entry
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store

SIZE_BYTES = 100_000
OLD, NEWER, NEWEST = "a" * 32, "b" * 32, "c" * 32


@pytest.fixture(autouse=True)
def _no_syncs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", lambda _descriptor: None)


def key_of(digest: str) -> str:
    return Archive(digest, ANY).key


class Peer:
    """Has just started, with parcels that were last used so many seconds ago. `jobs` are unfinished."""

    def __init__(
        self, directory: Path, ages_s: dict[str, float], bound_bytes: int, file: str = CODE_ARCHIVE
    ) -> None:
        self.archives = PackageStore(str(directory / "packages"))
        self.sets = PackageStore(str(directory / "environments"))
        self.store = Store(str(directory / "segments"), low_free_bytes=0, cache_bytes=bound_bytes, syncs=None)
        self.catalogue = Catalogue(Entry(name=archive_name(one, ANY), version=1, file=one) for one in ages_s)
        self.is_behind = False
        self.jobs: dict[str, JobEnvironment | None] = {}
        self.withdrawn: set[str] = set()
        self.leased: set[str] = set()
        for digest, age_s in ages_s.items():
            self.archives.build(key_of(digest), lambda to: Path(to, file).write_bytes(bytes(SIZE_BYTES)))
            os.utime(directory / "packages" / key_of(digest), (0, time.time() - age_s))
            self.store.put(digest, FILE_STAGE, 0, 1, b"block")
        fake: Any = self
        self.cache = CodeCache(fake, self.store, fake, self.jobs.keys, self.jobs.get)

    def get(self, _job: str) -> None:
        """No job has been opened."""

    def withdraw(self, entry: Entry, _now: float) -> None:
        self.withdrawn.add(entry.file)

    def lease_files(self, entries: list[Entry], _now: float) -> None:
        self.leased.update(entry.file for entry in entries)

    def is_in_use(self, file: str) -> bool:
        return file in self.leased

    def after_review(self, rounds: int = 3) -> set[str]:
        for _ in range(rounds):
            self.cache.tick(self.cache.next_deadline())
        return {one for one in (OLD, NEWER, NEWEST) if key_of(one) in self.archives.complete()}


def test_unused_own_files_expire_also_after_a_restart_and_packages_stay(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {OLD: CODE_ARCHIVE_TTL_S + 1, NEWER: CODE_ARCHIVE_TTL_S + 1, NEWEST: 0}, 1 << 30)
    peer.archives.build("package", lambda _directory: None).close()
    held = peer.archives.find(key_of(NEWER))
    for key in ("package", key_of(NEWER)):
        os.utime(tmp_path / "packages" / key, (0, 0))
    assert peer.after_review() == {NEWER, NEWEST}
    del held
    assert peer.after_review() == {NEWEST}
    assert peer.archives.has("package")


@pytest.mark.parametrize(("fitting", "gone"), [(0, {OLD, NEWER}), (1, {OLD}), (2, set())])
def test_the_oldest_idle_parcels_beyond_the_bound_leave_the_peer_and_the_ring(
    tmp_path: Path, fitting: int, gone: set[str]
) -> None:
    peer = Peer(tmp_path, {OLD: 900, NEWER: 600, NEWEST: 0}, fitting * SIZE_BYTES + SIZE_BYTES // 2)
    assert peer.after_review() == {OLD, NEWER, NEWEST} - gone
    assert peer.withdrawn == gone


def test_the_parcel_of_an_unfinished_job_stays_and_its_archive_is_leased(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {OLD: 900, NEWER: 600}, 1)
    peer.jobs["job"] = JobEnvironment(parcels=(OLD,))
    assert (peer.after_review(), peer.withdrawn, peer.leased) == ({OLD}, {NEWER}, {OLD})


def test_nothing_goes_for_room_while_the_peer_may_not_know_what_jobs_need(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {OLD: 900}, 1)
    peer.jobs["with a damaged spec"] = None
    assert peer.after_review() == {OLD}
    peer.jobs.clear()
    peer.is_behind = True
    assert peer.after_review() == {OLD}
    peer.is_behind = False
    assert peer.after_review() == set()


@pytest.mark.parametrize("file", [CODE_ARCHIVE, "module.py"])
def test_idle_code_yields_under_pressure_unless_a_job_has_just_come(tmp_path: Path, file: str) -> None:
    peer = Peer(tmp_path, {OLD: 0, NEWER: 0}, 1 << 30, file)
    assert peer.after_review() == {OLD, NEWER}
    peer.jobs["job"] = JobEnvironment(packages=NEWER)
    peer.store.make_room(1 << 60)
    assert (peer.after_review(), peer.store.jobs, peer.withdrawn) == ({NEWER}, (NEWER,), {OLD})


def test_packages_do_not_count_towards_the_budget(tmp_path: Path) -> None:
    assert Peer(tmp_path, {OLD: 900}, 1, "module.py").after_review() == {OLD}


def test_an_archive_stays_for_a_job_that_only_other_peers_know(tmp_path: Path) -> None:
    peer = Peer(tmp_path, {OLD: 900}, 1 << 30)
    peer.after_review(rounds=1)
    peer.store.make_room(1 << 60)  # before any lease can have arrived
    peer.after_review()
    peer.leased.add(OLD)
    peer.store.make_room(1 << 60)
    assert peer.store.jobs == (OLD,)


def test_the_withdrawals_of_two_peers_are_one_and_conflict_with_nothing() -> None:
    entry = Entry(name=archive_name(OLD, ANY), version=3, file="f" * 40, has_whole_history=True)
    first, second = history.withdrawal(entry, 10.0), history.withdrawal(entry, 11.0)
    assert supersedes(first, entry)
    assert not supersedes(second, first)
    assert not history.are_in_conflict(first, entry)
