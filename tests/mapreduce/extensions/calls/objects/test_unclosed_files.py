"""A call is warned of a shared file that it writes under a lock and leaves open."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from mapreduce.extensions.calls.objects import handles
from mapreduce.extensions.calls.objects.handles import note_acquired, note_released
from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.system.sharing.working_folder import WorkingFolder

pytestmark = pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="it needs /proc")


@pytest.fixture
def warned(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[str]:
    folder = WorkingFolder(str(tmp_path), SharedPaths("/project", ("log",)), "", {})
    texts: list[str] = []
    monkeypatch.setattr(handles, "current_folder", lambda: folder)
    monkeypatch.setattr(handles, "warn", lambda text, **_: texts.append(text))
    (tmp_path / "log").touch()
    return texts


@pytest.mark.parametrize("mode", ["ab", "r+b"])
def test_a_file_that_is_only_flushed_is_named(tmp_path, warned, mode):
    with (tmp_path / "log").open(mode, buffering=0) as file:
        note_acquired(1)
        file.write(b"a\n")
        note_released(1)
    assert [text.partition(" under")[0] for text in warned] == ["a call has written log"]


def test_files_that_are_closed_or_not_shared_or_written_by_others_are_not(tmp_path, warned):
    with (tmp_path / "log").open("ab"), (tmp_path / "scratch").open("wb", buffering=0) as scratch:
        note_acquired(1)
        scratch.write(b"a\n")
        with (tmp_path / "log").open("ab") as other:
            other.write(b"a\n")
        note_released(1)
    assert not warned
