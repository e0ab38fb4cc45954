"""Programs whose calls crash, hang or fail, where the row is not at fault.

Each ends by itself if a release gets it wrong: nothing waits for ever.
"""

from __future__ import annotations

import fcntl
import functools
import os
import signal
import sqlite3
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import ringreduce as rr

from tools.release.compat.ordinary.programs.harness import (
    Answers,
    main,
    observed,
    program,
    write_lines,
)

GOOD_ROWS = ["1", "2", "3"]
UNLUCKY_ROW = "30"
_connection = {"is_open": False}


def _count(event: str) -> int:
    """Note an event, and return how often it has happened in all processes."""
    with open(event, "a") as marks:
        marks.write(".")
    return os.path.getsize(event)


def _rows_after_rerun(function: Any, slots: int, **options: Any) -> list[str]:
    """Write the good rows over a complete output of them. The job may fail, but none may be missing."""
    Path("out").mkdir()
    write_lines("out/part-00000", GOOD_ROWS)
    Path("out/_SUCCESS").touch()
    with suppress(rr.JobError), rr.session(on_bad_record="skip:100", **options, **observed(slots)):
        rr.read(write_lines("rows.gz", GOOD_ROWS)).map(function, divisible=True).write("out", overwrite=True)
    return [row for part in sorted(Path("out").glob("part-*")) for row in part.read_text().split()]


@functools.cache
def _large_model() -> bytearray:
    return bytearray(600 << 20)


@program(fixed_slots=1, only_answer=True)
def model_too_large(slots: int) -> Answers:
    """The model exceeds the memory limit, whichever row loads it."""
    return _rows_after_rerun(
        lambda row: row + str(_large_model()[0]), slots, memory_bytes=300 << 20
    ), GOOD_ROWS


class _CrashingModel:
    def __init__(self) -> None:
        os.kill(os.getpid(), signal.SIGILL)  # as does a wheel for another processor

    def __call__(self, row: str) -> str:
        return row


@program(fixed_slots=1, only_answer=True)
def model_crashes(slots: int) -> Answers:
    """The model's library crashes in `__init__`."""
    return _rows_after_rerun(_CrashingModel, slots), GOOD_ROWS


@program(fixed_slots=1, only_answer=True)
def silent_service(slots: int) -> Answers:
    """After two answers, the service is silent for four calls."""

    def ask(row: str) -> str:
        time.sleep(60 if 3 <= _count("calls") <= 6 else 0.05)
        return row

    return _rows_after_rerun(ask, slots, task_timeout_s=1), GOOD_ROWS


@program(fixed_slots=3, only_answer=True)
def two_unfit_peers(_slots: int) -> Answers:
    """Only the last of three peers has the memory for the large rows. No row fails twice on one peer."""
    log = Path("failures").absolute()
    log.touch()

    def parse(row: int) -> int:
        time.sleep(0.02)
        if row % 10 == 5 and os.environ["HOSTNAME"] != "large":
            with open(log, "a") as failures:
                print(row, os.environ["HOSTNAME"], file=failures)
            raise MemoryError
        return row

    os.environ["HOSTNAME"] = "small"  # a peer inherits it
    with rr.LocalSwarm(peers=1, slots=1) as ring:
        for machine in ("tiny", "large"):
            os.environ["HOSTNAME"] = machine
            ring.add()
        del os.environ["HOSTNAME"]
        counts = []
        for start, on_bad_record in ((0, "skip:100"), (100, "fail")):
            with rr.session(on=ring, on_bad_record=on_bad_record):
                counts.append(len(rr.items(range(start, start + 100)).map(parse, divisible=True).collect()))
    repeated = [failure for failure, times in Counter(log.read_text().splitlines()).items() if times > 1]
    return (counts, repeated), ([100, 100], [])


@program(fixed_slots=1, only_answer=True)
def circle_of_links(slots: int) -> Answers:
    """A generator yields for five times the time limit, and another function follows it."""

    def pages(site: str) -> Iterator[str]:
        for _ in range(100 if site == "6" else 1):
            time.sleep(0.05)
            yield site

    def parse(page: str) -> str:
        time.sleep(0.002)
        return page

    try:
        with rr.session(task_timeout_s=1, **observed(slots)):
            sites = rr.read(write_lines("sites.gz", range(10)))
            sites.flat_map(pages, divisible=True).map(parse, divisible=True).count()
    except rr.JobError as error:
        return "stopped" if "longer than 1 s" in str(error) else str(error), "stopped"
    return "never stopped", "stopped"


def _calls_of_a_row_that_fails_once(hold: Callable[[], Any]) -> int:
    """Count them, if each call opens something that only one call can hold, and closes it unless it fails."""

    def call(row: str) -> None:
        fails = row == UNLUCKY_ROW and _count("calls") == 1
        held = hold()
        time.sleep(0.005)
        if fails:
            raise ConnectionError("reset")
        held.close()

    rr.read(write_lines("rows.gz", range(40))).map(call, divisible=True).count()
    return os.path.getsize("calls")


@program(fixed_slots=1, only_answer=True)
def failure_under_lock(_slots: int) -> Answers:
    """A call fails while it has a file locked. Its first retry gets the lock."""

    def lock() -> Any:
        file = open("lock", "w")  # noqa: SIM115  # a `with` would release it
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return file

    return _calls_of_a_row_that_fails_once(lock), 2


@program(fixed_slots=1, only_answer=True)
def failure_in_transaction(_slots: int) -> Answers:
    """The same with a database."""

    def begin() -> sqlite3.Connection:
        database = sqlite3.connect("database", timeout=0)
        database.execute("begin immediate")
        return database

    return _calls_of_a_row_that_fails_once(begin), 2


@program(fixed_slots=1, only_answer=True)
def dead_connection(slots: int) -> Answers:
    """The server closes the connection of `setup` once. The third try has a new one, if more are allowed."""

    def connect() -> None:
        _connection["is_open"] = True

    def mapper(row: str) -> Iterator[tuple[int, int]]:
        time.sleep(0.01)
        if row == UNLUCKY_ROW and _count("calls") == 1:
            _connection["is_open"] = False
        if not _connection["is_open"]:
            raise ConnectionError("the connection is closed")
        yield int(row), 1

    job = rr.Job(mapper, setup=connect, max_attempts=4, divisible=True)
    rows = [row for row, _ in job.run(write_lines("rows.gz", range(60)), **observed(slots))]
    return (os.path.getsize("calls") <= 3, rows), (True, list(range(60)))


if __name__ == "__main__":
    main()
