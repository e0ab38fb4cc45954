"""A worker's folder at the client's own path, and what happens where it cannot lie there."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from mapreduce.errors import ShareFailed
from mapreduce.system.sharing.paths import SharedPaths, shared_paths
from mapreduce.system.sharing.same_path import FolderView, mounted_view
from mapreduce.system.sharing.working_folder import WorkingFolder

WORKER = """
import os, subprocess, sys
from mapreduce.system.sharing import mounting
from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.system.sharing.same_path import mounted_view

data, root, forbidden = sys.argv[1:]
def call(function, *arguments, allowed=mounting._call):
    if function == forbidden:
        raise PermissionError(function)
    allowed(function, *arguments)
mounting._call = call
before = os.readlink("/proc/self/ns/mnt")
view = mounted_view(f"{data}/share/files", SharedPaths(root, (), patterns=(".",), same_path=True), data)
if view.obstacle:
    print("unchanged" if os.readlink("/proc/self/ns/mnt") == before else "stuck", end="")
else:
    subprocess.run(["cat", f"{root}/input", f"{data}/own"])
    subprocess.run(["rm", "-f", f"{root}/.programs/tool", f"{data}/own"])
"""


@pytest.fixture
def data(tmp_path: Path) -> Path:
    (tmp_path / ".peer/share/files").mkdir(parents=True)
    (tmp_path / ".peer/share/files/input").write_text("shared ")
    (tmp_path / ".peer/own").write_text("own")
    return tmp_path / ".peer"


def skip_without_mounts() -> None:
    command = "unshare -m true" if os.geteuid() == 0 else "unshare -Urm true"
    if subprocess.getstatusoutput(command)[0]:
        pytest.skip("this host forbids mounts")


def seen_by_worker(data: Path, root: Path, forbidden: str = "") -> str:
    if sys.platform != "linux":
        pytest.skip("needs namespaces")
    return subprocess.check_output([sys.executable, "-c", WORKER, data, root, forbidden], text=True)


def test_only_the_whole_project_has_the_same_path_by_default() -> None:
    assert [shared_paths(given).same_path for given in (".", "*.csv", "in")] == [True, False, False]


@pytest.mark.parametrize("root", [".", "missing/project", "/Users-of-a-test/ann/project"])
def test_a_subprocess_finds_the_project_and_the_peers_data(data: Path, tmp_path: Path, root: str) -> None:
    skip_without_mounts()
    assert seen_by_worker(data, tmp_path / root) == "shared own"
    assert not (tmp_path / root / "input").exists()


@pytest.mark.parametrize("forbidden", ["unshare", "mount"])
def test_a_refusal_leaves_the_worker_as_it_was(data: Path, tmp_path: Path, forbidden: str) -> None:
    assert seen_by_worker(data, tmp_path, forbidden) == "unchanged"


def test_shared_files_never_hide_the_peers_data(data: Path, tmp_path: Path) -> None:
    shared = SharedPaths(str(tmp_path), (".peer",), same_path=True)
    assert "needs its own" in mounted_view(str(data / "share/files"), shared, str(data)).obstacle


def test_without_the_mount_a_path_as_text_is_refused_both_ways(data: Path) -> None:
    path = str(data / "share/files")
    shared = SharedPaths("/ann", ("in",), same_path=True)
    folder = WorkingFolder(path, shared, "", {}, FolderView(path, obstacle="it forbids the mount"))
    folder.check_arguments(["in/a", Path("/ann/in/a"), "/anna/in"])
    with pytest.raises(ShareFailed, match="pass a relative path"):
        folder.check_arguments([[({"file": "/ann/in/a"},)]])
    with pytest.raises(ShareFailed, match="return a relative path"):
        folder.check_result([f"{path}/in/a"])


def test_without_the_mount_a_read_only_path_as_text_is_refused(data: Path) -> None:
    path = str(data / "share/files")
    shared = SharedPaths("/ann", (), same_path=True, readonly=("in",))
    folder = WorkingFolder(path, shared, "", {}, FolderView(path, obstacle="it forbids the mount"))
    folder.check_arguments(["in/a", Path("/ann/in/a"), "/ann/other"])
    with pytest.raises(ShareFailed, match="pass a relative path"):
        folder.check_arguments(["/ann/in/a"])


def test_a_call_cannot_delete_the_hosts_programs_in_the_project(
    data: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    skip_without_mounts()
    (tmp_path / ".programs").mkdir()
    (tmp_path / ".programs/tool").touch()
    monkeypatch.setenv("PATH", str(tmp_path / ".programs"), prepend=os.pathsep)
    assert seen_by_worker(data, tmp_path) == "shared own"
    assert (tmp_path / ".programs/tool").exists()
    assert not (data / "own").exists()  # the worker must write there


def test_the_peers_data_never_shows_as_an_ordinary_folder_of_the_project(data: Path, tmp_path: Path) -> None:
    assert seen_by_worker(data.rename(tmp_path / "ring"), tmp_path) == "unchanged"


WIDE_WORKER = """
import os, subprocess, sys
from dataclasses import replace
from mapreduce.system.sharing.paths import SharedPaths
from mapreduce.system.sharing.same_path import mounted_view

data, top = sys.argv[1:]
shared = SharedPaths(f"{top}/project", (), same_path=True).widened()
shared = replace(shared, paths=(f"{top}/in"[1:], f"{top}/out"[1:], "data-of-a-test"))
assert not mounted_view(f"{data}/share/files", shared, data).obstacle
subprocess.run(["cat", f"{top}/in/a", f"{top}/hosts"])
os.rename(f"{top}/in", f"{top}/out")
os.rename(f"{top}/out", "/data-of-a-test")
"""


@pytest.mark.slow
def test_places_lie_on_one_mount_beside_the_hosts_own_files(data: Path, tmp_path: Path) -> None:
    skip_without_mounts()
    for file, text in ((data / f"share/files/{tmp_path}/in/a", "shared "), (tmp_path / "in/a", "hidden ")):
        file.parent.mkdir(parents=True)
        file.write_text(text)
    (tmp_path / "hosts").write_text("own")
    assert subprocess.check_output([sys.executable, "-c", WIDE_WORKER, data, tmp_path]) == b"shared own"
    assert (data / "share/files/data-of-a-test/a").exists()
    assert (tmp_path / "in/a").exists()
    assert not (tmp_path / "out").exists()
