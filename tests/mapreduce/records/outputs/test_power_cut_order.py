"""An output is on the disk before it counts. `tools.checks.power_cuts` shows the same on a real disk."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
import ringreduce as rr

from mapreduce.errors import EnvironmentFailed, UsageError
from mapreduce.extensions.each_and_launch.arrivals import Arrivals
from mapreduce.extensions.each_and_launch.new_files import NewFiles
from mapreduce.records.outputs import replacing
from mapreduce.records.outputs.growing import GrowingDirectory
from mapreduce.records.outputs.named_files import NamedFiles
from mapreduce.system import durable
from mapreduce.system.work_directory import WorkDirectory
from p2p.client.storing import local_files
from p2p.client.storing.local_files import fetch_below, whole_file
from tools.checks.power_cuts import WAYS, Way, before_each_step


class Disk:
    """Notes what each file and folder below a root held when it was last synced."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.synced: dict[int, Any] = {}

    def fsync(self, descriptor: int) -> None:
        inode = os.fstat(descriptor).st_ino
        for path in (self.root, *self.root.rglob("*")):
            if path.stat().st_ino == inode:
                self.synced[inode] = _entries(path) if path.is_dir() else path.read_bytes()

    def has_bytes(self, file: Path) -> bool:
        return bool(self.synced.get(file.stat().st_ino, b"") == file.read_bytes())

    def has_name(self, path: Path) -> bool:
        if path == self.root:
            return True
        entries = self.synced.get(path.parent.stat().st_ino, {})
        return entries.get(path.name) == path.stat().st_ino and self.has_name(path.parent)

    def has(self, *files: Path) -> bool:
        return all(self.has_bytes(file) and self.has_name(file) for file in files)


def _entries(folder: Path) -> dict[str, int]:
    return {path.name: path.stat().st_ino for path in folder.iterdir()}


def files_in(folder: Path) -> list[Path]:
    """Return those that a reader finds."""
    names = [path.relative_to(folder) for path in folder.rglob("*") if path.is_file()]
    return [folder / name for name in names if not any(part[0] in "._" for part in name.parts)]


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Disk:
    made = Disk(tmp_path / "disk")
    made.root.mkdir()
    monkeypatch.setattr(durable, "FULL_SYNC", None)
    monkeypatch.setattr(os, "fsync", made.fsync)
    return made


def get(path: str, version: str) -> None:
    names = ("_SUCCESS", "part-00000", "part-00001", "part-00002")
    rows: list[Any] = [SimpleNamespace(file="", name=f"out/{name}", output="out") for name in names]
    client = Mock(listed=list, read_packed=lambda _: {}, get=lambda _entry, write, _: write(version.encode()))
    fetch_below(client, "out/", rows, path)


QUICK = {name: way for name, way in WAYS.items() if not way.needs_ring and way.stride == 1}
QUICK["get"] = Way(get, is_piecemeal=True)


def publish(way: Way, out: Path, look: Callable[[], bool]) -> None:
    """Assert something before each step of writing the new version."""
    if way.replaces:
        way.write(str(out), "old")
    seen = []
    with before_each_step(lambda: seen.append(look())):
        way.write(str(out), "new")
    assert set(seen) == {True}


@pytest.mark.parametrize("name", QUICK)
def test_files_are_synced_before_they_are_vouched_for_and_all_is_by_the_end(disk: Disk, name: str) -> None:
    out = disk.root / "deep/out"

    def look() -> bool:
        counts = QUICK[name].is_piecemeal or (out / "_SUCCESS").exists()
        return not counts or all(map(disk.has_bytes, files_in(out)))

    publish(QUICK[name], out, look)
    assert disk.has(out / "_SUCCESS", *files_in(out))


@pytest.mark.parametrize("name", ["overwrite", "overwrite-folders", "replace-partitions"])
def test_the_new_names_are_synced_before_an_old_file_is_deleted(disk: Disk, name: str) -> None:
    out = disk.root / "out"
    counts = []

    def look() -> bool:
        counts.append(sum(b"old" in path.read_bytes() for path in disk.root.rglob("part-*")))
        return counts[-1] == counts[0] or disk.has(*files_in(out))

    publish(QUICK[name], out, look)
    assert counts[0] > counts[-1] == 0


def test_readers_are_warned_of_missing_parts_until_those_are_synced(disk: Disk) -> None:
    out = disk.root / "out"
    publish(QUICK["new"], out, lambda: (out / "_temporary").exists() or disk.has(*files_in(out)))


def test_a_marker_is_never_seen_without_its_list(disk: Disk) -> None:
    marker = disk.root / "out/_SUCCESS"
    publish(QUICK["files"], marker.parent, lambda: not marker.exists() or disk.has_bytes(marker))


@pytest.mark.parametrize("name", ["get", "each-overwrite"])
def test_an_old_marker_is_gone_for_good_before_a_file_is_replaced(disk: Disk, name: str) -> None:
    out = disk.root / "out"

    def look() -> bool:
        is_mixed = len({b"old" in file.read_bytes() for file in files_in(out)}) == 2
        return not is_mixed or "_SUCCESS" not in disk.synced[out.stat().st_ino]

    publish(QUICK[name], out, look)


@pytest.mark.parametrize(
    ("name", "proofs"),
    [("overwrite", [".*stamp"]), ("replace-partitions", [".*/run", "out/_temporary*/*"])],
)
def test_the_proof_of_a_replacement_is_synced_before_it_and_its_removal_afterwards(
    disk: Disk, name: str, proofs: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    out = disk.root / "out"
    QUICK[name].write(str(out), "old")
    real = replacing.move_into_place

    def move(new: str, place: str) -> None:
        assert disk.has(*(next(disk.root.glob(pattern)) for pattern in proofs))
        real(new, place)

    monkeypatch.setattr(replacing, "move_into_place", move)
    QUICK[name].write(str(out), "new")
    assert not any("stamp" in entry for entry in disk.synced[disk.root.stat().st_ino])
    assert disk.synced[out.stat().st_ino] == _entries(out)


@pytest.mark.parametrize("number", [errno.EIO, errno.ENOSPC])
@pytest.mark.parametrize("name", QUICK)
def test_a_disk_that_cannot_store_the_new_files_fails_the_job_and_keeps_the_old_ones(
    disk: Disk, name: str, number: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    out = disk.root / "out"
    if QUICK[name].replaces:
        QUICK[name].write(str(out), "old")
    old = {file: file.read_bytes() for file in files_in(out)}
    monkeypatch.setattr(os, "fsync", Mock(side_effect=OSError(number, os.strerror(number))))
    with pytest.raises((EnvironmentFailed, UsageError), match=r"Input/output error|o space left"):
        QUICK[name].write(str(out), "new")
    assert {file: file.read_bytes() for file in files_in(out)} == old


def test_the_old_output_stays_if_the_exchange_cannot_be_synced(disk: Disk) -> None:
    out = disk.root / "out"
    QUICK["overwrite"].write(str(out), "old")
    failures = [OSError(errno.EIO, "Input/output error")]  # Linux reports it once

    def fsync(_descriptor: int) -> None:
        if failures and b"new" in files_in(out)[0].read_bytes():
            raise failures.pop()

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", fsync)
        with pytest.raises(EnvironmentFailed, match="Input/output error"):
            QUICK["overwrite"].write(str(out), "new")
    assert any(b"old" in part.read_bytes() for part in disk.root.glob(".*/part-*"))
    QUICK["overwrite"].write(str(out), "new")
    assert os.listdir(disk.root) == ["out"]


def test_a_stopped_run_of_each_syncs_the_files_that_it_keeps(disk: Disk) -> None:
    with GrowingDirectory(str(disk.root / "out")) as directory:
        directory.publish({"a": directory.stage([b"done"])})
    assert disk.has(disk.root / "out/a", disk.root / "out/_temporary")


def test_each_syncs_the_files_that_arrive_among_the_users(
    disk: Disk, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(disk.root)
    new_files = NewFiles(())
    new_files.store("a", "small/a.gz", [b"packed"], 0o666, 0)
    Arrivals(Mock(), None, Mock(), new_files=new_files).flush()
    assert disk.has(disk.root / "small/a.gz")


def test_a_fetched_file_is_synced_before_it_replaces_another(disk: Disk) -> None:
    def write(path: str, version: str) -> None:
        with whole_file(path) as file:
            file.write(version.encode())

    publish(Way(write), disk.root / "a", lambda: disk.has_bytes(disk.root / "a"))
    assert disk.has(disk.root / "a")


def test_only_some_fetched_files_wait_for_their_names(disk: Disk, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(local_files, "MAX_WAITING_FILES", 2)
    publish(QUICK["get"], disk.root, lambda: len(list(disk.root.glob(".*"))) <= 2)


def test_parts_that_only_we_read_are_not_synced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "fsync", fsync := Mock())
    with rr.session(inline=True):
        assert rr.items([1, 2]).map(str).collect() == ["1", "2"]
    with WorkDirectory() as work:
        NamedFiles(os.path.join(work, "out"), overwrite=False).write([("a", b"rows")])
    fsync.assert_not_called()
