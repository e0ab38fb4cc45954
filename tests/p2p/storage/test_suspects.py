"""The claims of `p2p.storage.suspects` and `p2p.storage.segment_checks`, on one store."""

from __future__ import annotations

import errno
import os
import threading
from pathlib import Path
from unittest import mock

import pytest
from xxhash import xxh3_128_digest

from p2p.packs import index_of, new_pack
from p2p.storage import segment_checks
from p2p.storage.entries import WHOLE
from p2p.storage.io_threads import IoThreads
from p2p.storage.packed_blocks import PACK_ATTEMPT, files_in, sources_of
from p2p.storage.segment_checks import CHUNK_BYTES
from p2p.storage.segments import FILE_STAGE, DamagedSegment, whole_output
from p2p.storage.store import Store
from p2p.storage.suspects import MARK
from tests.p2p.storage import test_linked_blocks as links

JOB = "c" * 16
DATA = b"the only copy"
PACK = new_pack("1" * 24)
PACKED = {index: bytes([index]) * CHUNK_BYTES for index in (1, 2, 3)}
EIO = OSError(errno.EIO, "Input/output error")


def failing_reads():
    return mock.patch("p2p.storage.segment_checks.checking_body", side_effect=EIO)


def rot(path, data: bytes) -> None:
    content = bytearray(Path(path).read_bytes())
    content[content.index(data) + len(data) // 2] ^= 8
    Path(path).write_bytes(content)


def recheck(store: Store) -> None:
    for suspect in store.suspects:
        list(store.checks.rechecking(suspect))


def with_part(directory: Path, **options) -> tuple[Store, str]:
    store = Store(str(directory), **options)
    store.put(JOB, 1, 0, 1, DATA)
    return store, store.segments()[0]


def with_suspect(directory: Path) -> tuple[Store, str]:
    store, path = with_part(directory)
    rot(path, DATA)
    assert not store.verify(path)
    return store, path


def with_pack(directory: Path) -> tuple[Store, str]:
    store = Store(str(directory), low_free_bytes=0)
    store.digest_of_packed = lambda file: xxh3_128_digest(PACKED[index_of(file)])
    header, body = whole_output(PACK, FILE_STAGE, 0, PACK_ATTEMPT, {WHOLE: b"", **PACKED})
    incoming = store.receive(header)
    incoming.write(body)
    incoming.finish()
    return store, store.segments()[0]


@pytest.mark.parametrize("restarts", [False, True])
def test_a_read_error_is_logged_and_the_segment_returns(tmp_path: Path, restarts: bool) -> None:
    heard: list[str] = []
    store, path = with_part(tmp_path, log=heard.append)
    with failing_reads():
        assert not store.verify(path)
        assert not store.verify(path)
        recheck(store)
    assert [one.is_damaged for one in store.suspects] == [False]
    assert (store.segments(), store.damaged, len(heard)) == ([], 1, 1)
    assert "Input/output error" in heard[0]
    store = Store(str(tmp_path)) if restarts else store
    recheck(store)
    assert store.read(store.find(JOB, 1, 1)) == DATA
    assert (list(tmp_path.glob("*/*")), store.restored, len(store.suspects)) == ([Path(path)], {JOB}, 0)


def test_a_segment_returns_with_its_disk(tmp_path: Path) -> None:
    store, path = with_part(tmp_path / "disk")
    (tmp_path / "disk").rename(tmp_path / "away")
    assert store.find_own(JOB, 1, 1) is None
    recheck(store)
    (tmp_path / "away").rename(tmp_path / "disk")
    recheck(store)
    assert store.segments() == [path]


def test_known_damage_counts_after_no_restart_and_goes_with_its_stage(tmp_path: Path) -> None:
    _, path = with_suspect(tmp_path)
    Store(str(tmp_path))
    store = Store(str(tmp_path))
    recheck(store)
    store.drop_job(JOB, keep_stages=[1])
    assert (store.segments(), store.jobs, os.path.exists(path)) == ([], (JOB,), True)
    store.drop_job(JOB)
    assert (store.jobs, os.listdir(tmp_path)) == ((), [])


def test_a_suspect_goes_when_its_own_contents_arrive_again(tmp_path: Path) -> None:
    store, path = with_suspect(tmp_path)
    store.put(JOB, 2, 0, 1, DATA)
    store.put(JOB, 1, 0, 2, DATA)
    assert os.path.exists(path)
    store.put(JOB, 1, 0, 1, DATA)
    assert sorted(map(str, tmp_path.glob("*/*"))) == store.segments()


def test_a_start_removes_a_mark_without_its_segment(tmp_path: Path) -> None:
    _, path = with_suspect(tmp_path)
    os.unlink(path)
    assert os.path.exists(path + MARK)
    assert (Store(str(tmp_path)).jobs, list(tmp_path.glob("*/*"))) == ((), [])


def test_another_intact_segment_does_not_pass_for_a_suspect(tmp_path: Path) -> None:
    store, path = with_suspect(tmp_path)
    store.put(JOB, 1, 0, 2, DATA)
    Path(path).write_bytes(Path(store.segments()[0]).read_bytes())
    recheck(store)
    assert not store.holds_path(path)


def test_a_suspect_that_is_dropped_during_its_check_stays_away(tmp_path: Path) -> None:
    store = Store(str(tmp_path))
    store.put(JOB, 1, 0, 1, bytes(2 << 20))
    store.remove_segment(store.segments()[0])
    check = store.checks.rechecking(*store.suspects)
    next(check)
    store.drop_job(JOB)
    list(check)
    assert store.jobs == ()


def test_a_linked_block_keeps_its_bytes_while_it_is_set_aside(tmp_path: Path) -> None:
    store = links.linked(tmp_path)
    store.drop_job(links.JOB)
    with failing_reads():
        assert not any(map(store.verify, store.segments()))
    store = Store(str(tmp_path))
    assert store.segments() == []
    recheck(store)
    assert (links.read(store), store.bytes_held) == (links.DATA, links.disk_bytes(tmp_path))


def test_the_intact_files_of_a_pack_are_served_without_a_gap_and_copied_once(tmp_path: Path) -> None:
    store, path = with_pack(tmp_path)
    rot(path, PACKED[2])
    assert not store.verify(path)
    assert files_in(store, PACK) == 0b1010
    recheck(store)
    assert (len(store.segments()), os.path.exists(path)) == (1, True)
    assert store.read(store.find(PACK, FILE_STAGE, PACK_ATTEMPT, 3)) == PACKED[3]


def test_a_bad_sector_costs_a_pack_only_the_files_near_it(tmp_path: Path) -> None:
    store, path = with_pack(tmp_path)
    with failing_reads(), mock.patch("os.pread", side_effect=[EIO, PACKED[2], PACKED[3]]):
        store.verify(path)
        recheck(store)
    assert files_in(store, PACK) == 0b1100


@pytest.mark.parametrize("has_begun", [False, True])
def test_a_suspect_never_gets_a_fresh_digest(tmp_path: Path, has_begun: bool) -> None:
    store, path = with_pack(tmp_path)
    offer = store.offering(PACK, FILE_STAGE, sources_of(store, PACK, FILE_STAGE, PACK_ATTEMPT)[1::2])
    if has_begun:
        next(offer)
    rot(path, PACKED[3])
    store.verify(path)
    with pytest.raises(DamagedSegment):
        list(offer)


def test_a_small_suspect_is_never_read_in_the_loop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for index in PACKED:
        monkeypatch.setitem(PACKED, index, DATA)
    store, path = with_pack(tmp_path)
    header = store.header(path)
    store.remove_segment(path)
    in_loop = []

    def read(result):
        in_loop.append(threading.current_thread() is threading.main_thread())
        if result is None:
            raise EIO
        return result

    monkeypatch.setattr(segment_checks, "header_of", lambda *_: read(header))
    monkeypatch.setattr(segment_checks, "checking_body", lambda *_: map(read, [None]))
    monkeypatch.setattr(segment_checks, "intact_files", lambda *_: read({}))
    store.threads = IoThreads(lambda: None)
    recheck(store)
    store.close()
    assert in_loop == [False] * 3
