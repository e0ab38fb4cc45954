"""What becomes of the folder of a peer that was started without `--data`."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from p2p.blocks import BLOB_MARK
from p2p.storage import unnamed
from p2p.storage.directory import DataDirectory
from p2p.storage.unnamed import adopt, mark_disposable, review_earlier, unmark, unnamed_folder

PORT = 7700
COMMAND = "ringreduce peer --listen 127.0.0.1:7700"


@pytest.fixture(autouse=True)
def homes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr(unnamed, "LASTING_TMP", str(tmp_path))


def store_in(directory: Path, name: str = "segments/" + "a" * 40) -> None:
    (directory / name).mkdir(parents=True)


def left_by_crash(*stored: str) -> Path:
    with unnamed_folder(PORT, COMMAND) as folder:
        for name in stored:
            store_in(folder, name)
        return shutil.copytree(folder, folder.with_name(folder.name + "x"))


def test_a_folder_with_data_outlasts_its_peer_which_says_how_to_use_or_remove_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with unnamed_folder(PORT, COMMAND) as folder:
        store_in(folder)
    assert folder.is_dir()
    assert folder.is_relative_to(tmp_path / "state")
    said = capsys.readouterr().err
    assert f"{COMMAND} --data {folder}\n" in said
    assert f"rm -r {folder}\n" in said


def test_a_folder_without_a_last_copy_goes_silently(capsys: pytest.CaptureFixture[str]) -> None:
    with unnamed_folder(PORT, COMMAND) as folder:
        store_in(folder)
        mark_disposable(folder)
    assert not folder.exists()
    assert not capsys.readouterr().err


def test_a_mark_does_not_cover_the_data_of_a_later_start() -> None:
    with unnamed_folder(PORT, COMMAND) as folder:
        mark_disposable(folder)
        unmark(folder)
        store_in(folder)
    assert folder.is_dir()


@pytest.mark.parametrize("stored", ["segments/" + "1" * 32, "names/a.name", "spools/a"])
def test_after_a_crash_the_next_peer_on_the_port_begins_empty_and_tells_of_the_folder(
    stored: str, capsys: pytest.CaptureFixture[str]
) -> None:
    left = left_by_crash(stored)
    capsys.readouterr()
    review_earlier(PORT + 1)
    assert not capsys.readouterr().err
    with unnamed_folder(PORT, COMMAND) as folder:
        assert not (folder / stored).exists()
    assert f"--data {left}\n" in capsys.readouterr().err
    assert (left / stored).exists()


def test_after_a_crash_the_next_peer_removes_a_folder_that_has_only_uploads() -> None:
    left = left_by_crash(f"segments/{BLOB_MARK}0", "names/voters.json")
    review_earlier(PORT + 1)
    assert not left.exists()


def test_no_folder_is_removed_while_it_is_in_use() -> None:
    left = left_by_crash()
    with DataDirectory(left), unnamed_folder(PORT, COMMAND) as folder:
        review_earlier(PORT)
        assert folder.is_dir()
    assert left.is_dir()


def test_a_folder_that_its_user_has_named_is_left_alone() -> None:
    left = left_by_crash()
    adopt(left)
    review_earlier(PORT)
    assert left.is_dir()


def test_all_peers_of_a_swarm_stay_if_one_may_hold_a_last_copy() -> None:
    with unnamed_folder(PORT, COMMAND) as folder:
        for name in ("peer-0", "peer-1"):
            store_in(folder / name)
        mark_disposable(folder / "peer-0")
    assert (folder / "peer-0" / "segments").is_dir()


def test_a_user_without_a_writable_home_gets_a_folder_elsewhere(tmp_path: Path) -> None:
    (tmp_path / "state").touch()
    with unnamed_folder(PORT, COMMAND) as folder:
        assert folder.parent == tmp_path
