"""What the verbs do beyond the random chains: limits, objects, classes, and groups."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from operator import add
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
import ringreduce as rr

pytestmark = pytest.mark.usefixtures("inline")


def test_sort_is_stable_in_both_directions_across_partitions() -> None:
    random = Random(0)
    rows = [(random.choice([0, 1, 1.0, 2.5, -7, 10**30]), at) for at in range(60)]
    with rr.session(inline=True, partitions=3):
        for reverse in (False, True):
            found = rr.items(rows, per_task=20).sort(lambda key, _: key, reverse=reverse).collect()
            assert repr(found) == repr(sorted(rows, key=lambda row: row[0], reverse=reverse))


def test_dicts_are_distinct_whatever_the_order_of_their_fields() -> None:
    assert rr.items([{"a": 1, "b": [2]}, {"b": [2], "a": 1.0}]).distinct().collect() == [{"a": 1, "b": [2]}]


def test_limit_calls_a_function_for_few_rows() -> None:
    seen: list[int] = []
    numbers = rr.items(range(10**12)).map(lambda n: seen.append(n) or n)  # type: ignore[func-returns-value]
    assert numbers.limit(3).map(str).collect() == ["0", "1", "2"]
    assert seen == [0, 1, 2]


@pytest.mark.slow
def test_a_sample_does_not_depend_on_tasks_and_takes_equal_rows_singly() -> None:
    samples = [rr.items(range(400), per_task=size).sample(0.25).collect() for size in (70, 400)]
    with rr.items(range(400), per_task=90).sample(0.25).job().run(inline=True) as result:
        assert samples[0] == samples[1] == [row for _, row in result]
    assert 70 < len(samples[0]) == rr.items([1] * 400, per_task=99).sample(0.25).count() < 130
    assert rr.items(range(400), per_task=400).sample(0.25, seed=1).collect() != samples[0]


def test_nothing_cannot_be_reduced() -> None:
    with pytest.raises(ValueError, match="without rows"):
        rr.items([1]).filter(lambda _: False).reduce(add)


def test_a_table_gives_dicts() -> None:
    pa = pytest.importorskip("pyarrow")
    table = pa.table({"a": [1, None], "b": ["x", "y"]})
    assert rr.items(table).collect() == table.to_pylist()
    assert rr.items(table).to_arrow() == table


def test_any_object_crosses_steps_and_comes_back() -> None:
    models = rr.items([1, 2]).map(lambda n: (Path(str(n % 1)), SimpleNamespace(depth=n))).keep()
    assert models.take(1) == [(Path("0"), SimpleNamespace(depth=1))]
    ((path, pairs),) = models.group_by(lambda path, _: path)
    assert (path, [model.depth for _, model in pairs]) == (Path("0"), [1, 2])


@pytest.mark.filterwarnings("ignore::PendingDeprecationWarning")
def test_a_matrix_stays_one_behind_a_step() -> None:
    squares = rr.items([pytest.importorskip("numpy").matrix([[1, 2], [3, 4]])]).keep().map(lambda m: m * m)
    squares.write("out")
    assert Path("out/part-00000").read_text() == "[[7, 10], [15, 22]]\n"


def test_a_session_that_forbids_pickles_opens_none() -> None:
    with rr.session(inline=True) as session:
        kept = rr.items([1]).map(lambda n: SimpleNamespace(depth=n)).keep()
        kept.counters()
        session.pickled = False
        with pytest.raises(rr.BadValue, match="pickled=True"):
            kept.collect()


def test_a_class_gets_its_arguments_through_partial() -> None:
    built = []

    class Scale:
        def __init__(self, factor: int, shift: int = 0) -> None:
            built.append(factor)
            self.factor, self.shift = factor, shift

        def __call__(self, n: int) -> int:
            return n * self.factor + self.shift

    scale: Any = partial(Scale, 10, shift=1)
    assert rr.items([1, 2]).map(scale).collect() == [11, 21]
    assert built == [10]


def test_a_reducer_yields_any_rows() -> None:
    rows = [{"n": 1}, "text", ({"a": 1}, 2), (None, {"b": 3}), (1, 2, 3)]
    grouped = rr.items([("k", 1)]).group(lambda *_: rows)
    assert grouped.collect() == grouped.keep().map(lambda row: row).collect() == rows
    grouped.write("out")
    assert Path("out/part-00000").read_text().splitlines()[:2] == ['{"n": 1}', "text"]


def test_a_second_pass_over_values_is_refused() -> None:
    with pytest.raises(rr.JobDefinitionError, match=r"values = list\(values\)"):
        rr.items([("a", 1)]).group(lambda key, values: [(key, sum(values) / len(list(values)))]).collect()


def two_loops(key: str, values: Iterator[int]) -> list[tuple[str, int]]:
    return [(key, sum(n for n in values) + sum(1 for _ in values))]


def in_chunks(key: str, values: Iterator[int]) -> Iterator[tuple[str, int]]:
    while some := list(islice(values, 2)):
        yield key, sum(some)


def as_libraries_do(key: str, values: Any) -> list[tuple[str, int]]:
    values = list(values) if iter(values) is values else values
    return [(key, sum(values) * len(list(values)))]


def first_and_rest(key: str, values: Iterator[int]) -> list[tuple[str, int]]:
    return [(key, next(values) + sum(values))]


@pytest.mark.parametrize(
    ("reducer", "warns"),
    [(two_loops, True), (in_chunks, False), (first_and_rest, False), (as_libraries_do, False)],
)
def test_only_a_second_pass_is_warned_of(
    reducer: Any, warns: bool, capsys: pytest.CaptureFixture[str]
) -> None:
    assert rr.items([("a", 1)]).group(reducer).collect() == [("a", 1)]
    assert ("twice" in capsys.readouterr().err) == warns


@pytest.mark.slow
def test_a_function_behind_a_small_shuffle_gets_many_tasks_in_the_same_order() -> None:
    grouped = rr.items([(n, 1) for n in range(32)], per_task=32).group(
        lambda key, values: [(key, sum(values))]
    )
    for rows in (
        grouped,
        grouped.keep(),
        grouped.aggregate({"n": "count"}, "key").map(dict.values).map(tuple),
    ):
        found = rows.map(lambda key, _: (key, rr.task.task_id)).collect()
        assert [key for key, _ in found] == list(range(32))
        assert len({task for _, task in found}) == 16
    assert grouped.map_batches(lambda some: [len(some)]).collect() == [32]


@pytest.mark.parametrize(
    "mistake",
    [
        lambda rows: rows.sample(2),
        lambda rows: rows.limit(-1),
        lambda rows: rows.repartition(0),
        lambda rows: rows.reduce(abs),
        lambda rows: rows.group_by([]),
        lambda rows: rows.join(rows, right_on="a"),
        lambda rows: rows.map_batches(list, on_bad_record="skip:1"),
        lambda rows: rows.reduce_by_key(add).collect(),
        lambda rows: rows.join(rows).collect(),
    ],
)
def test_a_mistake_is_refused(mistake: Callable[[Any], object]) -> None:
    with pytest.raises(rr.JobDefinitionError):
        mistake(rr.items([1]))


def test_an_unnamed_index_is_a_column_of_items_unless_it_numbers_the_rows() -> None:
    pd = pytest.importorskip("pandas")
    assert rr.items(pd.DataFrame({"v": [1]}, index=["a"])).collect() == [{"index": "a", "v": 1}]
    assert rr.items(pd.DataFrame({"v": [1]}, index=[7])).collect() == [{"v": 1}]


@pytest.mark.parametrize("result", ["a:4", b"ab"])
def test_a_reducer_that_returns_a_string_is_refused(result: object) -> None:
    with pytest.raises(rr.JobDefinitionError, match="return a list"):
        rr.items([("a", 1)]).group(lambda _key, _values: result).collect()
