"""What a launched script's next life finds, whenever the previous one ends."""

from __future__ import annotations

import os
import random
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path
from typing import Any, BinaryIO, cast

import pytest
from msgspec import msgpack
from msgspec.structs import replace

from mapreduce.errors import EnvironmentFailed
from mapreduce.system.whole_files import entries_below
from p2p.client.file_reading import FileLost
from p2p.client.files import FileClient
from p2p.errors import NoPeerReached
from p2p.extensions.each_and_launch.client import snapshots
from p2p.extensions.each_and_launch.client.fetching import files_of, let_expire, pinned
from p2p.extensions.each_and_launch.client.saver import Tracker
from p2p.extensions.each_and_launch.client.snapshots import BaleReader, LaunchSnapshot, SnapshotWriter
from p2p.messages.entries import Entry
from tests.seeds import seeds

sees_open_files = pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells which files are open")


class Ring:
    """Files in memory. Blocks vanish with their last name, and a change that fails may have happened."""

    def __init__(self) -> None:
        self.names: dict[str, Entry] = {}
        self.contents: dict[str, bytes] = {}
        self.trackers: list[Tracker] = []
        self.chance = random.Random(0)
        self.failure_rate = 0.0

    def _may_fail(self) -> None:
        if self.chance.random() < self.failure_rate:
            raise NoPeerReached("no answer")

    def _name(self, entry: Entry) -> None:
        self._may_fail()
        is_repeat = entry.name in self.names and self.names[entry.name].file == entry.file
        if not is_repeat:
            self.names[entry.name] = entry
        self._may_fail()

    def put(self, source: BinaryIO, name: str, *, ttl_s: float | None, **_: Any) -> tuple[Entry, int]:
        now = time.time()
        file = f"{len(self.contents):040}"
        end_s = 0.0 if ttl_s is None else now + ttl_s
        entry = Entry(name=name, version=0, file=file, block_bytes=7, made_at_s=now, expires_at_s=end_s)
        source.seek(0)
        self.contents[file] = source.read()
        self._name(entry)
        return entry, 2

    def link(self, entry: Entry, name: str) -> None:
        self.block(entry, 0)
        self._name(replace(entry, name=name))

    def remove(self, name: str) -> None:
        self._may_fail()
        del self.names[name]

    def files(self, prefix: str) -> list[Entry]:
        named = [entry for entry in self.names.values() if entry.name.startswith(prefix)]
        return [entry for entry in named if not 0 < entry.expires_at_s <= time.time()]

    def file(self, name: str) -> Entry:
        return self.names[name]

    def read(self, name: str) -> bytes:
        return self.contents[self.names[name].file]

    def block(self, entry: Entry, number: int) -> bytes:
        if entry.file not in {named.file for named in self.files("")}:
            raise FileLost(entry.name)
        return self.contents[entry.file][number * entry.block_bytes :][: entry.block_bytes]


class Life:
    """Begins with the input `given`, and shares its whole directory."""

    def __init__(self, ring: Ring, top: Path, number: int, ttl_s: float | None = 7 * 86400) -> None:
        self.client = cast("FileClient", ring)
        self.root = top / f"life-{number}"
        self.staging = top / f"staging-{number}"
        self.root.mkdir()
        self.staging.mkdir()
        self.write(given="input")
        self.tracker = Tracker(self.root, ["."], self.staging, is_shared=True)
        ring.trackers.append(self.tracker)
        self.writer = SnapshotWriter(self.client, "job", number, replicas=2, ttl_s=ttl_s)
        found = self.writer.inherit()
        self.tracker.restore(found.files, BaleReader(self.client, found.bales))

    def write(self, **texts: str) -> None:
        for name, text in texts.items():
            (self.root / name).write_text(text)

    def save(self, **texts: str) -> None:
        self.write(**texts)
        self.tracker.look()
        files = (*self.tracker.whole_files(), *self.tracker.unfinished_files(is_frozen=False))
        self.writer.save(LaunchSnapshot(files=files, taken_at_s=time.time()), self.staging)

    def texts(self) -> dict[str, str]:
        return {name: (self.root / name).read_text() for name in entries_below(str(self.root))}

    def fetched(self, snapshot: LaunchSnapshot) -> dict[str, bytes]:
        return {name: b"".join(pieces) for name, pieces, _ in files_of(self.client, snapshot)}


@pytest.fixture
def ring(monkeypatch: pytest.MonkeyPatch) -> Iterator[Ring]:
    monkeypatch.setattr(snapshots, "SMALL_BYTES", 10)
    monkeypatch.setattr(snapshots, "BALE_BYTES", 20)
    ring = Ring()
    yield ring
    for tracker in ring.trackers:
        tracker.close()


def test_the_next_life_finds_files_times_links_folders_and_removals(ring: Ring, tmp_path: Path) -> None:
    first = Life(ring, tmp_path, 1)
    first.write(model="weights", empty="")
    os.utime(first.root / "model", (5, 5))
    (first.root / "given").unlink()
    (first.root / "folder").mkdir()
    (first.root / "latest").symlink_to(first.root / "model")
    first.save()
    second = Life(ring, tmp_path, 2)
    assert second.texts() == {"model": "weights", "latest": "weights", "empty": ""}
    assert (second.root / "model").stat().st_mtime == 5
    assert (second.root / "folder").is_dir()
    assert os.readlink(second.root / "latest") == "model"


@sees_open_files
def test_half_a_checkpoint_never_replaces_a_whole_one(ring: Ring, tmp_path: Path) -> None:
    first = Life(ring, tmp_path, 1)
    first.save(model="whole")
    with (first.root / "model").open("wb", buffering=0) as file:
        file.write(b"ha")
        first.save()
    assert first.fetched(first.writer.latest) == {"model": b"whole", "model.partial": b"ha"}
    assert Life(ring, tmp_path, 2).texts()["model"] == "whole"


@sees_open_files
def test_a_deleted_checkpoint_stays_until_the_next_is_whole_whatever_a_log_does(
    ring: Ring, tmp_path: Path
) -> None:
    life = Life(ring, tmp_path, 1)
    with (life.root / "log").open("w"):
        life.save(old="1")
        assert life.tracker.look()
        (life.root / "old").unlink()
        with (life.root / "new").open("w"):
            assert not life.tracker.look()
            life.save()
            life.save()
            assert "old" in life.fetched(life.writer.latest)
        life.save()
        assert "old" not in life.fetched(life.writer.latest)


@sees_open_files
def test_a_deleted_checkpoint_stays_if_the_next_is_deleted_before_it_was_saved(
    ring: Ring, tmp_path: Path
) -> None:
    life = Life(ring, tmp_path, 1)
    life.save(epoch1="whole")
    for epoch in (2, 3):
        (life.root / f"epoch{epoch - 1}").unlink()
        with (life.root / f"epoch{epoch}").open("w"):
            life.save()
    assert Life(ring, tmp_path, 2).texts() == {"given": "input", "epoch1": "whole"}


def test_an_input_whose_folder_was_moved_away_and_back_is_not_removed(ring: Ring, tmp_path: Path) -> None:
    (tmp_path / "best").mkdir()
    (tmp_path / "best/model").touch()
    tracker = Tracker(tmp_path, ["best"], tmp_path, is_shared=True)
    ring.trackers.append(tracker)
    (tmp_path / "best").rename(tmp_path / "backup")
    tracker.look()
    assert {file.kind for file in tracker.whole_files()} == {"removed"}
    (tmp_path / "backup").rename(tmp_path / "best")
    tracker.look()
    assert "removed" not in {file.kind for file in tracker.whole_files()}


def test_a_pattern_saves_only_what_it_takes(ring: Ring, tmp_path: Path) -> None:
    root = tmp_path / "root"
    (root / "runs").mkdir(parents=True)
    (root / "input").touch()
    tracker = Tracker(root, ["runs/*.pt"], tmp_path, is_shared=True)
    ring.trackers.append(tracker)
    (root / "input").unlink()
    for name in ("runs/1.pt", "runs/log", "2.pt"):
        (root / name).touch()
    tracker.look()
    assert [file.path for file in tracker.whole_files() if file.kind != "folder"] == [b"runs/1.pt"]


def test_a_life_does_not_begin_after_a_later_one(ring: Ring, tmp_path: Path) -> None:
    Life(ring, tmp_path, 10)
    with pytest.raises(EnvironmentFailed, match="started again"):
        Life(ring, tmp_path, 9)


def test_a_download_outlasts_the_next_save(ring: Ring, tmp_path: Path) -> None:
    life = Life(ring, tmp_path, 1)
    life.save(model="1")
    snapshot = life.writer.latest
    with pinned(life.client, "job", snapshot):
        life.save(model="2")
        assert life.fetched(snapshot) == {"model": b"1"}


def test_many_saves_of_small_files_use_few_names(ring: Ring, tmp_path: Path) -> None:
    life = Life(ring, tmp_path, 1)
    for epoch in range(30):
        life.save(**{f"score{epoch}": "x", "last": str(epoch)})
    assert len(ring.names) <= 6


def test_unchanged_files_do_not_expire(ring: Ring, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    life = Life(ring, tmp_path, 1)
    life.save(model="weights")
    for _ in range(30):
        tomorrow = time.time() + 86400
        monkeypatch.setattr(time, "time", lambda now=tomorrow: now)
        if life.writer.needs_renewal:
            life.save()
    assert Life(ring, tmp_path, 2).texts()["model"] == "weights"


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(6))
def test_a_life_gets_its_predecessors_last_save_despite_failures_and_superseded_lives(
    ring: Ring, tmp_path: Path, seed: int
) -> None:
    chance = ring.chance = random.Random(seed)
    lives = [Life(ring, tmp_path, 0)]
    allowed = [lives[0].texts()]
    ring.failure_rate = 0.06
    for step in range(1, 60):
        life = chance.choice(lives[-2:])
        life.write(**{chance.choice("abcd"): str(step) * chance.randrange(9)})
        if life is lives[-1]:
            allowed.append(life.texts())
        with suppress(NoPeerReached, FileLost):
            life.save()
            if life is lives[-1]:
                allowed = [life.texts()]
        if chance.random() < 0.15:
            for number in count(step * 1000):
                with suppress(NoPeerReached):
                    lives.append(Life(ring, tmp_path, number))
                    break
            assert lives[-1].texts() in allowed
            allowed = [lives[-1].texts()]


def test_a_stored_snapshot_calls_its_bales_packs() -> None:
    snapshot = LaunchSnapshot(files=(snapshots.Saved(path=b"a", kind="file", bale="ab"),))
    stored = msgpack.decode(msgpack.encode(snapshot))
    assert (stored["files"][0]["pack"], stored["packs"]) == ("ab", {})


def test_saved_files_expire_only_once_they_are_fetched(
    ring: Ring, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    Life(ring, tmp_path, 1, ttl_s=None).save(model="weights")
    now = time.time() + 365 * 86400
    monkeypatch.setattr(time, "time", lambda: now)
    second = Life(ring, tmp_path, 2, ttl_s=None)
    now += 365 * 86400
    assert second.fetched(second.writer.latest) == {"model": b"weights"}
    let_expire(second.client, "job")
    now += 7 * 86400
    assert second.fetched(second.writer.latest) == {"model": b"weights"}
    now += 2 * 86400
    assert not ring.files("")


def test_a_script_that_has_saved_nothing_leaves_nothing_for_good(ring: Ring, tmp_path: Path) -> None:
    Life(ring, tmp_path, 1, ttl_s=None).save()
    assert all(entry.expires_at_s for entry in ring.files(""))
