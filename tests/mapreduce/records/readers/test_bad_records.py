"""Records that a job leaves out are listed once, whatever attempts there were."""

from __future__ import annotations

from pathlib import Path

import pytest

from mapreduce import Csv, Job, task
from mapreduce.engines.protocol.left_out import MAX_LISTED_BYTES, bounded
from mapreduce.errors import InputError, OutputError, TooManyBadRecords
from mapreduce.records.readers.bad_records import BadRecords, listing
from mapreduce.records.readers.batches import ListBatch


def test_a_job_that_wants_no_list_writes_none(tmp_path: Path) -> None:
    records = BadRecords(str(tmp_path), "main.map-00000.0")
    records.add("a.txt, byte 7", ValueError("odd"))
    records.commit()
    assert list(tmp_path.iterdir()) == []


def test_the_lines_that_an_attempt_reports_are_bounded_plain_text(tmp_path: Path) -> None:
    records = BadRecords(str(tmp_path), "main.map-00000.0")
    for number in range(10_000):
        records.add(f"\udcff.txt, line {number}", ValueError("é" * 600))
    told = bounded(records.lines)
    assert told[0].startswith("\\udcff.txt, line 0\tValueError: éé")
    assert 40 < len(told) < len(records.lines) < 200
    assert sum(len(line.encode()) for line in told) < MAX_LISTED_BYTES


def test_the_list_holds_nothing_that_a_terminal_obeys(tmp_path: Path) -> None:
    with listing(str(tmp_path), tmp_path / "bad.txt"):
        records = BadRecords(str(tmp_path), "main.map-00000.0")
        records.add("a\tb.txt, line 1", ValueError("\x1b[2Jgone\x07"))
        records.commit()
    assert (tmp_path / "bad.txt").read_text() == "a\\tb.txt, line 1\tValueError: \\x1b[2Jgone\\x07\n"


def test_each_task_counts_once_and_failed_ones_with_their_latest_attempt(tmp_path: Path) -> None:
    def attempts() -> None:
        for number, attempt, succeeds in (
            (1, 0, False),
            (1, 1, True),
            (0, 0, True),
            (2, 0, False),
            (2, 10, False),
        ):
            records = BadRecords(str(tmp_path), f"main.map-{number:05d}.{attempt}")
            records.add(f"{number}.txt, byte 7", ValueError(f"odd\nin {attempt}"))
            records.add(f"{number}.txt, byte 9", InputError(f"{number}.txt, byte 9: not valid utf-8"))
            if succeeds:
                records.commit()
            else:
                records.close()
        raise RuntimeError

    with pytest.raises(RuntimeError), listing(str(tmp_path), tmp_path / "list"):
        attempts()
    assert (tmp_path / "list").read_text().splitlines() == [
        line
        for task, attempt in ((0, 0), (1, 1), (2, 10))
        for line in (
            f"{task}.txt, byte 7\tValueError: odd in {attempt}",
            f"{task}.txt, byte 9\tnot valid utf-8",
        )
    ]


def test_a_list_that_cannot_be_written_is_told_before_any_work(tmp_path: Path) -> None:
    with pytest.raises(OutputError, match="the list of bad records cannot be written: No such file"):
        listing(str(tmp_path), tmp_path / "nowhere" / "list").__enter__()


def job(on_bad_record: str) -> Job:
    return Job(mapper=lambda row: [(row["a"], int(row["b"]))], reader=Csv(), on_bad_record=on_bad_record)


@pytest.mark.slow
def test_a_job_lists_what_it_leaves_out_with_place_and_reason(tmp_path: Path) -> None:
    (tmp_path / "a.csv").write_text("a,b\n1,2\n3\n4,five\n")
    path = str(tmp_path / "a.csv")
    with job("skip:5").run([path], bad_records=tmp_path / "list") as result:
        assert result.counters["bad_records"] == 2
    ragged, wrong = (tmp_path / "list").read_text().splitlines()
    assert ragged.startswith(f"{path}, line 3\t1 fields, but the header names 2 columns")
    assert wrong == f"{path}, line 4\tValueError: invalid literal for int() with base 10: 'five'"
    with pytest.raises(TooManyBadRecords):
        job("skip:1").run([path], bad_records=tmp_path / "list")
    assert len((tmp_path / "list").read_text().splitlines()) == 2
    with pytest.raises(InputError, match="skip:N"):
        job("fail").run([path], bad_records=tmp_path / "list")


@pytest.mark.parametrize("on_bad_record", ["fail", "skip:1"])
def test_a_mapper_can_list_the_records_that_it_skips(tmp_path: Path, on_bad_record: str) -> None:
    def mapper(line: str) -> None:
        if line == "x":
            task.report_skipped("an\nx")

    skipping = Job(mapper=mapper, on_bad_record=on_bad_record)
    with skipping.run(lines=list("axbx"), bad_records=tmp_path / "list", inline=True):
        assert (tmp_path / "list").read_text() == "lines, byte 2\tan x\nlines, byte 6\tan x\n"


def test_the_places_in_a_batch_are_computed_once(tmp_path: Path) -> None:
    located: list[int] = []
    batch = ListBatch("a", 3, list("abc"), lambda index: located.append(index) or str(index))
    records = BadRecords(str(tmp_path), "main.map-00000.0")
    for index in (0, 1, -1):
        records.add_record(batch, index, "odd")
    assert (records.lines, located) == (["0\todd", "1\todd", "2\todd"], [0, 1, 2])
