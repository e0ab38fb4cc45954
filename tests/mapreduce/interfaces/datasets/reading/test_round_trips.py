"""What a `write_*` function writes, its `read_*` function reads back."""

from __future__ import annotations

import json
from collections.abc import Callable
from datetime import date
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.records.columns import has_arrow
from tests.seeds import seeds

Said = Callable[[], str]
SIGNS = ["a", "é", "日", " ", ",", ";", "\t", "|", '"', "'", "\\", "\n", "\r\n", "[", "{", "\u2028", "1"]
SCALARS: list[Callable[[Random], Any]] = [
    lambda random: random.choice([0, -7, 2**53 + 1, random.randint(-999, 999)]),
    lambda random: random.choice([0.5, -2.0, 1e300, 1e-7, random.random()]),
    lambda random: random.random() < 0.5,
    lambda random: random.choice(["x", " x", '"x']) + "".join(random.choices(SIGNS, k=random.randrange(4))),
]
OF_PARQUET: list[Callable[[Random], Any]] = [
    lambda random: random.randbytes(2),
    lambda random: date(2026, 1, random.randint(1, 9)),
    lambda random: Decimal(random.randint(100, 999)) / 100 + Decimal("0.00"),
    lambda random: [random.randint(0, 9) for _ in range(random.randrange(3))],
]


def table(random: Random, kinds: list[Callable[[Random], Any]]) -> list[dict[str, Any]]:
    names = ["id", *random.sample(["two words", "é", "a,b", 'q"', "x"], random.randrange(4))]
    makers = {name: random.choice(kinds) for name in names}
    return [
        {name: None if random.random() < 0.2 else make(random) for name, make in makers.items()}
        for _ in range(random.choice([0, 1, 2, 9]))
    ]


def json_value(random: Random, depth: int) -> Any:
    kind = random.choice(["list", "list", "dict", "scalar"]) if depth else "scalar"
    if kind == "scalar":
        return random.choice([*SCALARS, lambda _: None])(random)
    values = [json_value(random, depth - 1) for _ in range(random.randrange(3))]
    return values if kind == "list" else dict(zip("ab", values, strict=False))


def with_empty_parts(rows: list[Any], random: Random) -> rr.Dataset[Any]:
    nothing = rr.items([0]).filter(bool)
    return nothing.union(rr.items(rows, per_task=random.choice([1, 4])), nothing)


@pytest.mark.parametrize("seed", range(24))
def test_csv_reads_back(seed: int) -> None:
    random = Random(seed)
    path, delimiter = random.choice([("out", None), ("out.tsv", None), ("out.tsv.gz", None), ("out", ";")])
    rows = table(random, SCALARS)
    if (
        path.startswith("out.tsv") and rows and len(rows[0]) == 1
    ):  # a line break there looks like a stray quote
        rows = [row | {"n": 1} for row in rows]
    with_empty_parts(rows, random).write_csv(path, delimiter=delimiter)
    options = {"delimiter": delimiter} if delimiter else {}
    assert repr(rr.read_csv(path, **options).collect()) == repr(rows)


@pytest.mark.parametrize("seed", range(24))
def test_json_reads_back(seed: int, said: Said) -> None:
    random = Random(seed)
    rows = [json_value(random, 2) for _ in range(random.choice([0, 1, 1, 2, 9]))]
    path = random.choice(["out", "out.json", "out.gz"])
    with_empty_parts(rows, random).write_json(path)
    assert repr(rr.read_json(path).collect()) == repr(rows)
    assert not said()


@pytest.mark.slow
@pytest.mark.skipif(not has_arrow(), reason="needs pyarrow")
@pytest.mark.parametrize("seed", seeds(11))
def test_parquet_reads_back(seed: int) -> None:
    random = Random(seed)
    rows = table(random, SCALARS + OF_PARQUET)
    with_empty_parts(rows, random).write_parquet("out")
    assert repr(rr.read_parquet("out").collect()) == repr(rows)


@pytest.mark.parametrize("seed", range(4))
def test_lines_and_files_read_back(seed: int) -> None:
    random = Random(seed)
    signs = [sign for sign in SIGNS if "\n" not in sign]
    lines = ["".join(random.choices(signs, k=random.randrange(5))) for _ in range(seed * 3)]
    with_empty_parts(lines, random).write("lines")
    assert rr.read("lines").collect() == lines
    files = [(str(number), random.randbytes(number)) for number in range(seed * 3)]
    with_empty_parts(files, random).write_files("files")
    assert rr.read("files", rr.WholeFile()).collect() == [data for _, data in files]


def test_a_name_that_ends_in_tsv_means_tabs_for_rows_and_tables() -> None:
    Path("a.csv").write_text('a,b\n"x,y",1\n')
    rows = rr.read_csv("a.csv")
    for dataset in (rows, rows.map(dict), rows.aggregate({"b": "count"}, by="a")):
        dataset.write_csv("out.tsv/", overwrite=True)
        assert Path("out.tsv/part-00000").read_text() == "a\tb\nx,y\t1\n"
    with pytest.raises(rr.JobDefinitionError, match="one character"):
        rows.write_csv("out", delimiter=", ")


@pytest.mark.parametrize(
    ("name", "text", "rows", "is_unclear"),
    [
        ("a.jsonl", "[1, 2]\n[3]\n", [[1, 2], [3]], False),
        ("a.ndjson", "[1, 2]\n", [[1, 2]], False),
        ("a.jsonl", '[{"a": 1}]\n[{"a": 2}]\n', [[{"a": 1}], [{"a": 2}]], False),
        ("a.json", "[1, 2]\r\n\r\n[3]", [[1, 2], [3]], False),
        ("a.json", f"{json.dumps([0] * 9000)}\n[1]\n", [[0] * 9000, [1]], False),
        ("a.json", "[1, 2]\n", [1, 2], False),
        ("a.jsonl", '[{"a": 1}\n,{"a": 2}]\n', [{"a": 1}, {"a": 2}], False),
        ("a.jsonl", '[{"a": 1}, {"a": 2}]\n', [{"a": 1}, {"a": 2}], True),
        ("a.json", '[{"a": 1}]\n[{"a": 2}]\n', [{"a": 1}, {"a": 2}], True),
    ],
    ids=range(9),
)
def test_a_line_of_json_lines_is_one_row(name: str, text: str, rows: list[Any], is_unclear: bool) -> None:
    Path(name).write_text(text)
    if is_unclear:
        with pytest.raises(rr.InputError, match="lines=True"):
            rr.read_json(name)
    assert rr.read_json(name, lines=False if is_unclear else None).collect() == rows


def test_lines_of_arrays_beside_a_document_are_refused() -> None:
    Path("a.jsonl").write_text("[1]\n[2]\n")
    Path("b.json").write_text("[\n1]\n")
    with pytest.raises(rr.InputError, match=r"a.jsonl is an array, but b.json is a document"):
        rr.read_json(["a.jsonl", "b.json"])
