"""`replace_partitions` keeps a table's other folders, whatever interrupts it or runs beside it."""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

import fsspec
import pytest
import ringreduce as rr

from mapreduce.errors import JobError, OutputError, UsageError
from mapreduce.records.outputs import replacing, table_locks, url_tables
from mapreduce.records.outputs.listed_files import RUNS
from mapreduce.records.outputs.local_tables import LocalTable
from mapreduce.records.outputs.table_runs import Run
from mapreduce.records.outputs.url_outputs import UrlDirectory
from mapreduce.records.outputs.url_tables import UrlTable
from tests.mapreduce.extensions.backends.test_direct_parts import files_at
from tests.mapreduce.interfaces.datasets.nights import (
    BEGINNINGS,
    Interrupted,
    Nights,
    add_late,
    at_step,
    begin_table,
    days_in,
    interrupt,
    never_wait,
    repeat,
    replace,
    rows_of,
)
from tests.mapreduce.interfaces.datasets.test_partition_by import out as out  # noqa: PLC0414 - a fixture
from tests.mapreduce.records.inputs.test_remote_kinds import bucket as bucket  # noqa: PLC0414 - a fixture
from tests.seeds import seeds

pytestmark = pytest.mark.usefixtures("inline")

OLD = {1: [{"n": 1}], 2: [{"n": 2}, {"n": 3}]}
LATE = {2: [{"n": 4}], 3: [{"n": 5}]}
MERGED = {**OLD, **LATE, 2: OLD[2] + LATE[2]}
OTHER = {9: [{"n": 9}]}


@pytest.fixture(autouse=True)
def _never_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    never_wait(monkeypatch)


def overwrite(rows: Any, table: str) -> None:
    rows.write_parquet(table, partition_by="day", overwrite=True)


def put(path: str, data: bytes = b"mine") -> None:
    with fsspec.open(path, "wb") as file:
        file.write(data)


def precede(monkeypatch: pytest.MonkeyPatch, owner: Any, name: str, event: Any) -> None:
    """Have an event happen before the next call of a function."""
    real = getattr(owner, name)

    def late(*args: Any, **options: Any) -> Any:
        monkeypatch.setattr(owner, name, real)
        event()
        return real(*args, **options)

    monkeypatch.setattr(owner, name, late)


@pytest.fixture
def interrupted(out: str) -> str:
    """A table whose job for late rows has stored its run, and has replaced nothing."""
    begin_table(out, OLD, "new")
    with pytest.MonkeyPatch.context() as patch, pytest.raises(Interrupted):  # noqa: PT012
        for table in (LocalTable, UrlTable):
            patch.setattr(table, "_apply", lambda *_, **__: interrupt())
        add_late(out, LATE)
    return out


@pytest.mark.parametrize("how", BEGINNINGS)
def test_only_the_folders_with_rows_are_replaced(out: str, how: str) -> None:
    begin_table(out, OLD, how)
    before = files_at(out)
    replace(rows_of({}), out)
    assert files_at(out) == before
    replace(rows_of(LATE), out)
    assert days_in(out) == OLD | LATE
    assert set(os.listdir()) <= {"out"}


@pytest.mark.slow
@pytest.mark.parametrize("form", ["parquet", "csv", "json"])
def test_a_small_day_is_one_file_and_all_others_are_empty(out: str, form: str) -> None:
    for day in ("a", "../%41 é"):
        rows = rr.items([{"year": 1, "day": day, "n": n} for n in range(32)], per_task=2)
        getattr(rows, f"write_{form}")(out, partition_by=["year", "day"], replace_partitions=True)
    assert sorted(map(bool, files_at(out).values())) == [False, False, False, True, True]
    assert getattr(rr, f"read_{form}")(out).count() == 64


def test_a_first_night_without_rows_makes_an_empty_table(out: str) -> None:
    replace(rows_of({}), out)
    add_late(out, LATE)
    assert days_in(out) == LATE


@pytest.mark.parametrize("columns", [["day"], ["m", "day"], ["day", "m", "k"], ["day", "k"]])
def test_other_folder_columns_are_refused(out: str, columns: list[str]) -> None:
    rr.items([{"day": 1, "m": 1, "k": 1, "n": 1}]).write_json(out, partition_by=["day", "m"])
    before = files_at(out)
    with pytest.raises(OutputError, match="partition_by"):
        rr.items([{"day": 2, "m": 1, "k": 1, "n": 1}]).write_json(
            out, partition_by=columns, replace_partitions=True
        )
    assert files_at(out) == before


def test_a_plain_output_is_no_table(out: str) -> None:
    rows_of(OLD).write_parquet(out)
    with pytest.raises(OutputError, match="is no table"):
        replace(rows_of(LATE), out)


def test_a_users_file_stops_the_job_before_any_folder_is_replaced(out: str) -> None:
    begin_table(out, LATE, "new")
    put(f"{out}/day=3/notes")
    before = files_at(out)
    with pytest.raises(OutputError, match="notes, which no job has written"):
        replace(rows_of(MERGED), out)
    assert files_at(out) == before


@pytest.mark.parametrize("options", [{}, {"partition_by": "day", "overwrite": True}])
def test_options_that_do_not_fit_are_refused(options: Any) -> None:
    with pytest.raises(UsageError, match="replace_partitions"):
        rows_of(OLD).write_json("out", replace_partitions=True, **options)


@pytest.mark.slow
def test_a_job_for_another_day_neither_stops_nor_lets_the_repeat_run(interrupted: str) -> None:
    add_late(interrupted, OTHER)
    assert days_in(interrupted) == MERGED | OTHER
    assert repeat(partial(add_late, interrupted, LATE))
    assert days_in(interrupted) == MERGED | OTHER
    assert not repeat(partial(add_late, interrupted, LATE))


@pytest.mark.slow
def test_completing_a_run_undoes_no_later_write(interrupted: str) -> None:
    rr.items([{"n": 7}]).write_parquet(f"{interrupted}/day=2", overwrite=True)
    assert repeat(partial(add_late, interrupted, LATE))
    assert days_in(interrupted) == MERGED | {2: [{"n": 7}]}


@pytest.mark.slow
def test_a_run_ends_with_its_table(interrupted: str) -> None:
    fsspec.url_to_fs(interrupted)[0].rm(interrupted, recursive=True)
    replace(rows_of(OLD), interrupted)
    assert days_in(interrupted) == OLD
    assert set(os.listdir()) <= {"out"}


@pytest.mark.slow
def test_a_backfill_of_its_folders_ends_the_proof_of_a_run(interrupted: str) -> None:
    replace(rows_of(LATE), interrupted)
    assert not repeat(partial(add_late, interrupted, LATE))


@pytest.mark.slow
def test_a_rewrite_first_completes_an_interrupted_run(interrupted: str) -> None:
    overwrite(rr.read_parquet(interrupted), interrupted)
    assert days_in(interrupted) == MERGED


def test_a_run_that_is_not_understood_is_refused(out: str) -> None:
    begin_table(out, OLD, "new")
    put(f"{out}/{RUNS}/abc", Run("abc", False, {}, {}).packed().replace(b'"version": 1', b'"version": 2'))
    with pytest.raises(OutputError, match="later release"):
        replace(rows_of(LATE), out)


@pytest.mark.parametrize("out", ["url"], indirect=True)
def test_a_job_waits_for_a_living_publisher(interrupted: str, monkeypatch: pytest.MonkeyPatch) -> None:
    living = UrlTable(interrupted)
    [run] = living._runs()
    put(f"{interrupted}/_temporary.{run.token}/progress", b"day=2")
    monkeypatch.setattr(url_tables, "PATIENCE_S", 1.0)
    monkeypatch.setattr("time.sleep", lambda _: (living._apply(run, is_own=True), living._forget(run)))
    assert not UrlTable(interrupted).complete_all()


@pytest.mark.parametrize("out", ["url"], indirect=True)
def test_a_night_yields_to_the_journal_of_the_whole_table_until_that_is_finished(out: str) -> None:
    begin_table(out, OLD, "new")
    put(f"{out}/_temporary.publishing")
    with pytest.raises(OutputError, match="finish-output"):
        replace(rows_of(LATE), out)
    assert not UrlDirectory(out).complete()
    replace(rows_of(LATE), out)


@pytest.mark.parametrize("out", ["url"], indirect=True)
def test_what_a_job_has_staged_long_ago_is_removed(out: str) -> None:
    for digit in "0f":
        put(f"{out}/_temporary.{digit * 24}/probe")
    replace(rows_of(OLD), out)
    assert [name for name in files_at(out) if "probe" in name] == [f"_temporary.{'f' * 24}/probe"]


@pytest.mark.slow
@pytest.mark.parametrize("folder", ["", "/day=2"])
@pytest.mark.parametrize("out", ["url"], indirect=True)
def test_finish_output_completes_all_folders_of_a_run(interrupted: str, folder: str) -> None:
    assert UrlDirectory(interrupted + folder).complete()
    assert days_in(interrupted) == MERGED


def test_a_folder_and_its_table_have_one_lock(tmp_path: Path) -> None:
    with table_locks.table_lock(f"{tmp_path}/day=1"), pytest.raises(BlockingIOError):
        table_locks._taken(str(tmp_path))


# -- overwrite -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("how", BEGINNINGS)
def test_overwrite_is_advised_last_and_says_what_it_drops(out: str, how: str, capsys: Any) -> None:
    begin_table(out, OLD, how)
    with pytest.raises(OutputError, match=r"use replace_partitions=True.*overwrite=True would delete"):
        rows_of(LATE).write_parquet(out, partition_by="day")
    overwrite(rows_of(LATE), out)
    assert "dropped 1 folder (day=1)" in capsys.readouterr().err
    assert days_in(out) == LATE
    assert set(os.listdir()) <= {"out"}


def test_a_plain_output_does_not_overwrite_other_outputs(out: str) -> None:
    rr.items([1]).write(f"{out}/rate=1")
    with pytest.raises(OutputError, match="an output of its own"):
        rr.items([2]).write(out, overwrite=True)


@pytest.mark.slow
@pytest.mark.parametrize("night", [OTHER, {1: [{"n": 7}]}])
def test_overwrite_leaves_a_table_that_has_changed_meanwhile(out: str, night: Any) -> None:
    begin_table(out, OLD, "new")
    with (
        at_step(out, 0, lambda: replace(rows_of(night), out)),
        pytest.raises(OutputError, match="changed 1 folder"),
    ):
        overwrite(rr.read_parquet(out), out)
    assert days_in(out) == OLD | night


@pytest.mark.slow
@pytest.mark.parametrize("day", [2, 3])
@pytest.mark.parametrize("before", ["finish", "_store"])
def test_a_job_that_reads_its_table_leaves_a_folder_that_has_changed(
    out: str, day: int, before: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    begin_table(out, OLD, "new")
    other = partial(add_late, out, {day: [{"n": 7}]})
    precede(monkeypatch, UrlTable if "://" in out else LocalTable, before, other)
    with pytest.raises(OutputError, match=rf"changed 1 folder \(day={day}\)"):
        add_late(out, LATE)
    assert days_in(out) == OLD | {day: [*OLD.get(day, []), {"n": 7}]}
    assert not any("_temporary" in name for name in files_at(out))
    add_late(out, LATE)
    assert days_in(out) == MERGED | {day: [*MERGED[day], {"n": 7}]}


@pytest.mark.slow
def test_a_job_that_reads_its_table_lets_other_folders_change(
    out: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    begin_table(out, OLD, "new")
    precede(monkeypatch, UrlTable if "://" in out else LocalTable, "finish", partial(add_late, out, OTHER))
    add_late(out, LATE)
    assert days_in(out) == MERGED | OTHER


@pytest.mark.slow
@pytest.mark.parametrize("out", ["url"], indirect=True)
@pytest.mark.parametrize("job", [add_late, lambda table, days: replace(rows_of(days), table)])
def test_a_job_yields_to_a_run_that_was_stored_just_before_its_own(
    out: str, job: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def store_a_run() -> None:
        with pytest.MonkeyPatch.context() as patch, suppress(Interrupted):
            patch.setattr(UrlTable, "_apply", lambda *_, **__: interrupt())
            add_late(out, LATE)

    begin_table(out, OLD, "new")
    precede(monkeypatch, UrlTable, "_store", store_a_run)
    with pytest.raises(OutputError, match="another job is replacing"):
        job(out, {2: [{"n": 7}]})
    assert repeat(partial(add_late, out, LATE))
    assert days_in(out) == MERGED


@pytest.mark.slow
@pytest.mark.parametrize("out", ["url"], indirect=True)
def test_no_step_of_overwrite_loses_a_night_that_has_succeeded(out: str) -> None:
    def night(table: str, days: Any) -> None:
        with suppress(JobError):
            replace(rows_of(OTHER), table)
            days.update(OTHER)

    for step in count():
        table, days = f"{out}{step}", dict(OLD)
        begin_table(table, OLD, "new")
        with at_step(table, step, partial(night, table, days)) as fired, suppress(OutputError):
            overwrite(rr.read_parquet(table), table)
        assert days_in(table) == days, step
        if not fired:
            break


# -- every step, and generated nights ------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["kill", "Ctrl-C", "no exchange"])
def test_a_repeat_completes_a_run_that_was_interrupted_at_any_step(
    out: str, trouble: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    if trouble == "no exchange":
        monkeypatch.setattr(replacing, "_exchanged_by_system", lambda *_: errno.ENOSYS)
    stopped = set()
    for step in count():
        table = f"{out}{step}"
        begin_table(table, OLD, BEGINNINGS[step % 3])
        with at_step(table, step, interrupt, kills=trouble != "Ctrl-C") as fired:
            add_late(table, LATE)
        if not fired:
            break
        for day in LATE:
            if f"day={day}/_SUCCESS" in files_at(table):
                rows = [{"n": row["n"]} for row in rr.read_parquet(f"{table}/day={day}").collect()]
                assert rows in (OLD.get(day), MERGED[day]), step
        stopped.add(repeat(partial(add_late, table, LATE)))
        assert days_in(table) == MERGED, step
        assert not [name for name in files_at(table) if "/_temporary" in name or RUNS in name], step
    assert stopped == {False, True}
    assert not [name for name in os.listdir() if name.startswith(".")]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("table", ["visits", "s3://bkt/visits"])
@pytest.mark.usefixtures("bucket")
def test_generated_nights_agree_with_a_dict_of_days(table: str, seed: int) -> None:
    nights = Nights(table, seed)
    nights.live(weeks=2)
    assert nights.seen["kill"]
    assert nights.seen["second writer"]


@pytest.mark.slow
@pytest.mark.parametrize("is_copied", [False, True])
def test_a_repeat_names_the_folder_that_it_cannot_complete(
    is_copied: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: Any
) -> None:
    table = str(tmp_path / "disk/visits")
    begin_table(table, OLD, "new")
    with monkeypatch.context() as patch:
        patch.setattr(LocalTable, "_apply" if is_copied else "_mark_table", lambda *_, **__: interrupt())
        with pytest.raises(Interrupted):
            add_late(table, LATE)
    if is_copied:
        shutil.copytree(tmp_path / "disk", tmp_path / "copy")
        table = str(tmp_path / "copy/visits")
    assert repeat(partial(add_late, table, LATE))
    assert days_in(table)[2] == (OLD if is_copied else MERGED)[2]
    assert ("day=2 has been written or copied" in capsys.readouterr().err) == is_copied
