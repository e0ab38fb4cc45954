"""Joins and summaries of datasets give the same rows from Python values and from columns."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.records.columns.checks import runs_on_arrow

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
pytestmark = pytest.mark.usefixtures("inline")

ORDERS = [{"id": 3, "by": 1, "sum": 5}, {"id": 1, "by": 9, "sum": 7}, {"id": 2, "by": 1, "sum": 6}]
PEOPLE = [{"person": 1, "city": "Lima"}, {"person": 2, "city": "Oslo"}]
KINDS = ["items", "mapped", "parquet", "csv", "tables"]


def dataset(kind: str, name: str, rows: list[dict[str, Any]]) -> rr.Dataset[Any]:
    if kind == "parquet":
        pq.write_table(pa.Table.from_pylist(rows), f"{name}.parquet")
        return rr.read(f"{name}.parquet", rr.Parquet())
    if kind == "csv":
        lines = [list(rows[0]), *(row.values() for row in rows)]
        Path(f"{name}.csv").write_text("".join(",".join(map(str, line)) + "\n" for line in lines))
        return rr.read(f"{name}.csv", rr.Csv(types={column: type(one) for column, one in rows[0].items()}))
    given = rr.items(rows, per_task=2)
    return given.map(dict) if kind == "mapped" else given.map_tables(pa.table) if kind == "tables" else given


@pytest.mark.slow
@pytest.mark.parametrize("broadcast", [False, True])
@pytest.mark.parametrize(
    ("left", "right"), [*zip(KINDS, KINDS, strict=True), ("parquet", "items"), ("items", "csv")]
)
def test_joins_take_different_key_names(left: str, right: str, broadcast: bool) -> None:
    orders, people = dataset(left, "orders", ORDERS), dataset(right, "people", PEOPLE)
    found = orders.join(people, on="by", right_on="person", broadcast=broadcast).collect()
    assert found == [{**ORDERS[0], "city": "Lima"}, {**ORDERS[2], "city": "Lima"}]
    assert orders.join(people, on="by", right_on="person", how="anti", broadcast=broadcast).collect() == [
        ORDERS[1]
    ]


@pytest.mark.parametrize("kind", KINDS)
def test_a_dataset_joins_itself(kind: str) -> None:
    orders = dataset(kind, "orders", ORDERS)
    pairs = orders.join(orders, on="by").map(lambda row: (row["id"], row["id_right"]))
    assert sorted(pairs.collect()) == [(1, 1), (2, 2), (2, 3), (3, 2), (3, 3)]


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_summaries_chain_and_give_dicts(kind: str) -> None:
    best = (
        dataset(kind, "orders", ORDERS)
        .aggregate({"total": ("sum", "sum"), "n": "count"}, by="by")
        .top(1, "total")
    )
    assert best.collect() == best.take(1) == [{"by": 1, "total": 11, "n": 2}]
    best.write("out")
    assert json.loads(Path("out/part-00000").read_text()) == {"by": 1, "total": 11, "n": 2}


@pytest.mark.slow
def test_a_query_on_parquet_stays_on_columns_and_reads_each_file_once(inline: rr.Session) -> None:
    orders, people = dataset("parquet", "orders", ORDERS), dataset("parquet", "people", PEOPLE)
    joined = orders.map_tables(pa.table).map_tables(pa.table).join(people, on="by", right_on="person")
    query = joined.map_tables(pa.table).aggregate({"total": ("sum", "sum")}, by="city").top(1, "total")
    job = query.job()
    assert [runs_on_arrow(job, step) for step in job.steps.values()] == [True] * 5
    assert query.collect() == [{"city": "Lima", "total": 11}]
    assert inline.reports[-1]["input_bytes"] == sum(path.stat().st_size for path in Path().glob("*.parquet"))


def test_a_broadcast_join_is_fused_behind_the_job_of_its_right_table(inline: rr.Session) -> None:
    orders, people = dataset("parquet", "orders", ORDERS), dataset("csv", "people", PEOPLE)
    query = orders.join(people, on="by", right_on="person", broadcast=True).aggregate({"n": "count"}, "city")
    assert query.collect() == [{"city": "Lima", "n": 2}]
    assert [len(report["steps"]) for report in inline.reports] == [1, 1]


@pytest.mark.parametrize("kind", KINDS)
def test_the_fields_of_dicts_become_the_columns_of_parquet(kind: str) -> None:
    dataset(kind, "orders", ORDERS).write("out", out_format="parquet")
    assert pq.read_table("out").to_pylist() == ORDERS


def test_a_union_mixes_rows_and_tables() -> None:
    both = dataset("parquet", "orders", ORDERS).union(dataset("items", "orders", ORDERS))
    assert both.collect() == ORDERS * 2
    assert both.aggregate({"n": "count"}).collect() == [{"n": 6}]


@pytest.mark.slow
@pytest.mark.parametrize("how", ["inner", "left", "anti"])
@pytest.mark.parametrize("has_tables", [False, True])
def test_a_broadcast_join_refuses_a_misspelt_left_key(has_tables: bool, how: str) -> None:
    rows = rr.items([{"person": 1}])
    left = rows.map_tables(lambda table: table) if has_tables else rows
    with pytest.raises((rr.JobError, rr.UsageError), match="persn"):
        left.join(rows, on="persn", right_on="person", how=how, broadcast=True).collect()
