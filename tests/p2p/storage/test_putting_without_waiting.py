"""A segment that is put without waiting survives the process at once, and is synced afterwards."""

from __future__ import annotations

from pathlib import Path

from p2p.storage.store import Store
from p2p.storage.syncing import SyncAtOnce, Syncing

JOB = "a" * 32


class Postponed(SyncAtOnce):
    def __init__(self) -> None:
        self.waiting: list[Syncing] = []

    def begin(self, one: Syncing) -> None:
        self.waiting.append(one)


def test_the_segment_is_there_after_a_restart_although_its_sync_has_only_begun(tmp_path: Path) -> None:
    syncs = Postponed()
    store = Store(str(tmp_path), syncs=syncs)
    store.put(JOB, 0, 0, 1, b"record", waits=False)
    assert Store(str(tmp_path)).holds(JOB, 0, 1)
    (one,) = syncs.waiting
    assert [one.path] == store.segments()
    SyncAtOnce().begin(one)
    assert one.error is None


def test_a_segment_whose_sync_fails_is_not_counted_as_a_copy(tmp_path: Path) -> None:
    syncs = Postponed()
    store = Store(str(tmp_path), syncs=syncs)
    store.put(JOB, 0, 0, 1, b"record", waits=False)
    (one,) = syncs.waiting
    one.file.close()
    one.error = OSError("broken")
    one.end()
    store.take_synced()
    assert not store.holds(JOB, 0, 1)
