"""The ranges of a cut CSV file give what the whole file gives: rows, counters, errors and their lines."""

from __future__ import annotations

import csv
import re
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest

from mapreduce.context import task
from mapreduce.errors import InputError
from mapreduce.plan import Split
from mapreduce.records.readers import Csv, row_borders, tables
from mapreduce.records.readers.row_borders import cut_at_rows

PLAIN = ("a", "b c", "", "7", "é")
QUOTED = ('"a"', '""', '"a,b"', '"a\nb"', '"\n"', '"a\n"', '",\n,"', '"a""b"', '"""\n"""', '"x\n1,2,3\ny"')
STRAY = ('"', '"a', 'a"', '5" x', '"a"b', '"a" ', ' "a', '"""', '""a', ",", "\n", '\n\ufeff"', "\n\ufeff")


@pytest.fixture(autouse=True)
def small_batches(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(tables, "HEADER_BYTES", 16)
    monkeypatch.setattr(row_borders, "BATCH_BYTES", 24)
    monkeypatch.setattr(row_borders, "ANCHOR_WITHIN_BYTES", 30)


def whole_file(data: bytes) -> Split:
    Path("in.csv").write_bytes(data)
    return Split("in.csv", "in.csv", size_bytes=len(data))


def message(error: InputError) -> str:
    """Only the first undecodable line of a batch has its number beside its byte."""
    return re.sub(r"line \d+ \((byte [\d,]+)\)", r"\1", str(error))


def outcome(reader: Csv, splits: list[Split], batch_bytes: int) -> tuple[list[Any], Counter[str]]:
    """Return each row or error with its line, and the counters."""
    found: list[Any] = []
    before, task.counters = task.counters, Counter()
    try:
        for split in splits:
            for batch in reader.batches(split, batch_bytes):
                records = (message(one) if isinstance(one, InputError) else one for one in batch.each())
                found += zip(records, batch.record_places(), strict=True)
        return found, task.counters
    except InputError as error:
        return [str(error)], Counter()
    finally:
        task.counters = before


def drawn_file(draw: Random) -> tuple[Csv, bytes]:
    delimiter = draw.choice(",,\t;")
    weights = (10, draw.choice((0, 0.3, 10)), draw.choice((0, 0.2, 2)))
    kinds = [draw.sample(kind, draw.randint(1, len(kind))) for kind in (PLAIN, QUOTED, STRAY)]
    rows = [
        ",".join(map(draw.choice, draw.choices(kinds, weights, k=3))) for _ in range(draw.randint(60, 90))
    ]
    options, beginning = draw.choice(
        [
            ({"header": True}, "x,y,z\n"),
            ({"header": True}, '"x\n",y,z\n'),
            ({"header": True, "skip_lines": 1}, 'a "title\nx,y,z\n'),
            ({"header": True, "skipinitialspace": True}, "x, y, z\n"),
            ({"header": ("x", "y", "z"), "fill_short_rows": True}, ""),
            ({"header": False, "skipinitialspace": False}, ""),
        ]
    )
    text = draw.choice(("", "\ufeff")) + beginning + "\n".join(rows) + draw.choice(("", "\n"))
    text = text.replace(",", delimiter).replace("\n", draw.choice(("\n", "\n", "\r\n", "\r")))
    encoding = draw.choice(("utf-8", "utf-8", "utf-8", "cp1252", "gb18030"))
    if encoding != "utf-8":
        text = text.removeprefix("\ufeff")
    data = text.encode(encoding, "ignore")
    if encoding == "utf-8" and draw.random() < 0.1:
        data = data.replace("é".encode(), b"\xff")
    return Csv(delimiter, encoding=encoding, **options), data


def check_drawn_files(seeds: range) -> None:
    cuts = 0
    for seed in seeds:
        draw = Random(seed)
        reader, data = drawn_file(draw)
        whole = whole_file(data)
        ranges = cut_at_rows(reader, whole, draw.choice((2, 7, 40)))
        cuts += len(ranges) - 1
        assert outcome(reader, ranges, draw.choice((50, 4096))) == outcome(reader, [whole], 4096), seed
    assert cuts > 3 * len(seeds)


@pytest.mark.slow
def test_cut_and_whole_files_give_the_same_rows_errors_and_lines() -> None:
    check_drawn_files(range(25))


@pytest.mark.slow
def test_so_do_many_more_files() -> None:
    check_drawn_files(range(25, 600))


@pytest.mark.parametrize("text", ["plain", "a, b", "ends\n", "\n1,2\n3,4\n", '"'])
def test_sound_files_are_cut_evenly_into_the_rows_of_pythons_reader(text: str) -> None:
    rows = [[str(number), text] for number in range(400)]
    with open("written.csv", "w", newline="") as file:
        csv.writer(file).writerows([["n", "text"], *rows])
    whole = whole_file(Path("written.csv").read_bytes())
    ranges = cut_at_rows(Csv(), whole, 4)
    assert [round(4 * one.start / whole.size_bytes) for one in ranges] == [0, 1, 2, 3]
    assert [list(row.values()) for row, _ in outcome(Csv(), ranges, 4096)[0]] == rows


@pytest.mark.parametrize(
    "options", [{"escapechar": "\\"}, {"footer_lines": 1}, {"encoding": "utf-16"}, {"max_record_bytes": 99}]
)
def test_files_whose_borders_cannot_be_proved_stay_whole(options: dict[str, Any]) -> None:
    whole = whole_file(("n,text\n" + '1,"a"\n' * 400).encode(options.get("encoding", "utf-8")))
    assert cut_at_rows(Csv(**options), whole, 4) == [whole]


def test_ignored_bytes_between_two_quotes_make_no_anchor() -> None:
    whole = whole_file(b"n,text\n" + (b'1,"a\n' + b'b"\xff"c\n' * 9 + b'"\n') * 40)
    reader = Csv(errors="ignore")
    ranges = cut_at_rows(reader, whole, 7)
    assert len(ranges) == 7
    assert outcome(reader, ranges, 4096) == outcome(reader, [whole], 4096)


def test_a_file_may_grow_behind_its_borders_but_not_be_replaced() -> None:
    data = b"n,text\n" + b'1,"a\n2,b\n"\n' * 400
    ranges = cut_at_rows(Csv(), whole_file(data), 2)
    whole_file(data + b"3,c\n")
    assert len(outcome(Csv(), ranges, 4096)[0]) == 400
    whole_file(data.replace(b"text", b"longer text"))
    for one in ranges:
        assert outcome(Csv(), [one], 4096)[0] == [
            "in.csv: has changed since the job began; run the job again"
        ]
