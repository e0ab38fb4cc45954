"""Harvests are stored whole, within the named paths, and destroy nothing."""

from __future__ import annotations

import errno
import os
import random
from collections import Counter

import pytest

from mapreduce.system.changes.writers import is_open_for_writing
from p2p.client.user_files import writing
from p2p.extensions.shares.client import harvest_context
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, B, Laptop, batch, deleted, digest, file, folder, task


def test_files_and_empty_folders_arrive_with_mode_and_time(laptop):
    laptop.harvest(A, task(0), [*file("out/deep/er/x", "new"), folder("out/empty", 0o700)])
    status = (laptop.out / "deep/er/x").stat()
    assert (status.st_mode & 0o777, status.st_mtime) == (0o750, 5)
    assert sorted(os.listdir(laptop.out)) == ["deep", "empty"]
    assert (laptop.out / "empty").stat().st_mode & 0o777 == 0o700
    assert not laptop.error


def test_peer_that_is_lost_within_a_harvest_leaves_nothing(laptop):
    half = file("out/7/weights", "large")[:2]
    laptop.receive(A, q.HarvestBegan(()), folder("out/7"), *file("out/7/done", ""), *half)
    laptop.folders.lose(A)
    assert os.listdir(laptop.out) == []


@pytest.mark.parametrize("name", ["log", "n" * 255])
def test_conflict_keeps_both_versions_and_fails_the_second_writer(laptop, name):
    laptop.harvest(A, batch(1), file(f"out/{name}", "a"))
    laptop.harvest(B, batch(2), file(f"out/{name}", "b"))
    assert laptop.contents() == ["a", "b"]
    assert laptop.failures.of_batch(1) is None
    assert f"out/{name}" in str(laptop.failures.of_batch(2))


@pytest.mark.parametrize(
    ("first", "retry"), [(task(3), task(3, 2)), (batch(1), batch(5)), (task(3), task(0, job="bb"))]
)
@pytest.mark.parametrize("is_late", [False, True])
def test_retry_wins_over_its_lost_attempt_in_either_order(laptop, first, retry, is_late):
    laptop.ledger.attempts.note_retry(5, {1})
    laptop.receive(A, q.WriterLost(first))
    arrivals = [(A, first, "lost"), (B, retry, "retry")]
    for site, writer, text in reversed(arrivals) if is_late else arrivals:
        laptop.harvest(site, writer, file("out/plot.pdf", text))
    assert (laptop.out / "plot.pdf").read_text() == "retry"
    assert laptop.contents() == ["retry"]
    assert laptop.trashed() == ["lost"]
    assert not laptop.error


def test_growing_log_leaves_one_copy_and_one_line_for_each_peer(laptop):
    laptop.harvest(A, task(0), file("out/log", "a"))
    for length in range(1, 30):
        laptop.harvest(B, task(length), file("out/log", "b" * length, base="b" * (length - 1) or None))
    assert laptop.contents() == ["a", "b" * 29]
    assert len(laptop.error.splitlines()) == 1


def test_retry_does_not_supersede_the_lines_of_a_finished_task(laptop):
    laptop.harvest(A, task(0), file("out/log", "0"))
    laptop.harvest(A, task(1), file("out/log", "01", base="0"))
    laptop.harvest(B, task(1, 2), file("out/log", "1"))
    assert "out/log" in laptop.error


@pytest.mark.parametrize("base", [None, "base"])
def test_edit_just_before_the_rename_is_a_conflict(laptop, monkeypatch, base):
    def look_and_edit(place, named):
        found = writing.look_at(place, named)
        (laptop.out / "x").write_text("edited")
        return found

    if base:
        (laptop.out / "x").write_text(base)
    monkeypatch.setattr(harvest_context, "look_at", look_and_edit)
    laptop.harvest(A, task(0), file("out/x", "peer", base))
    assert laptop.contents() == ["edited", "peer"]
    assert "out/x" in laptop.error


def test_file_that_the_script_is_writing_is_not_replaced(laptop):
    with (laptop.out / "log").open("w") as log:
        if not is_open_for_writing(log.name):
            pytest.skip("this system does not tell")
        laptop.harvest(A, task(0), file("out/log", "peer", base=""))
        log.write("script")
    assert laptop.contents() == ["peer", "script"]
    assert "open for writing" in laptop.error


@pytest.mark.parametrize("path", ["other/x", "out/../other/x", "outer/x", "out/folder/x", "out/link"])
def test_nothing_is_written_outside_the_named_paths(laptop, tmp_path, path):
    other = tmp_path / "other"
    other.mkdir()
    (other / "x").write_text("mine")
    (laptop.out / "folder").symlink_to(other)
    (laptop.out / "link").symlink_to(other / "x")
    laptop.harvest(A, task(0), file(path, "peer", base="mine"))
    assert [entry.read_text() for entry in other.iterdir()] == ["mine"]
    assert (laptop.out / "link").is_symlink()
    assert path in laptop.error


def test_named_link_is_followed(tmp_path):
    (tmp_path / "disk/run3").mkdir(parents=True)
    (tmp_path / "out").symlink_to("disk")
    Laptop(tmp_path).harvest(A, task(0), file("out/run3/x", "new"))
    assert (tmp_path / "disk/run3/x").read_text() == "new"


def test_full_disk_keeps_the_old_files_and_fails(laptop, monkeypatch):
    def refuse(_descriptor):
        raise OSError(errno.ENOSPC, "No space left")

    (laptop.out / "x").write_text("old")
    (laptop.out / "y").write_text("new")
    monkeypatch.setattr(os, "fsync", refuse)
    laptop.harvest(A, task(0), [deleted("out/y", "new"), *file("out/x", "new", base="old")])
    assert laptop.contents() == ["new", "old"]
    assert (laptop.out / "x").read_text() == "old"
    assert laptop.error.startswith("cannot store out/x from peer a: No space left")


def test_damaged_file_is_not_stored(laptop):
    laptop.harvest(A, task(0), [*file("out/x", "new")[:2], q.FileEnded(digest("other"))])
    assert laptop.contents() == []
    assert "damaged" in laptop.error


def test_losing_a_folder_with_open_files_of_finished_work_is_a_failure(laptop):
    laptop.receive(A, q.FilesLeftOpen((b"out/scores.db",)))
    laptop.folders.lose(A)
    assert "out/scores.db" in laptop.error


def test_generation_counts_only_the_harvests_and_folders_of_its_snapshot(laptop):
    laptop.harvest(A, task(0), [])
    snapshot = laptop.folders.snapshot()
    laptop.harvest(B, task(1), [])
    laptop.folders.open(3, "c")
    laptop.sent.clear()
    laptop.folders.publish(1, snapshot, {}, {}, {A: b"", B: b""})
    assert laptop.sent == [(A, q.Generation(1, harvest=1)), (B, q.Generation(1, harvest=0))]
    assert laptop.folders.need_generation


def append_at_random(laptop: Laptop, chance: random.Random) -> tuple[set[str], set[str]]:
    """Let all machines append words to one file. Return all words, and those of no lost attempt."""
    log = laptop.out / "log"
    copies: dict[int, str | None] = {A: None, B: None}
    retries: list[q.Writer] = []
    written = set()
    finished = set()
    for step in range(6):
        word = f"w{step}"
        event = chance.choices(["finish", "lose", "edit", "sync"], [4, 3, 1, 3])[0]
        if event == "sync":
            copies = dict.fromkeys(copies, log.read_text() if log.exists() else None)
            continue
        written.add(word)
        if event != "lose":
            finished.add(word)
        if event == "edit":
            with log.open("a") as opened:
                opened.write(f" {word}")
            continue
        site = chance.choice([A, B])
        writer = retries.pop() if retries and chance.random() < 0.7 else task(step)
        text = f"{copies[site] or ''} {word}"
        laptop.harvest(site, writer, file("out/log", text, base=copies[site], uses_base=True))
        copies[site] = text
        if event == "lose":
            retries.append(task(writer.task, writer.attempt + 1))
    return written, finished


@pytest.mark.slow
def test_random_histories_destroy_no_word_and_hide_none_without_failing(tmp_path):
    endings: Counter[str] = Counter()
    for seed in range(300):
        laptop = Laptop(tmp_path / str(seed))
        written, finished = append_at_random(laptop, random.Random(seed))
        assert set(" ".join(laptop.contents() + laptop.trashed()).split()) == written, seed
        if laptop.error:
            endings["conflict"] += 1
        elif finished:
            assert finished <= set((laptop.out / "log").read_text().split()), seed
            endings["superseded" if written - set(" ".join(laptop.contents()).split()) else "clean"] += 1
    assert min(endings[ending] for ending in ("conflict", "superseded", "clean")) >= 5


def test_only_files_that_replace_others_wait_for_the_disk_and_share_one_flush(laptop, monkeypatch):
    waits = []
    monkeypatch.setattr(os, "fsync", lambda _: waits.append("file"))
    monkeypatch.setattr(writing, "sync", lambda _: waits.append((laptop.out / "x").read_text()))
    for name in "xy":
        (laptop.out / name).write_text("old")
    replaced = [*file("out/x", "new", base="old"), *file("out/y", "new", base="old")]
    laptop.harvest(A, task(0), [*replaced, *file("out/z", "z")])
    assert waits == ["file", "file", "old", "file"]  # the last is the trash's journal


def test_client_that_dies_while_a_retry_takes_a_name_leaves_a_file_there(laptop, monkeypatch):
    def die(*_):
        raise SystemExit

    laptop.harvest(A, task(0), file("out/x", "lost"))
    monkeypatch.setattr(writing.StagedFile, "replace", die)
    with pytest.raises(SystemExit):
        laptop.harvest(B, task(0, 2), file("out/x", "retry"))
    assert (laptop.out / "x").read_text() == "lost"
