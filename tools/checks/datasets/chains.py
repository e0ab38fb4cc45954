"""Random chains of all verbs, compared with plain Python under random plans.

    python -m tools.checks.datasets.chains [--first SEED] [--count N] [--on all|inline|embedded|peers]
    [--seconds S] python -m tools.checks.datasets.chains --workers 1 2 8 [--first SEED] [--count N]

A seed gives a program: sources, verbs and an action. It also gives a plan, which must not matter: the
readers, the size of tasks, `keep` and step boundaries, broadcast joins, rows or columns, and the engine.
Each engine has one session for all its chains. With `--workers`, each chain runs on each of these numbers of
local workers, which decide its slices. Some files go through a function with state (`stateful`), and
some gain a column and change a type (`evolving`). The column "t" holds times, in UTC or without a zone.
`--without RULE…` switches rules of the planner off; `tools.checks.datasets.rules` does that for each in turn.

Rows are compared with their types. Two differences are documented, and ignored: the order after a shuffle,
and whether a field that a dict lacks is absent or None after a join or in columns.
"""

from __future__ import annotations

import argparse
import csv
import json
import operator
import os
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import UTC, date, datetime, timedelta, timezone
from functools import reduce
from pathlib import Path
from random import Random
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import ringreduce as rr

from mapreduce.interfaces.datasets.planning import RULES
from mapreduce.interfaces.datasets.verb_functions import Sampled
from tools.benchmarks.processes import tree_cpu_s
from tools.checks.datasets import evolving, stateful

TYPES = {"id": int, "k": int, "s": str, "x": int}
SCHEMA = pa.schema([(name, pa.int64() if kind is int else pa.string()) for name, kind in TYPES.items()])
# How often each is drawn. A chain on two peers costs as much as many inline.
ENGINES = {"inline": 2, "embedded": 2, "peers": 1}
KEYS: list[Any] = [
    None,
    0,
    1,
    1.0,
    True,
    2,
    2.5,
    "a",
    "",
    b"a",
    (1, "a"),
    (1.0, "a"),
    (None, None),
    -(10**20),
]
NOON = datetime(2026, 5, 1, 12)
INSTANT = NOON.replace(tzinfo=UTC)
KEYS += [NOON, INSTANT, INSTANT.astimezone(timezone(timedelta(hours=2))), (NOON, 1), date(2026, 5, 1)]


@dataclass(frozen=True)
class Both:
    """A dataset, and the rows that plain Python computes.

    Attributes:
        kind: "dicts", "pairs" or "numbers".
        is_ordered: the dataset promises this order.
        is_typed: each field has one type, so that the rows can be columns.
    """

    dataset: rr.Dataset[Any]
    rows: list[Any]
    kind: str
    is_ordered: bool = True
    is_typed: bool = False


def _with_key_renamed(row: dict[str, Any]) -> dict[str, Any]:
    return {"r" if name == "k" else name: value for name, value in row.items()}


def shown(row: Any) -> str:
    """Return a text that is equal for equal rows of equal types."""
    if isinstance(row, dict):
        return repr(sorted((name, shown(value)) for name, value in row.items() if value is not None))
    if isinstance(row, tuple | list):
        return f"{type(row).__name__}{list(map(shown, row))}"
    if isinstance(row, datetime):  # Arrow has its own object for UTC
        return f"datetime({row.isoformat()})"
    return repr(row)


class Chain:
    """Builds the program of a seed; `steps` says what it has done, and `answer` has its rows as they came."""

    EVOLVING_SHARE = 0.25
    EVOLVING: tuple[str, ...] = ("csv", "many csv", "json", "parquet")
    ROWS: tuple[int, ...] = (0, 1, 3, 8, 14)
    PER_TASK: tuple[int | None, ...] = (None, 1, 4, 99)
    SPLIT_BYTES: tuple[int | None, ...] = (None, None, 120, 1 << 20)

    def __init__(self, seed: int, folder: Path) -> None:
        self._random, self._plan = Random(f"program {seed}"), Random(f"plan {seed}")
        self._naming = Random(f"names {seed}")
        self._folder = folder
        self._noon = self._random.choice([NOON, INSTANT])
        self._files = 0
        self.steps: list[str] = []
        self.answer = ""

    def check(self) -> None:
        """Run the program, and raise `AssertionError` if the two answers differ."""
        found, expected = self._action(self._program())
        assert found == expected, f"found {found}\nexpected {expected}"

    def _program(self) -> Both:
        both = self._source(self._random.choice(["dicts", "dicts", "pairs", "numbers"]))
        for _ in range(self._random.randint(1, 5)):
            both = self._planned(self._verb(both))
        return both

    def _note(self, text: str) -> None:
        self.steps.append(text)

    def _path(self) -> Path:
        self._files += 1
        return self._folder / f"data-{self._files}"

    # -- sources and plans -------------------------------------------------------------------------------

    def _source(self, kind: str) -> Both:
        random, plan = self._random, self._plan
        count = random.choice(self.ROWS)
        if kind != "dicts":
            numbers = [
                random.choice([random.randint(-3, 3), random.randint(-6, 6) / 2]) for _ in range(count)
            ]
            rows: list[Any] = numbers if kind == "numbers" else [(random.choice(KEYS), n) for n in numbers]
            self._note(f"items {rows}")
            return Both(rr.items(rows, per_task=plan.choice(self.PER_TASK)), rows, kind)
        if random.random() < self.EVOLVING_SHARE:
            dataset, rows, text = evolving.source(random, plan, self._path(), self.EVOLVING)
            self._note(text)
            return Both(dataset, rows, kind)
        is_typed = random.random() < 0.6
        rows = [
            {"id": at, "k": random.choice([None, 1, 2, 3]), "s": random.choice([None, "a", "b,c", "é"])}
            | {"x": random.choice([None, 1, 5, -2] if is_typed else [None, 1, 0.5, 2.0])}
            for at in range(count)
        ]
        if not is_typed:
            rows = [
                {name: one for name, one in row.items() if name in ("id", "k") or random.random() < 0.7}
                for row in rows
            ]
        reader = plan.choice(["items", "jsonl", *(["parquet", "parquet", "csv"] if is_typed else [])])
        self._note(f"{reader} {rows}")
        if is_typed and random.random() < 0.5:
            return self._with_state(rows)
        if rows and random.random() < 0.4:
            rows = [row | {"t": random.choice([None, *map(self._time, range(3))])} for row in rows]
            if self._noon.tzinfo and reader != "parquet":  # `types=` gives times without a zone
                reader = "items"
            self._note(f"{reader} with times {[row['t'] for row in rows]}")
        return Both(self._stored(rows, reader), rows, kind, is_typed=is_typed)

    def _time(self, number: int) -> datetime:
        return self._noon + number * timedelta(hours=7, microseconds=1)

    def _with_state(self, rows: list[Any]) -> Both:
        """Return rows that a parser makes of logs, in which a line holds for the rows below it."""
        plan = self._plan
        folder = self._path()
        stateful.write_logs(folder, rows, files=plan.choice([1, 1, 2, 9]), is_compressed=plan.random() < 0.2)
        options: Any = plan.choice([{}, {}, {}, {"whole_files": True, "split_bytes": 40}])
        before, parser = plan.choice(list(stateful.BEFORE)), plan.choice(stateful.PARSERS)
        self._note(f"as logs {options}, {before}, {parser.__name__}")
        lines = stateful.BEFORE[before](rr.read(folder, **options))
        return Both(lines.flat_map(parser()), rows, "dicts", is_typed=True)

    def _stored(self, rows: list[Any], reader: str) -> rr.Dataset[Any]:
        if reader == "items":
            return rr.items(rows, per_task=self._plan.choice(self.PER_TASK))
        folder, cut = self._path(), self._plan.choice([0, self._plan.randint(0, len(rows))])
        folder.mkdir()
        times: dict[str, type] = {"t": datetime} if rows and "t" in rows[0] else {}
        schema = SCHEMA.append(pa.field("t", pa.timestamp("us", self._noon.tzname()))) if times else SCHEMA
        for name, some in (("a", rows[:cut]), ("b", rows[cut:])):
            if reader == "parquet":
                pq.write_table(pa.Table.from_pylist(some, schema), folder / name, row_group_size=3)
            elif reader == "jsonl":
                (folder / name).write_text("".join(f"{json.dumps(row, default=str)}\n" for row in some))
            else:
                with (folder / name).open("w", newline="") as file:
                    lines = [["NULL" if one is None else one for one in row.values()] for row in some]
                    csv.writer(file).writerows([[*TYPES, *times], *lines])
        readers: dict[str, Any] = {
            "parquet": rr.Parquet(),
            "jsonl": rr.JsonLines(types=times or None),
            "csv": rr.Csv(types=TYPES | times, nulls=["NULL"]),
        }
        source = folder if cut or self._plan.random() < 0.3 else folder / "b"  # one file may be a side file
        split_bytes = self._plan.choice(self.SPLIT_BYTES)
        if reader == "parquet" and self._plan.random() < 0.7:  # behind it, verbs keep tables
            return rr.read_parquet(source, split_bytes=split_bytes)
        return rr.read(source, readers[reader], split_bytes=split_bytes)

    def _planned(self, both: Both) -> Both:
        choice = self._plan.choice(["", "", "", "keep", "boundary", "rows", "columns", "shared"])
        dataset = both.dataset
        if choice == "keep":
            dataset = dataset.keep()
            if self._plan.random() < 0.5:
                dataset.counters()
        elif choice == "boundary":
            dataset = dataset.map(lambda row: row, max_attempts=1)
        elif choice == "rows":
            dataset = dataset.filter(lambda _: True)
        elif choice == "columns" and both.is_typed:
            dataset = dataset.map_tables(lambda table: table)
        elif choice == "shared":
            dataset = dataset.union(dataset.filter(lambda _: False))
        self._note(f"[{choice}]")
        return replace(both, dataset=dataset)

    # -- verbs -------------------------------------------------------------------------------------------

    def _verb(self, both: Both) -> Both:
        of_any = [self._filter, self._twice, self._batches, self._distinct, self._sort, self._limit]
        of_any += [self._sample, self._repartition, self._union, self._group_by, self._convert]
        of_kind = {
            "dicts": [
                self._join,
                self._join,
                self._aggregate,
                self._top,
                self._group_tables,
                *[self._by_time] * 2,
            ],
            "pairs": [self._reduce_by_key, self._join_pairs, self._group],
            "numbers": [self._convert],
        }
        verb = self._random.choice(self._random.choice([of_any, of_kind[both.kind]]))
        self._note(verb.__name__.lstrip("_"))
        return verb(both)

    def _ordered(self, both: Both) -> Both:
        if both.is_ordered:
            return both
        return replace(
            both, dataset=both.dataset.sort(shown), rows=sorted(both.rows, key=shown), is_ordered=True
        )

    def _map(self, both: Both, function: Callable[[Any], Any], kind: str, *, is_typed: bool = False) -> Both:
        return Both(
            both.dataset.map(function), list(map(function, both.rows)), kind, both.is_ordered, is_typed
        )

    def _convert(self, both: Both) -> Both:
        if both.kind == "dicts":
            return self._map(both, lambda row: (row.get("k"), row.get("x") or 0), "pairs")
        if both.kind == "pairs":
            return self._map(both, operator.itemgetter(1), "numbers")
        return self._map(
            both, lambda n: {"id": int(n), "k": int(n) % 3, "x": int(2 * n)}, "dicts", is_typed=True
        )

    def _filter(self, both: Both) -> Both:
        rest = self._random.randint(0, 2)

        def wanted(row: Any) -> bool:
            return len(shown(row)) % 3 != rest

        return replace(both, dataset=both.dataset.filter(wanted), rows=list(filter(wanted, both.rows)))

    def _twice(self, both: Both) -> Both:
        rows = [row for row in both.rows for _ in range(2)]
        return replace(both, dataset=both.dataset.flat_map(lambda row: [row, row]), rows=rows)

    def _batches(self, both: Both) -> Both:
        return replace(both, dataset=both.dataset.map_batches(list, size=self._random.choice([None, 2])))

    def _key(self, both: Both) -> Callable[[Any], Any]:
        keys = {"dicts": lambda row: (row.get("k") or 0, row.get("x") or 0), "pairs": operator.itemgetter(1)}
        return keys.get(both.kind, abs)  # type: ignore[return-value]

    def _distinct(self, both: Both) -> Both:
        both = self._ordered(both)
        key = self._key(both) if both.kind == "dicts" or self._random.random() < 0.5 else None
        first: dict[Any, Any] = {}
        for row in both.rows:
            first.setdefault(key(row) if key else row, row)
        return replace(both, dataset=both.dataset.distinct(key), rows=list(first.values()), is_ordered=False)

    def _sort(self, both: Both) -> Both:
        both, reverse = self._ordered(both), self._random.random() < 0.5
        key = None if both.kind == "numbers" else self._key(both)
        rows = sorted(both.rows, key=key, reverse=reverse)
        return replace(both, dataset=both.dataset.sort(key, reverse=reverse), rows=rows)

    def _limit(self, both: Both) -> Both:
        both, count = self._ordered(both), self._random.choice([0, 2, 7])
        return replace(both, dataset=both.dataset.limit(count), rows=both.rows[:count])

    def _sample(self, both: Both) -> Both:
        both, seed = self._ordered(both), self._random.randint(0, 9)
        rows = [row for _, row in Sampled(0.6, seed).reducer(None, both.rows)]
        return replace(both, dataset=both.dataset.sample(0.6, seed=seed), rows=rows)

    def _repartition(self, both: Both) -> Both:
        return replace(both, dataset=both.dataset.repartition(self._random.randint(1, 3)), is_ordered=False)

    def _union(self, both: Both) -> Both:
        other = both if self._random.random() < 0.3 else self._source(both.kind)
        dataset, is_typed = both.dataset.union(other.dataset), both.is_typed and other.is_typed
        return Both(dataset, both.rows + other.rows, both.kind, both.is_ordered, is_typed)

    def _group_by(self, both: Both) -> Both:
        both, key = self._ordered(both), self._key(both)
        groups: dict[Any, list[Any]] = {}
        for row in both.rows:
            groups.setdefault(key(row), []).append(row)
        grouped = Both(
            both.dataset.group_by(key, partitions=self._partitions()), list(groups.items()), "", False
        )
        return self._map(grouped, lambda pair: (shown(pair), len(pair[1])), "pairs")

    def _partitions(self) -> int | None:
        return self._plan.choice([None, None, 3])

    def _reduce_by_key(self, both: Both) -> Both:
        both = self._map(self._ordered(both), lambda pair: (pair[0], [pair[1]]), "")
        lists: dict[Any, Any] = {}
        for key, value in both.rows:
            lists[key] = lists.get(key, []) + value
        dataset = both.dataset.reduce_by_key(operator.add, partitions=self._partitions())
        reduced = Both(dataset, list(lists.items()), "", False)
        return self._map(reduced, lambda pair: (pair[0], sum(pair[1][::2])), "pairs")

    def _group(self, both: Both) -> Both:
        both, gives_dicts = (
            self._map(both, lambda pair: (repr(pair[0]), pair[1]), "pairs"),
            self._random.random() < 0.5,
        )

        def reducer(key: str, values: Any) -> Iterator[Any]:
            total = int(2 * sum(values))
            yield {"id": len(key), "k": total % 3, "s": key, "x": total} if gives_dicts else (key, total)

        keys = dict.fromkeys(key for key, _ in both.rows)
        rows = [row for key in keys for row in reducer(key, [n for one, n in both.rows if one == key])]
        dataset = both.dataset.group(reducer, partitions=self._partitions())
        return Both(dataset, rows, "dicts" if gives_dicts else "pairs", False, gives_dicts)

    def _how(self) -> tuple[Any, dict[str, Any]]:
        how = self._random.choice(["inner", "left", "right", "outer", "anti"])
        broadcast = how not in ("right", "outer") and self._plan.random() < 0.5
        self._note(f"{how} {broadcast=}")
        return how, {"broadcast": broadcast}

    def _join_pairs(self, both: Both) -> Both:
        other, (how, options) = self._planned(self._source("pairs")), self._how()
        found = _matches(both.rows, other.rows, operator.itemgetter(0), how)
        dataset = both.dataset.join(other.dataset, how=how, **options)
        if how == "anti":
            return Both(dataset, [left for left, _ in found], "pairs", False)
        rows = [((left or right)[0], (left and left[1], right and right[1])) for left, right in found]
        return self._map(Both(dataset, rows, "", False), lambda pair: (shown(pair), pair[1][0] or 0), "pairs")

    def _join(self, both: Both) -> Both:
        # A right column's name depends on whether the left table has it, which an empty column does not show.
        both = (
            self._map(both, _with_values, "dicts", is_typed=both.is_typed)
            if self._random.random() < 0.5
            else both
        )
        is_sure = all(_is_sure(both.rows, name) for name in TYPES)
        other, (how, options) = self._planned(self._source("dicts")), self._how()
        if not is_sure:
            both = self._map(both, _with_values, "dicts", is_typed=both.is_typed)
        return self._joined(both, other, how, options)

    def _joined(self, both: Both, other: Both, how: Any, options: dict[str, Any]) -> Both:
        if self._naming.random() < 0.2:
            self._note("right_on")
            other = replace(other, dataset=other.dataset.map(_with_key_renamed))
            options = {**options, "right_on": "r"}
        taken = {name for row in both.rows for name in row}
        rows = []
        for left, right in _matches(both.rows, other.rows, lambda row: row.get("k"), how):
            row = {"k": (left or right).get("k"), **(left or {})}
            rows.append(row | {_free(name, taken): one for name, one in (right or {}).items() if name != "k"})
        dataset = both.dataset.join(other.dataset, "k", how=how, **options)
        return Both(dataset, rows, "dicts", False, both.is_typed and other.is_typed)

    def _aggregate(self, both: Both) -> Both:
        both = self._with_columns(both)
        rows = []
        for key in dict.fromkeys(row.get("k") for row in both.rows):
            group = [row for row in both.rows if row.get("k") == key]
            values = [row["x"] for row in group if row.get("x") is not None]
            rows.append({"k": key, "id": len(group), "x": sum(values) if values else None})
        dataset = both.dataset.aggregate({"id": "count", "x": ("sum", "x")}, by="k")
        return Both(dataset, rows, "dicts", False, both.is_typed)

    def _top(self, both: Both) -> Both:
        both = self._with_columns(self._ordered(both))
        rows = sorted((row for row in both.rows if row.get("id") is not None), key=lambda row: -row["id"])
        return replace(both, dataset=both.dataset.top(3, "id"), rows=rows[:3], is_ordered=True)

    def _by_time(self, both: Both) -> Both:
        """Sort, group or summarise by the column "t", which rows get if none has it."""
        both, times = self._ordered(both), list(map(self._time, range(3)))
        if not both.rows or not all(row.get("t") for row in both.rows):
            both = self._map(
                both,
                lambda row: {**row, "t": row.get("t") or times[(row.get("id") or 0) % 3]},
                "dicts",
                is_typed=both.is_typed,
            )
        groups: dict[datetime, list[Any]] = {}
        for row in both.rows:
            groups.setdefault(row["t"], []).append(row)
        verb = self._random.choice(["sort", "distinct", "aggregate"])
        self._note(verb)
        if verb == "sort":
            rows = sorted(both.rows, key=operator.itemgetter("t"), reverse=True)
            return replace(both, dataset=both.dataset.sort("t", reverse=True), rows=rows)
        if verb == "distinct":
            rows = [group[0] for group in groups.values()]
            return replace(both, dataset=both.dataset.distinct("t"), rows=rows, is_ordered=False)
        rows = [{"t": time, "id": len(group), "last": time} for time, group in groups.items()]
        dataset = both.dataset.aggregate({"id": "count", "last": ("max", "t")}, by="t")
        return Both(dataset, rows, "dicts", False, both.is_typed)

    def _group_tables(self, both: Both) -> Both:
        both = self._map(both, lambda row: {"k": row.get("k"), "id": row.get("id") or 0}, "dicts")

        def largest(table: Any) -> Any:
            return pa.table(table).group_by("k").aggregate([("id", "max")]).rename_columns(["k", "id"])

        keys = dict.fromkeys(row["k"] for row in both.rows)
        rows = [{"k": key, "id": max(row["id"] for row in both.rows if row["k"] == key)} for key in keys]
        return Both(
            both.dataset.group_tables(largest, "k", partitions=self._partitions()), rows, "dicts", False, True
        )

    def _with_columns(self, both: Both) -> Both:
        """A column that no row has is an error, by design."""
        if both.rows and all(
            any(row.get(name) is not None for row in both.rows) for name in ("id", "k", "x")
        ):
            return both
        return self._map(
            both, lambda row: {"id": None, "k": None, "x": None, **row}, "dicts", is_typed=both.is_typed
        )

    # -- actions -----------------------------------------------------------------------------------------

    def _action_name(self) -> str:
        return self._random.choice(
            ["collect", "collect", "iter", "take", "count", "reduce", "jsonl", "csv", "arrow"]
        )

    def _action(self, both: Both) -> tuple[Any, Any]:
        action = self._action_name()
        self._note(action)
        arranged: Callable[[Any], list[str]] = list if both.is_ordered else sorted
        dataset, rows = both.dataset, both.rows
        found: Any
        if action == "count":
            return dataset.count(), len(rows)
        if action == "reduce" and rows:
            both = self._map(self._ordered(both), shown, "")
            return both.dataset.reduce(operator.add), reduce(operator.add, both.rows)
        if action == "take" and both.is_ordered:
            found, rows = dataset.take(3), rows[:3]
        elif action == "arrow" and both.is_typed:
            found = dataset.to_arrow().to_pylist()
        elif action in ("jsonl", "csv") and both.kind == "dicts":
            dataset.write(out := self._path(), out_format="csv-header" if action == "csv" else action)
            parts = [part.read_text().splitlines() for part in sorted(out.glob("part-*"))]
            rows = [{name: _as_written(one) for name, one in row.items()} for row in rows]
            if action == "jsonl":
                found = [json.loads(line) for lines in parts for line in lines]
            else:
                assert len({lines[0] for lines in parts if lines}) <= 1, "the parts have different headers"
                found = [
                    {name: one or None for name, one in row.items()}
                    for lines in parts
                    for row in csv.DictReader(lines)
                ]
                rows = [
                    {name: None if one is None else str(one) for name, one in row.items()} for row in rows
                ]
                found = [{name: one and one.removeprefix("'") for name, one in row.items()} for row in found]
                rows = [{name: one and one.removeprefix("'") for name, one in row.items()} for row in rows]
        else:
            found = list(dataset) if action == "iter" else dataset.collect()
        self.answer = repr(found)
        return arranged(map(shown, found)), arranged(map(shown, rows))


def _as_written(value: Any) -> Any:
    return value.isoformat() if isinstance(value, datetime) else value


def _with_values(row: dict[str, Any]) -> dict[str, Any]:
    """Leave out the fields that are None, but for the key, which a broadcast join needs."""
    return {"k": None} | {name: value for name, value in row.items() if value is not None}


def _is_sure(rows: list[dict[str, Any]], name: str) -> bool:
    """Whether a column is there under every plan, as are all that earlier joins have added."""
    return any(row.get(name) is not None for row in rows) and all(
        set(row) <= set(TYPES) and "k" in row for row in rows
    )


def _free(name: str, taken: set[str]) -> str:
    return _free(f"{name}_right", taken) if name in taken else name


def _matches(left: list[Any], right: list[Any], key: Callable[[Any], Any], how: str) -> list[tuple[Any, Any]]:
    def partners(row: Any, others: list[Any]) -> list[Any]:
        return [other for other in others if key(row) is not None and key(row) == key(other)]

    if how == "anti":
        return [(row, None) for row in left if not partners(row, right)]
    alone = [None] if how in ("left", "outer") else []
    found = [(row, other) for row in left for other in partners(row, right) or alone]
    return found + [(None, row) for row in right if how in ("right", "outer") and not partners(row, left)]


def problem_of(seed: int) -> str | None:
    """Run the chain of a seed in the current session; return what is wrong with it."""
    with tempfile.TemporaryDirectory() as folder:
        chain = Chain(seed, Path(folder))
        try:
            chain.check()
        except (AssertionError, rr.JobError) as error:
            return "\n  ".join([f"seed {seed}:", *chain.steps, f"{type(error).__name__}: {error}"])
    return None


def main() -> int:
    """Run many chains, and print those that are wrong."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--count", type=int, default=2000)
    parser.add_argument("--on", choices=["all", *ENGINES], default="all")
    parser.add_argument("--seconds", type=float, default=float("inf"), help="begin no chain after so long")
    parser.add_argument("--workers", type=int, nargs="+", help="run every chain on so many local workers")
    parser.add_argument("--without", nargs="+", default=(), choices=[rule.name for rule in RULES])
    given = parser.parse_args()
    engines = ENGINES if given.on == "all" else {given.on: 1}
    ends_s, wrong = time.monotonic() + given.seconds, 0
    seeds: dict[str, list[int]] = {engine: [] for engine in engines}
    for seed in range(given.first, given.first + given.count):
        seeds[Random(f"engine {seed}").choices(list(engines), list(engines.values()))[0]].append(seed)
    workers = {f"{count} workers": count for count in given.workers or ()}
    if workers:
        seeds = {engine: list(range(given.first, given.first + given.count)) for engine in workers}
    for engine, some in seeds.items():
        done, began_s = 0, tree_cpu_s(os.getpid())
        with ExitStack() as stack:
            on = stack.enter_context(rr.LocalSwarm(2, slots=1)) if engine == "peers" else "local"
            options: dict[str, Any] = {} if engine == "peers" else {"history": False}
            if engine in workers:
                options["workers"] = workers[engine]
            session = stack.enter_context(
                rr.session(on, inline=engine == "inline", on_message=lambda _: None, **options)
            )
            session.rules_off = frozenset(given.without)
            while done < len(some) and time.monotonic() < ends_s:
                if problem := problem_of(some[done]):
                    print(f"{engine}, {problem}", flush=True)
                    wrong += 1
                done += 1
            print(f"{engine}: {done:,} chains, {tree_cpu_s(os.getpid()) - began_s:.0f} s of CPU", flush=True)
    print(f"from seed {given.first}: {wrong} wrong")
    return int(wrong > 0)


if __name__ == "__main__":
    sys.exit(main())
