"""A generation holds what has changed on this machine, and no more."""

from __future__ import annotations

import os
import sys
from contextlib import closing
from pathlib import Path

import pytest

from mapreduce.errors import InputError
from mapreduce.system.sharing.paths import shared_paths
from p2p.client.user_files.named_paths import AnchoredPath
from p2p.client.user_files.writing import StagedFile
from p2p.extensions.shares.client.manifest import Manifest
from p2p.messages.shares import Link

NO_PID = 999_999_999


def publish(manifest: Manifest) -> dict[str, str]:
    manifest.notice()
    delta = manifest.plan(manifest.look())
    manifest.apply(delta)
    return {path: entry.kind.name for path, entry in delta.entries.items()}


@pytest.fixture
def manifest(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setenv("RINGREDUCE_EXCLUDE", "*.env")
    Path("data/raw").mkdir(parents=True)
    for name in ("data/raw/a", "data/raw/secret.env", "data/private"):
        Path(name).write_text("abc")
    with closing(Manifest(shared_paths(["data/raw", "out"]), print)) as manifest:
        assert publish(manifest) == {"data": "FOLDER", "data/raw": "FOLDER", "data/raw/a": "FILE"}
        yield manifest


def test_unchanged_files_are_not_sent_again(manifest):
    assert publish(manifest) == {}


@pytest.mark.skipif(sys.platform != "linux", reason="needs inotify")
def test_a_folder_is_quiet_only_until_a_file_changes(manifest):
    publish(manifest)
    assert manifest.is_quiet()
    Path("data/raw/a").write_text("xyz")
    assert not manifest.is_quiet()
    assert publish(manifest) == {"data/raw/a": "FILE"}


def test_interrupted_round_forgets_no_change(manifest):
    Path("data/raw/a").rename("out")
    manifest.notice()
    manifest.look()
    assert publish(manifest) == {"data/raw/a": "ABSENT", "out": "FILE"}


def test_files_of_a_lost_blob_and_paths_that_a_peer_changed_are_repeated(manifest):
    Path("data/raw/a").write_bytes(bytes(20_000))
    publish(manifest)
    manifest.repeat({"out/refused": 1}, {manifest.entries["data/raw/a"].blob})
    assert publish(manifest) == {"data/raw/a": "FILE", "out/refused": "ABSENT"}


def test_peer_needs_no_room_for_what_it_wrote(manifest):
    Path("data/raw/a").write_text("abcde")
    Path("out").write_text("x" * 100)
    manifest.notice()
    found = manifest.look()
    assert manifest.growth_bytes(found, without=()) == 102
    assert manifest.growth_bytes(found, without={"out"}) == 2


def test_arriving_files_stay_here_and_those_of_a_killed_client_are_removed(manifest):
    staged = StagedFile(AnchoredPath(os.path.abspath("data/raw"), (), "b"))
    staged.open()
    leftover = Path("data/raw", staged.location.name.replace(f"-{os.getpid()}-", f"-{NO_PID}-"))
    leftover.touch()
    assert publish(manifest) == {}
    assert os.path.exists(staged.location)
    assert not leftover.exists()
    staged.discard()


@pytest.mark.parametrize("target", ["../private", "../keys"])
def test_link_out_of_the_named_paths_is_refused_until_it_is_gone(manifest, target):
    Path("data/keys").mkdir()
    link = Path("data/raw/link")
    link.symlink_to(target)
    with pytest.raises(InputError, match="data/raw/link leads out of the shared paths"):
        publish(manifest)
    link.unlink()
    assert publish(manifest) == {}


def test_link_within_the_named_paths_travels_unless_its_target_is_excluded(manifest):
    Path("data/raw/latest").symlink_to("a")
    Path("data/raw/settings").symlink_to("secret.env")
    assert publish(manifest) == {"data/raw/latest": "LINK"}


def test_link_through_an_unshared_path_gets_its_shared_target(manifest):
    Path("alias").symlink_to("data/raw")
    Path("data/raw/latest").symlink_to("../../alias/a")
    publish(manifest)
    assert manifest.entries["data/raw/latest"].link == Link(b"data/raw/a", is_rooted=True)


def test_folder_that_a_link_replaces_loses_its_files(manifest):
    Path("data/raw/old").mkdir()
    Path("data/raw/old/a").touch()
    publish(manifest)
    Path("data/raw/old").rename("data/raw/new")
    Path("data/raw/old").symlink_to("new")
    assert publish(manifest).items() >= {"data/raw/old": "LINK", "data/raw/old/a": "ABSENT"}.items()


def test_file_that_came_from_a_peer_is_supplied_by_that_peer(manifest):
    for name in ("theirs", "mine"):
        Path("data/raw", name).write_text(name * 10_000)
    manifest.repeat({"data/raw/theirs": 7})
    manifest.notice()
    delta = manifest.plan(manifest.look())
    assert [(blob.site, blob.entries) for blob in delta.peers_blobs] == [
        (7, (delta.entries["data/raw/theirs"],))
    ]
    assert [blob.files for blob in delta.blobs] == [[os.path.abspath("data/raw/mine")]]


def test_snapshot_of_a_model_travels_with_its_blobs(manifest):
    Path("model/snapshots/v1").mkdir(parents=True)
    Path("model/blobs").mkdir()
    Path("model/blobs/12ab").write_text("weights")
    Path("model/snapshots/v1/weights").symlink_to("../../blobs/12ab")
    Path("out").symlink_to("model/snapshots/v1")
    assert publish(manifest) == {"out": "FOLDER", "out/weights": "FILE"}
