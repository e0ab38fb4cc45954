"""A join that spills the right rows of a key gives the rows of one that holds them, in the same order."""

from collections.abc import Iterator
from itertools import groupby
from operator import itemgetter
from random import Random
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.steps import plain
from mapreduce.steps.operations import Join
from mapreduce.steps.spilled_blocks import SpilledBlocks
from mapreduce.steps.step_joins import join_of_steps

HOWS = ["inner", "left", "right", "outer", "semi", "anti"]
Tables = dict[str, list[dict[str, Any]]]


def tables(seed: int) -> Tables:
    """Keys are hot, rare or missing on either side."""
    random = Random(seed)
    keys = [*"abcdefg", None]
    return {
        side: [{"k": key, side: f"{key}{n}"} for key in keys for n in range(random.choice(counts))]
        for side, counts in (("l", [0, 1, 2, 9]), ("r", [0, 1, 25, 40]))
    }


def operation(how: str) -> Join:
    join = join_of_steps("l", "r", "k", how=how).operation
    assert isinstance(join, Join)
    return join


def in_python(how: str, given: Tables) -> list[Any]:
    form = plain.plain_form(operation(how), 1, is_typed=False)
    form.new_spill = SpilledBlocks
    pairs = [pair for side, rows in given.items() for pair in form.map(f"{side}/part-00000", None, rows)]
    pairs.sort(key=lambda pair: (pair[0][0] or "", pair[1][0]))
    groups = ((key, map(itemgetter(1), some)) for key, some in groupby(pairs, itemgetter(0)))
    return list(form.reducer(groups))


def on_columns(how: str, given: Tables, held_bytes: int, chunk_rows: int) -> list[Any]:
    pa = pytest.importorskip("pyarrow")
    from mapreduce.records.columns.ordering import Sorted
    from mapreduce.steps.joins import JoinColumns

    join = JoinColumns(operation(how), (), "", held_bytes, SpilledBlocks)
    sides = [join.prepare(pa.Table.from_pylist(rows), f"{side}/part-00000") for side, rows in given.items()]
    table, *arrays = join.sort(pa.concat_tables(sides, promote_options="default").combine_chunks())
    starts = range(0, len(table), chunk_rows)
    chunks = (Sorted(table, *(one[at : at + chunk_rows] for one in arrays)) for at in starts)
    return [row for some in join.reduce(chunks) for row in some.to_pylist()]


@pytest.fixture
def spills(monkeypatch: pytest.MonkeyPatch) -> list[SpilledBlocks]:
    closed: list[SpilledBlocks] = []
    close = SpilledBlocks.close
    monkeypatch.setattr(SpilledBlocks, "close", lambda self: closed.append(self) or close(self))
    return closed


@pytest.mark.parametrize("how", HOWS)
def test_spilling_changes_nothing_in_python(
    how: str, spills: list[SpilledBlocks], monkeypatch: pytest.MonkeyPatch
) -> None:
    held = [in_python(how, tables(seed)) for seed in range(8)]
    assert not spills
    monkeypatch.setattr(plain, "MAX_RIGHT_BYTES", 7 << 10)
    assert [in_python(how, tables(seed)) for seed in range(8)] == held
    assert bool(spills) == (how not in ("semi", "anti"))


@pytest.mark.slow
@pytest.mark.parametrize("chunk_rows", [7, 25])
@pytest.mark.parametrize("how", HOWS)
def test_spilling_changes_nothing_on_columns(how: str, chunk_rows: int, spills: list[SpilledBlocks]) -> None:
    held = [on_columns(how, tables(seed), 1 << 30, 1000) for seed in range(3)]
    assert not spills
    assert [on_columns(how, tables(seed), 100, chunk_rows) for seed in range(3)] == held
    assert bool(spills) == (how not in ("semi", "anti"))


@pytest.mark.slow
@pytest.mark.parametrize("form", ["pairs", "columns"])
def test_the_right_rows_of_a_key_may_exceed_the_memory(form: str) -> None:
    def likes(part: int) -> Iterator[dict[str, str]]:
        return ({"k": "hot", "text": f"{part} {n}" + "x" * 10_000} for n in range(5_000))

    left = rr.items([{"k": "hot", "title": "A"}])
    right = rr.items(range(8)).flat_map(likes)
    if form == "pairs":
        joined = left.map(lambda row: (row["k"], 1)).join(right.map(lambda row: (row["k"], row["text"])))
    else:
        pytest.importorskip("pyarrow")
        joined = left.map_tables(lambda table: table).join(right.map_tables(lambda table: table), on="k")
    with rr.session(on="local", memory_bytes=320 << 20):
        assert joined.count() == 40_000
