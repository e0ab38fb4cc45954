"""Jobs that read or replace the folders of a partitioned output lose nothing, also after a kill."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import fsspec
import pytest
import ringreduce as rr

from mapreduce.errors import InputError, OutputError
from mapreduce.records.outputs.url_outputs import UrlDirectory, UrlStorage
from tests.mapreduce.extensions.backends.test_direct_parts import files_at
from tests.mapreduce.interfaces.datasets.test_partition_by import days, write
from tests.mapreduce.interfaces.datasets.test_partition_by import out as out  # noqa: PLC0414 - a fixture

pytestmark = pytest.mark.usefixtures("inline")


@pytest.mark.parametrize("form", ["csv", "json"])
@pytest.mark.parametrize("columns", [None, "n"])
def test_a_job_in_place_drops_no_column_that_only_folders_have(out: str, form: str, columns: Any) -> None:
    read = getattr(rr, f"read_{form}")
    rows = [{"day": 1, "n": 2, "x": 3}]
    before = write(rr.items(rows), form, out)
    with pytest.raises(OutputError, match=r"'day'.*folder_columns=False"):
        write(read(out, folder_columns=False).distinct(), form, out, partition_by=columns)
    assert before.items() <= files_at(out).items()
    write(read(out), form, out, partition_by=columns)
    assert read(out).collect() == rows


@pytest.mark.slow
def test_folders_that_stay_and_columns_left_out_on_purpose_stop_no_job(out: str) -> None:
    write(days(1, 2), "csv", out)
    rr.read_csv(f"{out}/day=1").write_csv(f"{out}/day=1", overwrite=True)
    rr.read_csv(out).write_csv(f"{out}/day=2", overwrite=True)
    rr.read_csv(out, columns=["n"]).write_csv(out, overwrite=True)
    assert rr.read_csv(out).collect() == [{"n": 0}, {"n": 0}, {"n": 1}]


@pytest.mark.slow
def test_a_keep_is_not_applied_again_to_the_day_that_it_has_replaced() -> None:
    write(days(1), "parquet")
    raised = rr.read_parquet("out").map(lambda row: {"n": row["n"] + 1}).keep("raised")
    raised.write_parquet("out/day=1", overwrite=True)
    assert raised.collect() == [{"n": 1}]


@pytest.mark.parametrize("out", ["url"], indirect=True)
def test_no_day_of_a_half_replaced_output_is_read_or_written(
    out: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    move = UrlStorage.move

    def move_only_one(storage: UrlStorage, names: dict[str, str]) -> None:
        move(storage, dict([min(names.items())]))
        if "day=2/part-00000.by-int" in names:
            raise KeyboardInterrupt

    write(days(1, 2), "json", out)
    with monkeypatch.context() as patch:
        patch.setattr(UrlStorage, "move", move_only_one)
        with pytest.raises(KeyboardInterrupt):
            write(days(2, 1, 3), "json", out)
    for given in ("day=2", "day=*/part-*"):
        with pytest.raises(InputError, match="is incomplete"):
            rr.read(f"{out}/{given}").collect()
    with pytest.raises(OutputError, match="finish-output"):
        rr.items([{"n": 9}]).write_json(f"{out}/day=3", overwrite=True)

    assert UrlDirectory(out, overwrite=True).complete()
    rr.items([{"n": 9}]).write_json(f"{out}/day=3", overwrite=True)
    assert [row["n"] for row in rr.read_json(f"{out}/day=*/part-*")] == [1, 0, 9]


def test_overwrite_names_the_unfinished_job_of_a_day(out: str) -> None:
    write(days(1), "json", out)
    left = ".day=1.ringreduce-0123abcd/part-00000" if Path(out).exists() else "day=1/_temporary"
    with fsspec.open(f"{out}/{left}", "wb") as file:
        file.write(b"{}")
    with pytest.raises(OutputError, match="another job writes day=1, or was killed"):
        write(days(2), "json", out)
    rr.items([{"n": 9}]).write_json(f"{out}/day=1", overwrite=True)
    assert list(write(days(2), "json", out)) == ["day=2/part-00000.by-int"]


def only_record(record: Any) -> Any:
    yield None, record


def with_day(record: Any) -> Any:
    yield Path(rr.task.input_path).parent.name, record


@pytest.mark.parametrize("form", ["csv", "json"])
def test_no_reader_drops_a_folder_column_in_place(out: str, form: str) -> None:
    write(rr.items([{"day": 2, "unit": "day"}]), form, out)
    write(rr.items([{"day": 1, "unit": "day"}]), form, f"{out}/day=1", partition_by=None)
    before = files_at(out)
    reader = rr.Csv() if form == "csv" else rr.JsonLines()
    to: Any = {"output": out, "overwrite": True, "inline": True}
    for rewrite in (
        lambda: rr.read(out).write(out, overwrite=True),
        lambda: rr.read(out).map(lambda line: ("a", line)).limit(1).write_files(out, overwrite=True),
        lambda: getattr(rr, f"read_{form}")(out, folder_columns=False).write_json(out, overwrite=True),
        lambda: rr.Job(mapper=only_record).run(f"{out}/*/part-*", **to),
        lambda: rr.Job(mapper=only_record, reader=reader).run(out, **to),
        lambda: rr.Job(steps={"own": rr.Step(mapper=only_record, inputs=out)}).run([], **to),
    ):
        with pytest.raises(OutputError, match="would lose the column 'day'"):
            rewrite()
        assert files_at(out) == before


@pytest.mark.slow
def test_a_job_that_gets_the_folder_column_runs_in_place() -> None:
    to: Any = {"output": "out", "overwrite": True, "inline": True}
    for rewrite in (
        lambda: rr.read("out", with_path=True).write("out", overwrite=True),
        lambda: rr.read_json("out").flat_map(with_day).write("out", overwrite=True),
        lambda: rr.read_json("out", types={"day": int}).write_json("out", overwrite=True),
        lambda: rr.Job(mapper=with_day).run("out", **to),
        lambda: rr.steps.count(by="day", reader=rr.JsonLines()).run("out", **to),
    ):
        write(days(77), "json")
        rewrite()
        assert b"77" in files_at("out")["part-00000"]


@pytest.mark.parametrize("text", ['n;"day"\r\n2;1', json.dumps({"day": 1})])
@pytest.mark.parametrize("out", ["directory"], indirect=True)
def test_files_that_hold_their_folders_column_are_rewritten_in_place(out: str, text: str) -> None:
    write(days(1), "json", out)
    Path(out, "day=1/part-00000.by-int").write_bytes(text.encode())
    rr.read(out).write(out, overwrite=True)
    assert rr.read(out).collect() == text.splitlines()


@pytest.mark.slow
def test_named_files_that_look_partitioned_are_rewritten_in_place() -> None:
    named = rr.items([("day=1/part-00000", '{"n": 1}')])
    for rewrite in (
        lambda: (
            rr.read("out").map(lambda line: ("day=1/part-00000", line)).write_files("out", overwrite=True)
        ),
        lambda: rr.read_json("out").write_json("out", overwrite=True),
        lambda: rr.Job(mapper=only_record).run("out", output="out", overwrite=True, inline=True),
    ):
        named.write_files("out", overwrite=True)
        rewrite()
        assert rr.read("out").count() == 1


def test_named_files_that_look_partitioned_give_up_no_folder() -> None:
    rr.items([("day=1/part-00000", "mine")]).write_files("out")
    rr.items([9]).write("out/day=2")
    for output, reason in (("out", "an output of its own"), ("out/day=1", "no job has written")):
        with pytest.raises(OutputError, match=reason):
            rr.items([1]).write(output, overwrite=True)


def test_a_job_in_one_folder_drops_no_column_of_the_folders_below(out: str) -> None:
    write(rr.items([{"year": 1, "day": 2, "n": 3}]), "json", out, partition_by=["year", "day"])
    with pytest.raises(OutputError, match="would lose the column 'day'"):
        rr.read(f"{out}/year=1").write(f"{out}/year=1", overwrite=True)


@pytest.mark.parametrize("others", [[], ["part-00000", "day=1/_SUCCESS"], ["day=1/_SUCCESS", "day=1/mine"]])
def test_an_empty_success_file_owns_no_other_folders(out: str, others: list[str]) -> None:
    for name in ("_SUCCESS", "day=1/part-00000", *others):
        with fsspec.open(f"{out}/{name}", "wb"):
            pass
    with pytest.raises(OutputError, match=r"no job has written|an output of its own"):
        write(days(2), "json", out)


@pytest.mark.parametrize("out", ["url"], indirect=True)
def test_folders_are_copied_to_the_same_path_in_another_store(out: str) -> None:
    write(days(1), "json", out)
    other = out.replace("store", "store:2")
    for _ in range(2):
        rr.read_json(out).write_json(other, overwrite=True)
    assert rr.read_json(other).collect() == [{"n": 0, "day": 1}]
