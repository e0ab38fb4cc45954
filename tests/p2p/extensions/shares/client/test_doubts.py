"""A lost call's files do not count, and any remaining doubt about data is an error."""

from __future__ import annotations

import os

import pytest

from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, B, batch, deleted, digest, edited, file, folder, task


def call(index: int, of_batch: int = 1) -> dict[str, tuple[q.Author]]:
    return {"authors": (q.Author(batch(of_batch), index),)}


@pytest.mark.parametrize(
    ("second", "uses_base", "fails"),
    [(task(1), True, True), (task(1), False, False), (task(0, 2), True, False)],
)
def test_equal_edits_on_two_peers_fail_unless_written_anew_or_by_a_retry(laptop, second, uses_base, fails):
    (laptop.out / "count").write_text("0")
    laptop.harvest(A, task(0), file("out/count", "1", base="0", uses_base=uses_base))
    laptop.harvest(B, second, file("out/count", "1", base="0", uses_base=uses_base))
    assert ("out/count" in laptop.error) == fails


def test_two_peers_that_take_one_file_fail(laptop):
    (laptop.out / "job").write_text("1")
    laptop.harvest(A, task(0), [deleted("out/job", "1")])
    laptop.harvest(B, task(1), [deleted("out/job", "1")])
    assert "out/job" in laptop.error


@pytest.mark.parametrize(("name", "fails"), [("db-wal", False), ("db-shm", False), ("job-wal", True)])
def test_readers_on_two_peers_may_both_remove_the_side_files_of_a_database(laptop, name, fails):
    (laptop.out / "db").write_text("rows")
    (laptop.out / name).touch()
    laptop.harvest(A, task(0), [deleted(f"out/{name}", "")])
    laptop.harvest(B, task(1), [deleted(f"out/{name}", "")])
    assert (name in laptop.error) == fails


def test_a_peer_and_the_script_that_take_one_file_fail(laptop):
    laptop.harvest(A, task(0), [deleted("out/job", "1")])
    assert "out/job" in laptop.error


def test_a_peer_and_the_script_that_make_the_same_edit_fail(laptop):
    (laptop.out / "count").write_text("1")
    laptop.harvest(A, task(0), edited("out/count", "1", "0"))
    assert "out/count" in laptop.error


def test_all_changes_of_a_lost_call_are_taken_back_but_none_of_a_finished_one(laptop):
    for name in ("edited", "moved"):
        (laptop.out / name).write_text(name)
    lost = [
        deleted("out/moved", "moved", **call(1)),
        *file("out/3fa2", "moved", **call(1)),
        *edited("out/edited", "edited once", "edited", **call(1)),
    ]
    laptop.harvest(A, batch(1), [*file("out/finished", "finished", **call(0)), *lost])
    laptop.harvest(A, batch(1), edited("out/edited", "edited twice", "edited once", **call(1)))
    laptop.retry(lost=1, retry=2, finished_calls=1)
    assert sorted(os.listdir(laptop.out)) == laptop.contents() == ["edited", "finished", "moved"]
    assert not laptop.error


def test_the_modes_that_a_lost_call_has_set_are_taken_back(laptop):
    (laptop.out / "file").write_text("1")
    (laptop.out / "file").chmod(0o600)
    laptop.out.chmod(0o700)
    of_folder = q.FolderMade(b"out", q.Origin(q.FOLDER, is_edit=True, base_mode=0o700, **call(0)), 0o755)
    of_file = file("out/file", "1", "1", is_edit=True, base_mode=0o600, **call(0))
    laptop.harvest(A, batch(1), [of_folder, *of_file])
    laptop.retry(lost=1, retry=2)
    assert [path.stat().st_mode & 0o777 for path in (laptop.out, laptop.out / "file")] == [0o700, 0o600]
    assert not laptop.error


def test_a_lost_calls_mode_is_taken_back_from_a_file_that_another_call_has_moved(laptop):
    (laptop.out / "file").write_text("1")
    (laptop.out / "file").chmod(0o600)
    laptop.harvest(A, batch(1), file("out/file", "1", "1", is_edit=True, base_mode=0o600, **call(0)))
    move = q.FileMoved(q.FileBegan(b"out/new", q.Origin(), 1, 0o600, 1), b"out/file", digest("1"))
    laptop.harvest(B, batch(2), [deleted("out/file", "1", base_mode=0o600), move])
    laptop.retry(lost=1, retry=3)
    assert ((laptop.out / "new").stat().st_mode & 0o777, laptop.error) == (0o600, "")


def test_a_new_mode_does_not_bring_back_a_file_that_the_script_has_moved(laptop):
    laptop.harvest(A, task(0), file("out/file", "1", "1", is_edit=True, base_mode=0o600))
    assert not (laptop.out / "file").exists()
    assert "out/file" in laptop.error


def test_lost_edit_on_which_a_finished_call_has_built_fails_the_retry(laptop):
    laptop.harvest(A, batch(1), file("out/log", "lost"))
    laptop.harvest(A, batch(2), edited("out/log", "lost finished", "lost"))
    laptop.retry(lost=1, retry=3)
    assert laptop.contents() == ["lost finished"]
    assert "out/log" in str(laptop.failures.of_batch(3))


@pytest.mark.parametrize("uses_base", [True, False])
def test_retry_may_write_anew_but_not_edit_what_may_be_its_own_work(laptop, uses_base):
    (laptop.out / "x").write_text("0")
    laptop.harvest(A, batch(1), file("out/x", "1", base="0"))
    laptop.retry(lost=1, retry=2, finished_calls=1)
    laptop.harvest(B, batch(2), file("out/x", "2", base="1", uses_base=uses_base))
    assert ("there twice" in laptop.error) == uses_base


@pytest.mark.parametrize("may_have_been_sent", [True, False])
def test_unclaimed_deletion_is_in_doubt_if_the_retry_may_have_seen_it(laptop, may_have_been_sent):
    (laptop.out / "x").write_text("0")
    laptop.harvest(A, batch(1), [deleted("out/x", "0")])
    laptop.ledger.round += may_have_been_sent
    laptop.folders.lose(A)
    laptop.retry(lost=1, retry=2, finished_calls=1)
    assert list(laptop.ledger.names_in_doubt(2)) == ["out/x"] * may_have_been_sent


def test_unclaimed_link_is_in_doubt_since_the_retry_finds_its_name_taken(laptop):
    laptop.harvest(A, batch(1), [q.LinkMade(b"out/x", q.Origin(uses_base=True), q.Link(b"y"))])
    laptop.retry(lost=1, retry=2, finished_calls=1)
    assert list(laptop.ledger.names_in_doubt(2)) == ["out/x"]


@pytest.mark.parametrize("is_exclusive", [True, False])
def test_two_peers_that_create_one_empty_file_fail_if_it_is_a_lock(laptop, is_exclusive):
    laptop.harvest(A, task(0), file("out/lock", "", uses_base=is_exclusive))
    laptop.harvest(B, task(1), file("out/lock", "", uses_base=is_exclusive))
    assert ("out/lock" in laptop.error) == is_exclusive


def test_retry_removes_the_temporary_file_of_its_lost_attempt(laptop):
    laptop.harvest(A, task(3), file("out/x.tmp", "x"))
    laptop.harvest(B, task(3, 2), [q.PathDeleted(b"out/x.tmp", q.Origin()), *file("out/x", "x")])
    assert (os.listdir(laptop.out), laptop.error) == (["x"], "")


@pytest.mark.parametrize(("names", "left"), [(["c81d"], [("out/3fa2", True)]), (["next", "3fa2"], [])])
def test_file_of_a_lost_task_is_left_over_unless_its_retry_writes_it(laptop, names, left):
    laptop.harvest(A, task(3), file("out/3fa2", "rows"))
    for name in names:
        laptop.harvest(B, task(3, 2), file(f"out/{name}", "rows"))
    assert list(laptop.ledger.leftovers(list(laptop.destination.retries.values()))) == left


@pytest.mark.parametrize(
    ("name", "is_left"), [("9b1deb4d3b7d4bad9bdd2b0d7b3dcb6d-0", True), ("monday", False)]
)
def test_file_that_may_be_a_finished_calls_is_left_over_only_if_its_name_is_random(laptop, name, is_left):
    laptop.harvest(A, batch(1), file(f"out/{name}", "rows"))
    laptop.retry(lost=1, retry=2, finished_calls=1)
    laptop.harvest(B, batch(2), file("out/other", "rows"))
    left = laptop.ledger.leftovers(list(laptop.destination.retries.values()))
    assert list(left) == [(f"out/{name}", False)] * is_left


def test_retry_that_chooses_a_new_name_warns_of_a_file_that_may_be_a_finished_calls(laptop):
    laptop.harvest(A, batch(1), file("out/3fa2.parquet", "rows"))
    laptop.retry(lost=1, retry=5, finished_calls=1)
    laptop.harvest(B, batch(5), file("out/c81d.parquet", "rows"))
    assert "out/3fa2.parquet" in laptop.warnings["duplicate"]
    assert not list(laptop.ledger.leftovers(list(laptop.destination.retries.values())))


def test_retry_is_silent_if_it_keeps_its_names_or_nothing_had_arrived(laptop):
    laptop.harvest(A, task(3), file("out/3", "rows"))
    laptop.harvest(B, task(3, 2), file("out/3", "rows"))
    laptop.harvest(B, task(4, 2), file("out/4", "rows"))
    assert not laptop.warnings


@pytest.mark.parametrize("is_here_too", [False, True])
def test_result_that_stays_on_a_peer_although_its_path_is_shared_fails(laptop, is_here_too):
    if is_here_too:
        (laptop.out / "x").write_text("abc")
        os.utime(laptop.out / "x", ns=(5, 5))
    laptop.harvest(A, batch(1), [q.PathMisplaced(b"out/x", b"/home/ann/project/out/x", 3, 5)])
    assert ("/home/ann/project/out/x" in laptop.error) != is_here_too


@pytest.mark.parametrize(
    ("maker", "fails"), [(None, True), (task(2), True), (task(0), False), (task(1), False)]
)
def test_two_peers_that_remove_one_folder_fail_unless_it_is_the_scratch_of_either(laptop, maker, fails):
    if maker is None:
        (laptop.out / "job").mkdir()
    else:
        laptop.harvest(A, maker, [folder("out/job")])
    laptop.harvest(A, task(0), [deleted("out/job", q.FOLDER)])
    laptop.harvest(B, task(1), [deleted("out/job", q.FOLDER)])
    assert ("out/job" in laptop.error) == fails


def test_a_peer_may_not_move_a_file_whose_mode_another_has_changed_meanwhile(laptop):
    (laptop.out / "file").write_text("1")
    laptop.harvest(A, task(0), file("out/file", "1", "1", is_edit=True, base_mode=0o644))
    laptop.harvest(B, task(1), [deleted("out/file", "1", base_mode=0o644)])
    assert "out/file" in laptop.error


@pytest.mark.parametrize("has_modes", [True, False])
def test_another_mode_of_a_peers_file_is_a_chmod_only_where_files_have_modes(laptop, monkeypatch, has_modes):
    laptop.harvest(A, task(0), file("out/file", "1"))
    (laptop.out / "file").chmod(0o600)
    if not has_modes:
        monkeypatch.setattr(os, "chmod", lambda *args, **options: None)
    laptop.harvest(A, task(1), [deleted("out/file", "1", base_mode=0o750)])
    assert ("out/file" in laptop.error) == has_modes


@pytest.mark.parametrize(("maker", "fails"), [(task(2), True), (task(0), False)])
def test_a_peer_may_not_write_in_an_earlier_calls_folder_that_another_has_moved(laptop, maker, fails):
    laptop.harvest(A, maker, [folder("out/runs")])
    laptop.harvest(A, task(0), [deleted("out/runs", q.FOLDER)])
    laptop.harvest(B, task(1), file("out/runs/1", "1"))
    assert ("out/runs" in laptop.error) == fails
