"""An aggregate's answer does not depend on when its states are shuffled, or whether keys are hashed."""

from __future__ import annotations

import math
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from mapreduce import Parquet, steps
from mapreduce.records import compiled
from mapreduce.records.columns.key_index import KeyIndex
from mapreduce.records.columns.ordering import sort
from mapreduce.records.columns.schemas import concatenated
from mapreduce.steps import aggregates, column_sums
from mapreduce.steps.aggregates import AggregateColumns
from mapreduce.steps.operations import Aggregate
from tests.mapreduce.records.columns.tables import rows


@pytest.fixture(autouse=True, params=["core", "numpy"])
def implementation(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    if request.param == "numpy":
        monkeypatch.setattr(compiled, "core", None)


def shuffled(operation: Aggregate, tables: list[pa.Table], size_bytes: int) -> list[pa.Table]:
    return list(AggregateColumns(operation).combined(iter(tables), size_bytes, lambda *_: None))


def results(operation: Aggregate, states: list[pa.Table]) -> list[tuple[Any, ...]]:
    tables = AggregateColumns(operation).reduce(iter([sort(concatenated(states), operation.key)]))
    return [tuple(row.values()) for table in tables for row in table.to_pylist()]


@pytest.mark.slow
@pytest.mark.parametrize("size_bytes", [1, 10_000, 1 << 30])
def test_every_function_is_exact_however_often_memory_is_full(
    size_bytes: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(column_sums, "_REST_TERMS", 4)
    monkeypatch.setattr(aggregates, "CANDIDATE_BYTES", 64)
    random = Random(1)
    columns: dict[str, list[Any]] = {
        "k": [random.randrange(9) for _ in range(300)],
        "f": [math.ldexp(random.uniform(-1, 1), random.randint(-200, 200)) for _ in range(300)],
        "i": [random.choice([None, random.randint(-(1 << 56), 1 << 56)]) for _ in range(300)],
        "d": [random.choice([None, Decimal(random.randint(-(10**25), 10**25)) / 100]) for _ in range(300)],
        "s": [str(random.random()) for _ in range(300)],
    }
    wanted = [
        ("sum", "f"),
        ("min", "f"),
        ("sum", "i"),
        ("max", "i"),
        ("count", "i"),
        ("sum", "d"),
        ("max", "s"),
    ]
    operation = Aggregate(key=("k",), results=tuple((how + name, how, name) for how, name in wanted))
    functions: dict[str, Any] = {"sum": sum, "min": min, "max": max, "count": len}

    def expected(key: int, how: str, name: str) -> Any:
        values = [
            value
            for of, value in zip(columns["k"], columns[name], strict=True)
            if of == key and value is not None
        ]
        return math.fsum(values) if (how, name) == ("sum", "f") else functions[how](values)

    table = pa.table(columns)
    states = shuffled(operation, [table.slice(start, 60) for start in range(0, 300, 60)], size_bytes)
    assert results(operation, states) == [(key, *[expected(key, *one) for one in wanted]) for key in range(9)]


@pytest.mark.parametrize("chunk_rows", [1, 3, 7, 100])
def test_a_key_gets_one_result_wherever_its_sorted_states_are_cut(
    chunk_rows: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(aggregates, "STEP_ROWS", 2)
    operation = Aggregate(key=("k",), results=(("n", "count", None),))
    counts = [9, 1, 1, 2, 1, 8, 1, 3]
    rounds = [pa.table({"k": [key for key, count in enumerate(counts) if count > at]}) for at in range(9)]
    whole = sort(
        concatenated([one for table in rounds for one in shuffled(operation, [table], 1 << 20)]), ("k",)
    )
    chunks = (
        whole._replace(order=whole.order[at : at + chunk_rows], is_first=whole.is_first[at : at + chunk_rows])
        for at in range(0, sum(counts), chunk_rows)
    )
    found = pa.concat_tables(AggregateColumns(operation).reduce(chunks))
    assert found.to_pydict() == {"k": list(range(len(counts))), "n": counts}


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        (pa.array([(1 << 63) - 1, -(1 << 63), 5]), [((1 << 63) - 1,) * 2, (-(1 << 63), 5)]),
        (pa.array([0, (1 << 64) - 1, 5], pa.uint64()), [(0, 0), (5, (1 << 64) - 1)]),
        (pa.array([math.nan, -math.inf, math.nan], pa.float32()), [(None, None), (-math.inf, -math.inf)]),
        (pa.array([-math.nan, 0.0, -0.0]), [(None, None), (-0.0, 0.0)]),
    ],
)
def test_minima_and_maxima_reach_the_ends_of_their_type_and_skip_nan(values: pa.Array, expected: Any) -> None:
    operation = Aggregate(key=("k",), results=(("least", "min", "v"), ("most", "max", "v")))
    found = results(operation, shuffled(operation, [pa.table({"k": [0, 1, 1], "v": values})], 1 << 20))
    assert repr([row[1:] for row in found]) == repr(expected)


@pytest.mark.parametrize("odd", [0.0, 1e-30, 1e300, math.inf])
def test_a_sum_of_many_floats_in_few_groups_is_exact(odd: float) -> None:
    values = np.append(np.random.default_rng(1).uniform(-30, 100, 70_000).round(2), [odd, 1e17, -1e17])
    keys = np.arange(len(values)) % 2
    operation = Aggregate(key=("k",), results=(("sum", "sum", "v"),))
    found = results(operation, shuffled(operation, [pa.table({"k": keys, "v": values})], 1 << 24))
    assert found == [(key, math.fsum(values[keys == key])) for key in (0, 1)]


def test_hashing_is_given_up_while_keys_are_distinct_and_then_tried_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    if not compiled.core:
        pytest.skip("without the core, rows are collected in rounds first")
    monkeypatch.setattr(aggregates, "TRIED_ROWS", 10)
    monkeypatch.setattr(aggregates, "UNHASHED_FACTOR", 2)
    operation = Aggregate(key=("k",), results=(("n", "count", None),))
    states = shuffled(operation, [pa.table({"k": range(10)}), *[pa.table({"k": [0] * 10})] * 5], 1 << 20)
    assert list(map(len, states)) == [10, 20, 1]
    assert results(operation, states) == [(0, 51), *[(key, 1) for key in range(1, 10)]]


def test_keys_keep_their_numbers_when_nulls_and_dictionaries_appear_later() -> None:
    index, long = KeyIndex(), "a" * 16
    encoded = pa.DictionaryArray.from_arrays(pa.array([2, None, 1], pa.int32()), ["unused", "", long])
    for keys, expected in (
        ([long, "b", long], [0, 1, 0]),
        (encoded, [0, 2, 3]),
        (["", None, "b"], [3, 2, 1]),
    ):
        assert index.add(pa.table({"k": keys})).tolist() == expected
    assert index.keys()["k"].to_pylist() == [long, "b", None, ""]
    assert index.find(pa.table({"k": ["unused", "b", "new"]})).tolist() == [-1, 1, -1]


def test_keys_of_many_columns_differ_if_any_column_does() -> None:
    cells = np.vstack([np.eye(20, dtype=np.int64)] * 2)
    table = pa.table({str(at): pa.array(column * 0, mask=column > 0) for at, column in enumerate(cells.T)})
    assert KeyIndex().add(table).tolist() == [*range(20)] * 2


def test_row_groups_with_different_dictionaries_or_none_give_one_group_for_each_key(tmp_path: Path) -> None:
    keys = ["b", None, "a"] * 400 + [f"key {number}" for number in range(1_200)] + ["a", "key 7"] * 600
    pq.write_table(pa.table({"k": keys}), tmp_path / "t.parquet", row_group_size=1_200)
    counts = {row["k"]: row["count"] for row in rows(steps.count("k", reader=Parquet()), tmp_path)}
    assert (len(counts), counts[None], counts["a"], counts["key 7"]) == (1_203, 400, 1_000, 601)
