"""The columns of a wide table are handled many at a time, with the results that they give one by one."""

from __future__ import annotations

from pathlib import Path
from random import Random

import pytest
import ringreduce as rr

pa = pytest.importorskip("pyarrow")

from mapreduce.records.columns import arrays  # noqa: E402
from mapreduce.records.columns.schemas import beyond_floats  # noqa: E402

FIELDS = [
    ("1", "-20"),
    ("3", "", "NA"),
    ("0.5", "1e3", "7"),
    ("-0.0", "", "2.5"),
    ("a", "", "=b"),
    (str(2**60), "1"),
]


@pytest.mark.slow
def test_a_join_of_wide_files_writes_the_same_bytes_column_by_column(tmp_path: Path, monkeypatch) -> None:
    rng = Random(1)
    for name in "ab":
        columns = rng.sample(FIELDS * 2, 12)
        lines = [["k", *(f"c{number}" for number in range(12))]]
        lines += [[str(rng.randrange(30)), *map(rng.choice, columns)] for _ in range(30)]
        (tmp_path / name).write_text("".join(",".join(line) + "\n" for line in lines))
    monkeypatch.setattr(arrays, "STACKED_COLUMNS", 3)

    def written(wide_columns: int) -> bytes:
        monkeypatch.setattr(arrays, "WIDE_COLUMNS", wide_columns)
        out = tmp_path / str(wide_columns)
        with rr.session(inline=True):
            rr.read_csv(tmp_path / "a").join(rr.read_csv(tmp_path / "b"), "k", how="outer").write_csv(out)
        (part,) = out.glob("part-*")
        return part.read_bytes()

    assert written(2) == written(1000)


def test_large_integers_are_found_among_many_columns() -> None:
    small = {f"c{number}": [1, None] for number in range(arrays.WIDE_COLUMNS)}
    assert beyond_floats(pa.table(small)) == []
    assert beyond_floats(pa.table({**small, "large": [None, -(2**60)]})) == ["large"]
    assert beyond_floats(pa.table({**small, "large": pa.array([0, 2**63], pa.uint64())})) == ["large"]
