"""What is synced is on the disk, also where `fsync` is not enough."""

from __future__ import annotations

import errno
import fcntl
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace

import pytest

from mapreduce.system import durable

FULL = 51  # as macOS numbers it


class Drive:
    """Notes what it is asked for; `error` is what it answers to a full sync."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, error: int = 0) -> None:
        self.asked: list[str] = []
        self.error = error
        monkeypatch.setattr(durable, "FULL_SYNC", FULL)
        monkeypatch.setattr(fcntl, "fcntl", self.full_sync)
        monkeypatch.setattr(os, "fsync", lambda _descriptor: self.asked.append("fsync"))

    def full_sync(self, _descriptor: int, command: int) -> None:
        assert command == FULL
        self.asked.append("full")
        if self.error:
            raise OSError(self.error, os.strerror(self.error))


def test_a_drive_that_can_be_told_to_write_is_told_so(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    drive = Drive(monkeypatch)
    durable.sync_directory(tmp_path)
    assert drive.asked == ["full"]


def test_a_file_system_that_does_not_know_full_syncs_gets_a_plain_one(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    drive = Drive(monkeypatch, errno.ENOTSUP)
    durable.sync_directory(tmp_path)
    assert drive.asked == ["full", "fsync"]


def test_a_broken_disk_is_not_taken_for_one_without_full_syncs(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    drive = Drive(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        durable.sync_directory(tmp_path)
    assert drive.asked == ["full"]


def test_the_time_that_syncs_take_is_told_to_the_thread_that_waited(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    clock = iter((100.0, 100.75))
    monkeypatch.setattr(durable, "time", SimpleNamespace(monotonic=lambda: next(clock)))
    before_s = durable.waited_s()
    durable.sync_directory(tmp_path)
    assert durable.waited_s() - before_s == pytest.approx(0.75)
    with ThreadPoolExecutor(1) as other:
        assert other.submit(durable.waited_s).result() == 0.0
