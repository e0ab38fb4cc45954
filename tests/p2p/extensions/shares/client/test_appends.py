"""Lines that calls append on several peers come home once, or the pool fails."""

from __future__ import annotations

import errno
import os

import pytest

from p2p.extensions.shares.client.ledger import MAX_HISTORY
from p2p.messages import shares as q
from tests.p2p.extensions.shares.client.laptop import A, B, Laptop, batch, deleted, digest, edited


def append(
    laptop: Laptop, site: int, number: int, base: str | None, lines: str, *, has_looked: bool = False
) -> None:
    origin = q.Origin(digest(base), (q.Author(batch(number), 0),), uses_base=True, is_edit=base is not None)
    tail = q.Tail(len(base or ""), digest((base or "") + lines), not base, has_looked)
    header = q.FileBegan(b"out/log", origin, len(lines), 0o644, 0, tail=tail)
    laptop.harvest(site, batch(number), [header, q.FileData(lines.encode()), q.FileEnded(digest(lines))])


def count(laptop: Laptop, number: int, before: int) -> None:
    authors = (q.Author(batch(number), 0),)
    laptop.harvest(A, batch(number), edited("out/log", str(before + 1), str(before), authors=authors))


@pytest.fixture
def log(laptop):
    (laptop.out / "log").write_text("0\n")
    return laptop.out / "log"


def test_tails_of_two_peers_join_the_lines_of_a_log_that_the_script_holds_open(laptop, log):
    with log.open("a", buffering=1) as held:
        append(laptop, A, 1, "0\n", "a\n")
        held.write("script\n")
        append(laptop, B, 2, "0\n", "a\n")
        append(laptop, B, 2, "0\na\n", "b\n")
        held.write("end\n")
    assert (laptop.contents(), laptop.error) == (["0\na\nscript\na\nb\nend\n"], "")


def test_a_log_that_the_script_would_overwrite_takes_no_tail(laptop, log):
    with log.open("r+"):
        append(laptop, A, 1, "0\n", "a\n")
    assert 'not with mode "a"' in laptop.error
    assert laptop.contents() == ["0\n", "a\n"]


def test_two_peers_may_begin_a_file_but_not_with_the_same_header(laptop):
    append(laptop, A, 1, None, "name\na\n")
    append(laptop, B, 2, None, "name\nb\n")
    append(laptop, B, 2, "name\nb\n", "c\n")
    assert "as a header" in laptop.error
    assert laptop.contents() == ["name\na\n", "name\nb\nc\n"]


@pytest.mark.parametrize("has_looked", [False, True])
def test_a_call_that_has_found_no_file_does_not_append_to_the_one_of_the_script(laptop, log, has_looked):
    append(laptop, A, 1, None, "a\n", has_looked=has_looked)
    assert ("as a header" in laptop.error) == has_looked
    assert log.read_text() == ("0\n" if has_looked else "0\na\n")


@pytest.mark.parametrize("rewritten", ["", "1\n", "0\nother\n"])
def test_a_tail_does_not_follow_a_file_that_has_lost_the_peers_earlier_lines(laptop, log, rewritten):
    append(laptop, A, 1, "0\n", "a\n")
    log.write_text(rewritten)
    append(laptop, A, 1, "0\na\n", "b\n")
    assert "changed it differently" in laptop.error
    assert laptop.contents() == [rewritten, "b\n"]


def test_only_the_original_goes_to_the_trash_and_it_outlives_a_later_deletion(laptop, log):
    append(laptop, A, 1, "0\n", "a\n")
    append(laptop, B, 2, "0\n", "b\n")
    assert laptop.trashed() == ["0\n"]
    laptop.harvest(A, batch(3), [deleted("out/log", log.read_text())])
    assert [item.state for item in laptop.trash.run.originals.items()] == [digest("0\n")]


def test_a_full_disk_leaves_no_half_line(laptop, log, monkeypatch):
    write = os.write

    def fill_up(descriptor: int, data: bytes) -> int:
        if data == b"ng\n":
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(descriptor, data[:2] if data == b"long\n" else data)

    monkeypatch.setattr(os, "write", fill_up)
    append(laptop, A, 1, "0\n", "long\n")
    assert (log.read_text(), "No space left" in laptop.error) == ("0\n", True)


def test_a_lost_calls_last_lines_are_cut_off_and_its_late_ones_never_count(laptop, log):
    append(laptop, B, 1, "0\n", "b\n")
    append(laptop, A, 2, "0\n", "a\n")
    laptop.retry(2, 3)
    append(laptop, A, 2, "0\na\n", "late\n")
    append(laptop, B, 3, "0\nb\n", "a\n")
    assert (log.read_text(), laptop.error) == ("0\nb\na\n", "")


def test_lost_lines_are_not_cut_off_under_a_script_that_writes_the_file(laptop, log):
    with log.open("a"):
        append(laptop, A, 1, "0\n", "a\n")
        laptop.retry(1, 2)
    assert "open for writing" in laptop.error


def test_lost_lines_before_those_of_the_script_and_of_others_are_an_error(laptop, log):
    append(laptop, A, 1, "0\n", "a\n")
    log.write_text("0\na\nscript\n")
    append(laptop, B, 2, "0\n", "b\n")
    laptop.retry(1, 3)
    assert "cannot be taken back" in laptop.error


@pytest.mark.slow
def test_a_lost_calls_count_is_an_error_however_many_have_counted_since(laptop, log):
    log.write_text("0")
    for number in range(3 * MAX_HISTORY):
        count(laptop, number + 1, before=number)
    assert not laptop.error
    laptop.retry(1, 100)
    assert "cannot be taken back" in laptop.error


def test_a_retry_without_its_lock_may_edit_only_its_own_files(laptop, log):
    log.write_text("0")
    laptop.retry(1, 2)
    laptop.ledger.attempts.unlocked_batches.add(2)
    count(laptop, 2, before=0)
    assert not laptop.error
    count(laptop, 3, before=1)
    assert "under a lock that its lost attempt had released" in laptop.error


def test_lines_that_a_worker_appends_at_its_exit_come_home(laptop, log):
    origin = q.Origin(digest("0\n"), (), uses_base=True, is_edit=True)
    header = q.FileBegan(b"out/log", origin, 4, 0o644, 0, tail=q.Tail(2, digest("0\nbye\n"), False))
    laptop.receive(
        A, q.HarvestBegan(()), header, q.FileData(b"bye\n"), q.FileEnded(digest("bye\n")), q.Harvested(1)
    )
    assert (log.read_text(), laptop.error) == ("0\nbye\n", "")
