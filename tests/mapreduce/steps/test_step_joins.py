"""Shuffled and broadcast joins, on rows and on columns, all give the rows of a nested loop."""

from __future__ import annotations

import pickle
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pytest

from mapreduce import Csv, Job, JobError, Step, batch, task
from mapreduce.records.columns.schemas import concatenated
from mapreduce.steps.step_joins import BroadcastJoin, join_of_steps, write_side_file

Rows = list[dict[str, Any]]


def tables(seed: int) -> tuple[Rows, Rows]:
    random = Random(seed)
    left = [{"n": n, "a": random.choice([None, 1, 2, 3, 9]), "b": random.choice("xy")} for n in range(20)]
    right = [
        {"a": -n, "k": random.choice([None, 1, 2, 3, 4]), "b": random.choice("xy"), "n": n} for n in range(9)
    ]
    return left, right if seed % 2 else list({(row["k"], row["b"]): row for row in right}.values())


def nested_loop(left: Rows, right: Rows, how: str) -> Rows:
    found, matched = [], []
    for row in left:
        matches = [
            one for one in right if row["a"] is not None and (one["k"], one["b"]) == (row["a"], row["b"])
        ]
        matched += matches
        if how == "anti":
            found += [] if matches else [row]
            continue
        for one in matches or ([{}] if how in ("left", "outer") else []):
            found.append(
                {
                    "a": row["a"],
                    "b": row["b"],
                    "n": row["n"],
                    "a_right": one.get("a"),
                    "n_right": one.get("n"),
                }
            )
    for one in right if how in ("right", "outer") else ():
        if one not in matched:
            found.append({"a": one["k"], "b": one["b"], "n": None, "a_right": one["a"], "n_right": one["n"]})
    return found


def source(rows: Rows, typed: bool) -> Step:
    if typed:
        return Step(mapper=batch("arrow")(lambda _: pa.Table.from_pylist(rows)))
    return Step(mapper=lambda _: [(None, row) for row in rows])


def broadcast(right: Rows, typed: bool, folder: Path, *arguments: Any, **options: Any) -> BroadcastJoin:
    with Job(steps={"right": source(right, typed)}).run(lines=["x"], inline=True) as result:
        write_side_file(result._blocks(), str(folder / "right"))
    task._side_files = {"right": str(folder / "right")}
    join = BroadcastJoin(["right"], *arguments, is_wrapped=True, **options)
    return pickle.loads(pickle.dumps(join))  # type: ignore[no-any-return]


@pytest.fixture(autouse=True)
def own_side_files(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(task, "_side_files", {})


@pytest.mark.slow
@pytest.mark.parametrize("typed", [False, True])
@pytest.mark.parametrize("how", ["inner", "left", "right", "outer", "anti"])
def test_two_steps_are_joined_on_keys_with_different_names(how: str, typed: bool) -> None:
    left, right = tables(1)
    join = join_of_steps("l", "r", ["a", "b"], right_on=["k", "b"], how=how, partitions=2, wrapped=("l", "r"))
    job = Job(steps={"l": source(left, typed), "r": source(right, typed), "join": join})
    with job.run(lines=["x"], inline=True) as result:
        found = result.to_arrow().to_pylist()
    assert Counter(map(str, found)) == Counter(map(str, nested_loop(left, right, how)))


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("how", ["inner", "left", "anti"])
def test_a_broadcast_join_keeps_the_order_of_the_left_rows(how: str, seed: int, tmp_path: Path) -> None:
    left, right = tables(seed)
    join = broadcast(right, seed > 1, tmp_path, ["a", "b"], right_on=["k", "b"], how=how)
    expected = str(nested_loop(left, right, how))
    assert str(concatenated(list(join.tables(pa.Table.from_pylist(left)))).to_pylist()) == expected
    assert str([one for row in left for one in join.row(row)]) == expected


def test_a_broadcast_join_refuses_keys_of_different_types(tmp_path: Path) -> None:
    join = broadcast([{"k": 2}], False, tmp_path, "k")
    with pytest.raises(JobError, match="the key 'k' is str in the left table and int"):
        join.row({"k": "2"})
    with pytest.raises(JobError, match="the key 'k' is string in the left table and int64"):
        list(join.tables(pa.table({"k": ["2"]})))
    assert sum(map(len, join.tables(pa.table({"k": pa.array([2], pa.int8())})))) == 1


def test_a_broadcast_join_with_no_right_rows_keeps_or_drops_all(tmp_path: Path) -> None:
    for how, count in (("inner", 0), ("left", 1), ("anti", 1)):
        join = broadcast([], False, tmp_path, "k", right_on="id", how=how)
        assert len(join.row({"k": 1})) == sum(map(len, join.tables(pa.table({"k": [1]})))) == count


def test_an_empty_csv_key_matches_only_if_it_is_declared_as_text(tmp_path: Path) -> None:
    (tmp_path / "right").write_text("k,v\n,1\na,2\n")
    task._side_files = {"right": str(tmp_path / "right")}
    for reader, count in ((Csv(), 0), (Csv(types={"k": str}), 1)):
        join = BroadcastJoin(["right"], "k", reader=reader)
        assert len(join.row({"k": ""})) == sum(map(len, join.tables(pa.table({"k": [""]})))) == count


def test_a_misspelt_left_key_is_refused(tmp_path: Path) -> None:
    join = broadcast([{"id": 2}], False, tmp_path, "id", how="anti")
    assert join.row({"id": None}) == [{"id": None}]
    with pytest.raises(JobError, match="no column 'id'"):
        join.row({"ident": 2})
