"""Sorting, cutting and encoding tables give what the same rows give as pairs."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given, settings

from mapreduce.records.columns import encoding
from mapreduce.records.columns.arrays import resized, taken
from mapreduce.records.columns.conversion import keys_of, rows_of
from mapreduce.records.columns.encoding import encoded_table
from mapreduce.records.columns.hashing import partitions_of
from mapreduce.records.columns.ordering import group, sort, with_one_zero
from mapreduce.records.columns.shuffle import divided
from mapreduce.records.outputs.formats import encoded
from mapreduce.records.values.keys import Partitions, order_key
from tests.mapreduce.records.columns.tables import ALWAYS_THE_SAME, KEYS, VALUES, tables

MANY = settings(ALWAYS_THE_SAME, max_examples=4 * ALWAYS_THE_SAME.max_examples)


@pytest.mark.slow
@MANY
@given(tables(a=KEYS, b=KEYS))
def test_rows_are_sorted_grouped_and_partitioned_as_pairs_are(table: pa.Table) -> None:
    for key in (("a",), ("a", "b")):
        keys = list(map(order_key, keys_of(table, key)))
        compared = with_one_zero(table, key)
        found = sort(compared, key)
        assert found.order.tolist() == sorted(range(len(keys)), key=keys.__getitem__)
        ids, rows = group(compared, key)
        assert len(rows) == found.is_first.sum() == len(set(keys))
        assert [keys[row] for row in rows[ids]] == keys
        for partition, part in enumerate(divided(table, partitions_of(table, key, 5), 5)):
            assert set(Partitions(5).of(keys_of(part, key))) <= {partition}


def test_strings_that_differ_late_or_only_in_length_are_sorted() -> None:
    words = ["x" * shared + end for shared in (70, 9, 8, 7, 6) for end in ("b", "\0", "", "a", "b")]
    for some in (words, words[:5], [*words, ""]):
        assert sort(pa.table({"a": some}), ("a",)).rows()["a"].to_pylist() == sorted(some)


@pytest.fixture(autouse=True, scope="module")
def _arrow_looks_at_short_columns_too() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(encoding, "SEARCHED_ROWS", 0)
        yield


@pytest.mark.slow
@MANY
@given(tables(a=KEYS, b=VALUES, c=VALUES))
def test_a_table_is_written_as_its_pairs_are(table: pa.Table) -> None:
    for names, key in (("a", "a"), ("b", ""), ("ab", "a"), ("abc", "a"), ("abc", "ca")):
        some = table.select(list(names))
        pairs = rows_of(some, tuple(key)).pairs()
        for form in ("text", "lines", "jsonl", "msgpack", *["csv"] * (names == "ab")):
            assert b"".join(encoded_table(form, some, tuple(key))) == b"".join(encoded(form, pairs))


@pytest.mark.slow
@ALWAYS_THE_SAME
@given(tables(a=VALUES, b=VALUES))
def test_block_borders_do_not_depend_on_how_rows_arrive(table: pa.Table) -> None:
    pieces = [table.slice(start, 3) for start in range(0, len(table), 3)]
    assert list(map(len, resized(pieces, 200))) == list(map(len, resized([table], 200)))


def test_strings_of_every_length_go_to_the_partition_of_their_pair() -> None:
    random = Random(1)
    words = ["".join(random.choices("abcxyz\0\x7fé😀", k=number % 300)) for number in range(2_000)]
    table = pa.table({"k": pa.chunked_array([["cut off", None], words])}).slice(1)
    assert partitions_of(table, ("k",), 99_991).tolist() == Partitions(99_991).of([None, *words])


def test_long_lists_are_taken_whole() -> None:
    lists = [[1] * 999, None, [], [2] * 999]
    for positions in ([3, 1, 0, 2, 3], []):
        assert taken(pa.array(lists), np.array(positions, np.int64)).to_pylist() == [
            lists[at] for at in positions
        ]


def test_a_wide_table_is_encoded_in_as_few_pieces_as_a_narrow_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encoding, "SLICE_BYTES", 1000)
    wide = pa.table({f"c{number}": range(30) for number in range(200)})
    assert len(list(encoded_table("csv", wide, ()))) == 1
