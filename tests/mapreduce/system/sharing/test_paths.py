"""The option `share` in all its forms."""

import os
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from mapreduce.engines.engine import Ring
from mapreduce.errors import UsageError
from mapreduce.interfaces.sessions.session import session
from mapreduce.system.sharing.paths import SharedPaths, shared_paths


class FakeRing(Ring):
    def as_engine(self) -> Any:
        return SimpleNamespace(is_local=False, share_opener=lambda *_: print)


RING = FakeRing()


@pytest.fixture(autouse=True)
def _in_project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "photos").mkdir()
    monkeypatch.chdir(tmp_path)


def test_paths_are_normalised_and_need_not_exist(tmp_path: Path) -> None:
    shared = shared_paths(["./small/", tmp_path / "photos", "photos/2024/a.jpg"])
    assert shared == SharedPaths(str(tmp_path), ("photos", "small"))
    assert shared.covers("small/a.jpg")
    assert not shared.covers("smaller")


@pytest.mark.parametrize(
    ("given", "reason"),
    [
        ("/", "whole machine"),
        ("/*.jpg", "whole machine"),
        ("/etc/ssh", "the system's"),
        ("/usr/share/../lib", "the system's"),
        ("/tmp", "the system's"),
        ("/home/*/data", "the system's"),
        ("*.jpg,*.png", "as a list"),
        ("photos,small", "as a list"),
        ("s3://bucket", "expected paths"),
        (True, "expected paths"),
        ([""], "expected paths"),
    ],
)
def test_what_is_no_path_of_the_user_is_refused(given, reason: str) -> None:
    with pytest.raises(UsageError, match=reason):
        session(share=given)


def test_the_argument_overrides_the_variable_and_that_the_file(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("ringreduce.toml").write_text('share = ["a"]')
    assert session(RING).shared == shared_paths("a")
    monkeypatch.setenv("RINGREDUCE_SHARE", "b, c")
    assert session(RING).shared == shared_paths(["b", "c"])
    assert session(RING, share="d").shared == shared_paths("d")
    assert session(RING, share=[]).sibling().shared is None
    monkeypatch.setenv("RINGREDUCE_SHARE", "")
    assert session(RING).shared is None


def test_a_local_session_shares_nothing_but_passes_its_paths_on() -> None:
    local = session("local", share="photos")
    assert local.shared is None
    assert local.sibling(RING).shared == shared_paths("photos")


def test_other_engines_refuse_it() -> None:
    with pytest.raises(UsageError, match="works on a ring"):
        session("ray", share="photos")


def test_paths_outside_the_project_are_shown_as_absolute_ones(tmp_path: Path) -> None:
    os.chdir("photos")
    shared = shared_paths(["*.jpg", "out", "../data", f"{tmp_path}/sets/*.csv", "../data/part"])
    assert set(shared.given) == {"*.jpg", "out", f"{tmp_path}/data", f"{tmp_path}/sets/*.csv"}
    assert shared.project == str(tmp_path / "photos")
    assert shared.same_path
    assert shared_paths(shared.given) == shared


@pytest.mark.parametrize(
    ("path", "is_sent", "falls_back"),
    [
        ("data/.hidden", True, True),
        ("database", False, False),
        ("sets/a.csv", True, True),
        ("sets/a.txt", False, True),
        ("photos/a.csv", False, False),
        ("a.csv", False, False),
    ],
)
def test_nothing_outside_is_shared_unless_it_is_named(
    tmp_path: Path, path: str, is_sent: bool, falls_back: bool
) -> None:
    os.chdir("photos")
    shared = shared_paths(["../data", "../sets/*.csv"])
    name = os.path.relpath(tmp_path / path, shared.root)
    assert (shared.covers(name), shared.copies_back(name)) == (is_sent, falls_back)


@pytest.mark.parametrize("given", ["..", "~"])
def test_a_folder_that_holds_the_project_or_the_home_keeps_its_hidden_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, given: str
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path / "ann"))
    os.chdir("photos")
    shared = shared_paths(given)
    names = (os.path.relpath(tmp_path / "ann" / path, shared.root) for path in ("notes", ".ssh/key"))
    assert list(map(shared.covers, names)) == [True, False]


def test_wildcards_in_the_projects_own_path_match_nothing_else(tmp_path: Path) -> None:
    (tmp_path / ".a*").mkdir()
    os.chdir(".a*")
    shared = shared_paths([".", "../data"])
    names = (os.path.relpath(tmp_path / path, shared.root) for path in (".a*/file", ".ab/file"))
    assert list(map(shared.covers, names)) == [True, False]


def test_a_link_does_not_get_a_system_folder_past_the_refusal(tmp_path: Path) -> None:
    (tmp_path / "programs").symlink_to("/usr")
    os.chdir("photos")
    with pytest.raises(UsageError, match="is in /usr"):
        shared_paths("../programs")


def test_a_path_through_a_link_is_shared_once_and_has_both_names(tmp_path: Path) -> None:
    (tmp_path / "data").symlink_to("disk")
    os.chdir("photos")
    shared = shared_paths(["../data/songs", "../disk/songs"])
    assert shared.given == (f"{tmp_path}/disk/songs",)
    name = shared.name_of(f"{tmp_path}/data/songs/a")
    assert name is not None
    assert shared.shown(shared.without_alias(name)) == f"{tmp_path}/disk/songs/a"
