"""A function of tables without `return` does not empty an output unnoticed."""

import os
from functools import partial
from typing import Any

import pytest
import ringreduce as rr

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
pytestmark = pytest.mark.usefixtures("inline")


def forgetful(table: Any) -> None:
    rr.task.counters["rows"] += len(table)


@pytest.fixture
def sales(inline: Any) -> Any:
    os.mkdir("sales")
    for shop in (1, 2):
        pq.write_table(pa.table({"shop": [shop] * shop}), f"sales/part-0000{shop}.parquet")
    return rr.read_parquet("sales", split_bytes=100)


def test_rows_that_cannot_exist_are_refused_and_the_old_output_stays(sales: Any) -> None:
    for rows in (sales.map_tables(forgetful), sales.group_tables(forgetful, "shop").sort("shop")):
        for action in (rows.collect, rows.to_arrow, rows.show, rows.__iter__):
            with pytest.raises(rr.JobError, match=r"forgetful.* can only return None"):
                action()
        for write in (rows.write, rows.write_parquet, rows.write_csv, rows.write_files):
            with pytest.raises(rr.JobError, match="can only return None"):
                write("sales", overwrite=True)
        with pytest.raises(rr.JobError, match="can only return None"):
            rows.job().run(output="sales", overwrite=True, inline=True)
    assert sales.count() == 3


def test_side_effects_need_no_result(sales: Any, capfd: Any) -> None:
    assert sales.map_tables(forgetful).count() == 0
    assert sales.group_tables(forgetful, "shop").counters() == {"rows": 3}
    assert sales.map_tables(lambda _: []).collect() == []
    assert "None" not in capfd.readouterr().err


@pytest.mark.slow
def test_none_in_every_call_fails_and_the_old_output_stays(sales: Any, capfd: Any) -> None:
    sales.write_parquet("out")
    mapped = sales.map_tables(lambda table: table and None)
    kept = mapped.keep()
    assert kept.count() == 0
    assert capfd.readouterr().err.count("returned None in every call") == 1
    for rows in (mapped, kept, sales.group_tables(lambda table: table and None, "shop")):
        writes = (rows.write_parquet, rows.write_csv, rows.write_files)
        for action in (rows.collect, rows.show, *(partial(one, "out", overwrite=True) for one in writes)):
            with pytest.raises(rr.JobError, match="returned None in every call"):
                action()
    assert rr.read_parquet("out").count() == 3


@pytest.mark.slow
def test_a_ring_publishes_no_output_of_such_a_function(sales: Any) -> None:
    with rr.LocalSwarm(3, slots=1) as on, rr.session(on=on):
        sales.write_parquet("ring:sales")
        stored = rr.read_parquet("ring:sales")
        sales.write_parquet("out")
        for path in ("ring:sales", "out"):
            with pytest.raises(rr.JobError, match="returned None in every call"):
                stored.map_tables(lambda table: table and None).write_parquet(path, overwrite=True)
        assert stored.count() == rr.read_parquet("out").count() == 3


def test_none_in_some_calls_drops_rows_silently(sales: Any, capfd: Any) -> None:
    pairs = sales.map_tables(lambda table: table if len(table) == 2 else None)
    assert pairs.take(2) == pairs.collect() == [{"shop": 2}] * 2
    assert "None" not in capfd.readouterr().err


@pytest.mark.usefixtures("sales")
def test_a_job_is_refused_with_an_output_and_warns_without() -> None:
    job = rr.Job(rr.batch("arrow")(lambda _: None), reader=rr.Parquet())
    with pytest.raises(rr.JobError, match="can only return None"):
        job.run("sales", output="out", inline=True)
    lines: list[str] = []
    with job.run("sales", inline=True, on_message=lines.append) as result:
        assert not result.counters
    assert sum("None in every call" in line for line in lines) == 1
