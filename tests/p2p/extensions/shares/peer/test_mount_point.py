"""The folders that a peer makes only to mount on them."""

from __future__ import annotations

import os
from contextlib import ExitStack

from p2p.extensions.shares.peer.host_links import mount_point, remove_left_mount_point


def test_a_mount_point_goes_with_its_last_user(tmp_path):
    project = tmp_path / "work/project"
    with ExitStack() as second:
        with mount_point(str(project)):
            second.enter_context(mount_point(str(project)))
        assert project.is_dir()
    assert os.listdir(tmp_path) == []


def test_what_the_host_has_put_there_stays(tmp_path):
    with mount_point(str(tmp_path / "project")):
        (tmp_path / "project/notes").touch()
    assert os.listdir(tmp_path / "project") == ["notes"]


def test_an_empty_folder_without_a_marker_is_never_removed(tmp_path):
    with mount_point(str(tmp_path)):
        assert os.listdir(tmp_path) == []
    remove_left_mount_point(str(tmp_path))
    assert tmp_path.is_dir()


def test_cleaning_up_after_a_crash_leaves_a_folder_that_is_in_use(tmp_path):
    with mount_point(str(tmp_path / "project")):
        remove_left_mount_point(str(tmp_path / "project"))
        assert os.listdir(tmp_path) == ["project"]


def test_a_folder_that_has_replaced_ours_stays_for_its_own_user(tmp_path):
    project = tmp_path / "project"
    with ExitStack() as second:
        with mount_point(str(project)):
            project.rename(tmp_path / "moved")
            second.enter_context(mount_point(str(project)))
        assert project.is_dir()
