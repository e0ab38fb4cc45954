"""Our ways to take, decode, order and cut rows give what Arrow and numpy give."""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from mapreduce import Csv, Parquet
from mapreduce.plan import Split
from mapreduce.records.columns.arrays import decoded, offsets_of, regrouped, row_sizes, taken
from mapreduce.records.columns.ordering import stable_order
from mapreduce.records.columns.table_reading import TableReader
from mapreduce.steps.aggregates import accumulator
from mapreduce.steps.column_sums import Groups

WORDS = ["a", None, "", "é" * 20, "b"]


@pytest.mark.parametrize("count", [1, 500])
@pytest.mark.parametrize("kind", [pa.int8(), pa.int64(), pa.float64(), pa.timestamp("us"), pa.string()])
def test_a_slice_with_nulls_is_taken_as_arrow_takes_it(kind: pa.DataType, count: int) -> None:
    random = np.random.default_rng(count)
    array = pa.array(random.integers(100, size=300), mask=random.random(300) < 0.5).cast(kind)[11:]
    for positions in random.integers(len(array), size=(10, count)):
        found = taken(array, positions)
        found.validate(full=True)
        assert found.equals(array.take(positions))


@pytest.mark.parametrize("values", [WORDS, [None], ["a", "b"], []])
def test_a_dictionary_is_decoded_with_its_nulls(values: list[str | None]) -> None:
    array = pa.array(values * 3, pa.string())
    assert decoded(pa.table({"c": array.dictionary_encode()[1:]}))["c"].combine_chunks().equals(array[1:])


@pytest.mark.parametrize("seed", range(12))
def test_codes_too_long_to_share_a_word_with_positions_keep_a_stable_order(seed: int) -> None:
    random = np.random.default_rng(seed)
    upper = random.integers(1 << 50, size=(1, 30, 5_000)[seed % 3]) << 12
    codes = random.choice(upper, 3_000) | random.integers((1, 3, 1 << 12, 2)[seed % 4], size=3_000)
    assert (stable_order((codes, 1 << 62)) == np.argsort(codes, kind="stable")).all()


@pytest.mark.parametrize("seed", range(10))
def test_tables_begin_at_the_first_flag_after_each_multiple_of_the_size(seed: int) -> None:
    random = np.random.default_rng(seed)
    table = pa.table({"text": ["x" * size for size in random.choice([0, 9, 900], 200)]})
    is_first = random.random(200) < (0.1, 1)[seed % 2]
    multiples, starts = offsets_of(row_sizes(table)) // 400, [0]
    for row in np.flatnonzero(is_first):
        starts += [row] * bool(multiples[row] > multiples[starts[-1]])
    cuts = [0, *sorted(random.integers(200, size=9)), 200]
    found = regrouped(((table[start:end], is_first[start:end]) for start, end in pairwise(cuts)), 400)
    assert [len(some) for some, _ in found] == list(np.diff([*starts, 200]))


@pytest.mark.parametrize("function", ["min", "max"])
def test_the_least_and_greatest_integers_are_values_and_null_is_none(function: str) -> None:
    values = pa.array([-(1 << 63), (1 << 63) - 1, None, 0])
    best = accumulator(function, "n", values.type)
    best.add(Groups(np.arange(4), 4), values)
    assert best.columns(np.zeros(4))["n"].equals(values)


@pytest.mark.parametrize(
    "kind",
    [pa.string(), pa.large_string(), pa.string_view(), pa.dictionary(pa.int8(), pa.large_string(), True)],
)
@pytest.mark.parametrize("wanted", [None, ["", "a"]])
def test_strings_with_a_dictionary_in_parquet_are_read_as_strings(
    tmp_path: Path, kind: pa.DataType, wanted: list[str] | None
) -> None:
    pq.write_table(pa.table({"word": pa.array(WORDS * 400, kind)}), path := tmp_path / "words.parquet")
    reader = Parquet(where=[("word", "in", wanted)] if wanted else ())
    tables = [batch.table for batch in reader.batches(Split(path=str(path), name="words"), 4_000)]
    expected = [word for word in WORDS * 400 if not wanted or word in wanted]
    assert pa.concat_tables(tables).equals(pa.table({"word": expected}))


@pytest.mark.parametrize(
    ("text", "encoding"),
    [
        ("é,1\nü,2\n", "utf-8"),
        ("é,1\nü,2", "utf-8"),
        ("é,1\r\nü,2\r\n", "utf-8"),
        ("\ufeffé,1\n\ufeffü,2\n", "utf-8"),
        ("é,1\nü,2\n", "latin-1"),
    ],
)
def test_csv_is_split_as_bytes_only_if_they_are_its_text(tmp_path: Path, text: str, encoding: str) -> None:
    (path := tmp_path / "in.csv").write_bytes(text.encode(encoding))
    reader = TableReader(Csv(header=("word", "n"), multiline=False, encoding=encoding))
    rows = [row for batch in reader.batches(Split(path=str(path), name="in.csv"), 0) for row in batch.records]
    assert rows == [{"word": "é", "n": "1"}, {"word": "ü", "n": "2"}]
