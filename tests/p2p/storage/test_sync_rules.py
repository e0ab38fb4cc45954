"""Names, claims and segments count only when both their bytes and their directory are on disk."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from p2p.files import name_files
from p2p.files.name_files import NameFiles
from p2p.files.name_writing import ClaimFile
from p2p.messages.entries import Entry
from p2p.storage import syncing


def test_a_failed_sync_of_the_directory_fails_every_name_of_the_batch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    error = OSError(errno.EIO, "broken")

    def fail(_path: str) -> None:
        raise error

    files = NameFiles(str(tmp_path))
    monkeypatch.setattr(name_files, "sync_directory", fail)
    entries = [Entry(name=name, version=1, file="a" * 40) for name in "abc"]
    assert files.save_all(entries) == dict.fromkeys("abc", error)


@pytest.mark.parametrize("broken", ["job", "."])
def test_a_failed_sync_of_a_directory_fails_every_segment_in_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, broken: str
) -> None:
    error = OSError(errno.EIO, "broken")

    def sync_directory(path: str) -> None:
        if Path(path) == tmp_path / broken:
            raise error

    monkeypatch.setattr(syncing, "sync_directory", sync_directory)
    paths = [tmp_path / name for name in ("job/1", "job/2", "other/1")]
    for path in paths:
        path.parent.mkdir(exist_ok=True)
    batch = [syncing.Syncing(path.open("wb"), str(path)) for path in paths]
    syncing._sync(batch)
    assert [one.error for one in batch] == [error, error, None if broken == "job" else error]


def test_the_rewritten_claims_are_whole_on_disk_before_they_replace_the_old_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "claims"
    claims = ClaimFile(str(path))
    claims.note("old", "p1", 1)
    old = path.read_bytes()
    synced: list[tuple[int, int, bytes]] = []

    def note_sync(descriptor: int) -> None:
        status = os.fstat(descriptor)
        synced.append((status.st_ino, status.st_size, path.read_bytes()))

    monkeypatch.setattr("mapreduce.system.durable.sync", note_sync)
    claims.rewrite([("new", "p2", 2)])
    assert claims.load() == [("new", "p2", 2)]
    assert synced[:-1] == [(path.stat().st_ino, path.stat().st_size, old)]  # the last is the directory
