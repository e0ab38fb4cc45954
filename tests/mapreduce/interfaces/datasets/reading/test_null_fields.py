"""Nested rows whose fields are None throughout a part reach Parquet, and come back."""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ringreduce as rr

from mapreduce.errors import InputError
from mapreduce.records.columns import parquet_reading
from mapreduce.records.columns.casting import cast
from mapreduce.records.inputs.damage import is_damage
from tests.seeds import seeds

ORDERS = [
    {"id": 1, "items": [{"sku": "a", "coupon": None}, {"sku": "b", "coupon": None}]},
    {"id": 2, "items": [{"sku": "c", "coupon": None}]},
]
LATER = [{"id": 3, "items": [{"sku": "a", "coupon": "SPRING"}]}]
LAYERS = ("list", "large_list", "fixed", "map", "struct")


@pytest.fixture(autouse=True)
def inline(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    monkeypatch.chdir(tmp_path)
    Path("in").mkdir()
    with rr.session(inline=True):
        yield


def nested_type(layers: list[str], leaf: pa.DataType) -> pa.DataType:
    if not layers:
        return leaf
    inner = nested_type(layers[1:], leaf)
    return {
        "list": pa.list_(inner),
        "large_list": pa.large_list(inner),
        "fixed": pa.list_(inner, 2),
        "map": pa.map_(pa.string(), inner),
        "struct": pa.struct([("n", pa.int64()), ("inner", inner), ("never", pa.null())]),
    }[layers[0]]


def nested_value(layers: list[str], leaf: object, draw: random.Random) -> Any:
    if not layers:
        return leaf
    if "fixed" not in layers and draw.random() < 0.2:  # older Arrow cannot read a null list of a fixed size
        return None
    if layers[0] == "struct":
        return {"n": draw.randrange(9), "inner": nested_value(layers[1:], leaf, draw), "never": None}
    count = 2 if layers[0] == "fixed" else draw.randrange(5)
    items = [nested_value(layers[1:], leaf, draw) for _ in range(count)]
    return [(f"k{at}", item) for at, item in enumerate(items)] if layers[0] == "map" else items


def drawn_table(layers: list[str], leaf: object, draw: random.Random, first_id: int = 0) -> pa.Table:
    kind = nested_type(layers, pa.scalar(leaf).type)
    values = pa.array([nested_value(layers, leaf, draw) for _ in range(12)], kind)
    return pa.table({"id": range(first_id, first_id + 12), "day": [1, 2] * 6, "value": values})


def by_id(rows: Any) -> list[Any]:
    return sorted(rows, key=lambda row: row["id"])


@pytest.mark.parametrize("parts", [[ORDERS], [ORDERS, LATER], [LATER, ORDERS]])
def test_json_with_a_null_field_in_a_list_comes_back_from_parquet(parts: list[list[Any]]) -> None:
    for number, rows in enumerate(parts):
        Path(f"in/{number}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    rr.read_json("in").write_parquet("out")
    assert rr.read_parquet("out").collect() == [row for rows in parts for row in rows]


@pytest.mark.parametrize("seed", range(60))
def test_a_cast_keeps_the_values_of_any_slice(seed: int) -> None:
    draw = random.Random(seed)
    layers = draw.choices(LAYERS, k=draw.randint(1, 4))
    column = drawn_table(layers, None, draw)["value"][draw.randrange(5) : draw.randrange(4, 13)]
    as_lists = ["list" if layer in ("large_list", "fixed") else layer for layer in layers]
    for kind in column.type, nested_type(layers, pa.string()), nested_type(as_lists, pa.null()):
        converted = cast(column, kind)
        converted.validate(full=True)
        assert (converted.type, converted.to_pylist()) == (kind, column.to_pylist())


def check_files_that_differ(seed: int) -> None:
    draw = random.Random(seed)
    layers = draw.choices(LAYERS, k=draw.randint(1, 3))
    leaves = [None, draw.choice([None, "text", 7, datetime(2025, 1, 2)])]
    draw.shuffle(leaves)
    rows = []
    for number, leaf in enumerate(leaves):
        table = drawn_table(layers, leaf, draw, first_id=12 * number)
        pq.write_table(table, f"in/{number}.parquet", row_group_size=7)
        rows += table.to_pylist()
    read = rr.read_parquet("in")
    assert read.collect() == rows
    assert rr.read_parquet("in", where=[("day", "==", 2)]).collect() == rows[1::2]
    read.write_parquet("copy")
    read.sort("id", reverse=True).write_parquet("sorted")
    read.write_parquet("days", partition_by="day")
    assert pq.read_table("copy").to_pylist() == rows
    for name in "copy", "sorted", "days":
        assert by_id(rr.read_parquet(name)) == rows


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(2))
def test_files_whose_nested_fields_differ_are_read_sorted_and_written(seed: int) -> None:
    check_files_that_differ(seed)


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(35, fixed=3))
def test_many_such_files_are(seed: int) -> None:
    check_files_that_differ(seed)


def written_by_pandas(path: str) -> None:
    pytest.importorskip("pandas").DataFrame(ORDERS).to_parquet(path)


def written_by_polars(path: str) -> None:
    pytest.importorskip("polars").DataFrame(ORDERS).write_parquet(path)


def written_by_duckdb(path: str) -> None:
    pytest.importorskip("duckdb").from_arrow(pa.Table.from_pylist(ORDERS)).write_parquet(path)


@pytest.mark.slow
@pytest.mark.parametrize("write", [written_by_pandas, written_by_polars, written_by_duckdb])
def test_the_files_of_other_programs_are_read(write: Callable[[str], None]) -> None:
    write("theirs.parquet")
    assert rr.read_parquet("theirs.parquet").collect() == ORDERS


def test_nanoseconds_beside_a_null_field_become_datetimes() -> None:
    rows = [{"events": [{"at": datetime(2025, 1, 2), "note": None}] * 3}]
    kind = pa.list_(pa.struct([("at", pa.timestamp("ns")), ("note", pa.null())]))
    pq.write_table(pa.Table.from_pylist(rows, pa.schema([("events", kind)])), "events.parquet")
    assert rr.read_parquet("events.parquet").collect() == rows


@pytest.mark.slow
@pytest.mark.parametrize("step", ["imported", "with_constants", "decoded"])
def test_a_sound_file_is_not_skipped_if_its_conversion_fails(
    step: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    convert = getattr(parquet_reading, step)

    def failing(table: pa.Table, *more: Any, **options: Any) -> Any:
        if "items" in table.column_names and len(table):
            raise pa.ArrowInvalid("no such cast")
        return convert(table, *more, **options)

    pq.write_table(pa.Table.from_pylist(ORDERS), "in/sound.parquet")
    monkeypatch.setattr(parquet_reading, step, failing)
    with rr.session(inline=True, skip_damaged_files=True), pytest.raises(InputError) as caught:
        rr.read_parquet("in").collect()
    assert "sound.parquet: its values cannot be converted: no such cast" in str(caught.value)
    assert not is_damage(caught.value)
