"""The parts of a sort are even, in whatever order its input is."""

from __future__ import annotations

import gzip
from collections import Counter
from collections.abc import Callable, Iterator
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import ringreduce as rr

from mapreduce.records.inputs.sample_plan import chosen_splits, quotas_of_pieces
from mapreduce.records.shuffle.partitioner import borders_of

LINES = 6_400
SAMPLE = 1_000
ORDERS: dict[str, Callable[[int], int]] = {
    "sorted": lambda line: line,
    "reversed": lambda line: LINES - line,
    "periodic": lambda line: line % (LINES // 32) * 32 + line // (LINES // 32),
}
FILES = {
    "one": [0, LINES],
    "32": list(range(0, LINES + 1, LINES // 32)),
    "many": list(range(0, LINES + 1, 16)),
    "unlike": [0, *range(LINES * 3 // 4, LINES + 1, 40)],
}


@pytest.fixture(autouse=True)
def _in_small_windows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr("mapreduce.tasks.attempts.attempt_sample.WINDOWS_BYTES", 0)
    monkeypatch.setattr("mapreduce.tasks.attempts.attempt_sample.LEAST_WINDOW_BYTES", 200)


def write(order: str, files: str, ending: str = "txt", header: str = "") -> None:
    Path("in").mkdir()
    for start, end in pairwise(FILES[files]):
        lines = [f"k{ORDERS[order](line):05d},{'x' * 22}\n" for line in range(start, end)]
        data = "".join([header, *lines]).encode()
        is_packed = ending == "gz" or (ending == "mixed" and not start)
        Path(f"in/{start:05d}.{'gz' if is_packed else ending}").write_bytes(
            gzip.compress(data) if is_packed else data
        )


def by_line(line: str) -> Iterator[tuple[str, int]]:
    yield line, 1


def sort(mapper: Any = by_line, out: str = "out", **options: Any) -> list[int]:
    job = rr.Job(mapper=mapper, reducer=rr.identity, partitioner=rr.TotalOrder(sample=SAMPLE))
    job.run("in", output=out, partitions=8, inline=True, **options)
    return part_sizes(out)


def part_sizes(out: str = "out") -> list[int]:
    return [part.stat().st_size for part in sorted(Path(out).glob("part-*"))]


def are_even(sizes: list[int]) -> bool:
    return len(sizes) == 8 and 0 < max(sizes) < 1.6 * sum(sizes) / 8


@pytest.mark.slow
@pytest.mark.parametrize(
    "layout",
    [
        "sorted one txt",
        "periodic 32 txt",
        "reversed many txt",
        "sorted one gz",
        "sorted unlike txt",
        "reversed unlike mixed",
    ],
)
def test_ordered_files_give_even_parts(layout: str) -> None:
    write(*layout.split())
    assert are_even(sort())


@rr.batch("text")
def by_text(text: str) -> list[tuple[str, int]]:
    return [(line, 1) for line in text.splitlines()]


@rr.batch("bytes")
def by_bytes(data: bytes) -> list[tuple[str, int]]:
    return [(line.decode(), 1) for line in data.splitlines()]


def thinning(line: str) -> list[tuple[str, int]]:
    return [(line, 1)] * (2 if line > "k04800" else line[5] == "0")


@rr.batch
def fivefold(lines: list[str]) -> list[tuple[str, int]]:
    return [(line, 1) for line in lines for _ in range(5)]


def test_all_keys_of_a_batch_count() -> None:
    write("sorted", "one")
    assert are_even(sort(fivefold))


@pytest.mark.slow
@pytest.mark.parametrize("mapper", [by_text, by_bytes, thinning])
def test_parts_follow_what_any_mapper_gives(mapper: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    if mapper is not thinning:  # as with large files, a consecutive sample would make 32 calls
        monkeypatch.setattr("mapreduce.packing.specs.step_inputs.SAMPLE_SPLIT_BYTES", 1_200)
    write("sorted", "unlike")
    assert are_even(sort(mapper))


@pytest.mark.slow
def test_a_sort_behind_unlike_parts_is_even() -> None:
    write("sorted", "unlike")
    second = rr.Step(
        after=("first",), reducer=rr.identity, partitioner=rr.TotalOrder(sample=SAMPLE), partitions=8
    )
    rr.Job(steps={"first": rr.Step(mapper=by_line), "second": second}).run("in", output="out", inline=True)
    assert are_even(part_sizes())


@pytest.mark.slow
@pytest.mark.parametrize("key", ["k", lambda row: row["k"]])
def test_tables_give_even_parts(key: Any) -> None:
    pytest.importorskip("pyarrow")
    write("sorted", "unlike", "csv", header="k,v\n")
    with rr.session(inline=True):
        rr.read_csv("in").write_parquet("parquet")
        for out, rows in {"a": rr.read_csv("in"), "b": rr.read_parquet("parquet")}.items():
            rows.sort(key, reverse=True, partitions=8).write_json(out)
            assert are_even(part_sizes(out))


@pytest.mark.slow
def test_borders_do_not_depend_on_the_split_size() -> None:
    write("periodic", "one")
    assert sort() == sort(out="other", split_bytes=50_000)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "pairs", "most"), [("one", 1, SAMPLE), ("one", 5, SAMPLE // 5), ("32", 1, SAMPLE)]
)
def test_a_sample_maps_only_the_records_that_give_its_keys(
    files: str, pairs: int, most: int, capfd: Any
) -> None:
    def mapper(line: str) -> list[tuple[str, int]]:
        print("called")
        return [(line, 1)] * pairs

    write("periodic", files)
    assert are_even(sort(mapper))
    assert LINES < "".join(capfd.readouterr()).count("called") <= LINES + most


def announce() -> None:
    print("called")


@rr.batch
def few_of_batch(lines: list[str]) -> list[tuple[str, int]]:
    announce()
    return [(line, 1) for line in lines if line[5] == "0"]


def many_of_line(line: str) -> list[tuple[str, int]]:
    announce()
    return [(line, 1)] * 100


@pytest.mark.slow
@pytest.mark.parametrize(
    ("files", "lines", "functions"),
    [
        (1, 2_000, {"mapper": few_of_batch}),
        (40, 50, {"mapper": few_of_batch}),
        (40, 50, {"mapper": by_line, "setup": announce}),
        (80, 1, {"mapper": many_of_line}),
    ],
)
def test_a_sample_makes_no_more_calls_than_a_consecutive_one(
    files: int, lines: int, functions: Any, capfd: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    def calls() -> int:
        job = rr.Job(**functions, reducer=rr.identity, partitioner=rr.TotalOrder(sample=100))
        list(job.run("*.txt", partitions=2, inline=True))
        return "".join(capfd.readouterr()).count("called")

    for file in range(files):
        Path(f"{file}.txt").write_text("".join(f"k{line:05}\n" for line in range(lines)))
    spread = calls()
    monkeypatch.setattr("mapreduce.packing.specs.step_samples.spreads_sample", lambda _step: False)
    assert 0 < spread <= calls()


def test_small_parts_get_no_more_tasks_than_in_a_consecutive_sample() -> None:
    assert len(quotas_of_pieces([1_000] * 200, 8, SAMPLE)) <= 32
    assert len(quotas_of_pieces([32 << 20] * 200, 8, SAMPLE)) == 200


def test_a_mapper_with_state_sees_the_first_line_first() -> None:
    headers: list[str] = []

    def mapper(line: str) -> list[tuple[str, str]]:
        if not headers:
            headers.append(line)
        return [(line, headers[0])]

    write("sorted", "one", header="title\n")
    sort(mapper)
    assert Path("out/part-00000").read_text().endswith("\ttitle\n")


def test_a_mapper_that_needs_whole_batches_still_sorts() -> None:
    @rr.batch
    def mapper(lines: list[str]) -> list[tuple[str, int]]:
        assert len(lines) == LINES
        return [(line, 1) for line in lines]

    write("sorted", "one")
    assert all(sort(mapper))


def test_a_frequent_key_shares_its_part_with_few_others() -> None:
    sample = [[key, 150.0 if key == 90 else 1.0] for key in range(251)]
    assert borders_of(sample, 4) == [89, 90, 150]


@pytest.mark.parametrize("files", [1, 32, 4_096])
def test_the_splits_of_ordered_files_are_chosen_at_all_offsets(files: int) -> None:
    splits = (1 << 20) // files
    chosen = chosen_splits([(splits, 32 << 20)] * files, 512)
    sixteenths = Counter(number % splits * 16 // splits for number in chosen)
    assert min(sixteenths[at] for at in range(16)) > 16
