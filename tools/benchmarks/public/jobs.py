"""Our answers that are one job: `ringreduce run tools/benchmarks/public/jobs.py:NAME FILE`.

Each is made by a function, so that a run defines and imports only what its question needs.
"""

from __future__ import annotations

from datetime import date
from typing import Any

from mapreduce import Job, Parquet, Table, batch, steps


def q1_csv() -> Job:
    from mapreduce import Csv

    return steps.aggregate({"v1": ("sum", "v1")}, "id1", reader=Csv(types={"v1": int}, multiline=False))


def q1() -> Job:
    return steps.aggregate({"v1": ("sum", "v1")}, "id1", reader=Parquet())


def q2() -> Job:
    return steps.aggregate({"v1": ("sum", "v1")}, ["id1", "id2"], reader=Parquet())


def q3() -> Job:
    return steps.aggregate({"v1": ("sum", "v1"), "v3": ("mean", "v3")}, "id3", reader=Parquet())


def q4() -> Job:
    return steps.aggregate({name: ("mean", name) for name in ("v1", "v2", "v3")}, "id4", reader=Parquet())


def q5() -> Job:
    return steps.aggregate({name: ("sum", name) for name in ("v1", "v2", "v3")}, "id6", reader=Parquet())


def q7() -> Job:
    return steps.aggregate({"v1": ("max", "v1"), "v2": ("min", "v2")}, "id3", reader=Parquet())


def q8() -> Job:
    return steps.top(2, "v3", "id6", reader=Parquet(["id6", "v3"]))


def q10() -> Job:
    return steps.aggregate(
        {"v3": ("sum", "v3"), "count": "count"}, [f"id{number}" for number in range(1, 7)], reader=Parquet()
    )


def shuffled_join() -> Job:
    return steps.join("groups.parquet", "small.parquet", "id6", reader=Parquet())


def stations() -> Job:
    from mapreduce import Csv

    return steps.aggregate(
        {function: (function, "t") for function in ("min", "mean", "max")},
        "station",
        reader=Csv(";", header=("station", "t"), multiline=False),
    )


@batch("arrow")
def with_prices(lines: Table) -> Any:
    import pyarrow as pa
    import pyarrow.compute as pc

    # `pyarrow.table`, or a Python number as an argument, would import pandas where that is installed.
    table = pa.RecordBatchReader.from_stream(lines).read_all()
    one = pc.sign(table["l_extendedprice"][:1])[0]
    net = pc.multiply(table["l_extendedprice"], pc.subtract(one, table["l_discount"]))
    return table.append_column("net", net).append_column(
        "gross", pc.multiply(net, pc.add(one, table["l_tax"]))
    )


def tpch_q1() -> Job:
    return steps.aggregate(
        {
            "quantity": ("sum", "l_quantity"),
            "base": ("sum", "l_extendedprice"),
            "net": ("sum", "net"),
            "gross": ("sum", "gross"),
            "mean_quantity": ("mean", "l_quantity"),
            "mean_price": ("mean", "l_extendedprice"),
            "mean_discount": ("mean", "l_discount"),
            "count": "count",
        },
        ["l_returnflag", "l_linestatus"],
        mapper=with_prices,
        reader=Parquet(
            ["l_returnflag", "l_linestatus", "l_quantity", "l_extendedprice", "l_discount", "l_tax"],
            where=[("l_shipdate", "<=", date(1998, 9, 2))],
        ),
    )
