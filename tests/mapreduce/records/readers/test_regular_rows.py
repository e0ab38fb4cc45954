"""The compiled core reads CSV as Python does: rows, types, counters, errors and their lines."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from datetime import date
from pathlib import Path
from random import Random
from typing import Any

import pytest

from mapreduce.context import task
from mapreduce.errors import JobError
from mapreduce.plan import Split
from mapreduce.records import compiled
from mapreduce.records.columns import table_reading
from mapreduce.records.readers import Csv
from mapreduce.records.readers.batches import Batch
from mapreduce.records.readers.regular_rows import Splitter
from mapreduce.records.readers.table_rows import Parser
from tests.mapreduce.records.readers.test_row_borders import QUOTED, STRAY, drawn_file

pytestmark = pytest.mark.skipif(compiled.core is None, reason=compiled.status)

TEXTS = ("a", "b c", "", "é", "x", "NA", "7", "'=a", "\U0001f600", *QUOTED, '"a\n\nb"')
INTEGERS = ("0", "7", "-12", "-0", "", "123456789012345", '"5"', "-999")
FLOATS = (*INTEGERS, "1.5", "-0.0", "0.30000000000000004", "123456789012345.678")
ODD_NUMBERS = ("007", "+1", " 1", "1.", ".5", "1.0", "1e3", "NA", "x", "-", "9007199254740993", "1.000", "٣")
ODD_LINES = ("", ",,", '"","",""', "x,y,z", "a,1", "a,1,1,", "a\0,1,1", "\udcff,1,1", *STRAY)


def drawn_table(draw: Random) -> tuple[Csv, bytes]:
    odd = draw.choice((0, 0, 0.02))

    def line() -> str:
        if draw.random() < odd:
            return draw.choice(ODD_LINES)
        numbers = (ODD_NUMBERS if draw.random() < odd else usual for usual in (INTEGERS, FLOATS))
        return ",".join(map(draw.choice, (TEXTS, *numbers)))

    delimiter, ends = draw.choice(",,,\t;"), draw.choice((["\n"], ["\r\n"], ["\n", "\r\n", "\r"]))
    lines = "\n".join(["x,y,z", *(line() for _ in range(50))]).replace(",", delimiter).split("\n")
    text = "".join(one + draw.choice(ends) for one in lines)
    types: dict[str, type] = {"x": str, "y": int, "z": float}
    options: Any = draw.choice(
        [
            {},
            {"types": {"Y": int}},
            {"types": {"z": float}, "columns": ["z", "x"], "nulls": ["-999", "NA"]},
            {"types": {"x": date, "y": bool}},
            {"types": types, "nulls": [""], "inferred": tuple(types)},
            {"types": types, "nulls": ["", "-999"], "inferred": ("x",), "dates": ["x"]},
            {"types": types, "nulls": [""], "inferred": tuple(types), "separators": {"z": (".", "'")}},
            {"types": {**types, "w": int}, "inferred": (), "all_columns": (*types, "w")},
        ]
    )
    rare: Any = (
        {"multiline": False},
        {"footer_lines": 1},
        {"empty_rows": True},
        {"errors": "surrogateescape"},
    )
    options |= draw.choice([{}] * 6 + list(rare))
    data = text.rstrip(draw.choice(("", "\r\n"))).encode(errors="surrogateescape")
    return Csv(delimiter, header=True, **options), data


def records(batch: Batch) -> list[Any]:
    return [(type(row), shown(row), batch.locate(at)) for at, row in enumerate(batch.records)]


def each(batch: Batch) -> list[Any]:
    return list(zip(map(shown, batch.each()), batch.record_places(), strict=True))


def shown(row: Any) -> str:
    try:
        return repr(row)
    except JobError as error:  # a field fails when it is used
        return str(error)


def outcome(batches: Any, read: Callable[[Batch], list[Any]]) -> tuple[list[Any], Counter[str]]:
    found: list[Any] = []
    before, task.counters = task.counters, Counter()
    try:
        for batch in batches:
            found += [batch.size_bytes, *read(batch)]
    except JobError as error:
        found.append(str(error))
    finally:
        counters, task.counters = task.counters, before
    return found, counters


def outcomes(reader: Csv, split: Split, batch_bytes: int) -> list[Any]:
    tables = table_reading.TableReader(reader)

    def rows_of_table(batch: Any) -> list[Any]:
        table = batch.table if hasattr(batch, "table") else tables.convert(batch.records)
        return [(repr(row), batch.locate(at)) for at, row in enumerate(table.to_pylist())]

    found = [outcome(reader.batches(split, batch_bytes), read) for read in (records, each)]
    return [*found, reader.has_typed_columns and outcome(tables.batches(split, 0), rows_of_table)]


@pytest.mark.slow
@pytest.mark.parametrize("seeds", [range(10), pytest.param(range(10, 200), marks=pytest.mark.slow)])
def test_any_file_reads_the_same_without_the_core(
    seeds: range, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for seed in seeds:
        draw = Random(seed)
        reader, data = drawn_table(draw) if seed % 5 else drawn_file(draw)
        path = tmp_path / draw.choice(("in.csv", "in.csv", "part-00000.escaped"))
        path.write_bytes(data)
        split, batch_bytes = Split(str(path), path.name), draw.choice((30, 200, 4096))
        with monkeypatch.context() as patches:
            patches.setattr(table_reading, "BATCH_BYTES", batch_bytes)
            found = outcomes(reader, split, batch_bytes)
            patches.setattr(compiled, "core", None)
            assert found == outcomes(reader, split, batch_bytes), seed


def test_rows_with_line_breaks_need_no_parser_of_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "in").write_bytes(b"n,text\r\n" + b'1,"a\nb\r\nc"\r\n' * 100)
    monkeypatch.delattr(Parser, "reader")
    monkeypatch.setattr(table_reading, "BATCH_BYTES", 100)
    reader, split = Csv(types={"n": int}), Split(str(tmp_path / "in"), "in")
    expected = [{"n": 1, "text": "a\nb\r\nc"}] * 100
    assert [row for batch in reader.batches(split, 100) for row in batch.records] == expected
    tables: Any = table_reading.TableReader(reader).batches(split, 0)
    assert [row for batch in tables for row in batch.table.to_pylist()] == expected


def test_a_few_wide_rows_without_types_are_left_to_python(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    row = {f"c{number}": str(number) for number in range(300)}
    (tmp_path / "in").write_text(",".join(row) + "\n" + (",".join(row.values()) + "\n") * 60)
    monkeypatch.delattr(Splitter, "fields")
    [batch] = Csv().batches(Split(str(tmp_path / "in"), "in"), 1 << 20)
    assert batch.records == [row] * 60
