"""Semicolons, optional fields, fields of two types, folder columns and wide tables are read."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.sources import sample_positions
from mapreduce.records.columns import has_arrow
from mapreduce.records.columns.plain_rows import MAX_COLUMNS, MAX_OPTIONAL_COLUMNS

Said = Callable[[], str]
needs_arrow = pytest.mark.skipif(not has_arrow(), reason="needs pyarrow")
FILMS = '{"title": "Alien", "year": 1979}\n{"title": 1941, "year": 1979, "sequel": false}\n'


def saved(name: str, text: str) -> str:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text)
    return name


@pytest.mark.parametrize("text", ["a;b\nx,y;1\n", "a\tb\nx,y\t1\n", '"a";"b"\n"x,y";"1"\n'])
def test_an_unambiguous_semicolon_or_tab_needs_no_option(text: str, said: Said) -> None:
    saved("folder/1.tsv", text)
    assert (
        rr.read_csv("folder").collect()
        == rr.read_csv(saved("a.csv", text)).collect()
        == [{"a": "x,y", "b": 1}]
    )
    assert not said()


@pytest.mark.parametrize("text", ["a;b\tc\n1;2\t3\n", "a;b\n1;2\n1;2;3\n"])
def test_an_ambiguous_delimiter_is_refused_with_its_option(text: str) -> None:
    with pytest.raises(rr.InputError, match="delimiter=';'"):
        rr.read_csv(saved("a.csv", text))


def test_commas_are_found_in_a_file_named_tsv() -> None:
    assert rr.read_csv(saved("a.tsv", "a,b\nx,1\n")).collect() == [{"a": "x", "b": 1}]


@pytest.mark.slow
def test_an_optional_field_is_none_for_every_verb(said: Said) -> None:
    films = rr.read_json(saved("a.jsonl", FILMS)).filter(bool)
    first, second = films.collect()
    assert films.select("sequel").collect() == [{"sequel": None}, {"sequel": False}]
    assert films.sort("sequel", reverse=True).collect() == [second, first]
    assert films.distinct("sequel").count() == 2
    assert dict(films.group_by("sequel").collect()) == {None: [first], False: [second]}
    kinds = rr.read_json(saved("b.jsonl", '{"sequel": false, "kind": "new"}\n{"kind": "unknown"}\n'))
    for broadcast in (False, True):
        joined = films.join(kinds, "sequel", how="left", broadcast=broadcast)
        assert {row["title"]: row["kind"] for row in joined} == {"Alien": None, 1941: "new"}
    assert not said()


@needs_arrow
def test_an_optional_field_is_none_in_the_key_of_tables() -> None:
    rows = rr.read_json(saved("a.jsonl", '{"n": 1}\n{"n": 2, "k": "a"}\n'), split_bytes=5)
    assert sorted(row["n"] for row in rows.group_tables(lambda table: table, "k")) == [1, 2]


def test_a_field_that_no_row_has_is_still_refused(monkeypatch: pytest.MonkeyPatch, said: Said) -> None:
    films = rr.read_json(saved("a.jsonl", FILMS))
    for wrong in (
        films.sort("budget"),
        films.select("year").sort("title"),
        films.map(lambda _: {}).sort("year"),
    ):
        with pytest.raises(rr.JobError, match="no column"):
            wrong.collect()
    monkeypatch.setattr(sample_positions, "SAMPLE_BYTES", 0)
    monkeypatch.setattr(sample_positions, "FURTHER_BYTES", 0)
    monkeypatch.setattr(sample_positions, "MIN_BATCH_BYTES", 8)
    films = rr.read_json("a.jsonl")
    with pytest.raises(rr.JobError, match="did you mean 'year'"):
        films.sort("yaer").collect()
    assert films.select("sequel").collect() == [{"sequel": None}, {"sequel": False}]
    assert "no sample has shown it" in said()


@needs_arrow
@pytest.mark.parametrize("split_bytes", [None, 5])
def test_to_pandas_takes_a_field_of_two_types(split_bytes: int | None) -> None:
    pytest.importorskip("pandas")
    frame = rr.read_json(saved("a.jsonl", FILMS), split_bytes=split_bytes).to_pandas()
    assert frame.to_dict("list") == {"title": ["Alien", 1941], "year": [1979, 1979], "sequel": [None, False]}
    assert frame["year"].dtype == "int64"


@needs_arrow
def test_to_arrow_keeps_the_dtype_of_arrays_on_request() -> None:
    import numpy as np

    rows = rr.items([{"image": np.zeros(2, "uint8")}])
    assert str(rows.to_arrow(keep_dtypes=True)["image"].type.value_type) == "uint8"
    assert str(rows.to_arrow()["image"].type.value_type) == "int64"


@pytest.fixture(params=["csv", "jsonl", "json"])
def read_sales(request: pytest.FixtureRequest) -> Callable[..., rr.Dataset[Any]]:
    form = {"csv": "n\n%d\n", "jsonl": '{"n": %d}\n', "json": '[{"n": %d}]'}[request.param]
    for n, year in ((1, 2025), (2, 2026)):
        saved(f"sales/year={year}/a.{request.param}", form % n)
    read = rr.read_csv if request.param == "csv" else rr.read_json
    return lambda **options: read("sales", **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    "options", [{}, {"folder_columns": True}, {"types": {"year": int}}, {"columns": ["n", "year"]}]
)
def test_folder_columns_are_in_every_row(read_sales: Any, options: Any, said: Said) -> None:
    sales = read_sales(**options)
    expected = [{"n": 1, "year": 2025}, {"n": 2, "year": 2026}]
    for rows in (sales, sales.map(dict), sales.filter(lambda row: row["year"]), sales.limit(2), sales.keep()):
        assert rows.collect() == expected
    assert sales.top(1, "year").collect() == expected[1:]
    assert sales.aggregate({"n": ("sum", "n")}, by="year").collect() == expected
    assert "year: int" in repr(sales)
    assert not said()


def test_a_verb_that_names_a_folder_column_gets_it_behind_a_filter(read_sales: Any, said: Said) -> None:
    picked = read_sales(folder_columns=False).filter(lambda row: row["n"] > 1)
    assert picked.aggregate({"n": "count"}, by="year").collect() == [{"year": 2026, "n": 1}]
    assert picked.select("year").collect() == [{"year": 2026}]
    assert picked.join(rr.items([{"year": 2026, "k": 0}]), "year").count() == 1
    assert not said()
    assert picked.collect() == [{"n": 2}]


def test_a_folder_column_that_one_branch_names_stays_out_of_the_others(read_sales: Any) -> None:
    sales = read_sales(folder_columns=False)
    years = sales.select("n", "year")
    assert sales.union(years).collect()[:3] == [{"n": 1}, {"n": 2}, {"n": 1, "year": 2025}]
    assert sales.join(years, "n").sort("n").take(1) == [{"n": 1, "year": 2025}]


def test_top_of_numbers_in_text_has_the_folder_columns_like_any_other_top() -> None:
    saved("sales/year=2026/a.csv", "code\n09\n100\n")
    assert rr.read_csv("sales").top(1, "code").collect() == [{"code": "100", "year": 2026}]


@pytest.mark.slow
def test_a_table_with_thousands_of_columns_is_written_from_rows_and_from_tables() -> None:
    names = [f"c{number}" for number in range(MAX_OPTIONAL_COLUMNS + 1)]
    text = f"{','.join(names)}\n{','.join(['1'] * len(names))}\n"
    rows = rr.read_csv(saved("a.csv", text))
    for dataset in (rows, rows.map(dict)):
        dataset.write_csv("out", overwrite=True)
        assert Path("out/part-00000").read_text() == text


@pytest.mark.slow
def test_too_many_columns_are_refused() -> None:
    with pytest.raises(rr.InputError, match="at most 100,000"):
        rr.read_csv(saved("a.csv", ",".join(f"c{number}" for number in range(MAX_COLUMNS + 1)) + "\n"))
    words = rr.items(range(MAX_OPTIONAL_COLUMNS + 2), per_task=3000).map(lambda n: {f"word{n}": 1})
    with pytest.raises(rr.JobError, match="4,096 different keys"):
        words.write_csv("out")


@needs_arrow
@pytest.mark.slow
def test_peers_read_ordinary_files_also_with_empty_parts(shared_ring: rr.LocalSwarm) -> None:
    pytest.importorskip("pandas")
    saved("sales/year=2025/a.csv", "n;code\n1;09\n2;100\n")
    saved("sales/year=2026/a.csv", "n;code\n")
    with rr.session(on=shared_ring, partitions=3):
        sales = rr.read_csv("sales", folder_columns=True, whole_files=True)
        assert sales.top(1, "code").collect() == [{"n": 2, "code": "100", "year": 2025}]
        sales.sort(["year", "n"], reverse=[False, True]).write_csv("out.tsv")
        assert [row["n"] for row in rr.read_csv("out.tsv")] == [2, 1]
        assert list(rr.read_json(saved("a.jsonl", FILMS)).to_pandas()["title"]) == ["Alien", 1941]
        rr.items([("to", 2), ("be", 1)]).write_json("ring:pairs.json", overwrite=True)
        assert rr.read_json("ring:pairs.json").collect() == [["to", 2], ["be", 1]]
