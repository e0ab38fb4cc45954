"""The claims of `p2p.storage.linked_blocks`."""

from __future__ import annotations

import errno
import os
import random
import shutil
from itertools import permutations
from pathlib import Path

import pytest
from xxhash import xxh3_128_digest

from mapreduce.records.inputs.partial_files import BlockDamaged, Pieces, pieces_path
from mapreduce.system.link_names import file_of
from p2p.blocks import RingPath, attempt_of
from p2p.storage.block_headers import header_in_order
from p2p.storage.linked_blocks import Linking
from p2p.storage.pieces import pieces_here
from p2p.storage.segments import FILE_STAGE, describing, is_job, parse_header
from p2p.storage.store import Store
from p2p.storage.suspects import MARK, leave_mark
from p2p.storage.usage import space_counters
from tests.p2p.storage.test_power_cuts import Slow

JOB = "c" * 16
FILE = "f" * 40
OTHER = "e" * 40
DATA = random.Random(0).randbytes(2_000)


def header_of(block: int, file: str = FILE) -> bytes:
    before, after, body = (1, 0, DATA[999:]) if block else (0, 10, DATA[:1_010])
    return header_in_order(file, block, before, 1_000, after, xxh3_128_digest(body))


def begin(store: Store, block: int, file: str = FILE) -> Linking | None:
    part = store.find(JOB, 1, 1)
    return store.links.begin(parse_header(header_of(block, file)), part.path, part.offset + 999 * block)


def with_part(directory: Path) -> Store:
    store = Store(str(directory))
    store.put(JOB, 1, 0, 1, DATA)
    return store


def linked(directory: Path, *more: str) -> Store:
    store = with_part(directory)
    assert all(begin(store, block, file).is_stored() for file in (FILE, *more) for block in (0, 1))
    return store


def read(store: Store, file: str = FILE) -> bytes:
    path = RingPath(file=file, block_bytes=1_000, size_bytes=len(DATA), name="")
    with Pieces(pieces_path(pieces_here(store, path, 0, -1), len(DATA), "")) as source:
        return source.read()


def path_of(store: Store, block: int) -> Path:
    return Path(store.find(FILE, FILE_STAGE, attempt_of(block)).path)


def disk_bytes(directory: Path) -> int:
    return sum({path.stat().st_ino: path.stat().st_size for path in directory.glob("*/*")}.values())


def remove(directory: Path, pattern: str) -> None:
    for path in list(directory.glob(f"*/{pattern}")):
        path.unlink()


def refuse(*_: object) -> None:
    raise OSError(errno.EPERM, "refused")


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    "order", list(permutations([JOB, FILE, OTHER])), ids=lambda ids: ids[0][0] + ids[1][0]
)
def test_the_bytes_stay_and_count_once_until_their_last_name_goes(
    tmp_path: Path, order, restarts: bool
) -> None:
    store = linked(tmp_path, OTHER)
    for job in order:
        store = Store(str(tmp_path)) if restarts else store
        assert store.bytes_held == sum(map(store.job_bytes, order)) == disk_bytes(tmp_path) < 2 * len(DATA)
        assert (store.read(store.find(JOB, 1, 1)) if job == JOB else read(store, job)) == DATA
        store.drop_job(job)
    assert (store.bytes_held, store.file_bytes_held, store.damaged, os.listdir(tmp_path)) == (0, 0, 0, [])


def test_a_result_promises_no_room_while_its_output_stands(tmp_path: Path) -> None:
    store = linked(tmp_path)
    store.spares.add(JOB, lambda: None)
    assert (store.spare_bytes(), space_counters(store)["files_bytes"]) == (0, store.bytes_held)
    store.drop_job(FILE)
    assert (store.spare_bytes(), space_counters(store)["files_bytes"]) == (store.bytes_held, 0)


def test_a_part_may_expire_during_the_sync(tmp_path: Path) -> None:
    store = with_part(tmp_path)
    begun = [begin(store, block) for block in (0, 1)]
    store.drop_job(JOB)
    assert store.is_empty(FILE)
    assert all(one.is_stored() for one in begun)
    assert (read(store), store.bytes_held) == (DATA, disk_bytes(tmp_path))


def test_blocks_without_their_anchor_are_removed_at_the_start(tmp_path: Path) -> None:
    linked(tmp_path)
    remove(tmp_path, "*.part")
    assert Store(str(tmp_path)).jobs == tuple(os.listdir(tmp_path)) == (JOB,)


def test_an_anchor_without_blocks_is_reported_and_stays_until_its_file_goes(tmp_path: Path) -> None:
    linked(tmp_path).drop_job(JOB)
    remove(tmp_path, "*.link")
    lines = []
    store = Store(str(tmp_path), log=lines.append)
    (anchor,) = tmp_path.glob("*/*")
    assert anchor.read_bytes().endswith(DATA)
    assert str(anchor) in lines[0]
    store.drop_job(FILE)
    assert os.listdir(tmp_path) == []


def test_all_names_are_regular_files_and_only_the_anchor_has_bytes(tmp_path: Path) -> None:
    linked(tmp_path).drop_job(JOB)
    paths = list(tmp_path.glob("*/*"))
    assert not any(path.is_symlink() for path in paths)
    assert [path.suffix for path in paths if path.stat().st_size] == [".part"]


def test_a_block_is_not_stored_unless_its_folder_is_synced(tmp_path: Path, monkeypatch) -> None:
    store = with_part(tmp_path)
    monkeypatch.setattr("p2p.storage.syncing.sync_directory", refuse)
    with pytest.raises(OSError, match="refused"):
        begin(store, 0).is_stored()
    assert store.jobs == tuple(os.listdir(tmp_path)) == (JOB,)


def test_a_disk_without_links_is_left_as_it_was(tmp_path: Path, monkeypatch) -> None:
    store = with_part(tmp_path)
    monkeypatch.setattr(os, "link", refuse)
    assert begin(store, 0) is None
    assert os.listdir(tmp_path) == [JOB]


def test_damage_is_never_read_and_costs_only_its_block(tmp_path: Path) -> None:
    store = linked(tmp_path)
    with open(file_of(str(path_of(store, 1))), "r+b") as file:
        file.seek(-6, os.SEEK_END)
        file.write(b"rotten")
    with pytest.raises(BlockDamaged):
        read(store)
    intact = str(path_of(store, 0))
    assert list(filter(store.verify, store.segments())) == Store(str(tmp_path)).segments() == [intact]
    assert store.bytes_held == disk_bytes(tmp_path)


def test_a_damaged_name_does_not_pass_for_another_block(tmp_path: Path) -> None:
    path = path_of(linked(tmp_path), 1)
    path.rename(path.with_name("3" + path.name[1:]))
    store = Store(str(tmp_path))
    assert ([covers.tasks for _, covers in store.held(FILE)], store.damaged) == ([(0,)], 1)


@pytest.mark.parametrize("block", [0, 1])
def test_a_repair_sends_the_same_header_without_reading(tmp_path: Path, block: int) -> None:
    store = linked(tmp_path)
    sources = store.sources(FILE, FILE_STAGE, [attempt_of(block)], ())
    with pytest.raises(StopIteration) as ended:
        next(describing(FILE, FILE_STAGE, sources, known=store.body_digest(sources)))
    assert ended.value.value[0] == header_of(block)


def test_a_backup_without_hard_links_opens(tmp_path: Path) -> None:
    linked(tmp_path / "old")
    new = shutil.copytree(tmp_path / "old", tmp_path / "new")
    shutil.rmtree(tmp_path / "old")
    store = Store(str(new))
    assert (read(store), store.bytes_held) == (DATA, disk_bytes(new))
    store.drop_job(FILE)
    assert os.listdir(new) == [JOB]


def test_no_release_deletes_links_that_it_does_not_understand(tmp_path: Path) -> None:
    path = path_of(linked(tmp_path), 1)
    assert not is_job(path.parent.name)
    later = path.rename(path.with_suffix(".later"))
    Store(str(tmp_path)).drop_job(FILE)
    assert later.exists()
    assert Path(file_of(str(path))).read_bytes().endswith(DATA)


def test_a_block_counts_only_after_its_sync_and_then_once_and_for_good(tmp_path: Path, monkeypatch) -> None:
    store = with_part(tmp_path)
    store.links._syncs = slow = Slow()
    linking = begin(store, 0)
    assert not linking.has_news
    assert not linking.is_stored()
    assert store.is_empty(FILE)
    slow.take_finished()
    assert linking.is_stored()
    monkeypatch.setattr(store.links, "_admit", refuse)
    assert linking.is_stored()
    linking.abort()
    assert store.verify(str(path_of(store, 0)))


def test_no_block_is_linked_to_an_anchor_that_is_another_file_than_its_part(tmp_path: Path) -> None:
    store = with_part(tmp_path)
    assert begin(store, 0).is_stored()
    (anchor,) = tmp_path.glob("*/*.part")
    os.replace(shutil.copy(anchor, tmp_path / "copy"), anchor)
    assert begin(store, 1) is None


@pytest.mark.parametrize("folder", ["notes.linked", "notes"])
def test_a_start_looks_for_links_only_in_the_folders_of_files(tmp_path: Path, folder: str) -> None:
    (tmp_path / folder).mkdir()
    (tmp_path / folder / "a.part").touch()
    Store(str(tmp_path))
    assert (tmp_path / folder / "a.part").exists()


def test_blocks_that_cannot_be_read_neither_stop_a_start_nor_go(tmp_path: Path, monkeypatch) -> None:
    linked(tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr("p2p.storage.linked_blocks.header_in_name", refuse)
        assert Store(str(tmp_path)).is_empty(FILE)
    assert read(Store(str(tmp_path))) == DATA


def test_a_store_without_syncs_links_at_once(tmp_path: Path) -> None:
    store = Store(str(tmp_path), syncs=None)
    store.put(JOB, 1, 0, 1, DATA)
    linking = begin(store, 0)
    assert linking.is_stored()


def test_aborting_one_link_of_a_block_leaves_another(tmp_path: Path) -> None:
    store = with_part(tmp_path)
    first, second = begin(store, 0), begin(store, 0)
    first.abort()
    assert not first.is_under_way
    assert second.is_stored()
    assert store.verify(str(path_of(store, 0)))
    store.drop_job(FILE)
    assert not store.links._users


def test_a_link_from_before_a_restart_is_not_harmed_by_one_of_the_same_name(tmp_path: Path) -> None:
    store = linked(tmp_path)
    store.links._number = 0  # as after a restart
    assert begin(store, 0) is None
    assert read(store) == DATA


def test_a_start_sets_marked_and_misnamed_blocks_aside_and_an_intact_one_returns(tmp_path: Path) -> None:
    store = linked(tmp_path)
    marked, other = path_of(store, 0), path_of(store, 1)
    for path in (marked, other):
        leave_mark(str(path))
    misnamed = other.rename(other.with_name("3" + other.name[1:]))
    store = Store(str(tmp_path))
    assert [one.path for one in store.suspects.of(FILE)] == [str(marked), str(misnamed)]
    assert [path.name for path in tmp_path.glob(f"*/*{MARK}")] == [marked.name + MARK]
    list(store.checks.rechecking(store.suspects.of(FILE)[0]))
    assert path_of(store, 0) == marked


def test_a_link_that_is_not_understood_is_logged_whatever_folders_follow(tmp_path: Path) -> None:
    linked(tmp_path, OTHER)
    (tmp_path / f"{OTHER}.linked" / "a.later").touch()
    lines = []
    Store(str(tmp_path), log=lines.append)
    assert "a.later" in lines[0]
