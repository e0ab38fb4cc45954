"""What we write, we read back equal: in each format, with and without folders, and in every generation."""

from __future__ import annotations

import csv
import gzip
import shutil
from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from glob import glob
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.records.columns import has_arrow
from mapreduce.records.columns.typed_folders import StoredFolders, new_folders
from mapreduce.records.outputs import part_layouts
from mapreduce.records.outputs.cells import csv_lines
from mapreduce.records.readers.tables import unescaped_text
from mapreduce.system.work_directory import WorkDirectory
from tests.seeds import seeds

Row = dict[str, Any]
FORMS = ["csv", "json", *["parquet"] * has_arrow()]
SIGNS = [*"'''=+-@ ,;\"\t\n1aé", "\r\n"]
NAMES = ["two words", "=sum", "'@", "-", "a,b", "2024"]
CELLS: list[Callable[[Random], Any]] = [
    lambda random: random.choice([0, -7, 2**53 + 1]),
    lambda random: random.choice([0.5, -2.0, -1e-7]),
    lambda random: random.random() < 0.5,
    lambda random: random.choice(["@shop", "+49 30 1234", "-", "'=1", "'-5", "'tis", "'"]),
    lambda random: "".join(random.choices(SIGNS, k=random.randrange(4))) + "x",
]
FOLDERS: list[list[Any]] = [
    ["7", "007", "-1", "2026-03-05", "false", "@a/b", " ", None],
    [1, -20, None],
    [False, True],
    [0.5, 10.0],
    [date(2026, 3, 5), None],
    [datetime(2026, 3, 5, 8, 15)],
    [Decimal("1.50"), Decimal("2.00")],
]


def random_table(random: Random, *, in_folders: bool) -> tuple[list[Row], list[str]]:
    """Return rows, and the columns that name their folders."""
    makers = {name: random.choice([*CELLS, CELLS[-1]]) for name in random.sample(NAMES, random.randint(1, 3))}
    folders = {name: random.choice(FOLDERS) for name in ["p", "q"][: random.randint(1, 2) * in_folders]}
    rows = [
        {"id": number}
        | {name: None if number and random.random() < 0.2 else make(random) for name, make in makers.items()}
        | {name: random.choice(values) for name, values in folders.items()}
        for number in range(random.choice([1, 3, 12]))
    ]
    return rows, list(folders)


def check_generations(seed: int, form: str, place: str, *, in_folders: bool) -> None:
    """Write random rows below a place, and then twice what was read; the last time over its input."""
    random = Random(f"{seed} {form} {in_folders}")
    rows, folders = random_table(random, in_folders=in_folders)
    options: dict[str, Any] = {"partition_by": folders or None, "compress": random.choice([None, "gzip"])}
    dialect = {"delimiter": random.choice(",,;\t")} if form == "csv" else {}
    if form == "csv":
        options["escape_formulas"] = random.random() < 0.8
    over = {"replace_partitions": True} if folders and random.random() < 0.5 else {"overwrite": True}
    dataset = rr.items(rows, per_task=random.choice([2, 99]))
    for path, mode in ((f"{place}a", {}), (f"{place}b", {}), (f"{place}b", over)):
        getattr(dataset, f"write_{form}")(path, **options, **dialect, **mode)
        dataset = getattr(rr, f"read_{form}")(path, **dialect)
        assert repr(sorted(dataset.collect(), key=lambda row: row["id"])) == repr(rows)
        dataset = random.choice([dataset, dataset.map(dict), dataset.sort("id")])


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(3))
@pytest.mark.parametrize("in_folders", [False, True])
@pytest.mark.parametrize("form", FORMS)
def test_random_rows_read_back_in_each_generation(form: str, in_folders: bool, seed: int) -> None:
    check_generations(seed, form, "", in_folders=in_folders)


@pytest.mark.parametrize("delimiter", ",\t-'")
def test_only_the_writers_apostrophes_leave_the_text(delimiter: str) -> None:
    random = Random(delimiter)
    rows = [tuple("".join(random.choices(SIGNS, k=random.randrange(5))) for _ in "ab") for _ in range(2000)]
    text = "\n".join(csv_lines(rows, str, delimiter=delimiter)) + "\n"
    lines = [f"{line}\n" for line in unescaped_text(text, delimiter).split("\n")[:-1]]
    assert list(map(tuple, csv.reader(lines, delimiter=delimiter, strict=True))) == rows


def test_only_a_part_with_an_escaped_formula_says_so_in_its_name() -> None:
    rr.items([{"a": "it's", "b": "-5"}, {"a": "=1+1", "b": "x"}], per_task=1).write_csv("out")
    assert sorted(glob("out/part-*")) == ["out/part-00000", "out/part-00001.escaped"]
    assert Path("out/part-00001.escaped").read_text() == "a,b\n'=1+1,x\n"
    assert rr.read_csv("out/*1.escaped").collect() == [{"a": "=1+1", "b": "x"}]
    assert rr.read_csv("out/*1.escaped", keep_apostrophes=True).collect() == [{"a": "'=1+1", "b": "x"}]


@pytest.mark.parametrize("name", ["part-00000", "mine.escaped", "part-00000.escaped/mine.csv"])
def test_other_peoples_apostrophes_stay(name: str) -> None:
    rr.items([{"a": "@ours", "n": 1}]).write_csv("out")
    Path("other", name).parent.mkdir(parents=True)
    Path("other", name).write_text("a,n\n'@theirs,2\n")
    assert [row["a"] for row in rr.read_csv(["out", "other"]).collect()] == ["@ours", "'@theirs"]


def test_the_record_survives_a_copy_and_another_compression() -> None:
    rr.items([{"a": "@shop", "n": 1}]).write_csv("out")
    Path("part-00000.escaped.csv.gz").write_bytes(gzip.compress(Path("out/part-00000.escaped").read_bytes()))
    shutil.copytree("out", "copy")
    assert rr.read_csv(["copy", "*.gz"]).collect() == [{"a": "@shop", "n": 1}] * 2


@pytest.mark.parametrize("padding", range(5))
def test_a_formula_is_found_at_the_border_of_blocks(padding: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(part_layouts, "SEARCHED_BYTES", 4)
    job = rr.Job(lambda text: [("k" * (1 + padding), text)])
    job.run(records=["@a"], output="out", out_format="csv", inline=True)
    assert rr.read("out", rr.Csv(header=False)).collect() == [["k" * (1 + padding), "@a"]]


def test_a_draft_that_gets_an_escaped_name_in_its_header_records_that(tmp_path: Path) -> None:
    rr.items([{"n": 1}, {"=a": 2}], per_task=1).write_csv(f"memory://{tmp_path.name}")
    assert rr.read_csv(f"memory://{tmp_path.name}").collect() == [{"n": 1, "=a": None}, {"n": None, "=a": 2}]


@pytest.mark.slow
def test_equal_numbers_share_a_folder() -> None:
    rr.items([{"p": p, "n": 1} for p in (10, 10.0, 0.5)], per_task=1).write_json("t", partition_by="p")
    assert sorted(glob("t/p=*")) == ["t/p=0.5", "t/p=10.0"]
    assert [row["p"] for row in rr.read_json("t").collect()] == [0.5, 10, 10]
    for table, old, new in (("floats", 1.0, 1), ("integers", 1, 1.0)):
        for p, n in (old, 1), (new, 2):
            rr.items([{"p": p, "n": n}]).write_json(table, partition_by="p", replace_partitions=True)
        assert repr(rr.read_json(table).collect()) == repr([{"n": 2, "p": old}])
    with pytest.raises(rr.BadValue, match="both float and int"):
        rr.items([{"p": 2**53 + 1}, {"p": 0.5}]).write_json("u", partition_by="p")


@pytest.mark.slow
@pytest.mark.parametrize("out_format", ["text", "lines"])
@pytest.mark.parametrize("pair", [("a\t5\nb", 1), ("a", "b" * 40 + "\r"), (b"a", b"\n")], ids=range(3))
def test_a_line_break_in_a_pair_fails_a_job_that_writes_parts(out_format: str, pair: tuple[Any, Any]) -> None:
    def mapper(_: int) -> list[tuple[Any, Any]]:
        return [pair]

    writes = [
        lambda: rr.Job(mapper).run(records=[0], output="out", out_format=out_format, inline=True),
        lambda: rr.Job(mapper, rr.identity).run(
            records=[0], output="out", out_format=out_format, inline=True
        ),
        lambda: rr.items([pair]).write("out", out_format=out_format),
        lambda: rr.items([pair]).sort().write("out", out_format=out_format),
    ]
    for write in writes:
        with pytest.raises(rr.JobError, match=r"line break.*jsonl"):
            write()
    assert not glob("out/*")


def test_other_text_may_have_several_lines() -> None:
    rr.items(["a\nb", ("c\nd", None), (None, "e\nf"), ("g", ["h\ni"])]).write("out")
    assert rr.read("out").collect() == [*"abcdef", 'g\t["h\\ni"]']


def test_a_stored_result_without_types_gets_the_folders_that_it_names() -> None:
    assert new_folders(["day=1", "day=x"], StoredFolders(None)) == ({}, {"day=1": "day=1", "day=x": "day=x"})


@pytest.mark.skipif(not has_arrow(), reason="needs pyarrow")
def test_a_line_break_in_a_pair_of_columns_fails_too() -> None:
    rr.items([{"k": "a\nb"}]).write_parquet("in")
    job = rr.steps.aggregate({"n": "count"}, by="k", reader=rr.Parquet())
    with pytest.raises(rr.JobError, match="line break"):
        job.run("in", output="out", inline=True)


def test_parts_that_are_only_printed_may_have_line_breaks() -> None:
    with WorkDirectory() as directory:
        rr.Job(lambda text: [(text, 1)]).run(records=["a\nb"], output=f"{directory}/out", inline=True)
        assert Path(directory, "out/part-00000").read_text() == "a\nb\t1\n"
