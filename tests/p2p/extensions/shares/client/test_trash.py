"""What peers displace lies outside the project, and `ringreduce trash` brings it back."""

from __future__ import annotations

import errno
import json
import os
import shutil
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from p2p.cli import cli
from p2p.client.trash import pool_trash, runs, stores
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, Laptop, deleted, digest, edited, file, folder, task


@pytest.fixture(autouse=True)
def _in_the_project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def trash(*words: str) -> Result:
    return CliRunner().invoke(cli, ["trash", *words])


def listed(*words: str) -> list[dict]:
    return json.loads(trash(*words, "--format", "json").stdout)


def run_that_replaces(project: Path, path: str, old: str, new: str) -> Laptop:
    laptop = Laptop(project)
    (project / path).write_text(old)
    laptop.harvest(A, task(0), file(path, new, base=old))
    laptop.trash.close()
    runs.end_runs()
    return laptop


def test_nothing_of_the_trash_lies_in_the_project(tmp_path):
    laptop = run_that_replaces(tmp_path, "out/a.csv", "old", "new")
    assert sorted(tmp_path.rglob("*")) == [laptop.out, laptop.out / "a.csv"]
    assert laptop.trashed() == ["old"]


def test_no_pattern_finds_the_trash_of_a_project_that_is_the_home_folder(tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / ".local/state"))
    laptop = run_that_replaces(tmp_path, "out/a.csv", "old", "new")
    assert [*tmp_path.rglob("*.csv"), *tmp_path.rglob("*.json"), *tmp_path.rglob("out")] == [
        laptop.out / "a.csv",
        laptop.out,
    ]


def test_a_home_that_cannot_be_written_does_not_stop_a_run(tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", os.devnull)
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path_factory.mktemp("temporary")))
    laptop = run_that_replaces(tmp_path, "out/a", "old", "new")
    trash("restore")
    assert (laptop.contents(), laptop.error) == (["old"], "")


def test_a_removed_folder_comes_back_with_its_modes_times_and_empty_folders(laptop):
    private = laptop.out / "private"
    (private / "empty").mkdir(parents=True)
    name = os.fsdecode(b"line\nbreak\xff")
    (private / name).write_text("5")
    (private / name).chmod(0o640)
    os.utime(private / name, (7, 7))
    private.chmod(0o700)
    gone = [deleted(f"out/private/{name}", "5"), deleted("out/private/empty", q.FOLDER)]
    laptop.harvest(A, task(0), [*gone, deleted("out/private", q.FOLDER)])
    assert not private.exists()
    assert trash("restore").exit_code == 0
    status = (private / name).stat()
    assert (private.stat().st_mode & 0o777, status.st_mode & 0o777, status.st_mtime) == (0o700, 0o640, 7)
    assert (private / "empty").is_dir()


def test_restoring_writes_through_no_link_that_has_taken_a_files_place(tmp_path):
    (tmp_path / "disk").mkdir()
    (tmp_path / "out").symlink_to("disk")
    laptop = Laptop(tmp_path)
    (laptop.out / "a b").write_text("old")
    (laptop.out / "target").write_text("other")
    laptop.harvest(A, task(0), [q.LinkMade(b"out/a b", q.Origin(digest("old")), q.Link(b"target"))])
    trash("restore", "out/a b")
    assert laptop.contents() == ["old", "other"]


def test_restoring_destroys_nothing_behind_a_link_that_has_taken_a_folders_place(laptop):
    for name in "latest", "v2":
        (laptop.out / name).mkdir()
        (laptop.out / name / "model").write_text(name)
    link = q.LinkMade(b"out/latest", q.Origin(q.ABSENT), q.Link(b"v2"))
    laptop.harvest(A, task(0), [deleted("out/latest/model", "latest"), deleted("out/latest", q.FOLDER), link])
    trash("restore", "out/latest/model")
    assert [(laptop.out / name / "model").read_text() for name in ("latest", "v2")] == ["latest", "v2"]


def test_what_is_in_the_way_of_a_restore_can_be_restored_itself(laptop):
    (laptop.out / "x").write_text("file")
    laptop.harvest(A, task(0), [deleted("out/x", "file"), folder("out/x"), *file("out/x/y", "inner")])
    undo = trash("restore").stderr.split()[-1]
    assert laptop.contents() == ["file"]
    assert "restored 0 paths" in trash("restore").stderr
    trash("restore", undo)
    assert laptop.contents() == ["inner"]


def test_a_path_comes_from_the_latest_run_that_has_it_unless_one_is_named(tmp_path):
    for path, old in ("out/a", "a1"), ("out/a", "a2"), ("out/b", "b1"):
        laptop = run_that_replaces(tmp_path, path, old, "new")
    trash("restore", "out/a")
    assert laptop.contents() == ["a2", "new"]
    trash("restore", listed()[0]["run"], "out")
    assert laptop.contents() == ["a1", "new"]


@pytest.mark.parametrize("words", [["out/other"], ["1999-01-01_0"], ["out/a", "out/other"]])
def test_an_unknown_run_or_path_is_refused_before_anything_changes(tmp_path, words):
    laptop = run_that_replaces(tmp_path, "out/a", "old", "new")
    assert (trash("restore", *words).exit_code, laptop.contents()) == (2, ["new"])


def test_a_lost_item_fails_the_restore_but_not_the_others(laptop):
    for name in "ab":
        (laptop.out / name).write_text(name)
    laptop.harvest(A, task(0), [deleted("out/a", "a"), deleted("out/b", "b")])
    os.unlink(next(row["content"] for row in listed("show") if row["path"].endswith("/a")))
    result = trash("restore")
    assert (result.exit_code, laptop.contents()) == (1, ["b"])
    assert "cannot restore out/a" in result.stderr


def test_a_restore_does_not_push_its_own_run_out_of_the_trash(laptop, monkeypatch):
    monkeypatch.setattr(pool_trash, "MAX_BYTES", 8)
    for name in "abc":
        (laptop.out / name).write_text(name)
        laptop.harvest(A, task(0), file(f"out/{name}", "new", base=name))
    laptop.trash.close()
    assert (trash("restore").exit_code, laptop.contents()) == (0, ["a", "b", "c"])


def test_only_this_projects_runs_are_listed_and_restored(tmp_path):
    other = run_that_replaces(tmp_path / "other", "out/a", "old", "new")
    assert (listed(), trash("restore").exit_code, other.contents()) == ([], 2, ["new"])
    assert [(row["project"], row["files"]) for row in listed("--all")] == [(str(tmp_path / "other"), 1)]


def test_the_pools_of_a_process_are_one_run_whose_originals_no_peer_has_made(tmp_path):
    first = Laptop(tmp_path)
    (first.out / "db").write_text("mine")
    first.harvest(A, task(0), [*file("out/scratch", "temporary"), *edited("out/db", "1", "mine")])
    first.trash.close()
    Laptop(tmp_path).harvest(A, task(0), [deleted("out/scratch", "temporary"), *edited("out/db", "2", "1")])
    assert [(row["files"], row["later_versions"]) for row in listed()] == [(1, 2)]
    trash("restore")
    assert first.contents() == ["mine"]


def test_one_line_counts_the_users_files_that_all_pools_have_deleted(tmp_path):
    for name in "ab":
        laptop = Laptop(tmp_path)
        for path in name, "replaced", "renamed":
            (laptop.out / path).write_text(path)
        laptop.harvest(A, task(0), [*file("out/scratch", "x"), *file("out/replaced", name, base="replaced")])
        laptop.harvest(A, task(1), [deleted("out/renamed", "renamed"), *file(f"out/{name}2", "renamed")])
        laptop.harvest(A, task(2), [deleted(f"out/{name}", name), deleted("out/scratch", "x")])
        laptop.trash.close()
        assert laptop.lines == []
    runs.end_runs()
    run = listed()[0]["run"]
    assert laptop.lines == [
        f"the ring has deleted 2 files (out/a, out/b); to undo: ringreduce trash restore {run}"
    ]


def test_a_file_that_is_edited_and_then_deleted_counts_as_deleted(laptop):
    (laptop.out / "a").write_text("mine")
    laptop.harvest(A, task(0), edited("out/a", "edited", "mine"))
    laptop.harvest(A, task(1), [deleted("out/a", "edited")])
    runs.end_runs()
    assert "has deleted 1 file (out/a)" in laptop.lines[0]


def test_in_a_notebook_what_the_user_writes_between_two_pools_is_an_original(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.ps1", ">>> ", raising=False)
    for text in "monday", "friday":
        laptop = Laptop(tmp_path)
        (laptop.out / "a").write_text(text)
        laptop.harvest(A, task(0), [deleted("out/a", text)])
        laptop.trash.close()
    trash(*laptop.lines[0].split()[-2:])
    assert laptop.contents() == ["friday"]


def test_a_run_goes_on_after_the_user_has_removed_the_trash(laptop):
    for name in "ab":
        shutil.rmtree(os.environ["XDG_STATE_HOME"], ignore_errors=True)
        (laptop.out / name).write_text(name)
        laptop.harvest(A, task(0), [deleted(f"out/{name}", name)])
    trash("restore")
    assert (laptop.contents(), laptop.error) == (["b"], "")


def test_a_line_that_a_crash_has_cut_short_hides_no_other(laptop):
    for name in "ab":
        (laptop.out / name).write_text(name)
        laptop.harvest(A, task(0), [deleted(f"out/{name}", name)])
        with open(laptop.trash.run.originals.journal, "a") as journal:
            journal.write('\n{"kind": "fi')
    assert laptop.trashed() == ["a", "b"]


@pytest.mark.parametrize(
    ("top", "most_copied", "is_beside", "warns"),
    [("..", 100, True, False), (".", 100, False, False), (".", 0, True, True)],
)
def test_another_disk_keeps_its_files_unless_a_walk_would_meet_small_ones(
    tmp_path, monkeypatch, top, most_copied, is_beside, warns
):
    project = tmp_path / "project"
    store = os.path.normpath(project / top / ".ringreduce-trash-1-0")
    link = os.link

    def link_within_the_disk(source, target, **options):
        if target.startswith(os.environ["XDG_STATE_HOME"]):
            raise OSError(errno.EXDEV, "another disk")
        link(source, target, **options)

    monkeypatch.setattr(os, "link", link_within_the_disk)
    monkeypatch.setattr(stores, "_disk_store", lambda *_: store)
    monkeypatch.setattr(stores, "MAX_COPIED_BYTES", most_copied)
    laptop = run_that_replaces(project, "out/a.csv", "old", "new")
    assert (laptop.trashed(), os.path.exists(store), bool(laptop.warnings)) == (["old"], is_beside, warns)
    assert list(tmp_path.rglob("*.csv")) == [laptop.out / "a.csv"]
    laptop.trash.run.originals.remove()
    assert not os.path.exists(store)


@pytest.mark.parametrize(("age_days", "stays"), [(1, True), (8, False)])
def test_a_run_without_a_journal_goes_when_it_is_old(tmp_path, age_days, stays):
    orphan = Path(stores.home_stores()[0], "2026-03-14_091502.482913/originals")
    orphan.mkdir(parents=True)
    for path in orphan, orphan.parent:
        os.utime(path, (0, path.stat().st_mtime - age_days * 86_400))
    run_that_replaces(tmp_path, "out/a", "old", "new")
    assert orphan.exists() == stays


def test_the_trash_of_0_6_is_taken_over(laptop, tmp_path):
    old = tmp_path / ".ringreduce/trash"
    run = "2026-03-14_091502.482913"
    for name, text in (run, "original"), (f"{run}~2", "later"):
        (old / name / "out/deep").mkdir(parents=True)
        (old / name / "out/deep/a").write_text(text)
    (old / ".gitignore").write_text("*\n")
    assert [(row["run"], row["files"], row["later_versions"]) for row in listed()] == [(run, 1, 1)]
    assert os.listdir(tmp_path) == ["out"]
    trash("restore")
    assert laptop.contents() == ["original"]


def test_a_takeover_leaves_folders_that_it_does_not_know(tmp_path):
    (tmp_path / ".ringreduce/trash/mine").mkdir(parents=True)
    assert listed() == []
    assert (tmp_path / ".ringreduce/trash/mine").is_dir()


@pytest.mark.parametrize("has_noted_its_end", [True, False])
def test_a_restore_names_the_newer_work_that_it_replaces(tmp_path, has_noted_its_end):
    laptop = run_that_replaces(tmp_path, "out/a", "old", "new")
    if not has_noted_its_end:
        Path(laptop.trash.run.originals.journal).with_name("left").unlink()
        os.utime(laptop.trash.run.originals.journal, (100, 100))
    (laptop.out / "a").write_text("a month of work")
    result = trash("restore")
    assert (result.exit_code, laptop.contents()) == (0, ["old"])
    assert "warning: there is newer work in out/a;" in result.stderr
    assert "newer" not in trash("restore").stderr


def test_what_the_run_has_left_is_no_newer_work(tmp_path):
    run_that_replaces(tmp_path, "out/a", "old", "new")
    assert "newer" not in trash("restore").stderr


@pytest.mark.parametrize(("answer", "text"), [("y", "old"), ("", "work")])
def test_a_terminal_is_asked_before_newer_work_is_replaced(laptop, monkeypatch, answer, text):
    (laptop.out / "a").write_text("old")
    (laptop.out / "b").write_text("b")
    laptop.harvest(A, task(0), [*file("out/a", "new", base="old"), deleted("out/b", "b")])
    runs.end_runs()
    (laptop.out / "a").write_text("work")
    monkeypatch.setattr("p2p.cli.trash._has_terminal", lambda: True)
    assert CliRunner().invoke(cli, ["trash", "restore"], input=f"{answer}\n").exit_code == 0
    assert laptop.contents() == ["b", text]


def test_nothing_is_restored_under_an_empty_mount_point(tmp_path, mounts):
    mounts.show(tmp_path / "out")
    laptop = run_that_replaces(tmp_path, "out/a", "old", "new")
    mounts.unplug(laptop.out)
    result = trash("restore")
    assert (result.exit_code, laptop.contents()) == (1, [])
    assert f"the disk at {laptop.out} is not mounted" in result.stderr
    mounts.plug(laptop.out)
    assert (trash("restore").exit_code, laptop.contents()) == (0, ["old"])
