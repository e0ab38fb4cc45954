"""A store drops spare data, oldest first, before it refuses anything or counts as full."""

from __future__ import annotations

import shutil
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2p.storage.entries import WHOLE
from p2p.storage.segments import FILE_STAGE, whole_output
from p2p.storage.spares import Spares
from p2p.storage.store import Store
from p2p.storage.usage import largest_jobs, space_counters

JOBS = [digit * 32 for digit in "abc"]


def fill(store: Store, segments: int = 1) -> None:
    for job in JOBS:
        for task in range(segments):
            store.put(job, 0, task, task + 1, bytes(100_000 // segments))
        store.spares.add(job, partial(store.drop_job, job))


@pytest.mark.parametrize("own", [False, True])
def test_only_the_oldest_spare_goes_if_that_makes_room(tmp_path: Path, own: bool) -> None:
    store = Store(str(tmp_path), max_bytes=400_000, syncs=None)
    fill(store)
    header, _ = whole_output("d" * 32, 0, 0, 1, {WHOLE: bytes(120_000)})
    store.receive(header, own=own).abort()
    assert sorted(store.jobs) == JOBS[1:]


def test_a_store_is_full_when_no_spare_is_left(tmp_path: Path) -> None:
    store = Store(str(tmp_path), max_bytes=400_000, syncs=None)
    fill(store)
    store.spares.discard(JOBS[0])
    assert store.is_full(300_000)
    assert sorted(store.jobs) == JOBS[:1]


def test_spares_go_when_something_else_fills_the_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def usage(_path: str) -> SimpleNamespace:
        return SimpleNamespace(total=1000, free=130 - len(list(tmp_path.glob("*/*.seg"))))

    store = Store(str(tmp_path), low_free_bytes=45, syncs=None)
    fill(store, segments=40)
    monkeypatch.setattr(shutil, "disk_usage", usage)
    assert not store.is_full()
    assert sorted(store.jobs) == JOBS[1:]


def test_all_caches_share_one_budget_and_results_are_outside_it() -> None:
    spares = Spares(100)
    dropped: list[str] = []
    for name, cached_bytes in [("result", 0), ("blob", 60), ("folder", 30), ("parcel", 30)]:
        spares.add(name, partial(dropped.append, name), cached_bytes=cached_bytes)
        spares.trim()
    assert dropped == ["blob"]


def test_a_short_quota_drops_nothing_that_it_does_not_count(tmp_path: Path) -> None:
    store = Store(str(tmp_path), max_bytes=400_000, syncs=None)
    store.spares.add(("folder",), lambda: None, outside_bytes=1)
    assert store.is_full(500_000)
    assert ("folder",) in store.spares


def test_each_byte_counts_as_one_kind(tmp_path: Path) -> None:
    store = Store(str(tmp_path), low_free_bytes=0, max_bytes=800_000, syncs=None)
    fill(store)
    store.spares.discard(JOBS[0])
    store.spares.add(("folder",), lambda: None, outside_bytes=10_000)
    store.put("f" * 40, FILE_STAGE, 0, 1, bytes(50_000))
    expected = {"files_bytes": 50e3, "results_bytes": 100e3, "spare_bytes": 210e3, "free_bytes": 346e3}
    assert space_counters(store) == pytest.approx(expected, rel=0.01)
    assert [job for job, _ in largest_jobs(store)] == JOBS[:1]
