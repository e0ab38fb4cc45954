"""A disk goes at an awkward moment, or takes the whole project along."""

from __future__ import annotations

import os

import pytest

from p2p.extensions.shares.client import harvest_context
from p2p.extensions.shares.client.storing import ArrivingFiles, Storing
from tests.p2p.extensions.shares.client.laptop import A, Laptop, deleted, file, folder, task
from tests.p2p.extensions.shares.client.test_detached_changes import Run, write


@pytest.mark.parametrize("step", [(Storing, "_sync"), (Storing, "_make_folder"), (ArrivingFiles, "store")])
def test_a_harvest_stops_and_says_why_when_its_disk_goes_midway(tmp_path, mounts, monkeypatch, step):
    mounts.show(tmp_path / "out")
    laptop = Laptop(tmp_path)
    (laptop.out / "input").write_text("old")
    perform = getattr(*step)

    def perform_and_unplug(*args):
        result = perform(*args)
        monkeypatch.setattr(*step, perform)
        mounts.unplug(laptop.out)
        return result

    monkeypatch.setattr(*step, perform_and_unplug)
    changes = [folder("out/a"), folder("out/b"), *file("out/b/result", "new"), deleted("out/input", "old")]
    laptop.harvest(A, task(0), changes)
    assert os.listdir(laptop.out) == []
    assert f"{laptop.out} is no longer mounted" in laptop.error
    assert "two machines" not in laptop.error


def test_attach_asks_for_the_disk_that_holds_the_project(tmp_path, mounts, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    run = Run(tmp_path, {"a": "old"})
    point = run.home.parent
    mounts.show(point)
    run.start(".")
    write(run.life / "a", "script")
    os.chdir(tmp_path)
    mounts.unplug(point)
    assert (run.attach(), os.listdir(point)) == (1, [])
    assert f"the disk that was at {point} is not mounted; mount it" in capfd.readouterr().err
    mounts.plug(point)
    assert (run.attach(), (run.home / "a").read_text()) == (0, "script")


def test_a_file_that_goes_with_its_disk_does_not_count_as_deleted(tmp_path, mounts, monkeypatch):
    mounts.show(tmp_path / "out")
    laptop = Laptop(tmp_path)
    (laptop.out / "input").write_text("old")
    look_at = harvest_context.look_at

    def unplug_and_look(*args):
        mounts.unplug(laptop.out)
        return look_at(*args)

    monkeypatch.setattr(harvest_context, "look_at", unplug_and_look)
    laptop.harvest(A, task(0), [deleted("out/input", "old")])
    assert f"{laptop.out} is no longer mounted" in laptop.error
