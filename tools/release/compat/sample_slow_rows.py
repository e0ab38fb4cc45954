"""The functions of `sample_divided.py`. Each result says whether it was made during the recording."""

import os
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any

from mapreduce import Job, task

RECORDING_VARIABLE = "RINGREDUCE_SAMPLES_WAIT"
ROW_S = 0.2
LAST_ROW = 39  # the recording waits there


@dataclass(frozen=True)
class Square:
    """A tape's pickle of a dataclass names functions of ours."""

    value: int
    is_recorded: bool


def mapper(line: str) -> Iterator[tuple[int, Square]]:
    """Square a number, slowly during the recording."""
    row = int(line)
    is_recorded = RECORDING_VARIABLE in os.environ
    if is_recorded:
        time.sleep(3600 if row == LAST_ROW else ROW_S)
    task.counters["rows"] += 1
    yield row, Square(row * row, is_recorded)


def reducer(row: int, squares: Iterable[Square]) -> Iterator[tuple[int, tuple[int, bool]]]:
    """Turn each square into plain values."""
    for square in squares:
        yield row, (square.value, square.is_recorded)


def behind_join(row: dict[str, Any]) -> dict[str, Any]:
    """Return the row to aggregate."""
    is_recorded = RECORDING_VARIABLE in os.environ
    if is_recorded and row["id"] == LAST_ROW:
        time.sleep(3600)
    return {"city": row["city"], "price": row["cents"] / 100, "recorded": int(is_recorded)}


job = Job(mapper=mapper, reducer=reducer, partitions=1, divisible=True)
