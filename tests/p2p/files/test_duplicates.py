"""A block that is stored several times keeps one sound segment."""

from __future__ import annotations

from pathlib import Path

import pytest

from p2p.blocks import attempt_of
from p2p.files.block_replicator import Duplicates
from p2p.storage.segments import FILE_STAGE
from p2p.storage.store import Store

FILE = "f11e2b30" + "0" * 32


def store_with(folder: Path, *blocks: tuple[int, bytes]) -> Store:
    store = Store(str(folder))
    for block, data in blocks:
        store.put(FILE, FILE_STAGE, block, attempt_of(block), data)
    return store


def tidy(store: Store) -> None:
    duplicates = Duplicates(store)
    duplicates.add(FILE, attempt_of(0))
    while duplicates:
        duplicates.advance()


@pytest.mark.parametrize("restarts", [False, True])
def test_a_block_that_came_several_times_keeps_only_the_segment_in_use(
    tmp_path: Path, restarts: bool
) -> None:
    store = store_with(tmp_path, *[(0, b"data")] * 12)
    if restarts:
        store = store_with(tmp_path)
    in_use = store.find(FILE, FILE_STAGE, attempt_of(0))
    assert in_use is not None
    tidy(store)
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
    tidy(store)
    assert store.segments() == [staying]


def test_another_block_or_other_bytes_are_no_duplicate(tmp_path: Path) -> None:
    store = store_with(tmp_path, (0, b"data"), (1, b"data"), (0, b"else"))
    tidy(store)
    assert len(store.segments()) == 3
