"""Parquet as input and output."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from mapreduce import Job, Parquet, identity, steps
from mapreduce.errors import BadValue, InputError, UsageError
from mapreduce.plan import Split
from tests.mapreduce.records.columns.tables import little_memory, parts, rows, unchanged

TABLE = pa.table({"n": range(60), "word": [f"w{n % 7}" for n in range(60)], "list": [[0.5], None] * 30})


@pytest.fixture
def source(tmp_path: Path) -> Path:
    pq.write_table(TABLE, tmp_path / "in.parquet", row_group_size=10, write_page_checksum=True)
    return tmp_path / "in.parquet"


@pytest.mark.slow
def test_row_groups_are_read_once_each_by_different_tasks(source: Path) -> None:
    job = Job(unchanged, reader=Parquet(columns=["word", "n"]))
    assert rows(job, source, split_bytes=100) == TABLE.select(["word", "n"]).to_pylist()
    assert len(parts(job, source, split_bytes=100, out_format="parquet")) == 6


@pytest.mark.parametrize(("batch_bytes", "sizes"), [(16_000, [1000]), (6_000, [334, 334, 332])])
def test_a_row_group_is_cut_evenly(tmp_path: Path, batch_bytes: int, sizes: list[int]) -> None:
    pq.write_table(pa.table({"n": range(1000)}), path := str(tmp_path / "in"))
    batches = Parquet().batches(Split(path=path, name="in"), batch_bytes)
    assert [len(batch.records) for batch in batches] == sizes


def test_a_mapper_of_records_gets_dicts(source: Path) -> None:
    job = Job(lambda row: [(row["n"], row["list"])], reader=Parquet())
    assert rows(job, source, limit=2) == [{"key": 0, "value": [0.5]}, {"key": 1, "value": None}]


@pytest.mark.slow
@pytest.mark.parametrize("compress", [None, "zstd", "gzip"])
def test_output_bytes_depend_on_neither_splits_nor_memory(source: Path, compress: str | None) -> None:
    job = Job(reducer=identity, key="word", reader=Parquet(), partitions=2)
    expected = parts(job, source, out_format="parquet", compress=compress)
    assert list(expected) == ["part-00000.parquet", "part-00001.parquet"]
    with little_memory():
        assert parts(job, source, out_format="parquet", compress=compress, split_bytes=300) == expected


@pytest.mark.slow
@pytest.mark.parametrize("reducer", [identity, unchanged])
def test_an_output_with_empty_partitions_is_one_data_set(source: Path, reducer: Any) -> None:
    job = Job(reducer=reducer, key="word", reader=Parquet(), partitions=20)
    out = source.parent / "out"
    for _ in range(2):
        job.run(source, output=out, out_format="parquet", overwrite=True, inline=True)
    assert pq.read_table(out).sort_by("n").equals(TABLE)
    assert rows(steps.count(reader=Parquet()), out) == [{"count": 60}]


def test_pairs_become_two_columns_whose_types_fit_all_of_a_part(tmp_path: Path) -> None:
    records = [(("a", 1), None)] * 5000 + [(("b", 2), 1), (("c", 3), 2.5)]
    Job(identity).run(records=records, output=tmp_path / "out", out_format="parquet", inline=True)
    assert pq.read_table(tmp_path / "out").to_pylist()[-1] == {"key": {"_1": "c", "_2": 3}, "value": 2.5}


@pytest.mark.slow
@pytest.mark.parametrize("values", [["a", 1], ["a", b"b"], [["a"], [b"b"]], [2**64], [{}], ["\ud800"]])
def test_values_without_a_parquet_type_are_refused(values: list[Any]) -> None:
    with pytest.raises(BadValue, match="value"):
        parts(Job(identity), records=list(enumerate(values)), out_format="parquet")


@pytest.mark.parametrize("damage", [lambda d: b"", lambda d: d[:-9], lambda d: d[:40] + b"\xff" * 9 + d[49:]])
def test_a_damaged_file_is_named(source: Path, damage: Any) -> None:
    source.write_bytes(damage(source.read_bytes()))
    with pytest.raises(InputError, match=r"in\.parquet: cannot be read as Parquet"):
        rows(Job(unchanged, reader=Parquet()), source)


def test_mistakes_are_explained(source: Path) -> None:
    with pytest.raises(InputError, match="did you mean 'word'"):
        rows(Job(unchanged, reader=Parquet("wort")), source)
    with pytest.raises(InputError, match=r"reader=Parquet\(\)"):
        rows(Job(unchanged), source)
    with pytest.raises(UsageError, match="--by-key"):
        parts(Job(unchanged), source, out_format="parquet", by_key=True)
