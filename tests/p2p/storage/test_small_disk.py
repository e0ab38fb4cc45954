"""A disk that was full takes copies again once it is empty, however small it is."""

from __future__ import annotations

import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest

from p2p.storage.disk import Disk


def test_a_disk_smaller_than_the_high_mark_recovers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = SimpleNamespace(total=330, free=0)
    monkeypatch.setattr(shutil, "disk_usage", lambda _path: usage)
    disk = Disk(str(tmp_path), low_free_bytes=256, high_free_bytes=512)
    assert disk.is_full()
    usage.free = 260
    assert disk.is_full()
    usage.free = 325
    assert not disk.is_full()
