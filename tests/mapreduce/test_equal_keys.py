"""Keys that are equal are one key, in the compiled core, in plain Python and on Arrow columns.

The oracle is a dict and `sorted`. For them, a time with a zone is replaced by its instant.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import IntEnum
from itertools import product
from pathlib import Path
from random import Random
from typing import Any
from zoneinfo import ZoneInfo

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ringreduce as rr

from mapreduce import Job, Parquet, TotalOrder, batch, steps
from mapreduce.errors import BadKey, BadValue
from mapreduce.records import compiled
from mapreduce.records.columns.hashing import partitions_of
from mapreduce.records.shuffle.large_partitions import KeyRange
from mapreduce.records.shuffle.passing import sorted_pairs
from mapreduce.records.values.keys import Partitions, in_key_order, normal_key, order_key
from mapreduce.steps.number_keys import equals_in
from tests.mapreduce.map_task import NONE, Map
from tests.mapreduce.records.columns.tables import little_memory, unchanged


class Level(IntEnum):
    LOW = 1


EDGES = [sign * (2**bits + step) for sign in (1, -1) for bits in (53, 62) for step in (-1, 0, 1, 512)]
INTEGERS = [0, 1, -1, 3, 10, 2**63 - 1, -(2**63), *EDGES]
FLOATS = [-0.0, 0.5, 2.5, 0.1, 1e300, 2.0**64, math.inf, -math.inf, *map(float, INTEGERS)]
COMPILED = [False, True, *INTEGERS, *FLOATS]  # one other key would send them all to Python
DECIMALS = list(map(Decimal, ["0", "1.00", "0.50", "0.1", "0.10", "2.5", "10", 2**53 + 1]))
LONG = [2**63, 2**64, 2**64 + 1, 10**30, Decimal("1e30"), Decimal(2**64), Decimal("inf"), Decimal("1e9999")]
NUMBERS = [*COMPILED, *DECIMALS, *LONG, Level.LOW]
INSTANTS = [datetime(2026, 10, 25, tzinfo=UTC) + timedelta(minutes=30 * step) for step in range(5)]
TIMES = [at.astimezone(zone) for at in INSTANTS for zone in (UTC, ZoneInfo("Europe/Oslo"))]
POOLS = {
    "compiled": COMPILED,
    "numbers": NUMBERS,
    "tuples": [("a", (key,)) for key in COMPILED[::2] + FLOATS[:12]],
    "tuples of any numbers": [(key, "a") for key in [True, 1, 0.5, 0.1, 2.0**64, *DECIMALS, *LONG]],
    "times": TIMES,
}
COLUMNS = {
    pa.bool_(): [False, True],
    pa.int8(): [0, 1, -1, 10],
    pa.int64(): INTEGERS,
    pa.uint64(): [0, 1, 2**53 + 1, 2**63, 2**64 - 1],
    pa.float32(): [0.0, 1.0, 0.5, 2.0**53],
    pa.float64(): FLOATS,
    pa.decimal128(20, 2): DECIMALS,
}


@pytest.fixture(params=["compiled", "pure"], autouse=True)
def _core(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[None]:
    if request.param == "pure":
        monkeypatch.setattr(compiled, "core", None)
    monkeypatch.chdir(tmp_path)
    with rr.session(inline=True):
        yield


def meaning(key: Any) -> Any:
    return key.astimezone(UTC) if isinstance(key, datetime) else key


def grouped(keys: list[Any]) -> list[tuple[Any, list[int]]]:
    """Return the first of each kind of key with the positions of all, in key order."""
    groups: dict[Any, tuple[Any, list[int]]] = {}
    for at, key in enumerate(keys):
        groups.setdefault(meaning(key), (key, []))[1].append(at)
    return [groups[one] for one in sorted(groups)]


def in_any_order(rows: Any) -> list[str]:
    return sorted(map(repr, rows))


def listed(key: Any, values: Any) -> list[Any]:
    return [(key, list(values))]


def added(key: Any, values: Any) -> list[Any]:
    return [(key, sum(values))]


def saved(name: str, keys: list[Any], kind: pa.DataType, value: str = "at", start: int = 0) -> str:
    Path(name).parent.mkdir(exist_ok=True)
    positions = pa.array(range(start, start + len(keys)), pa.int64())
    pq.write_table(pa.table({"k": pa.array(keys, kind), value: positions}), name)
    return name


@pytest.mark.slow
@pytest.mark.parametrize("pool", POOLS)
def test_jobs_group_and_sort_as_a_dict_does_and_the_first_key_stands_for_all(pool: str) -> None:
    for seed, split_bytes in enumerate([40, 1 << 20]):
        keys = Random(seed).choices(POOLS[pool], k=70)
        groups = grouped(keys)
        Path("lines").write_text("".join(f"{at}\n" for at in range(len(keys))))

        def run(*functions: Any, keys: Any = keys, size: int = split_bytes, **options: Any) -> list[Any]:
            job = Job(lambda line: [(keys[int(line)], int(line))], *functions, partitions=3, **options)
            return list(job.run("lines", inline=True, split_bytes=size))

        assert in_any_order(run(listed)) == in_any_order(groups)
        sums = [(key, sum(positions)) for key, positions in groups]
        assert repr(run(added, combiner=added, partitioner=TotalOrder())) == repr(sums)
        pairs = sorted(((key, at) for at, key in enumerate(keys)), key=lambda pair: meaning(pair[0]))
        assert repr(run(rr.identity, partitioner=TotalOrder())) == repr(pairs)


@pytest.mark.slow
@pytest.mark.parametrize("pool", ["compiled", "numbers", "times"])
def test_datasets_of_python_rows_group_and_join_as_a_dict_does(pool: str) -> None:
    keys = Random(1).choices(POOLS[pool], k=50)
    groups = grouped(keys)
    rows = rr.items([{"k": key, "at": at} for at, key in enumerate(keys)], per_task=20)
    counts = rows.aggregate({"n": "count", "first": ("min", "at")}, by="k", partitions=3)
    assert sorted((row["first"], row["n"], meaning(row["k"])) for row in counts) == sorted(
        (positions[0], len(positions), meaning(key)) for key, positions in groups
    )
    assert rows.aggregate({"n": ("count_distinct", "k")}).collect() == [{"n": len(groups)}]
    assert sorted(row["at"] for row in rows.top(1, "at", by="k")) == sorted(ats[-1] for _, ats in groups)
    assert sorted(row["at"] for row in rows.distinct("k")) == sorted(ats[0] for _, ats in groups)
    assert [row["at"] for row in rows.sort("k")] == [at for _, positions in groups for at in positions]
    matches = sorted(pair for _, positions in groups for pair in product(positions, positions))
    for options in ({"partitions": 3}, {"broadcast": True}):
        assert sorted((row["at"], row["at_right"]) for row in rows.join(rows, "k", **options)) == matches


@pytest.mark.parametrize("kind", COLUMNS, ids=str)
def test_a_column_of_numbers_has_the_partitions_and_the_equals_of_its_python_values(
    kind: pa.DataType,
) -> None:
    keys = [*COLUMNS[kind], None]
    table = pa.table({"k": pa.array(keys, kind)})
    assert partitions_of(table, ("k",), 1009).tolist() == Partitions(1009).of(keys)
    for other, numbers in COLUMNS.items():
        found = equals_in(other, table["k"]).to_pylist() if other != kind else keys
        assert all(equal is None or equal == key for key, equal in zip(keys, found, strict=True))
        assert all(equal is not None for key, equal in zip(keys, found, strict=True) if key in numbers)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("left_type", "right_type"),
    [
        (pa.int64(), pa.float64()),
        (pa.float64(), pa.uint64()),
        (pa.decimal128(20, 2), pa.float32()),
        (pa.bool_(), pa.int64()),
    ],
    ids=str,
)
def test_a_join_of_unlike_columns_matches_exactly_the_equal_numbers(left_type: Any, right_type: Any) -> None:
    lefts, rights = [*COLUMNS[left_type], None], [*COLUMNS[right_type], None]
    left = rr.read_parquet(saved("in/left", lefts, left_type, "l"))
    right = rr.read_parquet(saved("in/right", rights, right_type, "r"))
    pairs = product(enumerate(lefts), enumerate(rights))
    inner = [
        (key, at, other_at) for (at, key), (other_at, other) in pairs if key == other and key is not None
    ]
    only_left = [(key, at, None) for at, key in enumerate(lefts) if at not in [row[1] for row in inner]]
    only_right = [(key, None, at) for at, key in enumerate(rights) if at not in [row[2] for row in inner]]

    def check(rows: Any, wanted: list[Any]) -> None:
        found = [(row["k"], row["l"], row["r"]) for row in rows]
        assert (len(found), set(found)) == (len(wanted), set(wanted))

    check(left.join(right, "k", partitions=2), inner)
    check(left.join(right, "k", how="right", partitions=2), inner + only_right)
    check(left.join(right, "k", how="left", broadcast=True), inner + only_left)
    with little_memory():  # both files share a task
        job = steps.join("left", "right", "k", how="left", reader=Parquet(), partitions=2)
        table = job.run("in", inline=True).to_arrow()
    check(pa.table(table).to_pylist(), inner + only_left)
    assert pa.table(table)["k"].type == left_type


@pytest.mark.slow
def test_a_column_that_must_hold_floats_rounds_no_integer() -> None:
    small = rr.read_parquet(saved("small", [1, 2], pa.int64()))
    large = rr.read_parquet(saved("large", [1, 2**53 + 1], pa.int64()))
    floats = rr.read_parquet(saved("floats", [1.0, 0.5], pa.float64()))
    assert sorted(row["k"] for row in small.join(floats, "k", how="outer")) == [0.5, 1, 2]
    with pytest.raises(BadValue, match=f"'k' is double in some rows, which cannot hold {2**53 + 1}"):
        large.join(floats, "k", how="outer").collect()
    with pytest.raises(BadValue, match=f"'k'.*{2**53 + 1}"):
        large.union(floats).aggregate({"n": "count"}, by="k").collect()


def test_floats_without_a_value_do_not_change_a_key_of_integers() -> None:
    large = rr.read_parquet(saved("large", [2**53 + 1], pa.int64()))
    blank = rr.read_parquet(saved("blank", [None], pa.float64()))
    counts = blank.union(large).aggregate({"n": "count"}, by="k")
    assert {row["k"] for row in counts} == {None, 2**53 + 1}


@batch("arrow")
def positions_by_key(table: Any) -> Any:
    return pa.table(table).group_by("k", use_threads=False).aggregate([("at", "list")])


@pytest.mark.slow
@pytest.mark.parametrize(
    "kinds", [(pa.int8(), pa.float64(), pa.bool_()), (pa.bool_(), pa.decimal128(20, 2), pa.int64())], ids=str
)
def test_tables_with_unlike_numbers_group_and_sort_as_a_dict_does(kinds: Any) -> None:
    keys: list[Any] = []
    for number, kind in enumerate(kinds):
        saved(f"in/{number}", COLUMNS[kind], kind, start=len(keys))
        keys += COLUMNS[kind]
    groups = grouped(keys)

    def run(job: Job) -> list[dict[str, Any]]:
        return pa.table(job.run("in", inline=True, split_bytes=500).to_arrow()).to_pylist()

    options = {"reader": Parquet(), "partitions": 3}
    found = run(Job(unchanged, positions_by_key, key="k", **options))
    assert sorted((row["k"], row["at_list"]) for row in found) == groups
    found = run(Job(unchanged, rr.identity, key="k", partitioner=TotalOrder(), **options))
    assert [row["at"] for row in found] == [at for _, positions in groups for at in positions]
    found = run(steps.count("k", **options))
    assert sorted((row["k"], row["count"]) for row in found) == [(key, len(ats)) for key, ats in groups]


def test_neighbouring_numbers_of_any_size_sort_by_value() -> None:
    middles = [
        sign * (2**bits + more) for sign in (1, -1) for bits in range(63) for more in (0, 2**bits // 3)
    ]
    integers = [middle + step for middle in middles for step in (1, 0, -1)]
    floats = [math.nextafter(number, end) for number in integers for end in (math.inf, number, -math.inf)]
    for keys in (floats + integers, [(number, -at) for at, number in enumerate(floats + integers)]):
        assert repr(in_key_order(list(keys), list(keys), distinct=False)[0]) == repr(sorted(keys))


def test_a_sort_that_spills_leaves_each_pair_its_own_key() -> None:

    pairs = [(key, at) for at, key in enumerate([1.0, 1, True, 0, -0.0] * 4)]
    task = Map(grouped=False)
    runs = list(filter(None, task.run(pairs, NONE)))
    found = list(sorted_pairs([KeyRange(runs, fits=True)], task.files, has_keys=True))
    assert task.spills > 1
    assert repr(found) == repr(sorted(pairs, key=lambda pair: pair[0]))


def test_a_time_of_numpy_is_the_key_that_it_equals_or_none() -> None:
    assert normal_key(np.timedelta64(3000, "ns")) == timedelta(microseconds=3)
    assert normal_key(np.datetime64(1000, "ns")) == datetime(1970, 1, 1, 0, 0, 0, 1)
    for key in (np.datetime64(1, "ns"), np.timedelta64(1, "ns"), np.timedelta64(1, "M")):
        with pytest.raises(BadKey, match=r"64\[.*cannot be a key"):
            normal_key(key)


def test_nanoseconds_of_pandas_tell_keys_apart() -> None:
    pandas = pytest.importorskip("pandas")
    for kind in (pandas.Timestamp, pandas.Timedelta):
        places = [order_key(kind(nanoseconds)) for nanoseconds in (-1, 0, 1, 2, 1000)]
        assert places == sorted(set(places))
