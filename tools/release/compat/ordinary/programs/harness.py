"""What the programs share. `python SCRIPT PROGRAM SLOTS` runs one, and writes `figures.json`.

Counting calls must not change how a function is run. So `call_service` appends to a file, a side effect like
that of a request, and `think` prints, which pure functions may do. Quick functions are not counted.
"""

from __future__ import annotations

import gzip
import json
import os
import re
import reprlib
import sys
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

import ringreduce as rr

Row = dict[str, Any]
Answers = tuple[object, object]  # the program's answer, and the right one
Body = Callable[[int], Answers]
T = TypeVar("T")

CALL_S = 0.02
HELD_ROWS = 80  # of a program that holds something, in files of 20
_CALLED = "<called>"
_LOADED = re.compile(r"<(\d+) loads ([^>]+)>")


@dataclass(frozen=True, slots=True)
class Program:
    """A program, and how to judge it.

    Attributes:
        computes: It does not sleep, so its attempts are measured in CPU time. Their elapsed time would
            depend on how many of them share a core.
        spare_calls: Each slot may make so many more calls than in an earlier release.
        fixed_slots: It runs only on so many slots, whichever are asked for.
        only_answer: Its costs are not compared, since they are mostly those of failed attempts.
        needs_libraries: It imports some of those that `libraries.py` installs.
    """

    body: Body
    computes: bool = False
    spare_calls: int = 0
    fixed_slots: int | None = None
    only_answer: bool = False
    needs_libraries: bool = False

    @property
    def name(self) -> str:
        """Its name on the command line."""
        return self.body.__name__


PROGRAMS: dict[str, Program] = {}
_traces: list[Any] = []
_messages: list[str] = []


def program(**how: Any) -> Callable[[Body], Body]:
    """Add a function to `PROGRAMS`, with the attributes of `Program`."""

    def add(body: Body) -> Body:
        PROGRAMS[body.__name__] = Program(body, **how)
        return body

    return add


def think(number: int, seconds: float = CALL_S) -> int:
    """Square a number slowly, without a side effect."""
    print(_CALLED)
    time.sleep(seconds)
    return number * number


def call_service(number: int, *, fails_once: bool = False) -> int:
    """Square a number slowly, with a side effect."""
    with open("requests.log", "a") as log:
        log.write(f"{number}\n")
    time.sleep(CALL_S)
    if fails_once and not Path(f"refused-{number}").exists():
        Path(f"refused-{number}").touch()
        raise ConnectionError("503 Service Unavailable")
    return number * number


def squares(count: int) -> list[int]:
    """Return the right results of `think` or `call_service` for so many rows."""
    return [number * number for number in range(count)]


def write_lines(name: str, lines: Iterable[object]) -> str:
    """Write a text file, compressed if its name says so, and return the name."""
    data = "".join(f"{line}\n" for line in lines).encode()
    Path(name).write_bytes(gzip.compress(data, 1) if name.endswith(".gz") else data)
    return name


def csv_of_ids(count: int) -> rr.Dataset[Any]:
    """Write one CSV file whose column `id` numbers the rows, and read it."""
    return rr.read_csv(write_lines("ids.csv", ["id", *range(count)]))


def numbers_in_files() -> rr.Dataset[int]:
    """Write `HELD_ROWS` numbers into several files of the folder `numbers`, and read them."""
    Path("numbers").mkdir()
    for first in range(0, HELD_ROWS, 20):
        write_lines(f"numbers/{first:03}.txt", range(first, first + 20))
    return rr.read("numbers").map(int)


def worked(result: T) -> tuple[int, T]:
    """Take the time of a call, and return the process with the result."""
    think(0)
    return os.getpid(), result


def note_load(name: str) -> None:
    """Count a load, without a side effect."""
    print(f"<{os.getpid()} loads {name}>")


def spread_answers(rows: Iterable[tuple[int, object]], right: object, slots: int) -> Answers:
    """Check rows from `worked`: several processes have made them, and no slot has loaded anything twice."""
    processes, results = zip(*rows, strict=True)
    loads = [load for message in _messages for load in _LOADED.findall(message)]
    loaders = {process for process, _ in loads}
    if len(set(processes)) == 1:
        return "one process", "several"
    if len(loaders) > slots:
        return f"loads in {len(loaders)} processes", f"at most {slots}"
    if len(loads) > len(set(loads)):
        return f"{len(loads)} loads", len(set(loads))
    return list(results), right


def observed(slots: int) -> dict[str, Any]:
    """Return the options for `Job.run`. Datasets get them from the session."""
    return {"workers": slots, "on_trace": _traces.append, "on_message": _messages.append}


def calls_so_far() -> int:
    """Count the calls of `think` and `call_service`, those of failed attempts included."""
    log = Path("requests.log")
    requests = log.read_text().count("\n") if log.exists() else 0
    return requests + sum(message.count(_CALLED) for message in _messages)


def main() -> None:
    """Run the program that the command line names."""
    chosen = PROGRAMS[sys.argv[1]]
    slots = int(sys.argv[2])
    try:
        with rr.session(on="local", **observed(slots)):
            answer, right = chosen.body(slots)
        problem = (
            "" if answer == right else f"wrong answer: {reprlib.repr(answer)}, not {reprlib.repr(right)}"
        )
    except rr.RingreduceError as error:
        problem = f"failed: {str(error).splitlines()[0]}"
    attempts = [attempt for trace in _traces for attempt in trace.attempts]
    figures = {
        "problem": problem,
        "calls": calls_so_far(),
        "workers": min(slots, len({attempt.peer for attempt in attempts})),
        "longest_s": max((one.cpu_s if chosen.computes else one.duration_s for one in attempts), default=0.0),
    }
    Path("figures.json").write_text(json.dumps(figures))
