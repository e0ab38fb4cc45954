"""Sources for the random chains whose files change over time, as monthly exports do.

The early files lack the column "s", and hold integers in "x". The late ones have "s", and halves in "x".
"""

from __future__ import annotations

import csv
import json
from collections.abc import Callable, Mapping
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import ringreduce as rr

from mapreduce.interfaces.datasets.sources.sample_positions import SAMPLE_FILES, evenly_spaced

Row = dict[str, Any]
EARLY = pa.schema([("id", pa.int64()), ("k", pa.int64()), ("x", pa.int64())])
LATE = pa.schema([("id", pa.int64()), ("s", pa.string()), ("k", pa.int64()), ("x", pa.float64())])
# Each names the column that only some files have, and passes on all rows in their order.
NAMING: Mapping[str, Callable[[rr.Dataset[Row]], rr.Dataset[Row]]] = {
    "select": lambda rows: rows.select("id", "k", "s", "x"),
    "sort": lambda rows: rows.sort(["id", "s"]),
    "distinct": lambda rows: rows.distinct(["s", "id"]).sort("id"),
    "group_by": lambda rows: rows.group_by("s").flat_map(lambda _, group: group).sort("id"),
    "top": lambda rows: rows.top(99, "id", by="s").sort("id"),
    "join": lambda rows: rows.join(rr.items([{"s": "other"}]), "s", how="anti").sort("id"),
    "broadcast": lambda rows: rows.join(rr.items([{"s": "other"}]), "s", how="anti", broadcast=True),
    "filter": lambda rows: rows.filter(lambda row: row["s"] != "other"),
}


def source(
    random: Random, plan: Random, folder: Path, kinds: tuple[str, ...]
) -> tuple[rr.Dataset[Row], list[Row], str]:
    """Write such files. Return their dataset, its rows, in which "x" is a float, and what was chosen."""
    early = [
        {"id": at, "k": random.choice([None, 1, 2]), "x": random.choice([None, 1, -2])}
        for at in range(random.choice([1, 4]))
    ]
    late = [
        {"id": len(early) + at, "s": text, "k": random.choice([None, 1, 3]), "x": at + 0.5}
        for at, text in enumerate(["a", *random.sample([None, "b,c", "é"], random.randrange(3))])
    ]
    kind, verb = plan.choice(kinds), plan.choice(list(NAMING))
    if kind == "json" and verb == "filter":  # a function gets an object with its own fields
        verb = "select"
    folder.mkdir()
    dataset = NAMING[verb](_stored(kind, early, late, folder))
    if "csv" not in kind:  # there each file has its own types
        dataset = dataset.map(_with_float)
    return dataset, list(map(_with_float, early + late)), f"evolving {kind}, {verb}: {early} {late}"


def _with_float(row: Row) -> Row:
    return {**row, "x": None if row["x"] is None else float(row["x"])}


def _stored(kind: str, early: list[Row], late: list[Row], folder: Path) -> rr.Dataset[Row]:
    paths = [folder / "000", folder / "001"]
    late_path = paths[-1]
    if kind == "many csv":
        paths = [folder / f"{number:03d}" for number in range(SAMPLE_FILES + 2)]
        late_path = min(set(paths).difference(evenly_spaced(paths)))
    for path in paths:
        rows, schema = (late, LATE) if path == late_path else (early if path == paths[0] else [], EARLY)
        if kind == "parquet":
            pq.write_table(pa.Table.from_pylist(rows, schema), path, row_group_size=3)
        elif kind == "json":
            path.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
        else:
            with path.open("w", newline="") as file:
                csv.writer(file).writerows([schema.names, *(row.values() for row in rows)])
    if kind == "parquet":
        return rr.read_parquet(folder)
    return rr.read_json(folder) if kind == "json" else rr.read_csv(folder, types={"k": int})
