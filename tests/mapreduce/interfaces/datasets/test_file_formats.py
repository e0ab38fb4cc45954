"""`read_csv` and its relatives give what pandas gives, or name the cause."""

from __future__ import annotations

import gzip
import json
import re
from collections.abc import Iterator
from datetime import date
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.sources import sample_positions
from mapreduce.records.columns import has_arrow
from mapreduce.system import warning_lines

pytestmark = pytest.mark.usefixtures("inline")
CLEAN = "city,n,price\nKöln,9,1234.5\nLima,100,2.25\nOslo,20,3\n"
GERMAN = "city;n;price\nKöln;9;1.234,5\nLima;100;2,25\nOslo;20;3\n"


def saved(text: str, name: str = "a.csv", encoding: str = "utf-8") -> str:
    Path(name).parent.mkdir(parents=True, exist_ok=True)
    Path(name).write_text(text, encoding)
    return name


def rows_of(dataset: rr.Dataset[Any]) -> list[Any]:
    """Return the rows, which the readers of columns and of rows must agree on, also in their types."""
    rows = dataset.collect()
    assert repr(rows) == repr(dataset.map(dict).collect())
    return rows


@pytest.fixture
def said(capfd: pytest.CaptureFixture[str]) -> Iterator[Any]:
    warning_lines.forget_warnings()
    yield lambda: capfd.readouterr().err
    warning_lines.forget_warnings()


def test_numbers_flags_and_gaps_are_read_as_by_pandas() -> None:
    pd = pytest.importorskip("pandas")
    pytest.importorskip("pyarrow")
    path = saved('n,x,flag,note,gap,none\n9,1e3,True,"a,b",1.5,\n-100,.5,false,,NA,\n+20,inf,TRUE,c,,\n')
    rows_of(rr.read_csv(path))
    frame = rr.read_csv(path).to_pandas()
    pd.testing.assert_frame_equal(frame.fillna({"note": ""}), pd.read_csv(path).fillna({"note": ""}))


@pytest.mark.parametrize("code", ["007", "+49301234567", "9" * 19, "1_000", "0x1F", "2026-01-02"])
def test_a_code_makes_its_column_text(code: str) -> None:
    assert rows_of(rr.read_csv(saved(f"id\n1\n{code}\nNA\n"))) == [{"id": "1"}, {"id": code}, {"id": "NA"}]


def test_declared_types_go_before_inferred_ones() -> None:
    path = saved("id,Day,n\n007,2026-01-02,1\n008,NA,2\n")
    assert rows_of(rr.read_csv(path, types={"id": int, "day": date, "n": str})) == [
        {"id": 7, "day": date(2026, 1, 2), "n": "1"},
        {"id": 8, "day": None, "n": "2"},
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("early", "late", "remedy"),
    [("1", "1.5", "float"), ("1", "007", "str"), ("1.5", str(2**53 + 1), "str"), ("true", "1", "str")],
)
def test_a_later_misfit_is_refused_with_its_line_and_a_remedy(early: str, late: str, remedy: str) -> None:
    dataset = rr.read_csv(saved(f"N\n{early}\n"))
    saved(f"N\n{early}\n{late}\n")
    for action in (dataset, dataset.map(dict), dataset.aggregate({"most": ("max", "n")})):
        with pytest.raises(rr.RingreduceError, match=rf"a.csv, line 3.*types=.'[Nn]': {remedy}"):
            action.collect()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("text", "encoding", "options", "cause"),
    [
        (CLEAN.replace(",", "|"), "utf-8", {"delimiter": "|"}, "delimiter='|'"),
        (CLEAN.replace(",", " "), "utf-8", {"delimiter": " "}, "delimiter=' '"),
        ("Sales\n" + CLEAN.replace(",", ";"), "utf-8", {"delimiter": ";", "skip_lines": 1}, "delimiter=';'"),
        (CLEAN, "cp1252", {"encoding": "cp1252"}, "encoding='cp1252'"),
        ("Sales\n\n" + CLEAN, "utf-8", {"skip_lines": 2}, "skip_lines"),
        ("Sales,,\n" + CLEAN, "utf-16", {"skip_lines": 1}, "skip_lines"),
        ("Sales,May,EUR\n" + CLEAN, "utf-8-sig", {"skip_lines": 1}, "skip_lines"),
    ],
)
def test_another_dialect_is_named_and_its_option_gives_the_clean_rows(
    text: str, encoding: str, options: dict[str, Any], cause: str, said: Any
) -> None:
    path = saved(text, "other.csv", encoding)
    assert rows_of(rr.read_csv(path, **options)) == rows_of(rr.read_csv(saved(CLEAN)))
    assert "warning" not in said()
    try:
        rr.read_csv(path).collect()
        message = said()
    except rr.RingreduceError as error:
        message = str(error)
    assert cause in message


def test_a_german_export_gives_the_clean_rows() -> None:
    assert rows_of(rr.read_csv(saved("sep=;\n" + GERMAN))) == rows_of(rr.read_csv(saved(CLEAN)))


def test_decimal_commas_leave_text_alone_and_a_point_is_no_decimal_beside_them() -> None:
    path = saved("tags;n\n1,2;1.234\nred;5\n")
    assert rows_of(rr.read_csv(path, delimiter=";", decimal=","))[0] == {"tags": "1,2", "n": "1.234"}
    with pytest.raises(rr.JobDefinitionError, match="thousands="):
        rr.read_csv(path, delimiter=";", decimal=",").sum("n")


@pytest.mark.slow
def test_a_column_that_some_files_lack_is_null_there() -> None:
    saved("city,n\nOslo,1\n", "days/1.csv")
    saved("tip,N,city\n2,1.5,Lima\n", "days/2.csv")
    assert rows_of(rr.read_csv("days")) == [
        {"city": "Oslo", "n": 1.0, "tip": None},
        {"city": "Lima", "n": 1.5, "tip": 2},
    ]
    for days in (rr.read_csv("days"), rr.read("days", rr.Csv()), rr.read("days", rr.Csv(types={"tip": int}))):
        assert days.aggregate({"tips": ("sum", "tip")}).collect() == [{"tips": 2}]
        with pytest.raises(rr.RingreduceError, match="no column 'top'"):
            days.aggregate({"tips": ("sum", "top")}).collect()


def test_a_column_outside_the_sample_must_be_declared(monkeypatch: pytest.MonkeyPatch) -> None:
    def first_and_last(files: list[object], _: int = 2) -> list[object]:
        return [files[0], files[-1]] if len(files) > 2 else []

    monkeypatch.setattr(sample_positions, "SAMPLE_BYTES", 8)
    monkeypatch.setattr(sample_positions, "evenly_spaced", first_and_last)
    for number, text in enumerate(["n\n1\n", "n,tip\n2,5\n", "n\n3\n"]):
        saved(text, f"days/{number}.csv")
    with pytest.raises(rr.RingreduceError, match=r"1\.csv: column 'tip' is in none"):
        rr.read_csv("days").collect()
    assert [row["tip"] for row in rr.read_csv("days", types={"tip": int})] == [None, 5, None]


@pytest.mark.slow
def test_tasks_kept_under_a_declared_type_do_not_hide_a_misfit() -> None:
    inferred = rr.read_csv(saved("n\n1\n"))
    saved("n\n1\n007\n")
    with rr.session(workers=1):
        assert rr.read_csv("a.csv", types={"n": int}).map(dict).keep("rows").count() == 2
        with pytest.raises(rr.RingreduceError, match="does not fit"):
            inferred.map(dict).keep("rows").count()


def test_top_keeps_the_order_of_columns() -> None:
    assert list(rr.read_csv(saved(CLEAN)).top(1, "n").collect()[0]) == ["city", "n", "price"]


def test_an_option_of_pandas_is_answered_with_ours() -> None:
    with pytest.raises(TypeError, match="'usecols'; use columns="):
        rr.read_csv(saved(CLEAN), usecols=["n"])


@pytest.mark.parametrize("text", ['{"n": 1}\n{"n": 2}\n', json.dumps([{"n": 1}, {"n": 2}], indent=1)])
def test_json_is_read_from_lines_and_from_arrays(text: str) -> None:
    assert rows_of(rr.read_json(saved(text, "a.json"))) == [{"n": 1}, {"n": 2}]
    assert rows_of(rr.read_json("a.json", types={"n": str})) == [{"n": "1"}, {"n": "2"}]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["csv", "json", *(["parquet"] if has_arrow() else [])])
@pytest.mark.parametrize("least", [0, 1000])
def test_what_is_written_is_read_back_also_without_rows(kind: str, least: int) -> None:
    sales = rr.read_csv(saved(CLEAN)).map(dict).filter(lambda row: row["n"] > least)
    getattr(sales, f"write_{kind}")("out")
    for path in ("out", "out/*"):
        copy = getattr(rr, f"read_{kind}")(path)
        assert rows_of(copy) == copy.take(5) == sales.collect()


def test_an_ending_chooses_the_compression() -> None:
    rr.items([{"n": 1}]).write_csv("out.csv.gz")
    assert gzip.decompress(Path("out.csv.gz/part-00000.gz").read_bytes()) == b"n\n1\n"


@pytest.mark.slow
def test_formulas_come_back_whether_or_not_they_are_escaped() -> None:
    notes = rr.read_csv(saved("note\n@shop\n"))
    for dataset in (notes, notes.map(dict), notes.aggregate({"n": "count"}, by="note")):
        for escapes in False, True:
            dataset.write_csv("out", escape_formulas=escapes, overwrite=True)
            assert any(line.startswith("'@shop") for line in rr.read("out")) == escapes
            assert [row["note"] for row in rr.read_csv("out")] == ["@shop"]


@pytest.mark.parametrize("text", ['a\n""\n1.5\n""\n', 'a\nx\n""\n', 'a\n""\n', "a,b,c\n,,\n1.5,x,\n,,\n"])
@pytest.mark.parametrize("multiline", [True, False])
def test_rows_of_only_gaps_are_read_and_written_as_by_pandas(text: str, multiline: bool) -> None:
    pd = pytest.importorskip("pandas")
    frame = pd.read_csv(saved(text))
    table = rr.read_csv("a.csv", multiline=multiline, split_bytes=1000, empty_rows=True)
    assert rows_of(table) == json.loads(frame.to_json(orient="records"))
    for dataset in (table, table.map(dict)):
        dataset.write_csv("out", overwrite=True)
        assert Path("out/part-00000").read_text() == frame.to_csv(index=False) == text


def test_a_lone_gap_of_a_summary_or_a_join_is_read_back() -> None:
    gap = rr.items([{"a": None}])
    for dataset in (gap.aggregate({"a": ("max", "a")}), gap.join(rr.items([{"a": 1}]), on="a", how="left")):
        dataset.write_csv("out", overwrite=True)
        assert rr.read_csv("out").collect() == [{"a": None}]


def test_a_lone_column_is_written_with_its_nanoseconds() -> None:
    pa = pytest.importorskip("pyarrow")
    times = pa.table({"at": pa.array([1, None], pa.timestamp("ns"))})
    pytest.importorskip("pyarrow.parquet").write_table(times, "times.parquet")
    rr.read_parquet("times.parquet").write_csv("out")
    assert Path("out/part-00000").read_text() == 'at\n1970-01-01T00:00:00.000000001\n""\n'


def test_read_skips_rows_of_gaps_and_write_leaves_them_blank() -> None:
    assert rr.read(saved("a,b\n,\n"), rr.Csv()).count() == 0
    rr.items([{"a": None}]).write("out", out_format="csv-header")
    assert Path("out/part-00000").read_text() == "a\n\n"


def test_read_knows_parquet_by_its_content() -> None:
    pytest.importorskip("pyarrow")
    rr.items([{"n": 1}]).write_parquet("table.parquet")
    assert rr.read("table.parquet").collect() == [{"n": 1}]
    assert rr.read(saved("line\n", "text.parquet")).collect() == ["line"]


@pytest.mark.parametrize("folder", ["home", "~"])
def test_a_tilde_is_home_unless_a_folder_has_that_name(folder: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(Path("home").absolute()))
    saved(CLEAN, f"{folder}/a.csv")
    rr.read_csv("~/*.csv").write_json("~/out")
    assert list(Path().glob("*/out")) == [Path(folder, "out")]


def test_a_glob_skips_the_metadata_of_an_output_unless_it_names_it() -> None:
    rr.items([("a.txt", b"data")]).write_files("out")
    saved("half", "out/_temporary/part")
    assert rr.read("out/*").collect() == rr.read("out/**").collect() == ["data"]
    assert rr.read("*/_SUCCESS").count() == 1


@pytest.mark.slow
def test_the_examples_of_the_guide_run() -> None:
    pytest.importorskip("pyarrow")
    pytest.importorskip("pandas")
    saved("day,zip,amount\n2026-01-02,007,150\n", "sales/may.csv")
    saved("Preise\n" + GERMAN, "preise.csv", "cp1252")
    saved('{"user": 1, "day": "2026-01-02"}\n', "events.jsonl")
    rr.items([{"year": 2026, "amount": 5}]).write_parquet("orders")
    rr.items([{"fee": 1.5}]).write_parquet("trips")
    saved("placed\n1/5/2026 8:15\n", "orders.csv")
    guide = (Path(__file__).parents[4] / "docs/datasets/reading.md").read_text("utf-8")
    names: dict[str, Any] = {}
    exec("".join(re.findall(r"```python\n(.*?)```", guide, re.DOTALL)), names)
    assert [names[name].count() for name in ("large", "prices", "events", "recent")] == [1, 3, 1, 1]
    assert (names["dearest"].count(), names["orders"].take(1)[0]["placed"].month) == (1, 1)
    assert Path("by_zip/007.csv").read_text().split() == ["day,zip,amount", "2026-01-02,007,150"]


@pytest.mark.slow
def test_peers_sample_their_own_files_and_read_an_empty_output() -> None:
    with rr.LocalSwarm(1) as swarm, rr.session(on=swarm, on_bad_record="skip:1"):
        swarm.put(saved("n\n1\n2,3\n"), "days/1.csv")
        swarm.put(saved("n,zip\n2.5,007\n", "b.csv"), "days/2.csv")
        assert rr.read_csv("ring:days").collect() == [{"n": 1.0, "zip": None}, {"n": 2.5, "zip": "007"}]
        swarm.put(saved("", "quiet/_SUCCESS"), "quiet/_SUCCESS")
        job = rr.Job(lambda line: [(line, 1)])
        assert list(job.run("ring:quiet", on=swarm, limit=1)) == list(job.run("quiet", limit=1)) == []
        with pytest.raises(rr.InputError, match="at least one input"):
            job.run(on=swarm)


@pytest.mark.slow
def test_an_error_in_a_task_names_the_options_of_the_function_that_was_called() -> None:
    path = saved("a,b\n1,2\n3\n")
    with pytest.raises(rr.RingreduceError, match=r"read_csv\(…, fill_short_rows=True.*session\(on_bad"):
        rr.read_csv(path).collect()
    with pytest.raises(rr.RingreduceError, match=r"Csv\(fill_short_rows=True.*session\(on_bad"):
        rr.read(path, rr.Csv()).collect()


def test_a_function_of_tables_can_use_pandas_without_rounding_ids() -> None:
    pytest.importorskip("pandas")
    pytest.importorskip("pyarrow")
    rows = rr.read_csv(saved(f"id,n\n{2**53 + 1},1\n5,0\n,2\n"))
    picked = rows.map_tables(lambda table: table.to_pandas().query("n > 0"))
    assert picked.collect() == [{"id": 2**53 + 1, "n": 1}, {"id": None, "n": 2}]


def test_a_header_is_any_ordered_collection_of_names() -> None:
    path = saved("1,2\n")
    types = {"a": int, "b": str}
    assert rr.read_csv(path, header=types.keys(), types=types).collect() == [{"a": 1, "b": "2"}]
    for header in (None, 0, [0, 1], "ab", {"a", "b"}):
        with pytest.raises(rr.RingreduceError, match="name the columns"):
            rr.read_csv(path, header=header)
