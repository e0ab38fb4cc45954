"""Without a fault, no plan calls a function twice for a row if it has effects, or is declared (G17)."""

from __future__ import annotations

import json
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import ringreduce as rr

from mapreduce.interfaces.datasets.running import rechecking
from mapreduce.packing.specs.repeatable import may_repeat
from mapreduce.planned import planned_step

ROWS = 40
NUMBERS = list(range(ROWS))
PRICES = [{"n": n, "note": "right"} for n in NUMBERS]
Program = Callable[[Callable[..., Any], dict[str, Any]], Any]


def write_inputs() -> None:
    Path("lines").write_text("".join(f"{n}\n" for n in NUMBERS))
    os.mkdir("files")
    for part in range(4):
        Path(f"files/{part}").write_text("".join(f"{n}\n" for n in NUMBERS[10 * part : 10 * part + 10]))
    Path("uneven.jsonl").write_text(
        "".join(json.dumps({"n": n} if n % 2 else {"n": n, "note": "left"}) + "\n" for n in NUMBERS)
    )
    pq.write_table(pa.table({"n": pa.array(NUMBERS, pa.int32())}), "one.parquet")
    os.mkdir("unlike")
    pq.write_table(pa.table({"n": NUMBERS[:20], "zip": NUMBERS[:20]}), "unlike/1.parquet")
    pq.write_table(pa.table({"n": NUMBERS[20:], "zip": ["A1"] * 20}), "unlike/2.parquet")


def changing(f: Callable[..., Any]) -> Callable[..., Any]:
    def marks(row: dict[str, Any]) -> Any:
        if row["n"] == ROWS - 1:
            row["last"] = True
        return f(row)

    return marks


def numbers(rows: Any) -> list[int]:
    return [row["n"] for row in rows]


def by_number(row: dict[str, Any]) -> int:
    return int(row["n"])


def uneven() -> Any:
    return rr.read("uneven.jsonl", reader=rr.JsonLines())


def joined(left: Any) -> Any:
    return left.join(rr.items(PRICES), "n", broadcast=True)


def renamed(rows: list[dict[str, Any]]) -> list[int]:
    return [row["n"] for row in rows if row["note_right"] == "right"]


def with_itself(rows: Any) -> list[int]:
    return numbers(rows.join(rows, "n", broadcast=True).collect())


def start_of_join(rows: Any) -> list[int]:
    return numbers(rows.join(rows, "n", broadcast=True).take(3)) + NUMBERS[3:]


def join_of_start(rows: Any) -> list[int]:
    return numbers(rows.limit(3).join(rows, "n", broadcast=True).collect()) + NUMBERS[3:]


def with_its_start(rows: Any) -> list[int]:
    return sorted({*numbers(rows.union(rows.limit(3)).collect())})


def with_its_sample(rows: Any) -> list[int]:
    return sorted({*numbers(rows.union(rows.sample(0.5)).collect())})


def two_samples(rows: Any) -> list[int]:
    return sorted({*numbers(rows.sample(1).union(rows.sample(0.5)).collect())})


def typed(rows: Any) -> list[int]:
    table = rows.to_arrow()
    assert table.schema.field("n").type == pa.int32()
    return numbers(table.to_pylist())


def items() -> Any:
    return rr.items([{"n": n} for n in NUMBERS])


def sorting_job(f: Callable[..., Any], options: dict[str, Any]) -> list[int]:
    def mapper(line: str) -> Iterator[tuple[int, str]]:
        yield f({"n": int(line)})["n"], rr.task.step

    job = rr.Job(mapper, rr.identity, partitioner=rr.TotalOrder(), partitions=3, **options)
    with job.run("files") as result:
        return [n for n, step in result if step == "main"]


def of_lines(path: str) -> Any:
    return rr.read(path).map(lambda line: {"n": int(line)})


def late(row: dict[str, Any]) -> bool:
    return bool(row["n"] >= ROWS - 2)


# Each passes all rows to `f`, which returns its row, and gives their numbers.
PROGRAMS: dict[str, Program] = {
    "a sort's sample": lambda f, o: numbers(items().map(f, **o).sort("n", partitions=3).collect()),
    "a sample of tables": lambda f, o: typed(
        rr.read_parquet("one.parquet").filter(f, **o).sort("n", partitions=3)
    ),
    "a job's sample": sorting_job,
    "a filter that changes its row": lambda f, o: numbers(
        rr.read_parquet("one.parquet").filter(changing(f), **o).sort("n").collect()
    ),
    "a filter behind one that changes its row": lambda f, o: numbers(
        rr.read_parquet("one.parquet").filter(changing(bool)).filter(f, **o).sort("n").collect()
    ),
    "unlike tables behind a filter": lambda f, o: numbers(
        rr.read_parquet("unlike").filter(f, **o).sort(by_number).collect()
    ),
    "unlike tables in a loop": lambda f, o: numbers(rr.read_parquet("unlike").filter(f, **o).sort(by_number)),
    "unlike tables before a map": lambda f, o: numbers(
        rr.read_parquet("unlike").sort(by_number).map(f, **o).collect()
    ),
    "unlike tables beside a map": lambda f, o: numbers(
        items().map(f, **o).union(rr.read_parquet("unlike").sort(by_number)).collect()
    )[:ROWS],
    "unlike tables behind a named keep": lambda f, o: numbers(
        rr.read_parquet("unlike").filter(f, **o).keep("asked").sort(by_number).collect()
    ),
    "a frame with mixed types": lambda f, o: list(
        items().map(f, **o).map(lambda row: row | {"zip": row["n"] or "none"}).to_pandas()["n"]
    ),
    "uneven rows before a join": lambda f, o: renamed(joined(uneven().map(f, **o)).collect()),
    "uneven rows behind a join": lambda f, o: renamed(joined(uneven()).map(f, **o).collect()),
    "uneven rows for take": lambda f, o: renamed(joined(uneven()).map(f, **o).take(ROWS)),
    "both tables of a join": lambda f, o: with_itself(items().map(f, **o)),
    "both tables of a join for take": lambda f, o: start_of_join(of_lines("files").map(f, **o)),
    "a limit and the right table": lambda f, o: join_of_start(of_lines("files").map(f, **o)),
    "rows and their limit": lambda f, o: with_its_start(of_lines("files").map(f, **o)),
    "rows and their sample": lambda f, o: with_its_sample(of_lines("files").map(f, **o)),
    "two samples": lambda f, o: two_samples(of_lines("files").map(f, **o)),
    "a limit without rows": lambda f, o: (
        items().map(f, **o).filter(lambda row: False).limit(3).collect() or NUMBERS
    ),
    "trials in one file": lambda f, o: (
        NUMBERS[:-2] + numbers(of_lines("lines").map(f, threads=True).filter(late).take(3))
    ),
    "trials in several files": lambda f, o: (
        NUMBERS[:-2] + numbers(of_lines("files").map(f, threads=True).filter(late).take(2))
    ),
    "trials of tables": lambda f, o: (
        NUMBERS[:-2]
        + numbers(rr.read_parquet("one.parquet").select("n").map(f, threads=True).filter(late).take(2))
    ),
    "trials for a later cache": lambda f, o: (
        NUMBERS[:-2]
        + numbers(
            items().map(f, **o).map(dict, cache="copies").map_batches(list, size=1).filter(late).take(2)
        )
    ),
}


def noting(path: Path) -> Callable[..., Any]:
    def note(row: dict[str, Any]) -> dict[str, Any]:
        with open(path, "a") as file:
            print(row["n"], file=file)
        return row

    return note


def calls_in(text: str) -> Counter[int]:
    return Counter(int(line) for line in text.splitlines() if line.isdecimal())


def check_effects(name: str) -> None:
    write_inputs()
    rechecking._lines.clear()  # while an earlier case's garbage lasts, its line would count as a loop
    log = Path("calls").absolute()
    assert PROGRAMS[name](noting(log), {}) == NUMBERS
    assert calls_in(log.read_text()) == Counter(NUMBERS)


def printing(row: dict[str, Any]) -> dict[str, Any]:
    sys.stdout.write(f"{row['n']}\n")
    return row


@pytest.mark.slow
@pytest.mark.parametrize("name", PROGRAMS)
def test_an_effect_takes_place_once_for_each_row(name: str) -> None:
    with rr.session(inline=True):
        check_effects(name)


@pytest.mark.slow
@pytest.mark.parametrize("peers", [0, 3])
def test_so_it_does_on_workers_and_peers(peers: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def check_all(**options: Any) -> None:
        for number, name in enumerate(PROGRAMS):
            (folder := tmp_path / str(number)).mkdir()
            monkeypatch.chdir(folder)
            with rr.session(**options):
                check_effects(name)

    if peers:
        with rr.LocalSwarm(peers=peers, slots=1) as ring:
            check_all(on=ring)
    else:
        check_all(workers=3)


@pytest.mark.slow
@pytest.mark.parametrize("name", [name for name in PROGRAMS if name != "a job's sample"])
def test_a_declared_function_is_called_once_for_each_row(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    write_inputs()
    with rr.session(inline=True):
        assert PROGRAMS[name](printing, {"divisible": True}) == NUMBERS
    assert calls_in(capsys.readouterr().out) == Counter(NUMBERS)


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["a sort's sample", "unlike tables behind a filter", "both tables of a join"]
)
def test_a_function_without_effects_keeps_the_quicker_plan(
    name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    write_inputs()
    with rr.session(inline=True):
        PROGRAMS[name](printing, {})
        assert calls_in(capsys.readouterr().out).total() > ROWS
        PROGRAMS[name](noting(Path("calls")), {"backups": True})
        # A function with options has a step of its own, which is not sampled.
        assert calls_in(Path("calls").read_text()).total() > ROWS or "sample" in name
    with rr.session(inline=True, divisible=True):
        PROGRAMS[name](printing, {})
        assert calls_in(capsys.readouterr().out).total() == ROWS


@pytest.mark.slow
@pytest.mark.usefixtures("inline")
def test_where_rows_cannot_be_stored_first_the_action_fails_and_names_the_option() -> None:
    write_inputs()
    with pytest.raises(rr.UsageError, match=r"same fields.*backups=True"):
        joined(uneven().map(noting(Path("joined")))).take(ROWS)
    note = noting(Path("sorted"))
    with pytest.raises(rr.BadValue, match="compute the key with `map`"):
        rr.read_parquet("unlike").sort(lambda row: note(row)["n"]).collect()
    keyed = rr.read_parquet("unlike").map(noting(Path("mapped")))
    assert numbers(keyed.sort("n").collect()) == NUMBERS
    for log in ("joined", "sorted", "mapped"):
        assert set(calls_in(Path(log).read_text()).values()) == {1}


def test_hooks_run_for_no_task_that_only_samples(tmp_path: Path) -> None:
    write_inputs()
    note = noting(tmp_path / "calls")
    job = rr.Job(
        lambda line: [(int(line), 1)],
        rr.identity,
        teardown=lambda: note({"n": int(rr.task.task_id.startswith("reduce"))}) and None,
        partitioner=rr.TotalOrder(),
        partitions=3,
    )
    job.run("lines", inline=True).close()
    assert calls_in((tmp_path / "calls").read_text()) == {0: 1, 1: 3}


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, True),
        ({"combiner": noting(Path("a"))}, True),
        ({"mapper": eval}, False),
        ({"backups": False}, False),
        ({"divisible": True}, False),
        ({"concurrency": 2}, False),
        ({"divisible": True, "backups": True}, True),
        *(
            ({name: noting(Path("a"))}, False)
            for name in ("mapper", "reducer", "setup", "teardown", "sort_values", "reader")
        ),
        ({"mapper": noting(Path("a")), "backups": True}, True),
    ],
)
def test_a_step_may_be_repeated_by_its_code_or_its_users_word(
    options: dict[str, Any], expected: bool
) -> None:
    assert may_repeat(planned_step(rr.Step(**{"mapper": str.split, **options}))) == expected
