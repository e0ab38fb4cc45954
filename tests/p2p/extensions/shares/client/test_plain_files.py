"""The short way of plain files is cheap, and gives what judging each path gives."""

from __future__ import annotations

import mmap
import os
import random
import sys
from contextlib import closing
from pathlib import Path
from unittest import mock

import pytest

from mapreduce.errors import InputError
from mapreduce.system.changes import stamps, writers
from mapreduce.system.sharing import watcher
from mapreduce.system.sharing.paths import shared_paths
from p2p.extensions.shares.client.manifest import Manifest, PlainFiles
from p2p.messages.shares import Entry
from tests.seeds import seeds

FOLDERS = ("a", "b", "data", "env", ".hidden", "__pycache__")
FILES = ("x.csv", "y.txt", "z.env", ".done", "keys.json", "pyvenv.cfg", "[odd]")
SHARES = (".", "a", "data/b", "*.csv", "**/*.csv", "*/b", ".hid*", "env/x.csv", "link", "../outside", "..")
EXCLUSIONS = ("", "", "*.env", "b", "./a/*.csv", "data/**", "a/b/y.txt", "[odd]", "link/a")

linux_only = pytest.mark.skipif(sys.platform != "linux", reason="needs inotify and leases")


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "top/project").mkdir(parents=True)
    monkeypatch.chdir(tmp_path / "top/project")
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))


def publish(manifest: Manifest) -> dict[str, Entry]:
    manifest.notice()
    delta = manifest.plan(manifest.look())
    manifest.apply(delta)
    return delta.entries


def first_round(share: list[str]) -> dict[str, Entry] | str:
    with closing(Manifest(shared_paths(share), lambda *_: None)) as manifest:
        try:
            return publish(manifest)
        except InputError as error:
            return str(error)


def make_files(count: int) -> None:
    Path("data").mkdir(exist_ok=True)
    for number in range(count):
        Path(f"data/{number}").write_text(f"{number:100}")


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
def test_both_ways_give_the_same_entries(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    rng = random.Random(seed)
    for number in range(60):
        top = rng.choice([".", ".", ".", "../outside"])
        path = Path(top, *rng.choices(FOLDERS, [4, 4, 4, 2, 1, 1], k=rng.randrange(3)))
        path.mkdir(parents=True, exist_ok=True)
        (path / rng.choices(FILES, [9, 9, 4, 2, 2, 1, 2])[0]).write_text("x" * (number % 5))
    os.makedirs("a", exist_ok=True)
    os.symlink("a", "link")
    for _ in range(8):
        share = rng.sample(SHARES, rng.randint(1, 3))
        monkeypatch.setenv("RINGREDUCE_EXCLUDE", ",".join(rng.sample(EXCLUSIONS, 2)))
        with mock.patch.object(PlainFiles, "__contains__", return_value=False):
            expected = first_round(share)
        assert first_round(share) == expected, share


@pytest.mark.slow
@linux_only
def test_an_unchanged_file_costs_one_stat_and_the_search_for_a_key(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RINGREDUCE_EXCLUDE", "*.env")
    monkeypatch.setattr(stamps, "WRITTEN_BACK_S", 0)
    monkeypatch.setattr("mapreduce.system.changes.digest_cache.mount_of", lambda _: mock.Mock(kind="ext4"))
    make_files(200)
    expected = first_round(["."])
    with mock.patch("os.stat", wraps=os.stat) as stat, mock.patch("os.lstat", wraps=os.lstat) as lstat:
        assert first_round(["."]) == expected
    looks = [str(call.args[0]) for call in stat.call_args_list + lstat.call_args_list]
    assert sum(look.endswith("data/77") for look in looks) == 2


def test_the_files_of_a_named_folder_are_not_searched_for_keys() -> None:
    make_files(2)
    Path("a.csv").write_text("n")
    with mock.patch(f"{Manifest.__module__}.holds_private_key", return_value=False) as search:
        assert {"a.csv", "data/0"} <= set(first_round(["data", "*.csv"]))
    assert [Path(call.args[0]).name for call in search.call_args_list] == ["a.csv"]


def test_an_edit_between_runs_is_sent_although_size_and_time_stay(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stamps, "WRITTEN_BACK_S", 0)
    make_files(1)
    before = os.stat("data/0")
    first_round(["."])
    stamps.await_tick(stamps.Stamp.of(before))
    Path("data/0").write_text("y" * 100)
    os.utime("data/0", ns=(before.st_atime_ns, before.st_mtime_ns))
    with closing(Manifest(shared_paths("."), print)) as manifest:
        assert publish(manifest)["data/0"].data == b"y" * 100


@linux_only
@pytest.mark.parametrize("is_own", [True, False])
def test_a_map_that_is_older_than_the_first_round_is_watched(is_own: bool) -> None:
    make_files(2 * watcher.ASKED_TOGETHER)
    with (
        open("data/77", "r+b") as file,
        mmap.mmap(file.fileno(), 0) as mapped,
        mock.patch.object(writers, "open_inodes", writers.open_inodes if is_own else set),
        closing(Manifest(shared_paths("."), print)) as manifest,
    ):
        publish(manifest)
        assert publish(manifest) == {}
        mapped[:1] = b"!"
        assert list(publish(manifest)) == ["data/77"]


def test_an_interrupted_scan_loses_no_file() -> None:
    make_files(3)
    with closing(Manifest(shared_paths("."), print)) as manifest:
        interrupting = mock.patch.object(PlainFiles, "__contains__", side_effect=[True, KeyboardInterrupt])
        with interrupting, pytest.raises(KeyboardInterrupt):
            manifest.notice()
        assert list(publish(manifest)) == ["data", "data/0", "data/1", "data/2"]
