"""Many files are synced together, and only a failing disk is an error."""

from __future__ import annotations

import errno
import io
import os
import stat
import threading
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from mapreduce.system import durable, mount_table, output_syncs
from mapreduce.system.output_syncs import MANY_PATHS, sync_output, sync_stream


@pytest.fixture
def synced(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    inodes: list[int] = []
    monkeypatch.setattr(durable, "FULL_SYNC", None)
    monkeypatch.setattr(os, "fsync", lambda descriptor: inodes.append(os.fstat(descriptor).st_ino))
    return inodes


def made(folder: Path, count: int) -> list[Path]:
    files = [folder / str(number) for number in range(count)]
    for file in files:
        file.touch()
    return files


@pytest.mark.parametrize(
    ("count", "kind", "release", "dirty_kib", "works", "is_enough"),
    [
        (MANY_PATHS, "ext4", "6.1.0", 100, True, True),
        (2, "ext4", "6.1.0", 0, True, False),
        (MANY_PATHS, "ext4", "6.1.0", 1 << 20, True, False),
        (MANY_PATHS, "fuse.sshfs", "6.1.0", 100, True, False),
        (MANY_PATHS, "ext4", "5.4.0-42", 100, True, False),
        (MANY_PATHS, "ext4", "6.1.0", 100, False, False),
    ],
    ids=["many", "few", "others have written much", "fuse", "it hides errors", "it fails"],
)
def test_a_whole_file_system_is_synced_only_where_that_is_cheap_and_sure(
    tmp_path: Path,
    synced: list[int],
    monkeypatch: pytest.MonkeyPatch,
    count: int,
    kind: str,
    release: str,
    dirty_kib: int,
    works: bool,
    is_enough: bool,
) -> None:
    files = made(tmp_path, count)
    monkeypatch.setattr(mount_table, "mount_of", lambda _: mount_table.Mount(kind))
    monkeypatch.setattr(os, "uname", lambda: SimpleNamespace(release=release))
    monkeypatch.setattr(output_syncs, "read_in", lambda *_: f"Dirty:  {dirty_kib} kB\nWriteback:  0 kB\n")
    monkeypatch.setattr(output_syncs, "_syncfs", lambda _: works)
    sync_output(files, with_names=False)
    assert sorted(synced) == ([] if is_enough else sorted(file.stat().st_ino for file in files))


@pytest.mark.usefixtures("synced")
def test_several_files_wait_for_the_drive_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    both = threading.Barrier(2, timeout=10)
    first = iter([both.wait, both.wait])
    monkeypatch.setattr(os, "fsync", lambda _: next(first, int)())
    sync_output(made(tmp_path, 20), with_names=False)


def test_a_mac_empties_its_drives_cache_once_at_the_end(
    tmp_path: Path, synced: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(durable, "sync", lambda _: synced.append(-1))
    sync_output(made(tmp_path, 20))
    assert synced.index(-1) == len(synced) - 1


@pytest.mark.usefixtures("synced")
@pytest.mark.parametrize("number", [errno.EINVAL, errno.ENOTSUP, errno.EBADF, errno.EIO, errno.ENOSPC])
def test_a_folder_that_cannot_be_synced_is_an_error_only_if_the_disk_fails(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    def fsync(descriptor: int) -> None:
        if stat.S_ISDIR(os.fstat(descriptor).st_mode):
            raise OSError(number, os.strerror(number))

    monkeypatch.setattr(os, "fsync", fsync)
    if number in (errno.EIO, errno.ENOSPC):
        with pytest.raises(OSError, match=os.strerror(number)):
            sync_output(made(tmp_path, 40))
    else:
        sync_output(made(tmp_path, 40))


def test_a_removal_a_link_and_a_pipe_are_synced_with_their_folder(tmp_path: Path, synced: list[int]) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "link").symlink_to("pipe")
    sync_output([tmp_path / "gone/file", tmp_path / "link", tmp_path / "pipe"])
    assert synced.count(tmp_path.stat().st_ino) == 1


@pytest.mark.usefixtures("synced")
def test_a_file_that_may_not_be_read_is_synced_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    files = made(tmp_path, 1)
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", Mock(side_effect=PermissionError))
        patch.setattr(os, "sync", sync := Mock())
        sync_output(files)
    sync.assert_called_once()


def test_a_stream_is_synced_only_if_it_leads_to_a_file(tmp_path: Path, synced: list[int]) -> None:
    with (tmp_path / "out").open("wb") as file, Path(os.devnull).open("wb") as nowhere:
        for stream in (file, nowhere, io.BytesIO()):
            sync_stream(stream)
    assert synced == [(tmp_path / "out").stat().st_ino]
