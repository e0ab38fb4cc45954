"""Names on a disk that another program has filled: they use the reserve, and leave half of it to `rm`."""

import errno
import os
from types import SimpleNamespace

import pytest

from p2p.files import name_files, name_writing
from p2p.messages.entries import Entry
from p2p.messages.file_upkeep import KeepName
from p2p.storage import reserve
from tests.p2p.files.test_name_writing import Peer

PAGE_BYTES = 4096
PAGES = 16
FIRST, SECOND = "1" * 40, "2" * 40


class Disk:
    """Has no space but what the reserve releases. Each write takes a page."""

    def __init__(self, directory):
        self.reserve = reserve.DiskReserve(str(directory), PAGES * PAGE_BYTES)
        self.reserve.fill()
        self.used_bytes = 0

    @property
    def free(self):
        return PAGES * PAGE_BYTES - os.fstat(self.reserve._descriptor).st_size - self.used_bytes

    def sync(self, _descriptor):
        if not self.free:
            raise OSError(errno.ENOSPC, "No space left on device")
        self.used_bytes += PAGE_BYTES


@pytest.fixture
def disk(tmp_path, monkeypatch):
    made = Disk(tmp_path)
    monkeypatch.setattr(reserve, "shutil", SimpleNamespace(disk_usage=lambda _path: made))
    for module in (name_writing, name_files):
        monkeypatch.setattr(module, "sync", made.sync)
    yield made
    made.reserve.close()


@pytest.fixture
def peer(tmp_path, disk):
    return Peer(tmp_path, _reserve=disk.reserve)


def is_named(peer, name):
    return not (peer.claim(name, FIRST).reason or peer.keep(name, FIRST).reason)


def test_new_names_get_half_of_the_reserve_and_the_other_writer_gets_nothing(peer, disk):
    for name in "abcd":
        assert is_named(peer, name)
        assert not disk.free
    assert not is_named(peer, "e")
    peer.writing.take(KeepName(number=-1, entry=Entry(name="repaired", version=1, file=SECOND)), "other")
    peer.writing.write(0.0)
    assert peer.writing.error
    assert disk.used_bytes == PAGES * PAGE_BYTES // 2


@pytest.mark.parametrize(
    ("name", "is_removal"), [("a", True), ("e", True), ("a", False)], ids=["removal", "missed name", "change"]
)
def test_a_name_can_be_removed_or_changed_when_no_new_one_fits(peer, name, is_removal):
    assert [is_named(peer, one) for one in "abcde"] == [True] * 4 + [False]
    entry = Entry(name=name, version=2, file=SECOND, is_removal=is_removal, expires_at_s=1e9)
    assert not peer.claim(name, SECOND, removes_version=int(is_removal)).reason
    assert not peer._answer(KeepName(number=1, entry=entry), 0.0).reason
    assert entry in peer.names.load()


def test_the_name_of_a_claim_file_is_synced_although_its_first_write_has_failed(tmp_path, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "full")

    synced = []
    monkeypatch.setattr(name_writing, "sync_directory", synced.append)
    claims = name_writing.ClaimFile(str(tmp_path / "claims"))
    with monkeypatch.context() as patch:
        patch.setattr(os, "write", refuse)
        with pytest.raises(OSError, match="full"):
            claims.note("x", FIRST, 0)
    claims.note("x", FIRST, 0)
    claims.close()
    assert synced == [str(tmp_path)]
