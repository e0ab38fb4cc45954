"""Seeded inputs, generated from each benchmark's public definition and kept in a cache.

    python -m tools.benchmarks.public.data FOLDER ROWS FILE...

* db-benchmark (H2O.ai, DuckDB Labs): N rows, with K = 100 values in id1, id2, id4 and id5 and N / K in id3
  and id6. The small table of the join has one row for each value of id6.
* One Billion Row Challenge: 2 N lines `station;temperature` for 413 stations, whose names are made up.
* TPC-H at scale N / 10 M, by `tpchgen-cli`. Its decimals are stored as floats.

This module writes files.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv
import pyarrow.parquet as pq

K = 100
STATIONS = 413
CHUNK_ROWS = 1 << 20
ROWS_PER_SCALE = 10_000_000


def _labels(count: int, digits: int) -> Any:
    return pa.array([f"id{number:0{digits}d}" for number in range(1, count + 1)])


def _sizes(rows: int) -> list[int]:
    return [min(CHUNK_ROWS, rows - start) for start in range(0, rows, CHUNK_ROWS)]


def _groups(rows: int) -> Iterator[Any]:
    random, many = np.random.default_rng(108), max(1, rows // K)
    short, long = _labels(K, 3), _labels(many, 10)
    for size in _sizes(rows):
        columns = {
            name: labels.take(random.integers(len(labels), size=size))
            for name, labels in (("id1", short), ("id2", short), ("id3", long))
        }
        for name, most in (("id4", K), ("id5", K), ("id6", many), ("v1", 5), ("v2", 15)):
            columns[name] = random.integers(1, most + 1, size)
        yield pa.table({**columns, "v3": random.uniform(0, 100, size).round(6)})


def _small(rows: int) -> Iterator[Any]:
    random, many = np.random.default_rng(109), max(1, rows // K)
    order = random.permutation(many)
    weights = random.uniform(0, 100, many).round(6)
    yield pa.table({"id6": order + 1, "label": _labels(many, 10).take(order), "weight": weights})


def _measurements(rows: int) -> Iterator[Any]:
    random = np.random.default_rng(110)
    letters = list("abcdefghijklmnopqrstuvwxyzé")
    names = ["".join(random.choice(letters, 3 + random.poisson(5))).title() for _ in range(STATIONS)]
    means = random.uniform(-5, 30, STATIONS)
    for size in _sizes(2 * rows):
        stations = random.integers(STATIONS, size=size)
        degrees = pc.cast(pa.array(random.normal(means[stations], 10).round(1)), pa.decimal128(4, 1))
        yield pa.table({"station": pa.array(names).take(stations), "temperature": degrees})


def _write(tables: Iterator[Any], path: Path) -> None:
    first = next(tables)
    if path.suffix == ".parquet":
        writer = pq.ParquetWriter(path, first.schema)
    else:
        is_csv = path.suffix == ".csv"
        options = pyarrow.csv.WriteOptions(
            include_header=is_csv, delimiter="," if is_csv else ";", quoting_style="none"
        )
        writer = pyarrow.csv.CSVWriter(path, first.schema, write_options=options)
    with writer:
        writer.write_table(first)
        for table in tables:
            writer.write_table(table)


def _tpch(rows: int, path: Path) -> None:
    import duckdb

    program = shutil.which("tpchgen-cli", path=sysconfig.get_path("scripts")) or "tpchgen-cli"
    raw = path.parent / "raw"
    options = [f"--scale-factor={rows / ROWS_PER_SCALE}", f"--tables={path.stem}", f"--output-dir={raw}"]
    subprocess.run([program, "parquet", *options], check=True, capture_output=True)
    table = duckdb.read_parquet(str(raw / path.name))
    columns = [
        f"{name}::DOUBLE AS {name}" if str(kind).startswith("DECIMAL") else name
        for name, kind in zip(table.columns, table.types, strict=True)
    ]
    table.select(", ".join(columns)).write_parquet(str(path))


def make(folder: Path, rows: int, name: str) -> None:
    """Generate one input file. It appears when it is complete."""
    with TemporaryDirectory(dir=folder) as unfinished:
        path = Path(unfinished, name)
        generate = {"groups": _groups, "small": _small, "measurements": _measurements}.get(path.stem)
        if generate is None:
            _tpch(rows, path)
        else:
            _write(generate(rows), path)
        path.rename(folder / name)


if __name__ == "__main__":
    for wanted in sys.argv[3:]:
        make(Path(sys.argv[1]), int(sys.argv[2]), wanted)
