"""What a life says of files that do not come home, or that hold paths of its peer."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from mapreduce.system.sharing.paths import SharedPaths, shared_paths
from p2p.extensions.each_and_launch.client.detached import life, packing
from p2p.extensions.each_and_launch.client.detached.plan import Item


@pytest.fixture
def seen(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SharedPaths:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    return packing.seen_by_script(shared_paths(["."]), ())


def project_in(top: Path, seen: SharedPaths) -> Path:
    project = top / seen.project_name
    project.mkdir(parents=True)
    return project


def test_a_file_that_is_taken_for_scratch_is_named(tmp_path: Path, seen: SharedPaths) -> None:
    top = tmp_path / "life"
    project = project_in(top, seen)
    (project.parent / ".cache").mkdir()
    for path in ("../.state.json", "../out.csv", "../.cache/font", "../.ringreduce-notes", ".own"):
        (project / path).write_text("1")

    [warning] = life.dropped_files(str(top), seen, lambda name: os.path.basename(name).startswith("."))

    assert warning.startswith(
        f"the script left {seen.shown(os.path.dirname(seen.project_name))}/.state.json on"
    )
    assert warning.count("--share") == 1


def test_only_written_files_that_spell_the_peers_path_are_named(
    tmp_path: Path, seen: SharedPaths, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(life, "_PIECE_BYTES", 7)
    top = tmp_path / "life"
    project = project_in(top, seen)
    for name, text in {"list": f"1,{project}/a\n", "sent": str(project), "other": "a", "empty": ""}.items():
        (project / name).write_text(text)
    sent = Item(f"{seen.project_name}/sent", "file", 0o644, (project / "sent").stat().st_mtime_ns)

    [warning] = life.files_with_own_path(str(top), seen, [sent], "it has no mount")

    assert "instead of yours into list, since it has no mount" in warning
