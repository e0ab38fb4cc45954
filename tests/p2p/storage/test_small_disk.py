"""What a store takes when its disk or its quota is nearly used up."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2p.storage.entries import WHOLE
from p2p.storage.room import StoreFull
from p2p.storage.segments import FILE_STAGE, whole_output
from p2p.storage.store import Store

MIB = 1 << 20
JOB, OTHER_JOB, FILE = "a" * 32, "b" * 32, "c" * 40


@pytest.fixture
def usage(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    disk = SimpleNamespace(total=1000 * MIB, free=1000 * MIB)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: disk)
    return disk


def takes(store: Store, job: str, size_bytes: int, *, own: bool = False) -> bool:
    header, _ = whole_output(job, FILE_STAGE if job == FILE else 0, 0, 9, {WHOLE: bytes(size_bytes)})
    try:
        store.receive(header, own=own).abort()
    except (StoreFull, OSError):
        return False
    return True


def test_a_disk_that_was_full_recovers_with_its_earlier_space(tmp_path: Path, usage: SimpleNamespace) -> None:
    store = Store(str(tmp_path), syncs=None)
    usage.free = 0
    assert store.is_full()
    usage.free = 300 * MIB
    assert not store.is_full()


@pytest.mark.usefixtures("usage")
def test_one_refusal_does_not_close_a_store_that_is_mostly_used(tmp_path: Path) -> None:
    store = Store(str(tmp_path), max_bytes=1_000_000, syncs=None)
    store.put(JOB, 0, 0, 1, bytes(800_000))
    assert not takes(store, OTHER_JOB, 200_000)
    assert not store.is_full()
    assert takes(store, OTHER_JOB, 50_000)


@pytest.mark.parametrize("own", [False, True])
def test_only_small_jobs_use_the_reserve(tmp_path: Path, usage: SimpleNamespace, own: bool) -> None:
    store = Store(str(tmp_path), syncs=None)
    store.put(JOB, 0, 0, 1, bytes(MIB))
    usage.free = 200 * MIB
    assert not takes(store, JOB, 100, own=own)
    assert not takes(store, FILE, 100)
    store.is_input = {FILE}.__contains__
    assert takes(store, FILE, 100)
    assert not takes(store, FILE, 2 * MIB)
    assert takes(store, OTHER_JOB, 100, own=own)
    usage.free = 60 * MIB
    assert not takes(store, OTHER_JOB, 100, own=own)


@pytest.mark.usefixtures("usage")
@pytest.mark.parametrize("is_finished", [False, True])
def test_a_segment_counts_against_the_quota_once_from_its_first_byte(
    tmp_path: Path, is_finished: bool
) -> None:
    store = Store(str(tmp_path), max_bytes=1_000_000, syncs=None)
    data = bytes(500_000)
    coming = store.receive(whole_output(FILE, FILE_STAGE, 0, 1, {WHOLE: data})[0])
    if is_finished:
        coming.write(data)
        coming.finish()
    fitting = [size_bytes for size_bytes in (300_000, 500_000) if takes(store, FILE, size_bytes)]
    coming.abort()
    assert fitting == [300_000]
    assert takes(store, FILE, 500_000) != is_finished


@pytest.mark.parametrize(("free_mib", "max_bytes"), [(259, None), (1000, 4 * MIB)])
def test_segments_that_arrive_together_cannot_take_the_same_room(
    tmp_path: Path, usage: SimpleNamespace, free_mib: int, max_bytes: int | None
) -> None:
    usage.free = free_mib * MIB
    store = Store(str(tmp_path), max_bytes=max_bytes, syncs=None)
    first = store.receive(whole_output(JOB, 0, 0, 1, {WHOLE: bytes(2 * MIB)})[0])
    assert not takes(store, JOB, 2 * MIB)
    first.abort()
    assert takes(store, JOB, 2 * MIB)
