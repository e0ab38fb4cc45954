"""A row that contradicts the sample is never misread, and fails only a job that uses its column."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.sources import sample_positions

ROWS = 3_000


@pytest.fixture(autouse=True)
def small_sample(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sample_positions, "SAMPLE_BYTES", 1)
    monkeypatch.setattr(sample_positions, "FURTHER_BYTES", 0)


def ending_with(usual: Any, last: Any, form: str = "csv", **options: Any) -> rr.Dataset[Any]:
    rows = [{"id": at, "n": last if at == ROWS else usual, "note": "x" * 30} for at in range(ROWS + 1)]
    if form == "json":
        Path("a.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
        return rr.read_json("a.jsonl", **options)
    Path("a.csv").write_text("id;n;note\n" + "".join(";".join(map(str, row.values())) + "\n" for row in rows))
    return rr.read_csv("a.csv", **options)


@pytest.mark.slow
@pytest.mark.parametrize(
    "program",
    [
        lambda rows: rows.count(),
        lambda rows: rows.max("id") + 1,
        lambda rows: len(rows.select("id").collect()),
        lambda rows: len(rows.map(lambda row: {**row, "m": 1}).map(lambda row: row["id"]).collect()),
        lambda rows: rows.filter(lambda row: row["id"] >= 0).max("id") + 1,
        lambda rows: len(rows.sort("id").select("id").collect()),
        lambda rows: rows.join(rows.select("id"), "id").count(),
    ],
)
def test_a_stray_field_among_decimal_commas_is_harmless_if_nothing_uses_its_column(program: Any) -> None:
    assert program(ending_with("9,5", "1.234")) == ROWS + 1


@pytest.mark.slow
@pytest.mark.parametrize(
    "program",
    [
        lambda rows: rows.sum("n"),
        lambda rows: rows.collect(),
        lambda rows: rows.map(lambda row: row["n"] == 5).count(),
        lambda rows: rows.map(dict).sum("n"),
        lambda rows: rows.filter(bool).max("n"),
        lambda rows: rows.sort("n").count(),
        lambda rows: rows.write_csv("out"),
        lambda rows: rows.map(dict).write_json("out"),
    ],
)
def test_any_use_of_it_fails_and_names_its_line(program: Any) -> None:
    with pytest.raises(rr.JobError, match=r"line 3,002: .*'1\.234' does not fit column 'n'"):
        program(ending_with("9,5", "1.234"))


def test_a_declared_float_takes_no_point_beside_sampled_decimal_commas() -> None:
    with pytest.raises(rr.InputError, match=r"'1\.234' in column 'n'"):
        ending_with("9,5", "1.234", types={"n": float}).sum("n")


@pytest.mark.parametrize("form", ["csv", "json"])
def test_a_late_gap_among_dates_is_none(form: str) -> None:
    rows = ending_with("2026-01-05", "NA", form)
    assert rows.aggregate({"days": ("count", "n"), "last": ("max", "n")}).collect() == [
        {"days": ROWS, "last": "2026-01-05"}
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("usual", "last", "form"),
    [
        ("2026-01-05", "31/01/2025", "csv"),
        ("2026-01-05", "unknown", "json"),
        ("31/01/2026", "01/31/2026", "csv"),
        ("31/01/2026", "unknown", "csv"),
        ("", "9.5", "csv"),
    ],
)
def test_a_late_field_of_another_kind_fails_a_comparison_only(usual: str, last: str, form: str) -> None:
    rows = ending_with(usual, last, form)
    assert rows.collect()[-1]["n"] == last
    for compare in (lambda: rows.max("n"), lambda: rows.map(dict).sort("n").count()):
        with pytest.raises(rr.JobDefinitionError, match=f"'{last}'.* types="):
            compare()


@pytest.mark.parametrize(("usual", "last", "form"), [("01067", "999", "csv"), (9, "5", "json")])
def test_a_late_number_of_another_width_or_in_quotes_fails_a_sort(usual: Any, last: str, form: str) -> None:
    with pytest.raises(rr.JobDefinitionError, match=f"'{last}'.* types="):
        ending_with(usual, last, form).sort("n").count()


def test_late_dates_that_have_a_value_are_compared() -> None:
    assert ending_with("2026-01-05", "2026-01-05 08:15").top(1, "n").collect()[0]["id"] == ROWS
    assert ending_with("2026-03-29T02:30+01:00", "2026-03-29T03:00+02:00").min("n").endswith("+02:00")


def test_a_look_at_the_last_rows_counts_no_lines(monkeypatch: pytest.MonkeyPatch) -> None:
    Path("a.csv").write_text("n,text\n" + '1,"a\nb"\n' * 9_000)
    monkeypatch.delattr("mapreduce.records.readers.batches.line_ends")
    assert rr.read_csv("a.csv").take(1) == [{"n": 1, "text": "a\nb"}]
