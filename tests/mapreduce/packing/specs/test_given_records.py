"""Input from memory, and the first records of an input, for tests and notebooks."""

from __future__ import annotations

import threading
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

import pytest

from mapreduce import Csv, Job, Pairs, Step, Text, TotalOrder, batch, identity
from mapreduce.errors import InputError, JobDefinitionError, UsageError
from tests.mapreduce.conftest import Place


def words(line: str) -> Any:
    for word in line.split():
        yield word, 1


def total(word: str, counts: Iterable[int]) -> Any:
    yield word, sum(counts)


def same(record: Any) -> Any:
    yield record, 1


def pair(key: Any, value: Any) -> Any:
    yield key, value


@dataclass(frozen=True)
class Point:
    """A record that only pickle carries."""

    x: int


# -- input from memory --------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [["a b a", "b"], ["a b a\n", "b\n"], "a b a\nb", iter(["a b a", "b"])],
    ids=["list", "with line ends", "text", "iterator"],
)
def test_lines_are_read_as_those_of_a_file(place: Place, lines: Any) -> None:
    assert place.run(Job(words, total), lines=lines).pairs == [("a", 2), ("b", 2)]


@pytest.mark.parametrize(
    ("reader", "lines", "records"),
    [
        (Csv(), ["x,y", "1,2"], [{"x": "1", "y": "2"}]),
        (Text(encoding="utf-16"), ["ä", "\u2028"], ["ä", "\u2028"]),
        (Text(), [], []),
    ],
)
def test_lines_go_through_the_jobs_own_reader(
    place: Place, reader: Any, lines: list[str], records: list[Any]
) -> None:
    job = Job(lambda record: [(0, record)], reader=reader)
    assert [record for _, record in place.run(job, lines=lines, inline=True).pairs] == records


@pytest.mark.parametrize("inline", [False, True])
@pytest.mark.slow
def test_records_reach_the_mapper_as_they_are(place: Place, inline: bool) -> None:
    job = Job(lambda record: [(record.x, isinstance(record, Point))])
    assert place.run(job, records=[Point(1), Point(2)], inline=inline).pairs == [(1, True), (2, True)]


@pytest.mark.parametrize(
    "job", [Job(pair), Job(pair, reader=Pairs()), Job(identity, reader=Pairs()), Job(reducer=identity)]
)
def test_records_of_a_mapper_of_pairs_are_pairs(place: Place, job: Job) -> None:
    assert place.run(job, records=[("a", 1), ("b", 2)], inline=True).pairs == [("a", 1), ("b", 2)]


@pytest.mark.slow
def test_many_records_keep_their_order_in_several_files(place: Place) -> None:
    done = place.run(Job(same), records=range(5_000), split_bytes=1_000)
    assert [record for record, _ in done.pairs] == list(range(5_000))
    assert done.report["map_tasks"] == 5


@pytest.mark.slow
def test_a_failure_names_the_record(place: Place) -> None:
    error = place.failure(Job(lambda record: [(1 / record, 1)]), records=[*[1] * 1_500, 0])
    assert "at record 1,501: ZeroDivisionError" in str(error)


def test_what_is_no_input_is_refused(place: Place) -> None:
    with pytest.raises(TypeError, match="either inputs, or lines=, or records="):
        place.run(Job(same), "in.txt", lines=["a"])
    with pytest.raises(TypeError, match="expected text, got 1; records=… takes any values"):
        place.run(Job(same), lines=[1])
    with pytest.raises(TypeError, match="expected a list of records"):
        place.run(Job(same), records="abc")
    with pytest.raises(InputError, match="the records cannot be sent"):
        place.run(Job(same), records=[threading.Lock()])
    with pytest.raises(JobDefinitionError, match="cannot be had as text"):
        place.run(Job(batch("text")(lambda text: [(text, 1)])), records=["a"])


# -- the first records --------------------------------------------------------------------------------


@pytest.mark.parametrize("split_bytes", [1, 5, 1_000])
@pytest.mark.parametrize("limit", [1, 4, 5, 7, 100])
def test_the_first_records_are_those_of_the_input_in_its_order(
    place: Place, limit: int, split_bytes: int
) -> None:
    files = [place.write(f"{name}.txt", "".join(f"{name}{n}\n" for n in range(4))) for name in "cab"]
    done = place.run(Job(same), *files, limit=limit, split_bytes=split_bytes, inline=True)
    everything = [f"{name}{n}" for name in "cab" for n in range(4)]
    assert [record for record, _ in done.pairs] == everything[:limit]


@pytest.mark.parametrize("kind", ["records", "split", "text", "bytes"])
def test_batches_hold_no_more_records_than_asked_for(place: Place, kind: str) -> None:
    @batch(kind)
    def mapper(some: Any) -> Any:
        lines = some.splitlines() if isinstance(some, str | bytes) else list(some)
        yield "", [line if isinstance(line, str) else line.decode() for line in lines]

    done = place.run(Job(mapper), place.lines("a", "b", "c"), limit=2, inline=True)
    assert done.pairs == [("", ["a", "b"])]


@pytest.mark.slow
def test_a_mistake_behind_the_first_records_is_not_met(place: Place) -> None:
    damaged = place.write("in.txt", b"a\nb\n\xff\n")
    assert place.run(Job(same), damaged, limit=2, inline=True).pairs == [("a", 1), ("b", 1)]
    assert "not valid utf-8" in str(place.failure(Job(same), damaged, limit=3, inline=True))


@pytest.mark.slow
def test_borders_of_a_sorted_output_come_from_the_first_records(place: Place) -> None:
    job = Job(steps={"sort": Step(mapper=same, reducer=identity, partitioner=TotalOrder(), partitions=2)})
    done = place.run(job, place.lines(*"dcbaz"), limit=4, split_bytes=2, workers=2)
    assert [key for key, _ in done.pairs] == list("abcd")


def test_a_limit_is_at_least_one(place: Place) -> None:
    with pytest.raises(UsageError, match="choose at least 1"):
        place.run(Job(same), place.lines("a"), limit=0)
