"""A run's private directory is removed, and if not by its owner then by the next run; nothing else is.

What a killed run leaves, and what a living one keeps, is shown with whole runs in `test_endings`.
"""

from __future__ import annotations

import fcntl
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from mapreduce.errors import UsageError
from mapreduce.system.work_directory import OWNER_TEXT, WorkDirectory
from tests.mapreduce.conftest import Place

LONG_AGO_S = 86_400.0


@pytest.fixture
def root(place: Place) -> Iterator[Path]:
    """The directory that all runs of this user share."""
    path = place.temp / f"ringreduce-{os.getuid()}"
    path.mkdir(mode=0o700)
    yield path
    if path.is_symlink():
        path.unlink()
    else:
        shutil.rmtree(path)


def make_old(path: Path) -> None:
    then = time.time() - LONG_AGO_S
    os.utime(path, (then, then), follow_symlinks=False)


def sweep(place: Place) -> None:
    """Do what each run does before it begins."""
    WorkDirectory(place.temp).remove()


def leftover(directory: Path, owner: bytes, mode: int) -> Path:
    """Make a directory as a run makes it, with a file and a directory in it."""
    (directory / "out" / "deep").mkdir(parents=True)
    directory.chmod(0o700)
    (directory / "main.map-00000.1.run").write_bytes(b"run")
    lock = directory / "owner"
    lock.write_bytes(owner)
    lock.chmod(mode)
    return directory


@pytest.mark.parametrize(
    ("owner", "mode"),
    [(OWNER_TEXT, 0o700), (OWNER_TEXT, 0o644), (b"", 0o755)],
    ids=["own", "modeless", "0.1"],
)
def test_what_a_killed_run_left_is_removed(place: Place, root: Path, owner: bytes, mode: int) -> None:
    left = leftover(root / "run-abcd_123", owner, mode)
    sweep(place)
    assert not left.exists()


@pytest.mark.parametrize(
    ("name", "owner", "mode"),
    [
        ("thesis", None, 0),
        ("thesis", b"", 0o644),
        ("thesis", OWNER_TEXT, 0o700),
        ("run-baseline", None, 0),
        ("run-baseline", b"", 0o644),
        ("run-baseline", b"Alice\n", 0o755),
        ("run-baseline", OWNER_TEXT + b"and more", 0o700),
    ],
)
def test_what_no_run_has_made_stays_however_old(
    place: Place, root: Path, name: str, owner: bytes | None, mode: int
) -> None:
    kept = leftover(root / name, owner or b"", mode)
    if owner is None:
        (kept / "owner").unlink()
    make_old(kept)
    before = sorted(kept.rglob("*"))
    sweep(place)
    assert sorted(kept.rglob("*")) == before


def test_nothing_is_removed_through_a_link(place: Place, root: Path) -> None:
    elsewhere = leftover(place.root / "run-abcd_123", OWNER_TEXT, 0o700)
    (root / "run-abcd_123").symlink_to(elsewhere)
    linked_owner = leftover(root / "run-abcd_124", b"", 0o700)
    (linked_owner / "owner").unlink()
    (linked_owner / "owner").symlink_to(elsewhere / "owner")
    ours = leftover(root / "run-abcd_125", OWNER_TEXT, 0o700)
    (ours / "link").symlink_to(elsewhere)
    sweep(place)
    assert not ours.exists()
    assert (linked_owner / "main.map-00000.1.run").exists()
    assert sorted(path.name for path in elsewhere.iterdir()) == ["main.map-00000.1.run", "out", "owner"]


def test_a_root_that_is_the_users_link_leads_to_a_disk_where_all_else_stays(place: Place, root: Path) -> None:
    scratch = place.root / "scratch"
    (scratch / "thesis").mkdir(parents=True)
    (scratch / "thesis" / "owner").touch()
    make_old(scratch / "thesis")
    left = leftover(scratch / "run-abcd_123", OWNER_TEXT, 0o700)
    root.rmdir()
    root.symlink_to(scratch)
    directory = WorkDirectory(place.temp)
    assert Path(directory.path).parent == scratch, "a link that changes later changes nothing for this run"
    directory.remove()
    assert (scratch / "thesis" / "owner").exists()
    assert not left.exists()


def test_a_link_of_another_user_is_refused(place: Place, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    scratch = place.root / "scratch"
    scratch.mkdir()
    root.rmdir()
    root.symlink_to(scratch)
    lstat = os.lstat

    def of_another(path: str) -> os.stat_result:
        status = lstat(path)
        others = [*status[:4], os.getuid() + 1, *status[5:]]
        return os.stat_result(others) if os.fspath(path) == str(root) else status

    monkeypatch.setattr(os, "lstat", of_another)
    with pytest.raises(UsageError, match=rf"{root} belongs to another user; choose another with --temp-dir"):
        WorkDirectory(place.temp)


def test_a_link_that_leads_nowhere_is_named(place: Place, root: Path) -> None:
    root.rmdir()
    root.symlink_to(place.root / "unmounted")
    with pytest.raises(UsageError, match=rf"{root} is a link to a directory that does not exist"):
        WorkDirectory(place.temp)
    assert not (place.root / "unmounted").exists()


@pytest.mark.parametrize(("age_s", "is_left"), [(60, True), (7200, False)])
def test_an_empty_directory_is_removed_when_nobody_can_be_making_it(
    place: Place, root: Path, age_s: float, is_left: bool
) -> None:
    empty = root / "run-abcd_123"
    empty.mkdir()
    then = time.time() - age_s
    os.utime(empty, (then, then))
    sweep(place)
    assert empty.exists() == is_left


def test_a_removal_that_is_cut_short_is_ended_by_the_next_run(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    directory = WorkDirectory(str(place.temp))
    for number in range(20):
        Path(directory.path, f"{number}.runs").touch()
    unlink = os.unlink

    def cut_short(path: str) -> None:
        unlink(path)
        raise KeyboardInterrupt

    with monkeypatch.context() as patched:
        patched.setattr(os, "unlink", cut_short)
        with pytest.raises(KeyboardInterrupt):
            directory.remove()
    assert "owner" in os.listdir(directory.path)
    assert len(os.listdir(directory.path)) == 20
    for lock in directory.locks:  # as the end of the process does
        os.close(lock)
    WorkDirectory(str(place.temp)).remove()  # the fixture sees that nothing is left


def test_a_cleaner_that_respects_locks_finds_the_directory_locked_while_its_run_lives(place: Place) -> None:
    def is_spared(path: str) -> bool:
        """Look at it as systemd-tmpfiles does."""
        directory = os.open(path, os.O_RDONLY)
        try:
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        finally:
            os.close(directory)
        return False

    with WorkDirectory(place.temp) as path:
        assert is_spared(path)
        assert not is_spared(str(place.temp))


def test_a_directory_that_is_swept_before_it_has_its_lock_file_is_made_again(tmp_path, monkeypatch):
    mkdtemp, made = tempfile.mkdtemp, []

    def swept_once(**options):
        made.append(mkdtemp(**options))
        if len(made) == 1:
            os.rmdir(made[0])
        return made[-1]

    monkeypatch.setattr(tempfile, "mkdtemp", swept_once)
    with WorkDirectory(tmp_path) as path:
        assert path == made[1]
