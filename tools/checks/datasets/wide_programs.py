"""Random programs on inputs that count as large, and what users can see of them.

    python -m tools.checks.datasets.wide_programs [--first SEED] [--count N]

Each program runs with the plans for 2 and for 48 slots, and must give the same bytes.
"""

from __future__ import annotations

import argparse
import json
import re
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import chdir, contextmanager
from dataclasses import dataclass
from operator import add
from pathlib import Path
from random import Random
from typing import Any
from unittest import mock

import ringreduce as rr

from mapreduce import plan

Rows = rr.Dataset[Any]
SLOTS = (2, 48)
SLOW_SEEDS = 1_000_000
# With these, an input of some thousand lines is planned like one of a hundred MiB.
SMALL_SIZES: dict[str, Any] = {"BYTES_PER_PARTITION": 96 << 10, "WIDE_TASK_BYTES": 2 << 10}
LINES = 4_000
KEYS = 1_500


@dataclass(frozen=True)
class Run:
    """What one run of a program has given, and has cost."""

    steps: list[str]
    answer: str
    tasks: int
    stages: int
    written_bytes: int


def _pair(line: str) -> tuple[int, float]:
    key, value, _ = line.split(";")
    return int(key), int(value) / 7


def _pair_slowly(line: str) -> tuple[int, float]:
    """The planner takes it for slow, and slices its input."""
    return _pair(json.loads(json.dumps(line)))


def _pairs(random: Random, steps: list[str], lines: int, *, is_quick: bool) -> Rows:
    folder = Path(f"in-{len(steps)}")
    folder.mkdir()
    files = random.choice([1, 1, 1, 3, 9])
    steps.append(f"read {files} files")
    for number in range(files):
        drawn = ((random.randrange(KEYS), random.randrange(999)) for _ in range(lines // files))
        (folder / str(number)).write_text("".join(f"{key};{value};{'x' * 32}\n" for key, value in drawn))
    return rr.read(folder).map(_pair if is_quick else _pair_slowly)


def _as_dict(key: int, value: float) -> dict[str, Any]:
    return {"k": key, "v": value}


def _aggregated(rows: Rows) -> Rows:
    return rows.aggregate({"v": ("sum", "v")}, by="k")


def _as_pairs(rows: Rows) -> Rows:
    return rows.map(lambda row: (row["k"], row["v"]))


# Each takes pairs of a whole number and a float, and a function that gives another such dataset.
_VERBS: dict[str, Callable[[Rows, Callable[[], Rows]], Rows]] = {
    "other keys": lambda rows, _: rows.map(lambda key, value: (key * 7 % 1_009, value)),
    "filter": lambda rows, _: rows.filter(lambda key, _: key % 5 > 0),
    "flat_map": lambda rows, _: rows.flat_map(lambda key, value: [(key, value), (key + 1, value)]),
    "reduce_by_key": lambda rows, _: rows.reduce_by_key(add),
    "group": lambda rows, _: rows.group(lambda key, values: [(key, max(values))]),
    "distinct": lambda rows, _: rows.distinct(lambda key, _: key),
    "sort": lambda rows, _: rows.sort(lambda key, _: key % 50),
    "aggregate": lambda rows, _: _as_pairs(_aggregated(rows.map(_as_dict))),
    "join": lambda rows, other: rows.join(other()).map(lambda key, both: (key // 2, both[0] + both[1])),
    "join of dicts": lambda rows, other: _as_pairs(rows.map(_as_dict).join(other().map(_as_dict), "k")),
    "join, aggregate": lambda rows, other: _as_pairs(
        _aggregated(rows.map(_as_dict).join(other().map(_as_dict), "k"))
    ),
    "join, map, aggregate": lambda rows, other: _as_pairs(
        _aggregated(rows.join(other()).map(lambda key, both: {"k": key % 600, "v": both[0]}))
    ),
    "union": lambda rows, other: rows.union(other()),
    "keep": lambda rows, _: rows.keep(),
}


def _written(rows: Rows) -> dict[str, str]:
    rows.write("out")
    return {path.name: path.read_text() for path in sorted(Path("out").glob("part-*"))}


_ACTIONS: dict[str, Callable[[Rows], object]] = {
    "collect": lambda rows: rows.collect(),
    "write": _written,
    "count": lambda rows: rows.count(),
    "take": lambda rows: rows.take(5),
    "reduce": lambda rows: rows.map(lambda _, value: value).reduce(add),
    "collect sums": lambda rows: rows.reduce_by_key(add).collect(),
    "write sums": lambda rows: _written(rows.reduce_by_key(add)),
    "top": lambda rows: rows.map(lambda key, value: {"k": key % 3, "v": value}).top(4, "k").collect(),
}


def _program(seed: int, steps: list[str], *, is_quick: bool) -> object:
    random = Random(seed)
    rows = _pairs(random, steps, LINES, is_quick=is_quick)
    for name in random.choices(list(_VERBS), k=random.randint(0, 3)):
        steps.append(name)
        rows = _VERBS[name](rows, lambda: _pairs(random, steps, KEYS, is_quick=is_quick))
    steps.append(random.choice(list(_ACTIONS)))
    rows._node.sorting = None  # `take` is to see the order of a shuffle, also behind a sort
    return _ACTIONS[steps[-1]](rows)


@contextmanager
def planning_for(slots: int, **options: Any) -> Iterator[rr.Session]:
    """Lend a session that runs in this process the plans for so many slots, with `SMALL_SIZES`."""
    with (
        mock.patch.multiple(plan, create=True, **SMALL_SIZES),
        rr.session("local", inline=True, history=False, on_message=lambda _: None, **options) as session,
        mock.patch.object(session, "slots_for_slices", return_value=slots),
    ):
        yield session


def run(seed: int, slots: int) -> Run:
    """Run the program of a seed with the plan for so many slots. From `SLOW_SEEDS` on, it is not quick."""
    steps: list[str] = []
    traces: list[Any] = []
    with (
        tempfile.TemporaryDirectory() as folder,
        chdir(folder),
        planning_for(slots, on_trace=traces.append),
    ):
        answer = repr(_program(seed, steps, is_quick=seed < SLOW_SEEDS))
    attempts = [attempt for trace in traces for attempt in trace.attempts]
    stages = sum(len(trace.stages) for trace in traces)
    return Run(steps, answer, len(attempts), stages, sum(attempt.bytes_out for attempt in attempts))


def rounded(answer: str) -> str:
    """Return an answer without the last digits of its floats."""
    return re.sub(r"\d+\.\d+", lambda found: f"{float(found[0]):.8g}", answer)


def _problem(seed: int) -> str:
    runs = {slots: run(seed, slots) for slots in SLOTS}
    steps = ", ".join(runs[2].steps)
    if len({one.answer for one in runs.values()}) > 1:
        return f"{steps}: the slots show"
    return ""


def main() -> int:
    """Run many programs, and print those whose plans show."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--first", type=int, default=0)
    parser.add_argument("--count", type=int, default=200)
    given = parser.parse_args()
    wrong = 0
    for seed in range(given.first, given.first + given.count):
        if problem := _problem(seed):
            print(f"seed {seed}: {problem}", flush=True)
            wrong += 1
    print(f"{given.count:,} programs from seed {given.first}: {wrong} wrong")
    return int(bool(wrong))


if __name__ == "__main__":
    sys.exit(main())
