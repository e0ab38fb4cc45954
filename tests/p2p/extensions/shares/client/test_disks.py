"""Disks come and go while a pool is open."""

from __future__ import annotations

import os
import shutil
from contextlib import closing, nullcontext
from types import SimpleNamespace

import pytest

from mapreduce.errors import ShareFailed
from mapreduce.system.changes.contents import FileChanged
from mapreduce.system.sharing.events import FolderEvents
from mapreduce.system.sharing.paths import SharedPaths
from p2p.client.user_files import disks
from p2p.extensions.each_and_launch.client.detached.packing import side_file
from p2p.extensions.each_and_launch.client.detached.plan import Item, content_name
from p2p.extensions.shares.client.manifest import Manifest
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, Laptop, batch, deleted, file, folder, task
from tools.checks.shares.operations import Operation
from tools.checks.shares.played_ring import played_ring
from tools.checks.shares.programs import Submit


def report_mounts_at_each_poll(monkeypatch):
    poll = SimpleNamespace(register=lambda *_: None, poll=lambda _timeout: [True])
    monkeypatch.setattr(disks, "select", SimpleNamespace(poll=lambda: poll, POLLPRI=0))


@pytest.mark.parametrize("change", [file("out/sub/a", "new"), [folder("out/sub")], [deleted("out/a", "old")]])
@pytest.mark.parametrize("is_linked", [False, True])
def test_a_harvest_fails_and_writes_nothing_where_a_disk_has_gone(tmp_path, mounts, change, is_linked):
    point = tmp_path / ("my disk" if is_linked else "out")
    (point / "data").mkdir(parents=True)
    if is_linked:
        (tmp_path / "out").symlink_to(point / "data")
    mounts.show(point)
    laptop = Laptop(tmp_path)
    laptop.harvest(A, task(0), file("out/a", "old"))
    mounts.unplug(point)
    laptop.harvest(A, task(1), change)
    assert f"{point} is no longer mounted" in laptop.error
    assert os.listdir(point) == []


def test_a_disk_that_is_plugged_in_again_takes_results(tmp_path, mounts):
    mounts.show(tmp_path / "out")
    laptop = Laptop(tmp_path)
    laptop.harvest(A, task(0), file("out/a", "a"))
    mounts.unplug(laptop.out)
    mounts.plug(laptop.out)
    laptop.harvest(A, task(1), file("out/b", "b"))
    assert (laptop.error, laptop.contents()) == ("", ["a", "b"])


def test_a_disk_that_has_gone_is_still_missed_after_another_has_come(tmp_path, mounts):
    mounts.show(tmp_path / "out/first")
    laptop = Laptop(tmp_path)
    mounts.show(tmp_path / "out/second")
    laptop.destination.disks.add_mounted()
    laptop.harvest(A, task(0), file("out/first/a", "a"))
    assert "first is no longer mounted" in laptop.error
    assert laptop.contents() == []


def test_a_lost_deletion_is_not_taken_back_under_an_empty_mount_point(tmp_path, mounts):
    mounts.show(tmp_path / "out")
    laptop = Laptop(tmp_path)
    (laptop.out / "a").write_text("old")
    laptop.harvest(A, batch(1), [deleted("out/a", "old", authors=(q.Author(batch(1), 0),))])
    mounts.unplug(laptop.out)
    laptop.retry(1, 2)
    assert "no longer mounted" in laptop.error
    assert laptop.contents() == []


@pytest.mark.parametrize("is_busy", [False, True])
def test_only_an_idle_pool_goes_on_in_the_folder_that_an_unmount_has_uncovered(
    tmp_path, mounts, monkeypatch, is_busy
):
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path)
    report_mounts_at_each_poll(monkeypatch)
    point = tmp_path / "out" / "disk"
    point.mkdir(parents=True)
    mounts.show(point)
    ending = pytest.raises(ShareFailed, match="no longer mounted") if is_busy else nullcontext()
    with played_ring(0) as ring, ending, ring.pool() as submit:
        first = submit(Submit("first", ()))
        if not is_busy:
            first()
        mounts.unplug(point)
        submit(Submit("second", (Operation("write", "out/disk/a", text="a"),)))()
    assert os.listdir(point) == ([] if is_busy else ["a"])


def test_a_script_may_remove_its_shared_folder(laptop):
    shutil.rmtree(laptop.out)
    laptop.harvest(A, task(0), [folder("out"), *file("out/a", "a")])
    assert (laptop.error, laptop.contents()) == ("", ["a"])


def test_a_renamed_project_is_not_made_again(tmp_path):
    laptop = Laptop(tmp_path / "project")
    (tmp_path / "project").rename(tmp_path / "renamed")
    laptop.harvest(A, task(0), file("out/a", "a"))
    assert "project is gone" in laptop.error
    assert not (tmp_path / "project").exists()


def test_the_next_submit_sees_a_disk_that_was_mounted_without_an_event(tmp_path, mounts, monkeypatch):
    laptop = Laptop(tmp_path)
    report_mounts_at_each_poll(monkeypatch)
    monkeypatch.setattr(FolderEvents, "_note", lambda *_: None)
    shared = SharedPaths(str(tmp_path), ("out",))
    with closing(Manifest(shared, print, on_mount=laptop.destination.disks.add_mounted)) as manifest:
        manifest.notice()
        manifest.apply(manifest.plan(manifest.look()))
        (laptop.out / "photo").write_text("a")
        mounts.show(laptop.out)
        assert not manifest.is_quiet()
        assert manifest.notice()
        assert "out/photo" in manifest.look()
    mounts.unplug(laptop.out)
    with pytest.raises(OSError, match="no longer mounted"):
        laptop.destination.disks.check(laptop.out / "result")


def test_without_a_table_the_disks_above_the_shared_paths_are_known(tmp_path, monkeypatch):
    monkeypatch.setattr(disks, "TABLE", os.devnull)
    monkeypatch.setattr(os.path, "ismount", {"/", str(tmp_path)}.__contains__)
    assert list(disks.disks_of(SharedPaths(str(tmp_path / "project"), ("out",)))) == [str(tmp_path)]


def test_a_file_that_changes_while_a_detached_script_is_sent_has_its_own_name(tmp_path):
    (tmp_path / "log").touch()
    name = str(tmp_path / "log").lstrip("/")
    plan = SimpleNamespace(items=[Item(name, "file")], script="", write=lambda _folder: None)
    with pytest.raises(FileChanged, match=f"^/{name}: "), side_file(plan) as links:
        raise FileChanged(os.path.join(links, content_name(name)))
