"""What one result, or one declared column, does to the others of a CSV file."""

from datetime import date, datetime
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from mapreduce import Csv, JobError, Parquet, read, session, steps
from mapreduce.steps import csv_fields


@pytest.fixture
def path(tmp_path):
    (tmp_path / "rows.csv").write_text("code,amount\n007,900\n7,\n7.0,10000\n8, \n")
    with session(inline=True):
        yield str(tmp_path / "rows.csv")


@pytest.mark.parametrize("plain", [False, True])
@pytest.mark.parametrize("more", [{}, {"sum": ("sum", "amount")}])
def test_a_count_skips_blank_fields_whatever_else_is_computed(path, more, plain):
    job = steps.aggregate({"n": ("count", "amount"), **more}, reader=Csv(), plain=plain)
    job.run(path, inline=True, output=f"{path}.out", out_format="csv").close()
    assert Path(f"{path}.out/part-00000").read_text().startswith("2")


@pytest.mark.slow
def test_a_key_that_a_result_turns_into_numbers_is_refused(path):
    read(path, Csv()).aggregate({"n": "count"}, by="code").collect()
    summed = {"sum": ("sum", "code")}
    for rows in (read(path, Csv()), read(path, Csv()).map(dict)):
        with pytest.raises(JobError, match=r"007, 7 and 7\.0 would be one group"):
            rows.aggregate(summed, by="code").collect()
    assert read(path, Csv()).map(lambda _: {"code": 7}).aggregate(summed, by="code").count() == 1


def test_numbers_are_not_compared_as_text_because_another_column_is_declared(path):
    def largest(**options):
        pairs = read(path, Csv(**options)).map(lambda row: (row["code"], row["amount"]))
        return pairs.max("value")

    assert largest(columns=["code", "amount"], types={"code": str, "amount": str}) == "900"
    with pytest.raises(JobError, match="'value' would be compared as text"):
        largest(types={"code": str})


@pytest.mark.parametrize("on_tables", [False, True])
@pytest.mark.parametrize(
    ("days", "problem"), [("31/01/2026 05/12/2026", "dates such as"), ("NA 2026-01-05", "dates and 'NA'")]
)
def test_dates_are_not_compared_if_their_text_has_another_order(path, on_tables, days, problem):
    def latest(text):
        Path(path).write_text("day\n" + text.replace(" ", "\n"))
        rows = read(path, Csv())
        return (rows.map_tables(lambda table: table) if on_tables else rows.map(dict)).max("day")

    assert latest("2026-01-05 2026-02-01") == "2026-02-01"
    assert latest("NA DE") == "NA"
    with pytest.raises(JobError, match=problem):
        latest(days)


@pytest.mark.parametrize("on_tables", [False, True])
def test_digits_that_top_would_compare_as_text_fail_wherever_they_stand(path, on_tables):
    Path(path).write_text("code,amount\na,09\nb,-\nc,900\nd,-\ne,10000\n")
    rows = read(path, Csv(types={"code": str}))
    if on_tables:
        renamed = rows.map_tables(lambda table: pa.table(table).rename_columns(["code", "value"]))
    else:
        renamed = rows.map(lambda row: {"code": row["code"], "value": row["amount"]})
    with pytest.raises(JobError, match="'value' would be compared as text"):
        renamed.top(1, "value").collect()


def test_a_key_that_is_a_date_in_one_file_and_midnight_in_another_is_two_groups(path):
    files = [f"{path}.{number}.parquet" for number in range(2)]
    for file, day in zip(files, (date(2020, 1, 1), datetime(2020, 1, 1)), strict=True):
        pq.write_table(pa.table({"day": [day]}), file)

    def groups(files):
        return read(files, Parquet()).map(dict).aggregate({"n": "count"}, by="day", partitions=3).count()

    assert (groups(files[1:]), groups(files)) == (1, 2)


@pytest.mark.slow
def test_each_step_is_looked_at_once_however_many_paths_lead_to_it(path, monkeypatch):
    rows = read(path, Csv(columns=["code"], types={"code": str}))
    for number in range(10):
        rows = rows.join(rows.aggregate({f"n{number}": "count"}, by="code"), "code")
    calls = []
    source_of = csv_fields._source_of
    monkeypatch.setattr(csv_fields, "_source_of", lambda *given: calls.append(given) or source_of(*given))
    assert len(rows.collect()) == 4
    assert len(calls) < 4000


@pytest.mark.parametrize(
    ("how", "value", "count"),
    [("==", 0.1, 1), ("<=", 0.07, 2), (">", 0.3, 0), ("in", (0.1, 0.3), 2), ("<", 1e300, 4)],
)
def test_a_condition_on_narrow_floats_finds_the_value_that_was_stored(path, how, value, count):
    pq.write_table(pa.table({"rate": pa.array([0.05, 0.07, 0.1, 0.3], pa.float32())}), path, row_group_size=1)
    assert len(read(path, Parquet(where=[("rate", how, value)])).collect()) == count
