"""The planner broadcasts a small table only where nobody can tell."""

from __future__ import annotations

import gzip
from collections.abc import Callable
from fractions import Fraction
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

from mapreduce import plan
from mapreduce.interfaces.datasets import small_tables
from mapreduce.interfaces.datasets.rules import small_sides
from tests.mapreduce.interfaces.datasets.test_rules import explained, ran, table
from tests.seeds import seeds

TOTAL: Any = {"total": ("sum", "v")}
LEFT = [{"k": n % 5, "v": n / 10, "note": "x" * 200} for n in range(20)]
RIGHT = [{"k": n, "name": f"n{n}"} for n in range(4)]


@pytest.fixture(autouse=True)
def _large(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(plan, "BYTES_PER_PARTITION", 3000)
    monkeypatch.setattr(small_sides, "MIN_RATIO", 2)


def joined(left: list[Any] = LEFT, right: list[Any] = RIGHT, **options: Any) -> rr.Dataset[Any]:
    return table("left", left).map(dict).join(table("right", right), "k", **options)


def way_of(rows: rr.Dataset[Any] | Callable[[], int]) -> str:
    """Check that the rows, or the error, are those without rules; return how the join has run."""

    def action() -> object:
        try:
            return rows() if callable(rows) else sorted(map(repr, rows.collect()))
        except rr.JobError as error:
            return type(error)

    told: list[str] = []
    answer, rules = ran(action, on_message=told.append)
    assert answer == ran(action, optimize=False)[0]
    if small_sides.NAME not in rules:
        return "shuffled"
    return "again" if any("runs again with a shuffled join" in line for line in told) else "broadcast"


@pytest.mark.slow
@pytest.mark.parametrize("how", ["inner", "left", "semi", "anti", "right", "outer"])
def test_a_join_is_broadcast_unless_it_keeps_the_unmatched_rows_of_the_small_table(how: str) -> None:
    rows = joined([*LEFT, {"k": None, "v": 7}], [*RIGHT, {"k": None}, {"k": 1}, {"k": 9}], how=how)
    expected = "shuffled" if how in ("right", "outer") else "broadcast"
    assert way_of(rows.count) == way_of(rows.aggregate(TOTAL, "k")) == expected


@pytest.mark.slow
@pytest.mark.parametrize("how", ["inner", "right", "left", "semi"])
def test_the_small_table_may_be_the_left_one_and_items(how: Any) -> None:
    rows = rr.items(RIGHT).join(table("left", LEFT), "k", how=how).aggregate({"n": "count"}, "name")
    assert way_of(rows) == ("broadcast" if how in ("inner", "right") else "shuffled")


def test_a_small_aggregate_stays_in_key_order() -> None:
    rows, rules = ran(joined().aggregate(TOTAL, "name").collect)
    assert ([row["name"] for row in rows], rules) == (["n0", "n1", "n2", "n3"], {small_sides.NAME})


def test_nothing_is_broadcast_where_order_or_calls_could_show() -> None:
    def counted(row: Any) -> Any:
        rr.task.counters["rows"] += 1
        return row

    left, right = table("left", LEFT), table("right", RIGHT)
    for rows in (
        joined(),
        joined(partitions=2).aggregate(TOTAL),
        joined().map(dict).aggregate(TOTAL),
        joined().aggregate(TOTAL, "name").sample(0.5),
        joined().aggregate(TOTAL).map(counted),
        left.map(counted).join(right, "k").aggregate(TOTAL),
        left.join(right.map(counted), "k").aggregate(TOTAL),
    ):
        assert small_sides.NAME not in explained(rows)


@pytest.mark.slow
@pytest.mark.parametrize("odd", [{"v": 1}, {"k": 1, "name": "left"}, {"k": "1"}])
def test_a_left_row_that_only_a_shuffle_can_judge_has_the_job_run_again(odd: dict[str, Any]) -> None:
    assert way_of(joined([*LEFT, odd], how="left").aggregate(TOTAL, "name")) == "again"


@pytest.mark.slow
@pytest.mark.parametrize("key", [1.0, True])
def test_a_key_that_equals_an_integer_finds_its_row(key: object) -> None:
    def totals(k: object) -> list[Any]:
        return joined([*LEFT, {"k": k, "v": 100}], how="left").aggregate(TOTAL, "name").collect()

    assert totals(key) == totals(1)


@pytest.mark.slow
def test_a_loop_over_the_rows_also_gets_the_second_run() -> None:
    rows = joined([*LEFT, {"v": 1}]).aggregate({"n": "count"})
    with rr.session(workers=1):
        assert list(rows) == [{"n": 16}]


@pytest.mark.slow
def test_a_task_without_memory_has_the_job_run_again(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_: object) -> None:
        raise MemoryError

    monkeypatch.setattr(small_tables, "RowLookup", refuse)
    assert way_of(joined().count) == "again"


@pytest.mark.slow
def test_a_small_file_is_judged_by_the_used_columns_of_its_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(small_tables, "MAX_BYTES", 5000)
    Path("wide.gz").write_bytes(gzip.compress(b"x" * 9000))
    left, lines = table("left", LEFT), rr.read("wide.gz")
    wide = left.join(lines.map(lambda line: {"k": 1, "text": [{"deep": line}]}), "k")
    assert way_of(wide.aggregate({"n": ("count", "text")})) == "shuffled"
    assert way_of(wide.count) == "broadcast"
    assert way_of(left.join(lines.flat_map(lambda _: [{"k": n} for n in range(99)]), "k").count) == "shuffled"


@pytest.mark.parametrize("right", [[], [{"k": 1}] * 17, [{"k": 1.0}], [{"k": 1}, {"k": True}], [{"id": 1}]])
def test_a_table_with_unusual_keys_is_shuffled(right: list[Any]) -> None:
    assert way_of(joined(right=right).count) == "shuffled"


def test_a_table_with_pickled_objects_is_shuffled() -> None:
    rows = table("left", LEFT).join(rr.items([{"k": 1, "share": Fraction(1, 3)}]), "k")
    assert way_of(rows.aggregate({"most": ("max", "share")})) == "shuffled"


@pytest.mark.usefixtures("inline")
def test_explain_names_the_first_job_and_what_depends_on_it() -> None:
    text = joined().aggregate(TOTAL).explain()
    assert text.startswith("job for the small table of a join")
    assert "unless its rows are small too, the join is shuffled" in text


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(11))
def test_tables_with_random_columns_give_the_rows_of_a_shuffle(seed: int) -> None:
    dice = Random(seed)
    names = ["a", "a_right", "A", "b", "c", "d", "k_right"]

    def rows(key: str, count: int, others: list[str]) -> list[dict[str, Any]]:
        fields = ([key, *(name for name in others if dice.random() < 0.7)] for _ in range(count))
        return [{name: dice.choice([None, 0, 1, 2, 3]) for name in some} for some in fields]

    key = dice.choice(["k", "id"])
    left, right = dice.sample(names, 2), dice.sample([*names, "k"], 2)
    large = [row | {"note": "x" * 200} for row in rows("k", 20, left)]
    both = joined(large, rows(key, 6, right), right_on=key, how=dice.choice(["inner", "left"]))
    way_of(both.aggregate({"n": ("sum", dice.choice(left))}, dice.choice([*right, *right, "k_right"])))
