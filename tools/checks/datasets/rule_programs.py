"""Random programs of the shapes that the planner's rules look for; `tools.checks.datasets.rules` runs them.

A new rule needs a shape here that makes it apply.
"""

from __future__ import annotations

import gzip
import operator
import tempfile
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import ringreduce as rr

from mapreduce import plan
from tools.checks.datasets.chains import Both, Chain, shown

# With this, a table of a few rows has several partitions, as one of many MiB has.
LARGE_PARTITION_BYTES = 500

Verb = Callable[[Both], Both]


def is_large(seed: int) -> bool:
    """Whether the program's inputs count as large."""
    return seed % 2 == 1


def _renamed(row: dict[str, Any]) -> dict[str, Any]:
    return {"k": row["k"], "id2": row["id"], "s2": row["s"], "x2": row["x"]}


class Program(Chain):
    """If it `picks` rows by the order of a shuffle, plain Python only knows which answers are possible."""

    picks = False
    _writes = False
    # Tasks take most of the time, and `chains` varies their size.
    PER_TASK = (None, 4, 4, *[99] * 9)
    SPLIT_BYTES = (None, 120, *[1 << 20] * 10)
    EVOLVING = ("csv", "json", "parquet")
    EVOLVING_SHARE = 0.1
    ROWS = (0, 1, 3, 8, 8, 14, 14, 14)

    def __init__(self, seed: int, folder: Path) -> None:
        super().__init__(seed, folder)
        self._is_large = is_large(seed)

    def _program(self) -> Both:
        shapes = {self._tables: 6, self._lookup: 4, self._loop: 3, self._paths: 2}
        shapes |= {self._reordered: 1, self._by_names: 4, self._growing: 1, self._compressed: 1}
        if self._is_large:  # some rules apply only then
            shapes |= {self._tables: 3, self._tied: 4, self._lookup: 7, self._tiny_side: 5, self._paths: 6}
        (shape,) = self._random.choices(list(shapes), list(shapes.values()))
        both, verbs = shape()
        for verb in verbs + [self._verb] * (self._random.random() < 0.1):
            self._note(verb.__name__.lstrip("_"))
            both = self._planned(verb(both))
        return both

    # -- shapes ------------------------------------------------------------------------------------------

    def _tables(self) -> tuple[Both, list[Verb]]:
        return self._source("dicts"), [self._join, *self._behind_shuffle()]

    def _lookup(self) -> tuple[Both, list[Verb]]:
        """A long table and a short one, in which every column has values."""
        left, right = self._full_table(30), self._full_table(self._random.choice([2, 5, 12]))
        if self._random.random() < 0.2:
            left, right = right, left
        joined = self._joined(left, right, *self._how())
        verbs: list[Verb] = [self._filter, self._changed, self._select]
        verbs = self._random.sample(verbs, self._random.choice([0, 0, 1]))
        return joined, verbs + [self._summary] * (self._random.random() < 0.75)

    def _tiny_side(self) -> tuple[Both, list[Verb]]:
        left, right = self._full_table(30, ["jsonl"]), self._full_table(5, ["jsonl", "items"])
        if self._random.random() < 0.7:  # no names clash
            right = self._map(right, _renamed, "dicts", is_typed=True)
        how = self._random.choice(["inner", "inner", "left", "anti", "right"])
        if how == "right" or self._random.random() < 0.2:
            left, right = right, left
        self._note(how)
        return self._joined(left, right, how, {}), [self._summary]

    def _tied(self) -> tuple[Both, list[Verb]]:
        """A join whose partitions change, although rows are picked behind it."""
        self.picks = True
        left, right = self._full_table(20, ["jsonl"]), self._full_table(12, ["jsonl"])
        verbs: list[Verb] = [self._select, self._changed, self._summary]
        return self._joined(left, right, "left", {}), self._random.sample(verbs, self._random.randint(0, 1))

    def _by_names(self) -> tuple[Both, list[Verb]]:
        """A shuffle whose columns the planner can follow."""
        both = self._full_table(14)
        verb = self._random.choice(["sort", "sort", "distinct", "distinct", "two joins", *["right_on"] * 2])
        self._note(verb)
        if verb == "sort":
            rows = sorted(both.rows, key=operator.itemgetter("s"))
            both = replace(both, dataset=both.dataset.sort("s"), rows=rows)
        elif verb == "distinct":
            rows = list({row["k"]: row for row in reversed(both.rows)}.values())
            both = replace(both, dataset=both.dataset.distinct("k"), rows=rows, is_ordered=False)
        elif verb == "right_on":
            both = self._looked_up_in(self._joined(both, self._full_table(3), "left", {}))
        else:
            for how in ("left", self._random.choice(["inner", "outer"])):
                both = self._joined(both, self._full_table(3), how, {})
        return both, [self._random.choice([self._select, self._summary])]

    def _looked_up_in(self, both: Both) -> Both:
        """Make these rows the right table of a join, by a column that nothing else reads."""
        numbers = [0, *self._random.sample(range(1, 20), 5)]
        self._note(f"ids {numbers}")
        dataset = rr.items([{"n": number} for number in numbers]).join(both.dataset, "n", right_on="id")
        found = [row for row in both.rows if row["id"] in numbers]
        rows = [{"n" if name == "id" else name: value for name, value in row.items()} for row in found]
        return replace(both, dataset=dataset, rows=rows)

    def _full_table(self, count: int, readers: Sequence[str] = ("jsonl", "jsonl", "csv", "parquet")) -> Both:
        random = self._random
        rows: list[Any] = [{"id": 0, "k": 1, "s": "a", "x": 1}]
        for at in range(1, count):
            key, text = random.choice([None, *range(7)]), random.choice(["a", "b,c", "é" * 12])
            rows.append({"id": at, "k": key, "s": text, "x": random.choice([None, 1, 5, -2])})
        reader = self._plan.choice(readers)
        self._note(f"{reader} {rows}")
        both = Both(self._stored(rows, reader), rows, "dicts", is_typed=True)
        return self._changed(both) if random.random() < 0.5 else both

    def _compressed(self) -> tuple[Both, list[Verb]]:
        """One split, which leaves slots idle."""
        rows = [(number, number) for number in self._random.sample(range(200), 30)]
        path = self._path().with_suffix(".gz")
        path.write_bytes(gzip.compress("".join(f"{number}\n" for number, _ in rows).encode()))
        self._note(f"compressed {rows}")
        pairs = rr.read(path).map(lambda line: (int(line), int(line)))
        return Both(pairs, rows, "pairs"), [self._random.choice([self._sum, self._join_pairs, self._filter])]

    def _reordered(self) -> tuple[Both, list[Verb]]:
        shuffle = self._random.choice([self._sort, self._distinct])
        return self._source("dicts"), [shuffle, self._changed, *self._behind_shuffle()]

    def _behind_shuffle(self) -> list[Verb]:
        random = self._random
        verbs: list[Verb] = [self._filter, self._twice, self._select, self._changed]
        return random.sample(verbs, random.choice([0, 0, 1, 1, 2])) + [self._aggregate] * random.randint(0, 1)

    def _loop(self) -> tuple[Both, list[Verb]]:
        rounds = self._random.choice([1, 1, 1, 2])
        first = self._random.choice([self._sum, self._kept])
        return self._source("pairs"), [first, *[self._join_pairs, self._sum] * rounds]

    def _paths(self) -> tuple[Both, list[Verb]]:
        """Lines with their paths, before a map with options."""
        folder = self._path()
        folder.mkdir()
        rows = []
        for name in "ab"[: self._random.randint(1, 2)]:
            numbers = [self._random.randint(-3, 3) for _ in range(self._random.choice([0, 5, 6, 8]))]
            (folder / name).write_text("".join(f"{number:120}\n" for number in numbers))
            rows += [(name * abs(number), number) for number in numbers]
        self._note(f"with paths {rows}")
        lines = rr.read(folder, with_path=True, split_bytes=self._plan.choice(self.SPLIT_BYTES))
        pairs = lines.map(lambda path, line: (path[-1] * abs(int(line)), int(line)), max_attempts=1)
        verbs: list[Verb] = [self._filter, self._twice, *[self._sum] * 3, self._group, self._group_by]
        return Both(pairs, rows, "pairs"), [self._random.choice(verbs)]

    def _growing(self) -> tuple[Both, list[Verb]]:
        """A few items that yield many rows, which are sorted and written."""

        def grown(count: int) -> list[dict[str, int]]:
            return [{"id": count, "k": number * count % 5, "x": number % 2} for number in range(count)]

        self._writes = True
        counts = self._random.sample(range(20), 3)
        self._note(f"grown from {counts}")
        rows = [row for count in counts for row in grown(count)]
        return Both(rr.items(counts).flat_map(grown), rows, "dicts"), [self._sort]

    # -- sources and plans -------------------------------------------------------------------------------

    def _planned(self, both: Both) -> Both:
        return super()._planned(both) if self._plan.random() < 0.1 else both

    def _stored(self, rows: list[Any], reader: str) -> rr.Dataset[Any]:
        fits_json = reader == "items" and not any("t" in row for row in rows)
        return super()._stored(rows, "jsonl" if fits_json and self._plan.random() < 0.7 else reader)

    def _with_state(self, rows: list[Any]) -> Both:
        if self._plan.random() < 0.1:
            return super()._with_state(rows)
        return Both(self._stored(rows, self._plan.choice(["parquet", "csv"])), rows, "dicts", is_typed=True)

    def _how(self) -> tuple[Any, dict[str, Any]]:
        how = self._random.choice(["inner", "inner", "left", "right", "outer", "anti"])
        options = {"partitions": self._plan.choice([None, None, None, None, 2])}
        self._note(f"{how} {options}")
        return how, options

    # -- verbs -------------------------------------------------------------------------------------------

    def _changed(self, both: Both) -> Both:
        """Change each row in place, which shows if a row is shared, or passed twice."""

        def change(row: dict[str, Any]) -> dict[str, Any]:
            row["x"] = (row.get("x") or 0) + 1
            return row

        return replace(both, dataset=both.dataset.map(change), rows=[change(dict(row)) for row in both.rows])

    def _twice(self, both: Both) -> Both:
        twice = super()._twice(both)
        return self._map(twice, dict, "dicts", is_typed=both.is_typed) if both.kind == "dicts" else twice

    def _select(self, both: Both) -> Both:
        both = self._with_columns(both)
        if not all({"k", "x"} <= row.keys() for row in both.rows):
            return both
        names = ["k", "x", *["id_right"] * any(row.get("id_right") for row in both.rows)]
        rows = [{name: row.get(name) for name in names} for row in both.rows]
        return replace(both, dataset=both.dataset.select(names), rows=rows)

    def _summary(self, both: Both) -> Both:
        """Aggregate by columns of either table."""
        names = sorted({name for row in both.rows for name, value in row.items() if value is not None})
        if "x" not in names:
            return both
        by = self._random.choice([name for name in names if name not in ("id", "x")] or ["k"])
        column = self._random.choice([name for name in names if name.startswith(("id", "x"))])
        function: Any = self._random.choice([sum, min, max])
        self._note(f"{function.__name__} of {column} by {by}")
        rows = []
        for key in dict.fromkeys(row.get(by) for row in both.rows):
            cells = [row.get(column) for row in both.rows if row.get(by) == key]
            values = [cell for cell in cells if cell is not None]
            rows.append({by: key, "id": len(cells), "x": function(values) if values else None})
        results: Any = {"id": "count", "x": (function.__name__, column)}
        dataset = both.dataset.aggregate(results, by=by, partitions=self._partitions())
        return Both(dataset, rows, "dicts", False, both.is_typed)

    def _kept(self, both: Both) -> Both:
        both = self._ordered(replace(both, is_ordered=False))
        kept = both.dataset.keep()
        if self._plan.random() < 0.5:
            kept.counters()
        return replace(both, dataset=kept)

    def _sum(self, both: Both) -> Both:
        both = self._map(both, lambda pair: (len(repr(pair[0])) % 3, pair[1]), "pairs")
        sums: dict[int, Any] = {}
        for key, value in both.rows:
            sums[key] = sums.get(key, 0) + value
        return Both(both.dataset.reduce_by_key(operator.add), list(sums.items()), "pairs", False)

    # -- actions -----------------------------------------------------------------------------------------

    def _action_name(self) -> str:
        return "jsonl" if self._writes else self._random.choice(["collect", super()._action_name()])

    def _action(self, both: Both) -> tuple[Any, Any]:
        self.picks = not both.is_ordered and (self.picks or self._random.random() < 0.2)
        if not self.picks:
            return super()._action(both)
        verb = self._random.choice(["take", "limit", "distinct", *["top"] * 4 * (both.kind == "dicts")])
        self._note(f"unordered {verb}")
        if verb == "top":
            column = self._random.choice(["id", "x", "x"])
            if all(row.get(column) is None for row in both.rows):
                both = self._with_columns(both)
            picked = both.dataset.top(2, column).collect()
            ranks = sorted((row[column] for row in both.rows if row.get(column) is not None), reverse=True)
            is_possible = [row[column] for row in picked] == ranks[:2]
        elif verb == "distinct":
            key = self._key(both)
            picked = sorted(both.dataset.distinct(key).collect(), key=key)
            is_possible = list(map(key, picked)) == sorted(set(map(key, both.rows)))
        else:
            both.dataset._node.sorting = None  # any rows will do, also if a shuffle has undone a sort
            picked = both.dataset.take(2) if verb == "take" else both.dataset.limit(2).collect()
            is_possible = len(picked) == len(both.rows[:2])
        self.answer = repr(picked)
        assert is_possible, f"picked {picked}\nfrom {both.rows}"
        invented = Counter(map(shown, picked)) - Counter(map(shown, both.rows))
        return list(invented), []


def checked(seed: int) -> Program:
    """Run a program in the current session. Raise `AssertionError` if plain Python disagrees."""
    partition_bytes = LARGE_PARTITION_BYTES if is_large(seed) else plan.BYTES_PER_PARTITION
    with (
        tempfile.TemporaryDirectory() as folder,
        mock.patch.object(plan, "BYTES_PER_PARTITION", partition_bytes),
    ):
        program = Program(seed, Path(folder))
        try:
            program.check()
        except (AssertionError, rr.JobError) as error:
            raise AssertionError("\n  ".join([*program.steps, f"{type(error).__name__}: {error}"])) from error
    return program
