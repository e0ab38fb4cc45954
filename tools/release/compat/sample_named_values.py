"""A user's script of `sample_names.py`: its rows, results and globals are of ringreduce's own classes.

It prints its rows as JSON. If the folder `pairs` is missing, it writes that first.
"""

import enum
import json
import os
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
import ringreduce as rr

SKIP = object()


@dataclass(frozen=True)
class Place:
    """A dataclass of the script."""

    city: str


class Size(enum.Enum):
    """An enum of the script."""

    LARGE = 1


class Point(NamedTuple):
    """A named tuple of the script."""

    x: int


class Label(msgspec.Struct):
    """A struct of the script."""

    text: str


class Box:
    """Only a pickle can hold it."""

    def __init__(self, content: object) -> None:
        self.content = content


def words(line: str) -> Iterator[tuple[str, int]]:
    """A mapper."""
    yield line, 1


def total(word: str, counts: Any) -> Iterator[tuple[str, int]]:
    """A reducer."""
    yield word, sum(counts)


def lines(file: Any) -> Any:
    """A reader."""
    return file


READERS = [rr.Csv(), rr.Text(), rr.JsonLines(), rr.Json(), rr.Pairs(), rr.WholeFile(), rr.FixedLength(4)]
OTHER_READERS = [rr.Parquet(), rr.Warc(), rr.reader(lines)]
JOB = rr.Job(words, total, partitioner=rr.TotalOrder())  # the script never asks for its class `Step`
READY_MADE = rr.steps.count(by="city")
ERROR = rr.BadValue("no answer")
LOOKUP: list[Any] = []


def same(row: Any) -> Any:
    """Return the row, so that it is both key and result."""
    return row


def twice(row: Any) -> Any:
    """Return a list of results, each of which has its own pickle."""
    return [row, SKIP]


def changed(row: Any) -> bool:
    """Change the row, which the cache of a filter then stores."""
    row["seen"] = "yes"
    return True


def of_script(row: int) -> Any:
    """Return values that only the script can name."""
    return [SKIP, Place("Oslo"), Size.LARGE, Point(row), Label("a"), Box(SKIP)]


def errors(row: Any) -> Any:
    """Return errors."""
    try:
        return row["town"]
    except KeyError as missing:
        return [missing, rr.BadValue("no answer"), rr.InputError("no file"), rr.FileLost("no copy")]


def definitions(_: int) -> Any:
    """Return parts of jobs."""
    job = rr.Job(words, total, partitioner=rr.TotalOrder())
    return [rr.Csv(), rr.Text(), rr.Table, rr.identity, job, *job.steps.values()]


def with_task(row: int) -> Any:
    """Use the running task."""
    rr.task.counters["rows"] += 1
    return row


def with_readers(_: int) -> Any:
    """Use readers."""
    return len(READERS) + len(OTHER_READERS)


def with_job(_: int) -> Any:
    """Use a job."""
    return len(JOB.steps)


def with_ready_made_job(_: int) -> Any:
    """Use a ready-made step."""
    return len(READY_MADE.steps)


def with_error(_: int) -> Any:
    """Use an error."""
    return str(ERROR)


def with_rows(_: int) -> Any:
    """Use CSV rows."""
    return LOOKUP[0]["CITY"]


def shown(value: Any) -> Any:
    """Describe a value, with the classes of all that it holds."""
    if value is SKIP:
        return "SKIP"
    if isinstance(value, Box):
        return ["Box", shown(value.content)]
    if isinstance(value, dict):
        return [type(value).__name__, {name: shown(one) for name, one in value.items()}]
    if isinstance(value, list | tuple):
        return [type(value).__name__, *map(shown, value)]
    if isinstance(value, rr.Job):
        return ["Job", shown(list(value.steps.values()))]
    if isinstance(value, rr.Step):
        return ["Step", *map(shown, (value.mapper, value.reducer, value.partitioner))]
    if isinstance(value, rr.Csv):
        return ["Csv", value.delimiter, value.header]
    if isinstance(value, str | int | Exception | Place | Size | Label):
        return repr(value)
    return getattr(value, "__name__", type(value).__name__)


def paired(row: Any) -> tuple[str, Any]:
    """Return a pair whose value has classes with names. No output holds a pickle."""
    return row["city"], [row, Place(row["city"]), Size.LARGE, Point(1), rr.TotalOrder()]


def datasets() -> dict[str, Any]:
    """Return each dataset by its name."""
    cities = rr.read_csv("cities.csv")
    one = rr.items([1])
    rows = {
        "csv-rows": cities,
        "shuffled-rows": cities.repartition(1),
        "joined-rows": cities.join(cities.map(lambda row: {"id": row["id"], "row": row}), on="id"),
        "arrays": rr.read("arrays.jsonl", reader=rr.JsonLines()),
        "readers": rr.items([*READERS, rr.TotalOrder()]),
        "script-rows": rr.items([Place("Oslo"), Size.LARGE, Point(1)]),
    }
    of_numbers = (of_script, definitions, with_task, with_readers, with_job, with_ready_made_job, with_error)
    return {
        **{name: dataset.map(same, cache=name) for name, dataset in rows.items()},
        **{f.__name__: one.map(f, cache=f.__name__) for f in (*of_numbers, with_rows)},
        "errors": cities.map(errors, cache="errors"),
        "lists": cities.flat_map(twice, cache="lists"),
        "filtered": cities.filter(changed, cache="filtered"),
        "pairs": rr.read("pairs", reader=rr.Pairs()),
    }


if __name__ == "__main__":
    with rr.session(on="local"):
        LOOKUP += rr.read_csv("cities.csv").collect(pickled=True)
    with rr.session(on="ring" if "RINGREDUCE_PEER" in os.environ else "local", pickled=True):
        if not os.path.exists("pairs"):
            rr.read_csv("cities.csv").map(paired).write("pairs", out_format="msgpack")
        print(json.dumps({name: dataset.map(shown).collect() for name, dataset in datasets().items()}))
