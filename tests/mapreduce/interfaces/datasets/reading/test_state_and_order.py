"""Neither a function's state nor the order of a sort is lost."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from operator import itemgetter
from pathlib import Path
from random import Random
from typing import Any

import pytest
import ringreduce as rr

Rows = rr.Dataset[Any]
Said = Callable[[], str]
GAMES = [
    {"player": player, "points": points}
    for player, points in zip("abcadb", (3, 9, 20, 12, 15, 1), strict=True)
]


def numbered(rows: Rows, **options: Any) -> Rows:
    count = -1

    def number(row: Any) -> tuple[int, Any]:
        nonlocal count
        count += 1
        return count, row

    return rows.map(number, **options)


def files(**options: Any) -> Rows:
    for name in "ab":
        Path(name).write_text("x\ny\n")
    return rr.read(["a", "b"], **options)


def computed(rows: Rows) -> Rows:
    kept = rows.keep()
    kept.count()
    return kept


IN_SEVERAL_TASKS: dict[str, Callable[[], Rows]] = {
    "files": files,
    "items": lambda: rr.items(range(4)),
    "a shuffle": lambda: files(whole_files=True).group_by(str, partitions=8),
    "an earlier job": lambda: computed(files()),
}


@pytest.mark.parametrize("source", IN_SEVERAL_TASKS)
def test_inline_a_counter_runs_through_all_tasks(source: str, said: Said) -> None:
    rows = IN_SEVERAL_TASKS[source]()
    assert numbered(rows).collect() == list(enumerate(rows.collect()))
    assert not said()


@pytest.mark.parametrize("source", [files, lambda: rr.items([1, 2])])
@pytest.mark.usefixtures("inline")
def test_take_counts_on_although_each_of_its_jobs_has_one_task(source: Callable[[], Rows]) -> None:
    assert numbered(source()).take(9) == list(enumerate(source().collect()))


@pytest.mark.slow
def test_so_does_a_step_that_skips_bad_records() -> None:
    with rr.session(workers=2):
        assert numbered(files(), on_bad_record="skip:1").collect() == list(enumerate("xyxy"))


@pytest.mark.parametrize("source", ["a file", "one partition", "columns"])
def test_the_sample_of_a_sort_leaves_no_state_behind(source: str, said: Said) -> None:
    seen = set()

    def is_new(row: dict[str, int]) -> bool:
        was_seen = row["n"] in seen
        seen.add(row["n"])
        return not was_seen

    with rr.session(inline=True, partitions=2):
        Path("a.csv").write_text("n\n3\n1\n3\n2\n")
        rows: Rows = rr.read_csv("a.csv")
        if source == "one partition":
            rows = rows.repartition(1)
        if source != "columns":
            rows = rows.map(dict)
        assert rows.filter(is_new).sort("n").collect() == [{"n": 1}, {"n": 2}, {"n": 3}]
    assert not said()


@pytest.mark.slow
def test_chosen_tasks_and_functions_without_state_get_no_line(said: Said) -> None:
    chosen = [files(whole_files=True), files(whole_files=False), rr.items(range(4), per_task=1)]
    for rows in (*chosen, computed(chosen[0]), computed(chosen[2]), files().repartition(2)):
        numbered(rows).collect()
    files().map(lambda line: (rr.task.input_path, line)).collect()
    assert not said()


MOVING: dict[str, Callable[[Rows], Rows]] = {
    "aggregate": lambda rows: rows.aggregate({"points": ("min", "points")}, by="player").select(
        "player", "points"
    ),
    "distinct": lambda rows: rows.distinct("player").keep(),
    "join": lambda rows: rows.keep().join(rr.items([{"player": "a"}]), "player").distinct(),
    "repartition": lambda rows: rows.repartition(2),
}


@pytest.mark.parametrize("verb", MOVING)
def test_the_first_rows_of_an_undone_sort_are_refused(verb: str, said: Said) -> None:
    rows = MOVING[verb](rr.items(GAMES).sort("points"))
    for first in (rows.limit, rows.take, rows.show):
        with pytest.raises(rr.JobError, match=f"^{verb} at .* undoes the order of the sort"):
            first(2)
    assert rows.sort("points").take(1) == rows.top(1, "points", smallest=True).take(1)
    rr.items(GAMES).sort("points").join(rows, "player", broadcast=True).repartition(1).limit(2)
    assert not said()


def firsts(rows: list[Any], key: Callable[[Any], Any]) -> list[Any]:
    found: dict[Any, Any] = {}
    for row in rows:
        found.setdefault(key(row), row)
    return list(found.values())


@pytest.mark.slow
@pytest.mark.parametrize("source", ["items", "csv", "parquet"])
def test_distinct_gives_take_the_order_of_its_sort_also_among_ties(source: str, said: Said) -> None:
    random = Random(1)
    games = [{"player": f"p{random.randrange(25)}", "points": random.randrange(6)} for _ in range(80)]
    rows = rr.items(games, per_task=30)
    if source != "items":
        getattr(rows, f"write_{source}")("games")
        rows = getattr(rr, f"read_{source}")("games")
    ranked = rows.sort("points", reverse=True, partitions=3)
    expected = sorted(games, key=itemgetter("points"), reverse=True)
    best = firsts(expected, itemgetter("player"))
    assert ranked.distinct("player", partitions=2).take(20) == best[:20]
    assert ranked.distinct().limit(20).collect() == firsts(expected, repr)[:20]
    assert (
        ranked.distinct(lambda row: row["player"]).distinct("points").take(3)
        == firsts(best, itemgetter("points"))[:3]
    )
    names = ranked.map(itemgetter("player")).distinct().filter(lambda name: name > "p2").map(str.upper)
    assert names.take(4) == [row["player"].upper() for row in best if row["player"] > "p2"][:4]
    groups: dict[str, list[Any]] = {}
    for row in expected:
        groups.setdefault(row["player"], []).append(row)
    assert ranked.group_by("player", partitions=2).take(20) == list(groups.items())[:20]
    pairs = ranked.map(lambda row: (row["player"], row))
    assert pairs.group_by_key().limit(20).collect() == list(groups.items())[:20]
    assert not said()


def test_the_first_distinct_rows_may_be_of_a_subclass_of_dict() -> None:
    rows = rr.items([OrderedDict(n=n % 3) for n in range(9)])
    assert rows.sort("n", reverse=True).distinct("n").take(2) == [{"n": 2}, {"n": 1}]


def test_the_first_distinct_rows_keep_their_column_types() -> None:
    pa, pq = pytest.importorskip("pyarrow"), pytest.importorskip("pyarrow.parquet")
    table = pa.table({"n": pa.array([3, 1, 3, 2], pa.int8())})
    pq.write_table(table, "in.parquet")
    for key in ("n", None):
        first = rr.read_parquet("in.parquet").sort("n").distinct(key).limit(2)
        assert first.to_arrow().equals(table.take([1, 3]))
