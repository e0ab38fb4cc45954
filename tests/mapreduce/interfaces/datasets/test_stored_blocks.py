"""Joins and aggregates take whole stored blocks, and add states early. Python alone gives the same."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from decimal import Decimal
from io import BytesIO
from random import Random
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.records import compiled
from mapreduce.records.shuffle import run_format
from mapreduce.records.shuffle.groups import Groups
from mapreduce.records.values.columns import pack_column, pack_marked
from mapreduce.records.values.keeping import kept_pairs
from mapreduce.steps.operations import Aggregate
from mapreduce.steps.plain_summaries import AggregateForm
from mapreduce.tasks.attempts import row_attempt
from tests.seeds import seeds

pytestmark = pytest.mark.skipif(compiled.core is None, reason="needs the compiled core")
ODD_TERMS = [None, True, -0.0, 2**62, -(2**63), 2**70, 1e280, 9e279, 1e-200, 1e100, 1e-60, Decimal("1.50")]
RESULTS = (("rows", "count", None), ("sum", "sum", "v"), ("mean", "mean", "w"))


def term(dice: Random) -> Any:
    return dice.choice(ODD_TERMS if dice.random() < 0.1 else [dice.random(), dice.randrange(9)])


@pytest.mark.parametrize("seed", range(20))
def test_states_that_the_table_has_added_combine_to_the_same_state(seed: int) -> None:
    dice = Random(seed)
    form = AggregateForm(Aggregate(key=("k",), results=RESULTS), 1, False)
    keys = [0, "a", ("a",), (("a",),), (b"a",), (1,), (1.0,), (True,), (None,), ("long" * 9,), "long" * 9, ()]
    pairs = [(dice.choice(keys), (1, term(dice), term(dice))) for _ in range(300)]
    expected: dict[Any, list[Any]] = {}
    for key, states in pairs:
        expected.setdefault(key, []).append(states)
    groups = Groups(adds=form.codes)
    groups.add_pairs(iter(pairs))
    assert groups.pairs == len(pairs)
    found, columns = groups.take()
    assert repr(found) == repr(list(expected))
    assert sum(map(len, columns)) < len(pairs)
    for key, values in zip(found, columns, strict=True):
        assert repr(form.combiner(key, values)) == repr(form.combiner(key, expected[key]))


@pytest.mark.parametrize("seed", range(40))
def test_rows_that_are_encoded_as_they_come_give_the_blocks_of_their_copies(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(run_format, "FIRST_BLOCK_VALUES", 50)
    monkeypatch.setattr(run_format, "BLOCK_BYTES", [300, 900, 1 << 20][seed % 3])

    def pairs() -> Iterator[Any]:
        dice = Random(seed)
        row: dict[Any, Any] = {}
        odd = [(None, 1), ("key", {}), (None, {"v": "x" * 2000}), (None, {"v": 2**70}), (None, {"v": {1}})]
        for _ in range(dice.choice([0, 1, 51, 100, 333, 333])):
            row["v"] = dice.choice([1.5, "é" * dice.randrange(40), "\ud800", (1, [date.min]), Decimal("1.0")])
            yield dice.choice(odd) if dice.random() < 0.005 else (None, row)

    def checked(rest: Iterator[Any]) -> Iterator[Any]:
        return iter(kept_pairs(rest))

    files = BytesIO(), BytesIO()
    quick, plain = (run_format.RunWriter(file, "part") for file in files)
    quick.write_mapped(pairs(), checked)
    plain.write_stream(checked(pairs()))
    assert (quick.finish(), quick.keys_written) == (plain.finish(), plain.keys_written)
    assert files[0].getvalue() == files[1].getvalue()


def join_columns(data: bytes) -> Any:
    assert compiled.core
    return compiled.core.join_columns(memoryview(data), (pack_marked("k"), pack_marked("é")), 1)


def test_a_block_of_like_rows_becomes_the_bytes_of_its_pairs() -> None:
    rows = [{"é": "x" * n, "v": [(n, date(2020, 1, 1))], "k": n**7 - 99} for n in range(300)]
    expected = [(row["k"], row["é"]) for row in rows], [(1, row) for row in rows], rows[:1]
    assert join_columns(pack_column(rows)[1]) == tuple(map(pack_marked, expected))


@pytest.mark.parametrize("odd", [{"k": None}, {"k": True}, {"k": 1.0}, {"k": "1"}, {"k": 2**63}, {"new": 1}])
def test_a_block_with_an_unlike_row_is_left_to_python(odd: dict[str, Any]) -> None:
    row = {"k": 1, "é": b""}
    assert join_columns(pack_marked([row, row | odd])) is None


def test_a_block_that_is_cut_short_is_declined() -> None:
    data = pack_marked([{"k": 1000, "é": "text", "v": (1, [2.5])}] * 2)
    assert not any(join_columns(data[:end]) for end in range(len(data)))


@pytest.mark.slow
@pytest.mark.usefixtures("inline")
@pytest.mark.parametrize("seed", seeds(5))
def test_a_stored_join_and_its_aggregate_agree_with_python(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    dice = Random(seed)
    odd = [{"k": None}, {"g": -0.0}, {"g": 0.0}, {"g": None}, {"x": 1}, {"v": float("nan")}, *[{}] * 90]
    rows = [
        {"k": dice.randrange(40), "g": dice.choice("ab"), "v": term(dice)} | dice.choice(odd)
        for _ in range(99)
    ]
    right = rr.items([{"k": n % 30, "w": n} for n in range(35)], per_task=20)
    joined = rr.items(rows, per_task=15).join(right, "k", how="outer")
    results: Any = {"n": "count", "some": ("count", "w"), "v": ("sum" if seed % 2 else "max", "v")}
    best = joined.aggregate(results, "g" if seed % 3 else ()).top(9, "n")
    monkeypatch.setattr(row_attempt, "CHUNK_PAIRS", 5)
    answer = repr((joined.collect(), best.collect()))
    monkeypatch.setattr(compiled, "core", None)
    monkeypatch.setattr(AggregateForm, "pairs_of_columns", lambda *_: None)
    assert repr((joined.collect(), best.collect())) == answer
