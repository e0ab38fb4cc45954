"""Files change over time: they gain columns, and their types widen. All of the input has a say."""

from __future__ import annotations

import csv
import io
from collections.abc import Callable
from datetime import datetime
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.sources import sample_positions
from mapreduce.interfaces.datasets.sources.sample_positions import Stretch
from mapreduce.records.inputs.split_planning import InputSource

Said = Callable[[], str]


@pytest.fixture
def _small_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sample_positions, "SAMPLE_BYTES", 1000)
    monkeypatch.setattr(sample_positions, "FURTHER_BYTES", 1000)
    monkeypatch.setattr(sample_positions, "STRETCH_BYTES", 200)


def saved(text: str, name: str = "a.csv") -> str:
    Path(name).write_text(text)
    return name


def trips() -> Any:
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    Path("trips").mkdir()
    pq.write_table(pa.table({"id": [1]}), "trips/2025.parquet")
    pq.write_table(pa.table({"id": [2], "fee": [1.5]}), "trips/2026.parquet")
    return rr.read_parquet("trips")


@pytest.mark.slow
def test_a_column_that_only_some_parquet_files_have_is_null_for_every_verb() -> None:
    rows, both = trips(), [{"id": 1, "fee": None}, {"id": 2, "fee": 1.5}]
    assert repr(rows) == "<Dataset of id: int64, fee: double>"
    for same in (rows, rows.select("id", "fee"), rows.sort("fee"), rows.distinct("fee").sort("id")):
        assert same.collect() == both
    assert rr.read_parquet("trips", columns=["fee"]).collect() == [{"fee": None}, {"fee": 1.5}]
    assert rows.filter(lambda row: row["fee"] is None).collect() == both[:1]
    assert dict(rows.group_by("fee")) == {None: both[:1], 1.5: both[1:]}
    assert rows.join(rr.items([{"fee": 1.5}]), "fee").collect() == both[1:]


def test_a_function_of_tables_gets_such_a_column_with_its_type() -> None:
    pa = pytest.importorskip("pyarrow")
    kinds = trips().map_tables(lambda table: [{"kind": str(pa.table(table)["fee"].type)}])
    assert kinds.collect() == [{"kind": "double"}] * 2


def test_all_rows_have_such_columns_in_one_order() -> None:
    rows = trips()
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    pq.write_table(pa.table({"tip": [0.5], "id": [3]}), "trips/2027.parquet")
    cells = rows.map(lambda row: tuple(row.values()))
    assert cells.collect() == [(1, None, None), (2, 1.5, None), (3, None, 0.5)]


@pytest.mark.parametrize("columns", [None, ["fee"]])
def test_a_parquet_column_that_changes_its_spelling_is_refused(columns: Any, said: Said) -> None:
    trips().collect()
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    pq.write_table(pa.table({"id": [3], "Fee": [2.5]}), "trips/2027.parquet")
    rr.read_parquet("trips", columns=["id"]).collect()
    assert not said()
    with pytest.raises(rr.InputError, match="some Parquet files have the column 'fee', and others 'Fee'"):
        rr.read_parquet("trips", columns=columns).collect()


def test_a_condition_on_such_a_column_names_the_columns_that_a_file_has(said: Said) -> None:
    trips()
    assert rr.read_parquet("trips", where=[("fee", ">", 1)]).collect() == [{"id": 2, "fee": 1.5}]
    assert "no column 'fee'; the columns are 'id'\n" in said()


def test_a_missing_time_of_pandas_is_null_in_summaries() -> None:
    pd = pytest.importorskip("pandas")
    day = datetime(2026, 1, 5)
    rows = rr.items([{"at": pd.NaT}, {"at": day}])
    assert rows.aggregate({"n": ("count", "at")}).collect() == [{"n": 1}]
    assert rows.aggregate({"n": ("count", "at"), "last": ("max", "at")}).collect() == [{"n": 1, "last": day}]
    assert {row["at"] for row in rows.aggregate({"n": "count"}, by="at")} == {None, day}


@pytest.mark.slow
def test_a_misspelt_parquet_column_is_still_refused() -> None:
    rows = trips()
    for wrong in (rows.select("fees"), rows.sort("fees"), rr.read_parquet("trips", columns=["fees"])):
        with pytest.raises(rr.RingreduceError, match="no column 'fees'"):
            wrong.collect()


@pytest.mark.usefixtures("_small_sample")
@pytest.mark.parametrize("note", ["plain", '"two\nlines, ""quoted"""'])
@pytest.mark.parametrize(("early", "late", "kind"), [("", "7", "int"), ("7", "7.5", "float")])
def test_the_last_row_of_a_file_has_a_say(note: str, early: str, late: str, kind: str, said: Said) -> None:
    rows = rr.read_csv(saved("note,fee\n" + f"{note},{early}\n" * 5000 + f"{note},{late}"))
    assert (repr(rows), said()) == (f"<Dataset of note: str, fee: {kind}>", "")


@pytest.mark.usefixtures("_small_sample")
def test_a_footer_is_not_sampled_and_a_session_that_skips_reads_only_beginnings() -> None:
    name = saved("n,m\n" + "1,2\n" * 9000 + "end,9000\n")
    assert "n: int" in repr(rr.read_csv(name, footer_lines=1))
    with rr.session(inline=True, on_bad_record="skip:1"):
        assert "n: int" in repr(rr.read_csv(name))


@pytest.mark.usefixtures("_small_sample")
def test_lines_within_a_field_are_not_taken_for_rows() -> None:
    letter = '"' + "dear,friend\n" * 100 + '"'
    assert "id: int" in repr(rr.read_csv(saved("id,text\n" + f"1,{letter}\n" * 99)))


def test_a_stretch_begins_at_a_row_or_is_left_out() -> None:
    random, file = Random(0), InputSource(path="a", name="a", size_bytes=1000, splittable=True)
    found = 0
    for _ in range(200):
        text, starts = io.StringIO(), {0}
        writer = csv.writer(text, lineterminator="\n")
        for _ in range(12):
            writer.writerow(["".join(random.choices('aa,\n"', k=random.randrange(5))) for _ in range(2)])
            starts.add(text.tell())
        data = text.getvalue().encode()
        start, end = data.index(b"\n", random.randrange(20)) + 1, data.rindex(b"\n", 0, -5) + 1
        if rows := Stretch(file, start, data[start:end]).whole_rows(",", '"', may_be_one_field=True):
            assert {rows.split.start, rows.split.end} <= starts
            found += 1
    assert found > 180


@pytest.mark.usefixtures("_small_sample")
def test_a_late_field_of_json_lines_is_known() -> None:
    name = saved('{"n": 1}\n' * 5000 + '{"n": 1, "tip": 2}\n', "a.jsonl")
    assert "tip: int" in repr(rr.read_json(name))


@pytest.mark.slow
def test_every_part_of_an_output_is_sampled() -> None:
    rows = [{"n": number + 0.5 if number == 1 else number} for number in range(130)]
    rr.items(rows, per_task=1).write_csv("parts")
    assert rr.read_csv("parts").collect() == rows


def test_a_name_that_none_of_many_files_has_is_none_with_a_warning(said: Said) -> None:
    for number in range(sample_positions.SAMPLE_FILES + 1):
        saved("n\n1\n", f"{number}.csv")
        saved('{"n": 1}\n', f"{number}.jsonl")
    assert rr.read_csv("*.csv", types={"fee": float}).take(1) == [{"n": 1, "fee": None}]
    assert "no sampled file has column 'fee'" in said()
    assert rr.read_json("*.jsonl").select("n", "mishap").take(1) == [{"n": 1, "mishap": None}]
    assert "no sample has shown it" in said()


def test_a_column_that_is_blank_in_many_files_stays_text() -> None:
    for number in range(sample_positions.SAMPLE_FILES + 1):
        saved("n,note\n1,\n", f"{number}.csv")
    assert repr(rr.read_csv("*.csv")) == "<Dataset of n: int, note: str>"


def test_a_declared_int_takes_a_whole_float() -> None:
    name = saved("n\n17850.0\n-3.00\n4\n")
    assert repr([row["n"] for row in rr.read_csv(name, types={"n": int})]) == "[17850, -3, 4]"
    assert rr.read_csv(name, types={"n": int}).aggregate({"n": ("sum", "n")}).collect() == [{"n": 17851}]


@pytest.mark.parametrize("field", ["1.5", "1.000", "9007199254740992.0"])
def test_a_declared_int_refuses_what_may_be_another_number(field: str) -> None:
    with pytest.raises(rr.InputError, match="is not a valid int"):
        rr.read_csv(saved(f"n\n{field}\n"), types={"n": int}).collect()


def test_dates_that_are_not_iso_lead_to_strptime(said: Said) -> None:
    name = saved("at,iso\n9/9/2025 9:51,2025-09-09\n1/5/2026 8:15,2026-01-05\n")
    with pytest.raises(rr.InputError, match=r"only ISO dates .* datetime\.strptime"):
        rr.read_csv(name, types={"at": datetime}).collect()
    parsed = rr.read_csv(name).map(lambda row: {"at": datetime.strptime(row["at"], "%m/%d/%Y %H:%M")})
    assert parsed.aggregate({"at": ("max", "at")}).collect() == [{"at": datetime(2026, 1, 5, 8, 15)}]
    rr.read_csv(name).sort("iso")
    rr.read_csv(name, types={"at": str}).sort("at")
    assert not said()


@pytest.mark.slow
def test_peers_find_the_columns_of_parquet_files_on_the_ring(shared_ring: Any) -> None:
    both = trips().collect()
    for name in ("trips/2025.parquet", "trips/2026.parquet"):
        shared_ring.put(name, name)
    with rr.session(on=shared_ring) as session:
        rows = rr.read_parquet("ring:trips")
        assert list(rows) == rows.sort("fee").collect() == both
        assert len(session.reports) == 3
        assert rr.read_parquet("ring:trips/2025.parquet").collect() == [{"id": 1}]
        assert len(session.reports) == 4
        assert rr.read_parquet("ring:trips", columns=["id"], where=[("fee", ">", 1)]).collect() == [{"id": 2}]
