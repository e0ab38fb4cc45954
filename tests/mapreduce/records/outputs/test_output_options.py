"""What `run -o` writes in every style, and that the readers take it back."""

from __future__ import annotations

import csv
import gzip
import io
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mapreduce import Csv, Job, Pairs, Text
from mapreduce.errors import UsageError
from mapreduce.records.outputs.styles import COMPRESSIONS

LINES = ["to be or", "not to be", "that, is =it"]


def mapper(line: str) -> Iterator[tuple[str, int]]:
    for word in line.split():
        yield word, 1


def reducer(word: str, ones: Any) -> Iterator[tuple[str, int]]:
    yield word, sum(ones)


COUNT = Job(mapper=mapper, reducer=reducer)
COUNTS = {"to": 2, "be": 2, "or": 1, "not": 1, "that,": 1, "is": 1, "=it": 1}


def run(out: Path, **options: Any) -> Path:
    COUNT.run(lines=LINES, inline=True, partitions=2, output=out, **options)
    return out


@pytest.mark.parametrize("compress", [None, *COMPRESSIONS])
@pytest.mark.parametrize("out_format", ["text", "jsonl", "msgpack"])
@pytest.mark.parametrize("by_key", [False, True])
def test_pairs_reads_what_a_job_has_written(
    tmp_path: Path, out_format: str, compress: str | None, by_key: bool
) -> None:
    out = run(tmp_path / "out", out_format=out_format, compress=compress, by_key=by_key)
    again = Job(mapper=lambda word, count: [(word, count)], reader=Pairs())
    assert dict(again.run(out, inline=True)) == COUNTS


@pytest.mark.parametrize("compress", [None, *COMPRESSIONS])
def test_text_reads_lines_again(tmp_path: Path, compress: str | None) -> None:
    copy = Job(mapper=lambda line: [(None, line)], reader=Text())
    copy.run(lines=LINES, inline=True, output=tmp_path / "out", out_format="lines", compress=compress)
    assert [line for _, line in copy.run(tmp_path / "out", inline=True)] == LINES


def test_csv_is_read_again_by_csv(tmp_path: Path) -> None:
    out = run(tmp_path / "out", out_format="csv", compress="gzip")
    rows = [
        row
        for path in sorted(out.glob("part-*.gz"))
        for row in csv.reader(io.StringIO(gzip.decompress(path.read_bytes()).decode()))
    ]
    assert {word.removeprefix("'"): int(count) for word, count in rows} == COUNTS
    again = Job(mapper=lambda row: [(row["word"], row["count"])], reader=Csv(header=["word", "count"]))
    assert dict(again.run(out, inline=True)) == {word: str(count) for word, count in COUNTS.items()}


@pytest.mark.parametrize("option", ["by_key", "overwrite"])
def test_options_that_need_a_directory_are_refused_without(option: str) -> None:
    with pytest.raises(UsageError, match=f"{option}=True needs output="):
        COUNT.run(lines=LINES, inline=True, **{option: True})


def test_a_job_may_replace_what_it_reads(tmp_path: Path) -> None:
    out = run(tmp_path / "out")
    doubled = Job(mapper=lambda word, count: [(word, 2 * count)], reader=Pairs())
    for _ in range(2):
        doubled.run(out, inline=True, output=out, overwrite=True)
    assert (out / "_SUCCESS").exists()
    assert dict(Job(mapper=lambda *pair: [pair], reader=Pairs()).run(out, inline=True)) == {
        word: 4 * count for word, count in COUNTS.items()
    }
