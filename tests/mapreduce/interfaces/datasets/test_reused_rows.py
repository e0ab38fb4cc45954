"""`reduce` and `map_batches` see each state of an object that a function gives again."""

from array import array
from collections import OrderedDict, UserDict, deque, namedtuple
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace
from typing import ClassVar

import numpy as np
import pandas as pd
import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets import chains
from mapreduce.interfaces.datasets.chains import as_given
from mapreduce.records import compiled

SCORES = [3, 9, *range(8)] * 30
Pair = namedtuple("Pair", "key value")


class Box:
    pass


class Holder:
    __slots__ = ("inner",)

    def __init__(self, inner):
        self.inner = inner


@dataclass(frozen=True, slots=True)
class Record:
    inner: dict = field(default_factory=dict)


@dataclass
class Flat:
    score: int = 0


KINDS = {
    "flat": (dict, lambda row: row),
    "nested": (lambda: {"inner": [{}]}, lambda row: row["inner"][0]),
    "pair": (lambda: ("key", {}), lambda row: row[1]),
    "beside an object": (lambda: [Box(), deque([Pair("key", {})])], lambda row: row[1][0].value),
    "OrderedDict": (lambda: OrderedDict(inner={}), lambda row: row["inner"]),
    "namespace": (lambda: SimpleNamespace(inner={}), lambda row: row.inner),
    "dataclass": (Record, lambda row: row.inner),
    "flat dataclass": (Flat, vars),
    "array": (lambda: np.zeros(1, [("score", int)]), lambda row: row),
    "masked array": (lambda: np.ma.zeros(1, [("score", int)]), lambda row: row),
    "object": (Box, vars),
    "object in a list": (lambda: [Box()], lambda row: vars(row[0])),
    "slots": (lambda: Holder({}), lambda row: row.inner),
    "UserDict": (UserDict, lambda row: row),
    "Series": (lambda: pd.Series({"score": 0}), lambda row: row),
    "DataFrame": (lambda: [pd.DataFrame({"score": [0]})], lambda row: row[0]),
}


@pytest.mark.slow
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
        for size in (None, 4):
            assert rows.map_batches(lambda some: map(score, some), size=size).collect() == SCORES
        assert score(rows.reduce(lambda left, right: max(left, right, key=score))) == 9


@pytest.mark.parametrize("buffer", [array("b", [0]), memoryview(bytearray(1)), [0]], ids=type)
def test_a_buffer_may_be_filled_again_within_a_new_object(buffer):
    def reusing():
        for buffer[0] in range(10):
            yield Holder(buffer)

    assert [row.inner[0] for row in list(as_given(reusing()))] == list(range(10))


@pytest.mark.parametrize("constant", [Record(None), Pair("key", None)], ids=type)
def test_a_constant_that_cannot_change_stays_itself(constant):
    assert all(row[0] is constant for row in as_given([constant] for _ in range(10)))
    assert all(row is constant for row in as_given(constant for _ in range(10)))


def test_a_row_is_copied_however_late_its_reuse_begins():
    def rows():
        yield from ({"meta": {"tag": 0}} for _ in range(20_000))
        row = {"meta": {}}
        for row["meta"]["tag"] in (1, 2):
            yield row

    assert sum(row["meta"]["tag"] for row in list(as_given(rows()))) == 3


@pytest.mark.usefixtures("inline")
def test_a_copied_row_of_csv_forgives_a_spelling():
    Path("people.csv").write_text("Home City\nOslo\n")
    rows = rr.read_csv("people.csv").map(lambda row: row)
    cities = rows.map_batches(lambda some: [row.get("home_city") for row in some])
    assert cities.collect() == cities.keep().collect() == ["Oslo"]
    assert (
        rows.map_batches(lambda some: [row.get("home_city") and row for row in some]).sort(str).count() == 1
    )


def test_other_objects_stay_themselves_and_a_row_may_hold_itself():
    box = Box()
    row = {"box": box}
    row["self"] = row
    found, *boxes = as_given(iter([row, box, box]))
    assert found is not row
    assert found["self"] is found
    assert all(one is box for one in (found["box"], *boxes))


@pytest.mark.parametrize("row_of", [lambda box: box, lambda box: ("key", [box])])
def test_an_object_that_comes_again_late_with_other_attributes_is_refused(row_of):
    def reusing():
        yield from range(10)
        box = Box()
        for box.score in (1, 2):
            yield row_of(box)

    with pytest.raises(rr.JobError, match="changes a Box and gives it again"):
        list(as_given(reusing()))


def test_no_row_beyond_a_batch_is_read():
    source = iter(range(10))
    assert next(as_given(source, 2)) == 0
    assert next(source) == 2


def test_a_dict_with_an_array_is_copied_without_the_slow_walk(monkeypatch):
    monkeypatch.setattr(chains._Copier, "_copied", lambda *_: pytest.fail("that is slow"))
    row = {"id": 1, "vector": np.zeros(2)}
    (copied,) = as_given(iter([row]))
    row["vector"][0] = 1
    assert copied["vector"].tolist() == [0, 0]


def test_an_empty_tuple_stays_a_tuple(monkeypatch):
    monkeypatch.setattr(compiled, "core", None)
    assert list(as_given(iter([()]))) == [()]


@pytest.mark.parametrize("options", [{"frozen": True}, {"slots": True}])
def test_a_constant_of_a_dataclass_is_no_field_of_its_rows(options):
    @dataclass(**options)
    class Labelled:
        scores: list
        LABELS: ClassVar[tuple] = ("good", "bad")

    (found,) = as_given(iter([Labelled([1])]))
    assert found == Labelled([1])
    assert "LABELS" not in getattr(found, "__dict__", ())
