"""Deletions, renames and links come home, and what they displace is in the trash."""

from __future__ import annotations

import fcntl
import mmap
import os
import subprocess
import sys
from contextlib import closing

import pytest
from msgspec.structs import replace

from p2p.client.user_files import writing
from p2p.extensions.shares.client.manifest import Manifest
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import (
    A,
    B,
    Laptop,
    deleted,
    digest,
    edited,
    file,
    folder,
    task,
)


@pytest.mark.parametrize(("mode", "fails"), [(0o644, False), (0o600, True)])
def test_moving_a_file_fails_if_the_script_has_changed_its_mode_meanwhile(laptop, mode, fails):
    (laptop.out / "a").write_text("1")
    (laptop.out / "a").chmod(mode)
    laptop.harvest(A, task(0), [deleted("out/a", "1", base_mode=0o644), *file("out/b", "1")])
    assert ("cannot delete out/a" in laptop.error) == fails


def test_file_and_folder_take_each_others_place(laptop):
    (laptop.out / "x").write_text("1")
    laptop.harvest(A, task(0), [deleted("out/x", "1"), folder("out/x"), *file("out/x/y", "2")])
    laptop.harvest(A, task(1), [deleted("out/x/y", "2"), deleted("out/x", q.FOLDER), *file("out/x", "3")])
    assert (laptop.out / "x").read_text() == "3"
    assert (laptop.trashed(), laptop.error) == (["1", "2"], "")


def test_deletion_spares_what_the_peer_has_not_seen_and_fails(laptop):
    (laptop.out / "in").mkdir()
    (laptop.out / "in/a").write_text("edited")
    laptop.harvest(A, task(0), [deleted("out/in/a", "old"), deleted("out/in", q.FOLDER)])
    assert laptop.contents() == ["edited"]
    assert "cannot delete out/in/a" in laptop.error


def test_client_that_dies_within_a_rename_leaves_the_file_under_its_new_name_too(laptop, monkeypatch):
    def die(*_):
        raise SystemExit

    (laptop.out / "a").write_text("1")
    monkeypatch.setattr(writing, "unlink", die)
    with pytest.raises(SystemExit):
        laptop.harvest(A, task(0), [deleted("out/a", "1"), *file("out/b", "1")])
    assert sorted(os.listdir(laptop.out)) == ["a", "b"]


def test_replacing_a_link_spares_its_target(laptop):
    (laptop.out / "raw").write_text("original")
    (laptop.out / "train").symlink_to("raw")
    header = q.FileBegan(b"out/train", q.Origin(q.Link(b"raw").digest), 5, 0o644, 0)
    laptop.harvest(A, task(0), [header, q.FileData(b"small"), q.FileEnded(digest("small"))])
    assert (laptop.contents(), laptop.error) == (["original", "small"], "")


@pytest.mark.parametrize(("is_edit", "target"), [(True, "new"), (False, "old")])
def test_named_link_is_written_through_or_replaced_as_on_the_peer(tmp_path, is_edit, target):
    (tmp_path / "model").write_text("old")
    (tmp_path / "out").symlink_to("model")
    laptop = Laptop(tmp_path)
    laptop.harvest(A, task(0), file("out", "new", base="old", is_edit=is_edit))
    assert (laptop.out.read_text(), laptop.out.is_symlink()) == ("new", is_edit)
    assert (tmp_path / "model").read_text() == target


def test_removing_a_named_link_to_a_folder_spares_its_content_and_fails(tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "disk/a").write_text("1")
    (tmp_path / "out").symlink_to("disk")
    laptop = Laptop(tmp_path)
    laptop.harvest(A, task(0), [deleted("out/a", "1"), deleted("out", q.FOLDER)])
    assert (tmp_path / "disk/a").exists()
    assert "out was removed" in laptop.error


def test_link_into_the_working_folder_leads_into_the_project(laptop):
    laptop.harvest(A, task(0), [q.LinkMade(b"out/latest", q.Origin(), q.Link(b"out/7", is_rooted=True))])
    assert (laptop.out / "latest").readlink() == laptop.out / "7"


def test_edit_reaches_all_hard_links_but_not_the_trash(laptop, tmp_path):
    (laptop.out / "a").write_text("old")
    (tmp_path / "b").hardlink_to(laptop.out / "a")
    laptop.harvest(A, task(0), edited("out/a", "new", "old"))
    assert ((tmp_path / "b").read_text(), laptop.trashed()) == ("new", ["old"])


def test_a_hard_link_of_an_edited_file_can_be_moved_and_stays_one(laptop):
    (laptop.out / "a").write_text("old")
    (laptop.out / "b").hardlink_to(laptop.out / "a")
    header, *content = edited("out/b", "new", "old")
    linked = [replace(header, other_name=b"out/0"), *content]
    laptop.harvest(A, task(0), [deleted("out/a", "old"), *file("out/0", "new"), *linked])
    assert (laptop.contents(), laptop.error) == (["new", "new"], "")
    assert (laptop.out / "0").samefile(laptop.out / "b")


@pytest.mark.parametrize("change", ["none", "a peer's write", "the script's write", "the script's chmod"])
def test_a_hard_link_fails_if_its_file_has_changed_meanwhile(laptop, change):
    source = laptop.out / "a"
    source.write_text("new" if change == "the script's write" else "old")
    source.chmod(0o600 if change == "the script's chmod" else 0o750)
    if change == "a peer's write":
        laptop.harvest(B, task(1), file("out/a", "new", "old", is_edit=True))
    header, *content = file("out/b", "old")
    laptop.harvest(A, task(0), [replace(header, other_name=b"out/a"), *content])
    assert (laptop.out / "b").read_text() == "old"
    assert ("out/b is a hard link of out/a" in laptop.error) == bool(laptop.error) == (change != "none")


@pytest.mark.parametrize("is_sent", [False, True])
@pytest.mark.parametrize("change", ["replace", "delete", "a peer's replace", "write", "a peer's write"])
def test_a_hard_link_keeps_the_old_content_only_of_a_file_that_has_lost_its_name(laptop, change, is_sent):
    source = laptop.out / "a"
    source.write_text("old")
    source.chmod(0o750)
    destination = laptop.destination
    with closing(Manifest(destination.shared, print, on_file=destination.sent_files.note)) as manifest:
        send_round(manifest)
        if change.startswith("a peer's"):
            laptop.harvest(B, task(1), file("out/a", "new", "old", is_edit=change.endswith("write")))
        elif change == "replace":
            (laptop.out / "draft").write_text("new")
            (laptop.out / "draft").replace(source)
        elif change == "delete":
            source.unlink()
        else:
            source.write_text("new")
        if is_sent:
            send_round(manifest)
    header, *content = file("out/b", "old")
    laptop.harvest(A, task(0), [replace(header, other_name=b"out/a"), *content])
    assert (laptop.out / "b").read_text() == "old"
    assert bool(laptop.error) == change.endswith("write")


@pytest.mark.parametrize(("new_name", "mode"), [("b", 0o750), ("c", 0o600)])
def test_a_hard_link_fails_if_its_file_was_moved_to_its_name_or_would_miss_its_mode(laptop, new_name, mode):
    (laptop.out / "a").write_text("old")
    (laptop.out / "a").chmod(mode)
    destination = laptop.destination
    with closing(Manifest(destination.shared, print, on_file=destination.sent_files.note)) as manifest:
        send_round(manifest)
    (laptop.out / "a").rename(laptop.out / new_name)
    header, *content = file("out/b", "old")
    laptop.harvest(A, task(0), [replace(header, other_name=b"out/a"), *content])
    assert "out/b is a hard link of out/a" in laptop.error


def send_round(manifest: Manifest) -> None:
    manifest.notice()
    manifest.apply(manifest.plan(manifest.look()))


def test_a_write_through_one_name_does_not_bring_back_another_that_the_script_has_deleted(laptop):
    (laptop.out / "b").write_text("old")
    header, *content = file("out/b", "new", "old", is_edit=True)
    linked = [replace(header, other_name=b"out/a"), *content]
    laptop.harvest(A, task(0), [*file("out/a", "new", "old", is_edit=True), *linked])
    assert not (laptop.out / "a").exists()
    assert "cannot store out/a" in laptop.error


def test_a_new_mode_does_not_bring_back_a_folder_that_the_script_has_removed(laptop):
    origin = q.Origin(q.FOLDER, is_edit=True, base_mode=0o755)
    laptop.harvest(A, task(0), [q.FolderMade(b"out/work", origin, 0o700)])
    assert not (laptop.out / "work").exists()
    assert "out/work" in laptop.error


def test_edit_keeps_a_mode_that_another_peer_has_set(laptop):
    (laptop.out / "a").write_text("1")
    (laptop.out / "a").chmod(0o600)
    laptop.harvest(B, task(0), edited("out/a", "12", "1", base_mode=0o750))
    assert (laptop.out / "a").stat().st_mode & 0o777 == 0o600


def test_script_keeps_its_lock_on_a_file_that_a_harvest_compares(laptop):
    path = laptop.out / "guard"
    path.write_text("1")
    with path.open("r+") as guard:
        fcntl.lockf(guard, fcntl.LOCK_EX)
        laptop.harvest(A, task(0), file("out/guard", "1", base="1"))
        rival = "import fcntl, sys; fcntl.lockf(open(sys.argv[1], 'r+'), fcntl.LOCK_EX | fcntl.LOCK_NB)"
        assert subprocess.run(
            [sys.executable, "-Sc", rival, path], capture_output=True, check=False
        ).returncode


@pytest.mark.parametrize(("is_edit", "seen"), [(True, b"new"), (False, b"old")])
def test_script_that_holds_a_file_open_sees_an_edit_but_not_a_replacement(laptop, is_edit, seen):
    (laptop.out / "a").write_text("old")
    with (laptop.out / "a").open("rb") as held, mmap.mmap(held.fileno(), 0, prot=mmap.PROT_READ) as mapped:
        laptop.harvest(A, task(0), file("out/a", "new", base="old", is_edit=is_edit))
        assert (held.read(), mapped[:]) == (seen, seen)
    assert (laptop.contents(), laptop.trashed(), laptop.error) == (["new"], ["old"], "")


def test_a_touched_file_joins_its_new_hard_link(laptop):
    (laptop.out / "old").write_text("same")
    header, *content = edited("out/old", "same", "same")
    laptop.harvest(A, task(0), [*file("out/new", "same"), replace(header, other_name=b"out/new"), *content])
    assert (laptop.out / "new").samefile(laptop.out / "old")
