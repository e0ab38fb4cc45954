"""Programs with `setup`, `teardown` or a class. They pass `divisible=True` if the release has it."""

from __future__ import annotations

import collections
import os
import random
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, TextIO

import ringreduce as rr

from tools.release.compat.ordinary.programs.harness import (
    Answers,
    Row,
    csv_of_ids,
    main,
    observed,
    program,
    squares,
    think,
    write_lines,
)

ROWS = 150
_details: TextIO
_factor = 0


def _values(job: rr.Job, slots: int) -> list[Any]:
    return [value for _, value in job.run(write_lines("ids.txt", range(ROWS)), **observed(slots))]


@program()
def file_for_each_task(slots: int) -> Answers:
    """`setup` opens a file, and `teardown` closes it."""

    def setup() -> None:
        global _details  # noqa: PLW0603  # that is how hooks pass things on
        _details = open(f"details-{rr.task.task_id}", "w")  # noqa: SIM115  # `teardown` closes it

    def teardown() -> None:
        _details.close()

    def mapper(line: str) -> Iterator[tuple[str, int]]:
        _details.write(f"{think(int(line))}\n")
        yield line, 1

    _values(rr.Job(mapper, setup=setup, teardown=teardown, divisible=True), slots)
    written = [int(line) for path in Path().glob("details-*") for line in path.read_text().split()]
    return sorted(written), squares(ROWS)


@program()
def seed_for_each_task(slots: int) -> Answers:
    """`setup` seeds the generator with the task's id, so that all draws differ."""

    def mapper(line: str) -> Iterator[tuple[int, float]]:
        yield think(int(line)), random.random()

    draws = _values(rr.Job(mapper, setup=lambda: random.seed(rr.task.task_id), divisible=True), slots)
    return len(set(draws)), ROWS


@program()
def slow_setup(slots: int) -> Answers:
    """`setup` loads a table. No process may do that twice."""

    def setup() -> None:
        global _factor  # noqa: PLW0603  # that is how hooks pass things on
        with open("loads.log", "a") as log:
            log.write(f"{os.getpid()}\n")
        time.sleep(0.5)
        _factor = 1

    values = _values(
        rr.Job(lambda line: [(line, _factor * think(int(line)))], setup=setup, divisible=True), slots
    )
    loads = collections.Counter(Path("loads.log").read_text().split())
    return {"loads": max(loads.values()), "sum": sum(values)}, {"loads": 1, "sum": sum(squares(ROWS))}


class _Model:
    def __init__(self) -> None:
        time.sleep(0.5)
        self.column = "id"

    def __call__(self, row: Row) -> int:
        return think(row[self.column])


@program()
def model_class(slots: int) -> Answers:
    """A class loads its model once in each process."""
    return csv_of_ids(80 * slots).map(_Model, divisible=True).collect(), squares(80 * slots)


if __name__ == "__main__":
    main()
