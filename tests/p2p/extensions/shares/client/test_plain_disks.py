"""Any disk that Python can write to takes results, though it has no owners, modes or links."""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest
from click.testing import CliRunner

from p2p.cli import cli
from p2p.client.trash import stores
from p2p.extensions.shares.client.storing import Deletions
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, batch, deleted, digest, edited, file, folder, task


@pytest.fixture(params=[errno.EPERM, errno.ENOTSUP])
def refuse(request, monkeypatch):
    def refusal(*_args, **_options):
        raise OSError(request.param, os.strerror(request.param))

    def refuse(*names):
        for name in names:
            monkeypatch.setattr(os, name, refusal)

    return refuse


def test_files_come_home_and_are_taken_back_where_only_root_sets_modes_times_and_links(laptop, refuse):
    for name in ("edited", "deleted", "moved"):
        (laptop.out / name).write_text(name)
    refuse("chmod", "fchmod", "utime", "link")
    move = q.FileMoved(q.FileBegan(b"out/new/name", q.Origin(), 5, 0o644, 1), b"out/moved", digest("moved"))
    changes = [deleted("out/deleted", "deleted"), deleted("out/moved", "moved"), folder("out/new"), move]
    laptop.harvest(A, task(0), [*changes, *file("out/new/file", "new"), *edited("out/edited", "1", "edited")])
    laptop.harvest(A, batch(1), edited("out/edited", "lost", "1", authors=(q.Author(batch(1), 0),)))
    laptop.retry(lost=1, retry=2)
    assert (laptop.contents(), laptop.error) == (["1", "moved", "new"], "")
    assert {"deleted", "edited"} <= set(laptop.trashed())


def test_a_moved_file_keeps_its_time_there_and_back_where_a_copy_can_have_none(laptop, refuse, monkeypatch):
    old, new = laptop.out / "old", laptop.out / "new"
    old.write_text("photo")
    os.utime(old, (5, 5))
    refuse("chmod", "fchmod", "utime", "link")
    move = q.FileMoved(q.FileBegan(b"out/new", q.Origin(), 5, 0o644, 1), b"out/old", digest("photo"))
    laptop.harvest(A, task(0), [deleted("out/old", "photo"), move])
    assert (laptop.error, os.listdir(laptop.out), new.stat().st_mtime) == ("", ["new"], 5)
    monkeypatch.chdir(laptop.out.parent)
    assert CliRunner().invoke(cli, ["trash", "restore"]).exit_code == 0
    assert (os.listdir(laptop.out), old.stat().st_mtime) == (["old"], 5)


def test_a_moved_file_gets_back_the_time_and_mode_that_were_changed_since(laptop, refuse, monkeypatch):
    old, new = laptop.out / "old", laptop.out / "new"
    old.write_text("photo")
    old.chmod(0o600)
    os.utime(old, (5, 5))
    refuse("link")
    move = q.FileMoved(q.FileBegan(b"out/new", q.Origin(), 5, 0o600, 1), b"out/old", digest("photo"))
    laptop.harvest(A, task(0), [deleted("out/old", "photo"), move])
    new.chmod(0o666)
    os.utime(new, (9, 9))
    monkeypatch.chdir(laptop.out.parent)
    assert CliRunner().invoke(cli, ["trash", "restore"]).exit_code == 0
    assert (os.listdir(laptop.out), old.stat().st_mtime, old.stat().st_mode & 0o777) == (["old"], 5, 0o600)


def test_a_moved_file_does_not_replace_an_edit_of_its_copy(laptop, refuse, monkeypatch):
    (laptop.out / "old").write_text("photo")
    os.utime(laptop.out / "old", (5, 5))
    refuse("utime", "link")
    delete = Deletions.delete

    def edit_and_delete(*args):
        (laptop.out / "new").write_text("retouched")
        delete(*args)

    monkeypatch.setattr(Deletions, "delete", edit_and_delete)
    move = q.FileMoved(q.FileBegan(b"out/new", q.Origin(), 5, 0o644, 1), b"out/old", digest("photo"))
    laptop.harvest(A, task(0), [deleted("out/old", "photo"), move])
    assert (laptop.error, laptop.contents()) == ("", ["retouched"])


@pytest.mark.parametrize("base", [None, "1"])
def test_a_file_gets_its_time_where_it_can_have_no_mode(laptop, refuse, base):
    if base:
        (laptop.out / "file").write_text(base)
    refuse("chmod", "fchmod")
    laptop.harvest(A, task(0), file("out/file", "1", base))
    assert (laptop.out / "file").stat().st_mtime == 5


@pytest.mark.parametrize("has_owners", [True, False])
def test_the_trash_uses_another_users_folder_only_where_its_own_files_get_that_owner(
    tmp_path: Path, monkeypatch, has_owners
):
    user = os.geteuid() + 1
    monkeypatch.setattr(os, "geteuid", lambda: user)
    if has_owners:
        monkeypatch.setattr(stores, "_owner_of_new_file", lambda _folder: user)
    assert stores.is_own_folder(str(tmp_path)) != has_owners
    assert not os.listdir(tmp_path)
