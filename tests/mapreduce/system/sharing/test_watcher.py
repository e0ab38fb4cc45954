"""The watcher reports every change once, with and without inotify."""

import contextlib
import errno
import mmap
import os
import random
import shutil
import sys
from pathlib import Path
from unittest import mock

import pytest
from inotify_simple import Event, INotify, flags

from mapreduce.system.sharing.watcher import Watcher

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs inotify and leases")


def test_a_named_path_is_found_in_another_spelling(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "data").mkdir()
    (tmp_path / "data/a").touch()
    listdir = os.listdir
    monkeypatch.setattr(os, "listdir", lambda path: [name.replace("data", "Data") for name in listdir(path)])
    with Watcher(tmp_path, ["data"]) as watcher:
        assert list(watcher.changes().changed) == ["data", "data/a"]


def test_a_write_changes_all_names_of_a_file(tmp_path: Path) -> None:
    (tmp_path / "a").touch()
    (tmp_path / "b").hardlink_to(tmp_path / "a")
    with Watcher(tmp_path) as watcher:
        watcher.changes()
        (tmp_path / "a").write_text("new")
        assert watcher.changes().changed.keys() == {"a", "b"}


@linux_only
def test_a_file_whose_folder_goes_during_a_look_is_only_removed(tmp_path: Path) -> None:
    def remove_folder(_link: str) -> bool:
        shutil.rmtree(tmp_path / "runs/1", ignore_errors=True)
        return False

    with Watcher(tmp_path, follows=remove_folder) as watcher:
        watcher.changes()
        for folder in "runs", "runs/1":
            (tmp_path / folder).mkdir()
            watcher.expect(folder)
        (tmp_path / "runs/1/result").touch()
        (tmp_path / "runs/latest").symlink_to("1")  # the look comes here after the file
        changes = watcher.changes()
    assert changes.removed == ["runs/1/result", "runs/1"]
    assert list(changes.changed) == ["runs/latest"]


def change_something(root: Path, rng: random.Random) -> None:
    path, other = (root.joinpath(*rng.choices("ab", k=rng.randint(1, 3))) for _ in range(2))
    changes = [
        lambda: path.write_bytes(rng.randbytes(4)),
        lambda: path.mkdir(parents=True),
        lambda: path.rename(other),
        lambda: shutil.rmtree(path),
        path.unlink,
    ]
    with contextlib.suppress(OSError):
        rng.choice(changes)()


def content_of(path: Path) -> bytes | None:
    return None if path.is_dir() else path.read_bytes()


@pytest.mark.slow
@pytest.mark.parametrize("named", [".", "a/b"])
@pytest.mark.parametrize("trouble", ["none", "overflow", "watch limit"])
def test_a_copy_that_follows_the_changes_equals_the_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, named: str, trouble: str
) -> None:
    if trouble == "overflow":
        monkeypatch.setattr(INotify, "read", mock.Mock(return_value=[Event(-1, flags.Q_OVERFLOW, 0, "")]))
    if trouble == "watch limit":
        monkeypatch.setattr(INotify, "add_watch", mock.Mock(side_effect=OSError(errno.ENOSPC, "")))
    rng = random.Random(1)
    copy: dict[Path, bytes | None] = {}
    with Watcher(tmp_path, [named]) as watcher:
        for _ in range(150):
            for _ in range(rng.randint(1, 12)):
                change_something(tmp_path, rng)
            changes = watcher.changes()
            for path in changes.removed:
                del copy[tmp_path / path]
            copy.update({tmp_path / path: content_of(tmp_path / path) for path in changes.changed})
            present = [path for path in tmp_path.rglob("*") if path.is_relative_to(tmp_path / named)]
            assert copy == {path: content_of(path) for path in present}


@linux_only
def test_an_idle_folder_is_not_looked_at(tmp_path: Path) -> None:
    (tmp_path / "a").write_text("a")
    with Watcher(tmp_path) as watcher:
        assert list(watcher.changes().changed) == ["a"]
        assert not watcher.changes()
        with mock.patch.object(os, "lstat", side_effect=AssertionError):
            assert not watcher.changes()


@linux_only
def test_a_file_is_being_written_until_its_last_writer_closes_it(tmp_path: Path) -> None:
    with Watcher(tmp_path) as watcher:
        watcher.changes()
        (tmp_path / "new").mkdir()
        with open(tmp_path / "new/log", "a"):
            (tmp_path / "new/log").write_text("another writer")
            assert list(watcher.changes().being_written) == ["new/log"]
            assert list(watcher.changes().being_written) == ["new/log"]
        assert list(watcher.changes().changed) == ["new/log"]


@linux_only
def test_a_write_through_a_memory_map_is_seen(tmp_path: Path) -> None:
    (tmp_path / "array").write_bytes(b"0")
    os.utime(tmp_path / "array", (0, 0))
    with Watcher(tmp_path) as watcher:
        watcher.changes()
        watcher.changes()
        with open(tmp_path / "array", "r+b") as file, mmap.mmap(file.fileno(), 1) as array:
            array[0] = 1
            assert list(watcher.changes().being_written) == ["array"]


def test_a_change_by_another_machine_is_found(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    device = tmp_path.stat().st_dev
    mounts = f"36 35 {os.major(device)}:{os.minor(device)} / /home rw - nfs4 server:/home rw"
    monkeypatch.setattr("mapreduce.system.mount_table.bytes_in", lambda *_: mounts.encode())
    monkeypatch.setattr(INotify, "read", mock.Mock(return_value=[]))
    with Watcher(tmp_path) as watcher:
        watcher.changes()
        (tmp_path / "a").touch()
        assert "a" in watcher.changes().changed


def test_links_are_followed_only_on_request_and_never_in_a_circle(tmp_path: Path) -> None:
    (tmp_path / "model").mkdir()
    (tmp_path / "blob").write_text("1")
    (tmp_path / "model/weights").symlink_to("../blob")
    (tmp_path / "model/up").symlink_to("..")
    with Watcher(tmp_path, ["model"]) as watcher:
        assert watcher.changes().changed["model/weights"].kind == "link"
    with Watcher(tmp_path, ["model"], follows=lambda _: True) as watcher:
        assert watcher.changes().changed["model/up"].kind == "link"
        (tmp_path / "blob").write_text("22")
        assert watcher.changes().changed["model/weights"].size == 2


@linux_only
@pytest.mark.parametrize("overflows", [False, True])
def test_a_map_is_watched_though_its_first_write_comes_many_looks_later(
    tmp_path: Path, overflows: bool
) -> None:
    array = tmp_path / "array"
    array.write_bytes(b"00")
    os.utime(array, (1, 1))
    with Watcher(tmp_path) as watcher:
        watcher.changes()
        watcher.changes()
        with array.open("r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:
            if overflows:
                with mock.patch.object(INotify, "read", return_value=[Event(-1, flags.Q_OVERFLOW, 0, "")]):
                    watcher.changes()
            for _ in range(3):
                assert not watcher.changes()
            mapped[:] = b"11"
            assert list(watcher.changes().being_written) == ["array"]


@linux_only
def test_a_file_that_was_only_read_is_looked_at_once(tmp_path: Path) -> None:
    (tmp_path / "input").touch()
    with Watcher(tmp_path) as watcher:
        watcher.changes()
        (tmp_path / "input").read_bytes()
        watcher.changes()
        with mock.patch("os.lstat", side_effect=AssertionError):
            watcher.changes()


def test_a_new_folder_is_reported_although_a_file_in_it_was_expected(tmp_path: Path) -> None:
    with Watcher(tmp_path) as watcher:
        watcher.changes()
        (tmp_path / "theirs").mkdir()
        (tmp_path / "theirs/ours").touch()
        watcher.expect("theirs/ours")
        assert "theirs" in watcher.changes().changed
        assert "theirs" not in watcher.changes(rescan=True).changed
