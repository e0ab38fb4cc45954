"""A client with an open share."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from mapreduce.system import next_command
from mapreduce.system.sharing import share_errors
from p2p.client.trash import runs
from p2p.client.user_files import disks, writing
from tests.p2p.extensions.shares.client.laptop import Laptop, open_trashes


@pytest.fixture(autouse=True)
def _without_exit_code_and_syncs(monkeypatch):
    monkeypatch.setattr(share_errors, "_unanswered", set())
    monkeypatch.setattr(writing, "sync", lambda _descriptor: None)
    monkeypatch.setattr("os.fsync", lambda _descriptor: None)


@pytest.fixture(autouse=True)
def _with_own_trash(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", f"{tmp_path}-state")
    monkeypatch.setattr(runs, "_runs", {})
    yield
    while open_trashes:
        open_trashes.pop().release()


@pytest.fixture
def as_command(monkeypatch):
    """Play a run of `rr x.py`, so that errors end with the next command."""
    monkeypatch.setattr("sys.orig_argv", ["python", "x.py"])
    next_command.remember(["rr"])
    yield
    next_command.remember(())


class Mounts:
    """Plays the system's mounts. An unplugged disk leaves an empty folder, and returns with other inodes."""

    def __init__(self, folder: Path) -> None:
        self.table = folder / "table"
        self._medium = folder / "medium"
        self.show()

    def show(self, *points: Path) -> None:
        escaped = [str(point).replace(" ", r"\040") for point in ("/", *points)]
        self.table.write_text("".join(f"1 1 8:1 / {point} rw - exfat /dev/sda rw\n" for point in escaped))

    def unplug(self, point: Path) -> None:
        point.rename(self._medium)
        point.mkdir()
        self.show()

    def plug(self, point: Path) -> None:
        point.rmdir()
        shutil.copytree(self._medium, point, symlinks=True)
        shutil.rmtree(self._medium)
        self.show(point)


@pytest.fixture
def mounts(tmp_path_factory, monkeypatch):
    played = Mounts(tmp_path_factory.mktemp("mounts"))
    monkeypatch.setattr(disks, "TABLE", str(played.table))
    return played


@pytest.fixture
def laptop(tmp_path):
    return Laptop(tmp_path)
