"""`reduce` and `map_batches` see each state of an object that a function gives again."""

from collections import OrderedDict
from types import SimpleNamespace

import numpy as np
import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets import reused_rows
from mapreduce.interfaces.datasets.reused_rows import LEAST_ROWS, as_given

SCORES = [3, 9, *range(8)] * 30


class Box:
    pass


KINDS = {
    "flat": (dict, lambda row: row),
    "nested": (lambda: {"inner": {}}, lambda row: row["inner"]),
    "pair": (lambda: ("key", {}), lambda row: row[1]),
    "OrderedDict": (OrderedDict, lambda row: row),
    "namespace": (SimpleNamespace, vars),
    "object": (Box, vars),
    "array": (lambda: np.zeros(1, [("score", int)]), lambda row: row),
}


@pytest.mark.parametrize("kind", KINDS)
def test_each_row_is_as_it_was_given(kind):
    make, holder = KINDS[kind]

    def reusing(_):
        row = make()
        for holder(row)["score"] in SCORES:
            yield row

    def score(row):
        return int(np.sum(holder(row)["score"]))

    rows = rr.items([0]).flat_map(reusing)
    with rr.session(inline=True):
        for size in (None, 4, 1000):
            assert rows.map_batches(lambda some: map(score, some), size=size).collect() == SCORES
        assert score(rows.reduce(lambda left, right: max(left, right, key=score))) == 9


def test_rows_that_stay_as_they_are_pass_themselves_and_soon_unwatched(monkeypatch):
    monkeypatch.setattr(reused_rows, "monotonic", lambda: 0.0)
    rows = [[number] for number in range(5000)]
    source = iter(rows)
    passed = as_given(source)
    assert all(next(passed) is row for row in rows[:LEAST_ROWS])
    assert source.__length_hint__() < len(rows) - LEAST_ROWS
    assert all(next(passed) is row for row in rows[LEAST_ROWS:4000])
    assert source.__length_hint__() == 1000


def test_no_row_beyond_a_batch_is_read():
    source = iter(range(10))
    passed = as_given(source, 3)
    assert [next(passed) for _ in range(3)] == [0, 1, 2]
    assert next(source) == 3
