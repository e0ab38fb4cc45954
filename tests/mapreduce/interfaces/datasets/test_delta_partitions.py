"""The partition columns of a Delta table have the types that its log declares."""

from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

import pytest
import ringreduce as rr

pa = pytest.importorskip("pyarrow")
deltalake = pytest.importorskip("deltalake")
pytestmark = pytest.mark.usefixtures("inline")


def write_lake(values: list[Any], name: str = "lake") -> None:
    deltalake.write_deltalake(name, pa.table({"n": range(len(values)), "shop": values}), partition_by="shop")


@pytest.mark.parametrize(
    "values",
    [
        ["01", "1", "x", None],
        [1.0, 2.5],
        [True],
        [7],
        [Decimal("1.50")],
        [date(2026, 1, 2)],
        [datetime(2026, 1, 2, 3)],
    ],
    ids=lambda values: type(values[0]).__name__,
)
def test_partition_values_come_back_as_written(values: list[Any], capfd: Any) -> None:
    write_lake(values)
    assert repr([row["shop"] for row in rr.read_parquet("lake").sort("n").collect()]) == repr(values)
    assert rr.read_parquet("lake", where=[("shop", "==", values[0])]).count() == 1
    assert "warning" not in capfd.readouterr().err


@pytest.mark.slow
def test_a_partition_of_instants_has_its_zone_and_empty_text_is_none() -> None:
    hours = [datetime(2026, 1, 2, 3, tzinfo=UTC), None]
    write_lake(hours)
    assert [row["shop"] for row in rr.read_parquet("lake").sort("n").collect()] == hours
    assert rr.read_parquet("lake", where=[("shop", "==", hours[0])]).count() == 1
    write_lake(["", "a"], "texts")
    assert [row["shop"] for row in rr.read_parquet("texts").sort("n").collect()] == [None, "a"]


@pytest.mark.slow
def test_jobs_and_joins_get_the_declared_type() -> None:
    write_lake(["01", "1"])
    write_lake(["01"], "open")
    with rr.steps.count("shop", reader=rr.Parquet()).run("lake", inline=True) as result:
        assert dict(result) == {"01": 1, "1": 1}
    join = rr.steps.join("lake", "open", on="shop", reader=rr.Parquet(), right_reader=rr.Parquet(["shop"]))
    with join.run(["lake", "open"], inline=True) as result:
        assert list(dict(result)) == ["01"]
    for broadcast in (False, True):
        assert rr.read_parquet("lake").join(rr.read_parquet("open"), "shop", broadcast=broadcast).count() == 1


def test_the_users_type_wins_even_in_a_null_partition() -> None:
    write_lake(["01", None])
    assert rr.read_parquet("lake/shop=01", folder_types={"shop": int}).collect() == [{"n": 0, "shop": 1}]
    assert rr.read_parquet("lake/shop=__*", folder_types={"shop": int}).to_arrow()["shop"].type == pa.int64()


def test_tables_that_disagree_are_refused_until_the_user_chooses_a_type() -> None:
    write_lake(["01"])
    write_lake([1], "other")
    with pytest.raises(rr.JobError, match=r"does not get its declared type.*folder_types"):
        rr.read_parquet(["lake", "other"]).collect()
    rows = rr.read_parquet(["lake", "other"], folder_types={"shop": str}).collect()
    assert [row["shop"] for row in rows] == ["01", "1"]
