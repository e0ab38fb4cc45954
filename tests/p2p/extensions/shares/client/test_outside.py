"""Outside the project, only what is named travels or changes."""

from __future__ import annotations

import os
from contextlib import closing
from pathlib import Path

import pytest

from mapreduce.errors import InputError
from mapreduce.system.next_command import advised_by
from mapreduce.system.sharing.paths import shared_paths
from p2p.extensions.shares.client.manifest import Manifest
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, Laptop, batch, deleted, file, folder
from tests.p2p.extensions.shares.client.test_manifest import publish


@pytest.fixture(autouse=True)
def _project(tmp_path, monkeypatch):
    for name in ("project/own", "data/a.csv", "data/b.env", "data2/c", "secret"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("mine")
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("XDG_CACHE_HOME", f"{tmp_path}-cache")


def name_of(path: str) -> str:
    return os.path.abspath(path).lstrip(os.sep)


def sent(share: object) -> dict[str, str]:
    with closing(Manifest(shared_paths(share), print)) as manifest:
        kinds = publish(manifest)
    return {os.path.relpath(os.sep + name): kind for name, kind in kinds.items() if kind != "FOLDER"}


@pytest.mark.parametrize(
    ("share", "files"),
    [
        ("../data", {"../data/a.csv", "../data/b.env"}),
        ("../data/*.csv", {"../data/a.csv"}),
        (["../*/c", "."], {"../data2/c", "own"}),
        ("../secret", {"../secret"}),
    ],
)
def test_only_what_is_named_is_sent(share: object, files: set[str]) -> None:
    assert set(sent(share)) == files


def test_the_projects_exclusions_hold_outside_it() -> None:
    Path("ringreduce.toml").write_text('exclude = ["*.env"]')
    assert set(sent("../data")) == {"../data/a.csv"}


def test_a_link_travels_only_once_its_target_is_named(tmp_path: Path) -> None:
    Path("../data/link").symlink_to(tmp_path / "secret")
    with pytest.raises(InputError, match=f"add --share {tmp_path}/secret") as refusal:
        sent("../data")
    assert advised_by(refusal.value).share == (f"{tmp_path}/secret",)
    assert sent(["../data", "../secret"])["../data/link"] == "LINK"


@pytest.mark.parametrize("share", ["../data", "../data/*.csv"])
def test_a_peer_changes_nothing_beside_the_named_paths(tmp_path: Path, share: str) -> None:
    laptop = Laptop(tmp_path / "project", shared_paths(share))
    changes = [*file(name_of("../secret"), "new", "mine"), *file(name_of("new"), "new")]
    changes += [deleted(name_of("../data2/c"), "mine"), folder(name_of("../made"))]
    laptop.harvest(A, batch(1), [*changes, *file(name_of("../data/new"), "new")])
    assert [path for path in tmp_path.rglob("*") if path.is_file() and path.read_text() != "mine"] == [
        tmp_path / "data/new"
    ]
    assert Path("../data2/c").exists()
    assert not Path("../made").exists()
    assert f"cannot store {tmp_path}/secret" in laptop.error


def test_a_peer_cannot_turn_the_folder_of_a_pattern_into_a_link_to_another(tmp_path: Path) -> None:
    laptop = Laptop(tmp_path / "project", shared_paths("../new/*"))
    laptop.harvest(A, batch(1), [q.LinkMade(os.fsencode(name_of("../new")), q.Origin(), q.Link(b"data2"))])
    assert not os.path.lexists("../new")
    assert "leads out" in laptop.error
