"""The jobs that actions submit, as text. A change to the planner shows here as a change to `plans/`.

To record them anew, run this file as a module, and read the difference.
"""

from __future__ import annotations

import contextlib
import re
import tempfile
from collections.abc import Callable
from operator import add
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import ringreduce as rr

from mapreduce import plan
from mapreduce.interfaces.jobs import Job
from mapreduce.planned import PlannedStep

pytest.importorskip("pyarrow")
PLANS = Path(__file__).with_name("plans")
TOTAL: Any = {"total": ("sum", "v")}


def parsed(line: str) -> dict[str, Any]:
    return {"k": int(line) % 3, "v": int(line), "text": line}


def named(line: str) -> dict[str, Any]:
    return {"k": int(line), "name": f"n{line}"}


def pair(line: str) -> tuple[int, int]:
    return int(line) % 3, int(line)


def swapped(_: int, both: tuple[int, int]) -> tuple[int, int]:
    return both[0] % 3, both[1]


def summed(key: int, values: Any) -> Any:
    yield key, sum(values)


def same(table: Any) -> Any:
    return table


def dicts() -> rr.Dataset[Any]:
    return rr.read("left").map(parsed)


def names() -> rr.Dataset[Any]:
    return rr.read("right").map(named)


def pairs(path: str = "left") -> rr.Dataset[Any]:
    return rr.read(path).map(pair)


def columns(path: str = "left.csv") -> rr.Dataset[Any]:
    return rr.read_csv(path)


def rounds() -> rr.Dataset[Any]:
    links = pairs().group(summed).keep()
    ranks = links.map(tuple)
    for _ in range(2):
        ranks = links.join(ranks).map(swapped).reduce_by_key(add).map(tuple)
    return ranks


def shared() -> rr.Dataset[Any]:
    rows = dicts()
    return rows.map(len).union(rows.map(str))


def with_large_left(action: Callable[[rr.Dataset[Any]], object]) -> None:
    Path("left").write_text("1\n" * 200)
    with mock.patch.object(plan, "BYTES_PER_PARTITION", 300):
        action(dicts().join(names(), "k"))


COLLECTED: dict[str, Callable[[], rr.Dataset[Any]]] = {
    "maps and filters": lambda: dicts().filter(bool).flat_map(list),
    "a map with options": lambda: dicts().map(dict, max_attempts=1).map(len),
    "paths before a map with options": lambda: rr.read("left", with_path=True).map(list, backups=False),
    "batches": lambda: rr.items(range(4)).map_batches(list, size=2),
    "rows, tables, rows": lambda: dicts().map_tables(same).map(len),
    "a filter of columns": lambda: columns().filter(bool).select("k"),
    "two readers of a map": shared,
    "reduce_by_key": lambda: pairs().reduce_by_key(add),
    "a map behind a group": lambda: pairs().group(summed).map(list),
    "a select behind a sort": lambda: columns().sort("v").select("k"),
    "an aggregate behind distinct": lambda: dicts().distinct("k").aggregate(TOTAL),
    "a map behind distinct": lambda: pairs().distinct().map(list),
    "repartition": lambda: dicts().repartition(2).map(len),
    "an early limit": lambda: rr.items([1]).map(abs).limit(1).map(str),
    "a sample": lambda: dicts().sample(0.5),
    "aggregate and top": lambda: dicts().aggregate(TOTAL, "k").top(1, "total"),
    "a distinct count": lambda: columns().aggregate({"n": ("count_distinct", "v")}, "k"),
    "a join": lambda: dicts().join(names(), "k"),
    "a join with partitions": lambda: dicts().join(names(), "k", partitions=2),
    "a join of columns before an aggregate": lambda: (
        columns().join(columns("right.csv"), "k").aggregate(TOTAL)
    ),
    "a join before an aggregate": lambda: dicts().join(names(), "k").aggregate(TOTAL, "name").top(1, "total"),
    "a join, a map, an aggregate": lambda: dicts().join(names(), "k").map(dict).aggregate(TOTAL, "name"),
    "a join before a limit": lambda: dicts().join(names(), "k").limit(2),
    "a join of pairs before a sum": lambda: pairs().join(pairs("right")).map(swapped).reduce_by_key(add),
    "a broadcast join": lambda: columns().join(rr.items([{"k": 1, "w": 2}]), "k", broadcast=True).map(len),
    "rounds of joins": rounds,
}
ACTIONS: dict[str, Callable[[], object]] = {
    **{name: lambda make=make: make().collect() for name, make in COLLECTED.items()},
    "the count of a join": lambda: dicts().join(names(), "k").count(),
    "the count of a join with a small side": lambda: with_large_left(rr.Dataset.count),
    "a small side before an aggregate": lambda: with_large_left(
        lambda rows: rows.aggregate(TOTAL, "name").collect()
    ),
    "take behind a join": lambda: dicts().join(names(), "k").take(1),
    "a written sort": lambda: dicts().sort("v").write_json("out"),
    "a written map behind a join": lambda: dicts().join(names(), "k").map(len).write("out"),
    "two outputs": lambda: rr.write({"one": dicts(), "other": pairs().reduce_by_key(add)}),
}


def write_inputs() -> None:
    Path("left").write_text("1\n2\n4\n")
    Path("right").write_text("1\n2\n")
    Path("left.csv").write_text("k,v,text\n1,1,a\n2,2,b\n1,4,c\n")
    Path("right.csv").write_text("k,name\n1,a\n2,b\n")


def lines_of(name: str, step: PlannedStep) -> list[str]:
    sources = step.after or getattr(step.inputs, "paths", ())
    words = [f"reads {' '.join(sources)}"] if sources else []
    words += [str(stage.call) for stage in getattr(step.mapper, "stages", ())]
    if step.mapper is not None:
        words.append(f"gives {getattr(step.mapper, 'gives', 'tables')}")
    flags = {"combines": step.combiner, "shuffles": step.reducer, "kept": step.keep}
    words += [word for word, is_set in flags.items() if is_set]
    words += [f"{one}={getattr(step, one)}" for one in ("partitions", "pieces") if getattr(step, one)]
    inner = {**(step.sides or {}), **({"then": step.then} if step.then else {})}
    return [f"{name}: {', '.join(words)}", *(f"  {line}" for one in inner.items() for line in lines_of(*one))]


def submitted(action: Callable[[], object], **options: Any) -> list[Job]:
    jobs: list[Job] = []
    with rr.session(inline=True, **options) as session, pytest.MonkeyPatch.context() as patch:
        run = session.run
        patch.setattr(session, "run", lambda job, **given: jobs.append(job) or run(job, **given))
        action()
    return jobs


def plan_text(name: str, **options: Any) -> str:
    write_inputs()
    lines = [f"# {name}"]
    for job in submitted(ACTIONS[name], **options):
        lines += ["job", *(f"  {line}" for step in job.steps.items() for line in lines_of(*step))]
    return "\n".join(lines)


RECORDS: dict[str, dict[str, Any]] = {"optimized.txt": {}, "unoptimized.txt": {"optimize": False}}


@pytest.mark.slow
@pytest.mark.parametrize("file", RECORDS)
@pytest.mark.parametrize("name", ACTIONS)
def test_an_action_submits_the_recorded_jobs(name: str, file: str) -> None:
    plans = (PLANS / file).read_text().strip().split("\n\n")
    assert [plan_text(name, **RECORDS[file])] == [one for one in plans if one.startswith(f"# {name}\n")]


@pytest.mark.parametrize("name", COLLECTED)
def test_explain_names_the_steps_that_collect_runs_or_what_they_depend_on(name: str) -> None:
    write_inputs()
    with rr.session(inline=True):
        text = COLLECTED[name]().explain()
    explained = re.findall(r"^  (?!rules)(\S+): ", text.rpartition("job: ")[2], re.MULTILINE)
    if "job for" in text:
        assert "these steps depend on" in text
    else:
        assert explained == list(submitted(ACTIONS[name])[-1].steps)


def record() -> None:
    for file, options in RECORDS.items():
        plans = []
        for name in ACTIONS:
            with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
                plans.append(plan_text(name, **options))
        (PLANS / file).write_text("\n\n".join(plans) + "\n")


if __name__ == "__main__":
    record()
