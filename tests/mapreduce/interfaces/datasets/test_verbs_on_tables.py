"""Verbs that pick or move rows give the same rows on Arrow columns as on Python values, and keep types."""

from __future__ import annotations

import math
from collections.abc import Callable
from datetime import date
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
pytestmark = pytest.mark.usefixtures("inline")

Verb = Callable[[Any], Any]
COLUMNS = {
    "small": (pa.int8(), [-128, 0, 1, 127]),
    "huge": (pa.uint64(), [0, 2**63, 2**64 - 2, 2**64 - 1]),
    "real": (pa.float32(), [-math.inf, -0.0, 0.0, 0.1]),
    "text": (pa.string(), ["", "a", "a\0", "é", "😀"]),
    "flag": (pa.bool_(), [False, True]),
    "price": (pa.decimal128(15, 2), [Decimal("-1.50"), Decimal(9), Decimal(100)]),
    "day": (pa.date32(), [date(1900, 1, 1), date(2026, 2, 3)]),
    "at": (pa.timestamp("ms", "Europe/Oslo"), [-1, 0, 10**12]),
    "tags": (pa.list_(pa.int16()), [[], [1], [1, None], [2]]),
    "blank": (pa.string(), []),
}


def stored(*tables: Any) -> Any:
    for number, table in enumerate(tables):
        pq.write_table(pa.table(table), f"in-{number}.parquet")
    return rr.read_parquet("in-*.parquet", split_bytes=1 << 20)


def drawn(random: Random, names: list[str], rows: int) -> Any:
    columns = {}
    for name in names:
        kind, values = COLUMNS[name]
        columns[name] = pa.array(random.choices([None, *values], k=rows), kind)
    return pa.table(columns)


def verbs_for(key: list[str], reverse: bool) -> dict[str, Verb]:
    return {
        "filter": lambda rows: rows.filter(lambda row: row[key[0]]),
        "sort by names": lambda rows: rows.sort(key, reverse=reverse),
        "sort by function": lambda rows: rows.sort(lambda row: str(row[key[0]]), reverse=reverse),
        "distinct": lambda rows: rows.distinct(),
        "distinct by names": lambda rows: rows.distinct(key),
        "distinct by function": lambda rows: rows.distinct(lambda row: row[key[0]]),
        "sample": lambda rows: rows.sample(0.5, seed=7),
        "repartition": lambda rows: rows.repartition(3),
    }


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(len(COLUMNS)))
def test_tables_give_the_rows_of_python_values(seed: int) -> None:
    random = Random(seed)
    first = list(COLUMNS)[seed % len(COLUMNS)]
    names = [first, *random.sample(sorted(COLUMNS.keys() - {first}), 2)]
    tables = [drawn(random, names, rows) for rows in random.sample([0, 1, 30, 60], 2)]
    source = stored(*tables)
    partitions = random.choice([1, 3, 3])
    with rr.session(inline=True, partitions=partitions):
        verbs = verbs_for(names[: random.randint(1, 2)], random.random() < 0.5)
        # Only a key of names has code for each type, so the other verbs take turns.
        by_names = ["sort by names", "distinct by names"]
        others = [name for name in verbs if name not in by_names]
        for name in [*by_names, others[seed % len(others)]]:
            verb = verbs[name]
            table = verb(source).to_arrow()
            found = [str(list(map(str, row.values()))) for row in table.to_pylist()]
            expected = [str(list(map(str, row.values()))) for row in verb(source.map(dict))]
            if name in ("distinct", "distinct by names") and partitions > 1:  # each way has its own hash
                found.sort()
                expected.sort()
            assert found == expected, name
            assert table.schema == tables[0].schema, name


@pytest.mark.parametrize("name", [name for name in verbs_for([], False) if "names" not in name])
def test_behind_read_a_verb_has_the_order_and_the_wide_types_of_python_rows(name: str) -> None:
    stored({"n": pa.array(range(100, 120), pa.int8())})
    source = rr.read("in-0.parquet", rr.Parquet(), split_bytes=1 << 20)
    verb = verbs_for(["n"], False)[name]
    with rr.session(inline=True, partitions=3):
        squares = verb(source).map_tables(lambda table: pa.table({"n": pa.table(table)["n"].to_numpy() ** 2}))
        assert squares.collect() == [{"n": row["n"] ** 2} for row in verb(source.map(dict))]


def test_behind_read_an_empty_sample_writes_no_parquet_parts() -> None:
    stored({"n": [1]})
    rr.read("in-0.parquet", rr.Parquet()).sample(0.0, seed=1).write("out", out_format="parquet")
    assert not list(Path("out").glob("part-*"))


def test_spilled_rows_keep_their_order_among_equal_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("mapreduce.tasks.attempts.table_attempt.MAX_HELD_BYTES", 8000)
    rows = [{"key": float(at * 7 % 11), "at": at} for at in range(600)]
    source = stored(pa.Table.from_pylist(rows))
    assert source.sort("key", reverse=True).collect() == sorted(rows, key=lambda row: -row["key"])
    assert sorted(row["at"] for row in source.distinct("key")) == list(range(11))


def test_nanoseconds_are_sorted_across_partitions() -> None:
    times = Random(0).sample(range(200), 200)
    source = stored({"at": pa.array(times, pa.timestamp("ns")), "n": range(200)})
    with rr.session(inline=True, partitions=4):
        assert source.sort(["at", "n"]).to_arrow()["at"].cast(pa.int64()).to_pylist() == sorted(times)


def test_distinct_puts_nan_where_python_rows_have_it() -> None:
    source = stored({"x": [1.0, math.inf, math.nan, None, -math.inf]})
    assert repr(source.distinct().collect()) == repr(source.map(dict).distinct().collect())


@pytest.mark.slow
def test_nans_are_equal_but_have_no_order() -> None:
    source = stored({"x": [math.nan, -math.nan, None, 1.0]})
    assert source.distinct().count() == 3
    with pytest.raises(rr.BadKey, match="NaN has no place"):
        source.sort("x").collect()


@pytest.mark.slow
@pytest.mark.parametrize("later", [{"n": [1.5], "new": ["x"]}, {"n": [1.5]}, {"n": ["one"]}])
def test_files_that_differ_keep_their_own_rows(later: Any, capsys: pytest.CaptureFixture[str]) -> None:
    source = stored({"n": [2]}, later)
    assert repr(source.repartition(1).collect()) == repr(source.collect())
    assert "runs again on Python rows" in capsys.readouterr().err


def test_a_key_of_names_unifies_the_other_columns() -> None:
    source = stored({"n": [2]}, {"n": [1], "new": ["x"]})
    assert source.sort("n").collect() == [{"n": 1, "new": "x"}, {"n": 2, "new": None}]


@pytest.mark.parametrize("change", [lambda row: row.update(n=1.0), lambda row: row["tags"].append(2)])
def test_what_a_filter_changes_in_its_row_stays(change: Verb) -> None:
    expected = {"n": 1, "tags": [1]}
    source = stored(pa.Table.from_pylist([expected]))
    change(expected)
    assert repr(source.filter(lambda row: not change(row)).to_arrow().to_pylist()) == repr([expected])


def test_a_row_for_which_a_filter_fails_is_named_or_skipped() -> None:
    positive = stored({"n": [1, None]}).filter(lambda row: row["n"] > 0)
    with pytest.raises((rr.TaskFailed, TypeError)) as raised:
        positive.to_arrow()
    assert "for the row {'n': None}" in raised.exconly() + getattr(raised.value, "details", "")
    with rr.session(inline=True, on_bad_record="skip:1"):
        assert positive.to_arrow().to_pylist() == [{"n": 1}]


def test_a_filter_shares_the_step_of_the_map_behind_it() -> None:
    assert stored({"n": [1]}).filter(bool).filter(len).map(str).explain().startswith("job: 1 step")


@pytest.mark.parametrize("out_format", ["lines", "text", "jsonl", "msgpack", "csv-header"])
def test_outputs_have_the_bytes_of_python_rows(out_format: str) -> None:
    source = stored(drawn(Random(0), list(COLUMNS), 20))
    written = []
    for folder, rows in {"tables": source, "rows": source.map(dict)}.items():
        rows.filter(bool).keep().write(folder, out_format=out_format)
        written.append([part.read_bytes() for part in sorted(Path(folder).glob("part-*"))])
    assert written[0] == written[1]


@pytest.fixture(params=["tables", "rows"])
def visits(request: pytest.FixtureRequest) -> Any:
    source = stored({"user": [1, 1, 2, None, 3], "city": ["b", "b", "b", "a", None], "cost": [1.0] * 5})
    return source if request.param == "tables" else source.map(dict)


def test_columns_can_be_named(visits: Any) -> None:
    assert repr(visits.select("city", "user").take(1)) == "[{'city': 'b', 'user': 1}]"
    assert {city: len(rows) for city, rows in visits.group_by("city")} == {"a": 1, "b": 3, None: 1}
    assert (1, "b") in dict(visits.group_by(["user", "city"]).collect())
    for misspelt in (visits.select("town"), visits.sort("town")):
        with pytest.raises(rr.JobDefinitionError, match="no column 'town'"):
            misspelt.collect()


def test_names_forgive_the_spelling_of_a_csv_header() -> None:
    Path("in.csv").write_text("Home City\nb\na\n")
    cities = rr.read("in.csv", rr.Csv())
    assert cities.sort("home_city").collect() == [{"Home City": "a"}, {"Home City": "b"}]
    assert cities.select("home_city").take(1) == [{"home_city": "b"}]


@pytest.mark.parametrize("broadcast", [False, True])
def test_a_semi_join_gives_each_matched_left_row_once(visits: Any, broadcast: bool) -> None:
    others = visits.filter(lambda row: row["city"] != "a")
    found = visits.join(others, "city", how="semi", broadcast=broadcast).collect()
    assert repr(found) == repr(visits.take(3))


def test_a_distinct_count_skips_null_and_stands_among_other_results(visits: Any) -> None:
    users = {"users": ("count_distinct", "user")}
    assert visits.aggregate(users).collect() == [{"users": 3}]
    assert visits.filter(lambda _: False).aggregate(users).collect() == [{"users": 0}]
    found = visits.aggregate({"rows": "count", **users, "mean": ("mean", "cost")}, by="city")
    assert [tuple(row.values()) for row in found] == [(None, 1, 1, 1.0), ("a", 1, 0, 1.0), ("b", 3, 2, 1.0)]


def test_a_distinct_count_has_the_groups_of_the_other_results() -> None:
    Path("in.csv").write_text("size,user\n7,a\n7,b\n")
    results = {"users": ("count_distinct", "user"), "total": ("sum", "size")}
    with pytest.raises(rr.JobDefinitionError, match="column 'size' is a key"):
        rr.read("in.csv", rr.Csv()).aggregate(results, by="size").collect()
    found = rr.read("in.csv", rr.Csv(types={"size": int})).aggregate(results, by="size").collect()
    assert found == [{"size": 7, "users": 2, "total": 14}]


@pytest.mark.slow
def test_a_loop_falls_back_to_rows_too() -> None:
    source = stored({"n": [1]}, {"n": ["two"]})
    with rr.session(workers=1):
        assert list(source.repartition(1)) == [{"n": 1}, {"n": "two"}]


def test_rows_of_read_csv_keep_their_types_and_forgive_spelling() -> None:
    Path("in.csv").write_text("Unit Price,note\n1,\n1,\n2,x\n")
    table = rr.read_csv("in.csv").filter(lambda row: row["unit_price"] == 1).distinct().to_arrow()
    assert table == pa.table({"Unit Price": [1], "note": pa.nulls(1, pa.string())})


def test_the_error_for_an_unknown_aggregate_lists_count_distinct() -> None:
    with pytest.raises(rr.JobDefinitionError, match="mean, count_distinct"):
        rr.items([]).aggregate({"users": ("nunique", "user")})
