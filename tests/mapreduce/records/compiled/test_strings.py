"""The core's functions on columns of strings give what Python and Arrow give, or decline."""

from __future__ import annotations

import csv
from array import array
from itertools import product
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from mapreduce.records import compiled
from mapreduce.records.columns.arrays import strings_of, taken
from mapreduce.records.columns.encoding import encoded_table
from mapreduce.records.columns.ordering import sort
from tests.seeds import seeds
from tools.checks.core import strings

core: Any = compiled.core
pytestmark = pytest.mark.skipif(core is None, reason=compiled.status)
STRINGS = pa.array(["cut off", None, *("é" * length for length in range(40))]).slice(1)


@pytest.mark.parametrize("quote", ['"', None])
def test_every_short_line_is_split_as_the_csv_module_splits_it(quote: str | None) -> None:
    quoting: Any = csv.QUOTE_MINIMAL if quote else csv.QUOTE_NONE
    for line in ("".join(some) for length in range(8) for some in product('é,"', repeat=length)):
        try:
            (row,) = csv.reader([line], quotechar=quote, quoting=quoting, strict=True)
        except csv.Error:
            row = []
        found = core.split_fields(f"{line}\n" * 24, ord(","), ord(quote) if quote else -1, b"\1\0\1", None)
        columns = found and [strings_of(one, pa.string()).to_pylist() for one in found[2]]
        assert columns == ([[row[0]] * 24, [row[2]] * 24] if len(row) == 3 else None), line


@pytest.mark.parametrize("text", ["", "a", "a\r\n", "a\0\n", '"a\nb"\n'])
def test_unusual_lines_are_declined(text: str) -> None:
    assert core.split_fields(text, ord(","), ord('"'), b"\1", None) is None


def test_strings_are_taken_as_arrow_takes_them() -> None:
    positions = np.arange(100) * 7 % len(STRINGS)
    assert taken(STRINGS, positions).equals(STRINGS.take(positions))


def test_a_table_is_written_as_without_the_core(monkeypatch: pytest.MonkeyPatch) -> None:
    table = pa.table({"k": STRINGS, "v": STRINGS, "n": range(len(STRINGS))})
    found = list(encoded_table("text", table, ("k",)))
    monkeypatch.setattr(compiled, "core", None)
    assert found == list(encoded_table("text", table, ("k",)))


@pytest.mark.parametrize("offsets", [[], [0], [0, 3], [2, 1], [-1, 1]])
def test_offsets_outside_the_data_are_declined(offsets: list[int]) -> None:
    column = array("i", offsets), b"ab"
    assert core.take_strings(column, array("q", [0])) is None
    assert core.join_strings((column,), 1) is None
    if len(offsets) > 1:
        with pytest.raises(ValueError, match="outside its column"):
            core.Index(0).add(column)
    assert core.rank_strings(column) is None


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(11))
def test_random_columns_give_what_lists_give(seed: int) -> None:
    strings.compare(seed)


@pytest.mark.parametrize("distinct", [50, 19_997])
def test_long_columns_are_sorted_stably_whether_or_not_values_repeat(distinct: int) -> None:
    values = [f"/a/common/prefix/{row * 7919 % distinct}" for row in range(20_000)]
    order = sort(pa.table({"k": ["cut off", *values]}).slice(1), ("k",)).order
    assert order.tolist() == sorted(range(len(values)), key=values.__getitem__)
