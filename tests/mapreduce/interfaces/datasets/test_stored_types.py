"""New rows of a table keep its column types if their values fit exactly."""

from __future__ import annotations

from datetime import UTC, datetime
from decimal import Decimal
from glob import glob
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

pa = pytest.importorskip("pyarrow")
pq = pytest.importorskip("pyarrow.parquet")
pytestmark = pytest.mark.usefixtures("inline")

BY_DAY: dict[str, Any] = {"partition_by": "day", "replace_partitions": True}
NOON = datetime(2026, 3, 5, 12)
CASES = [  # the stored type, a value that fits it, and one that does not
    (pa.float32(), 0.5, 0.1),
    (pa.int32(), 7, 2**31),
    (pa.uint8(), 255, -1),
    (pa.int64(), 2.0, 2.5),
    (pa.list_(pa.float32()), [0.5, None, float("nan")], [0.1]),
    (pa.list_(pa.float32(), 2), [0.5, 1.5], [0.1, 0.1]),
    (pa.struct([("x", pa.int16()), ("y", pa.float32())]), {"x": 1, "y": 0.5}, {"x": 1, "y": 0.1}),
    (pa.timestamp("ms"), NOON, NOON.replace(microsecond=1)),
    (pa.timestamp("ms", "Europe/Oslo"), NOON.replace(tzinfo=UTC), NOON.replace(tzinfo=UTC, microsecond=1)),
    (pa.decimal128(5, 2), Decimal("1.5"), Decimal("1.505")),
]


def store(kind: Any, value: Any, days: list[int]) -> Any:
    """Return the type that the files have."""
    pq.write_table(pa.table({"day": days, "v": pa.array([value] * len(days), kind)}), "in.parquet")
    rr.read_parquet("in.parquet").write_parquet("t", partition_by="day")
    return stored_types()[0]


def stored_types() -> list[Any]:
    return [pq.read_schema(path).field("v").type for path in sorted(glob("t/day=*/part-*"))]


@pytest.mark.slow
@pytest.mark.parametrize("days", [[1], [1, 2]])
@pytest.mark.parametrize(("kind", "fitting", "other"), CASES, ids=[str(case[0]) for case in CASES])
def test_a_rewritten_day_keeps_its_type_unless_a_value_would_change(
    kind: Any, fitting: Any, other: Any, days: list[int]
) -> None:
    stored = store(kind, fitting, days)
    rr.items([{"day": 1, "v": fitting}, {"day": 1, "v": None}]).write_parquet("t", **BY_DAY)
    assert stored_types() == [stored] * len(days)
    rr.items([{"day": 1, "v": other}]).write_parquet("t", **BY_DAY)
    assert rr.read_parquet("t/day=1").collect() == [{"v": other, "day": 1}]


def test_one_value_that_does_not_fit_widens_all_new_days() -> None:
    store(pa.float32(), 0.5, [1, 2])
    rr.items([{"day": 1, "v": 0.5}, {"day": 2, "v": 0.1}], per_task=1).write_parquet("t", **BY_DAY)
    assert stored_types() == [pa.float64()] * 2


def test_text_never_becomes_a_number_and_a_damaged_day_can_be_replaced() -> None:
    store(pa.int32(), 7, [1])
    rr.items([{"day": 1, "v": "7"}]).write_parquet("t", **BY_DAY)
    assert stored_types() == [pa.string()]
    Path(glob("t/day=1/part-*")[0]).write_bytes(b"cut")
    rr.items([{"day": 1, "v": 7}]).write_parquet("t", **BY_DAY)
    assert stored_types() == [pa.int64()]
