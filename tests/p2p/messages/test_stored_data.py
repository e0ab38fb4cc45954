"""Today's peers start on what peers of each earlier release have stored, and find all of it."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest
from click.testing import CliRunner

from membership.features import RELEASE
from p2p.cli import cli
from p2p.client.shares import disks as mounts
from tools.release.compat import sample_trash
from tools.release.compat.opening import environment, missing, unpack

ROOT = Path(__file__).parents[3]
RELEASES = sorted(path.parent for path in (ROOT / "tests" / "stored").glob("*/samples.json"))
OLDEST_AND_NEWEST = RELEASES[0], RELEASES[-1]
WITH_DISKS = [path for path in RELEASES if tuple(map(int, path.name.split("."))) >= (0, 8)]


def test_the_latest_release_has_samples() -> None:
    assert RELEASE in [path.name for path in RELEASES]


@pytest.mark.parametrize(
    "release", [one for one in RELEASES if (one / sample_trash.ARCHIVE).exists()], ids=lambda path: path.name
)
def test_the_trash_of_a_release_is_restored(
    release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sample_trash.unpack(release, tmp_path)
    project = tmp_path / "project"
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(project)
    monkeypatch.setattr(mounts, "TABLE", sample_trash.table_of_mounts(tmp_path))
    on_disk = sample_trash.ON_DISK if (project / sample_trash.DISK).exists() else {}
    restored = CliRunner().invoke(cli, ["trash", "restore"])
    assert restored.exit_code == 0
    assert "newer work" not in restored.output
    found = {
        str(path.relative_to(project)): path.read_text() for path in project.rglob("*") if path.is_file()
    }
    assert found == sample_trash.ORIGINALS | on_disk
    assert (project / "notes/link").is_symlink()
    assert (project / "notes").stat().st_mode & 0o777 == sample_trash.FOLDER_MODE


@pytest.mark.parametrize("release", WITH_DISKS, ids=lambda path: path.name)
def test_the_trash_of_a_release_waits_for_its_disk(
    release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sample_trash.unpack(release, tmp_path)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path / "project")
    (name,) = sample_trash.ON_DISK
    Path(name).unlink()
    restored = CliRunner().invoke(cli, ["trash", "restore"])
    assert restored.exit_code == 1
    assert "is not mounted" in restored.output
    assert not Path(name).exists()


@pytest.mark.slow
@pytest.mark.skipif(sys.version_info[:2] != (3, 11), reason="stored jobs need the Python that packed them")
@pytest.mark.parametrize(
    "release",
    [pytest.param(path, marks=pytest.mark.gate if path in OLDEST_AND_NEWEST else ()) for path in RELEASES],
    ids=lambda path: path.name,
)
def test_everything_that_a_release_stored_is_there(
    release: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unpack(release, tmp_path)
    disks = [path.read_text() for path in sorted(tmp_path.glob("peer-*/*/disk"))]
    for name, value in environment(tmp_path, ROOT).items():
        monkeypatch.setenv(name, value)
    assert missing(tmp_path) == []
    assert len(disks) == 3
    assert [path.read_text() for path in sorted(tmp_path.glob("peer-*/acceptor/disk"))] == disks
