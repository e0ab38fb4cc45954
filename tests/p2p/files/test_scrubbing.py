"""When a peer is woken to read through its store, and what it removes."""

from __future__ import annotations

from pathlib import Path

import pytest

from p2p.blocks import attempt_of
from p2p.files.scrubbing import SCRUB_PERIOD_S, Scrubber
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store
from p2p.transfers.repair_budget import RepairBudget

FILE = "f11e2b30" + "0" * 32


def test_between_two_passes_nobody_is_woken_for_scrubbing(tmp_path: Path) -> None:
    store = Store(str(tmp_path), low_free_bytes=0, high_free_bytes=0)
    scrubber = Scrubber(store, RepairBudget(), lambda _line: None, now=0.0)
    scrubber.tick(scrubber.due_at)
    assert scrubber.due_at == SCRUB_PERIOD_S
    scrubber.begin(10.0)  # somebody asks for a pass
    assert scrubber.due_at == 10.0


def store_with(folder: Path, *blocks: tuple[int, bytes]) -> Store:
    store = Store(str(folder), low_free_bytes=0, high_free_bytes=0)
    for block, data in blocks:
        store.put(FILE, FILE_STAGE, block, attempt_of(block), data)
    return store


def scrub(store: Store) -> None:
    scrubber = Scrubber(store, RepairBudget(), lambda _line: None, now=0.0)
    scrubber.begin(0.0)
    while scrubber.waiting:
        scrubber.tick(scrubber.due_at)


@pytest.mark.parametrize("restarts", [False, True])
def test_a_block_that_came_several_times_keeps_only_the_segment_in_use(
    tmp_path: Path, restarts: bool
) -> None:
    store = store_with(tmp_path, *[(0, b"data")] * 12)
    if restarts:
        store = store_with(tmp_path)
    in_use = store.find(FILE, FILE_STAGE, attempt_of(0))
    assert in_use is not None
    scrub(store)
    assert list(tmp_path.rglob("*.seg")) == [Path(in_use.path)]
    assert store.bytes_held == Path(in_use.path).stat().st_size
    assert (store.damaged, store.rotted) == (0, [])


@pytest.mark.parametrize("sound", range(3))
def test_the_only_sound_one_of_a_blocks_segments_stays(tmp_path: Path, sound: int) -> None:
    store = store_with(tmp_path, *[(0, b"data")] * 3)
    paths = store.segments()
    staying = paths.pop(sound)
    for path in map(Path, paths):
        path.write_bytes(path.read_bytes().replace(b"data", b"dada"))
    scrub(store)
    assert store.segments() == [staying]


def test_another_block_or_other_bytes_are_no_duplicate(tmp_path: Path) -> None:
    store = store_with(tmp_path, (0, b"data"), (1, b"data"), (0, b"else"))
    scrub(store)
    assert len(store.segments()) == 3
