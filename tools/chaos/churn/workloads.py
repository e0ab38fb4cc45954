"""What a client runs during a mass loss, and what is observed of it.

Tasks append "began UNIT" to one file, and "arrived UNIT" follows when the user has the result of a call or
a command. So the order of the lines shows work that ran again, without any clock.
"""

from __future__ import annotations

import json
import shlex
import shutil
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from tools.chaos.churn import programs
from tools.chaos.churn.programs import ANSWERS, UNIT_S, UNITS, note

WORKLOADS = (*ANSWERS, "each")


class Event(NamedTuple):
    """A line of the file, with the time at which it was read."""

    kind: str
    unit: int
    at: float


def ran_again(events: Iterable[Event]) -> list[int]:
    """Return the units that began after their result had arrived."""
    arrived = set()
    repeated = []
    for event in events:
        if event.kind == "arrived":
            arrived.add(event.unit)
        elif event.unit in arrived:
            repeated.append(event.unit)
    return repeated


class Workload:
    """One of `WORKLOADS`, with its files below a directory.

    Attributes:
        project: the client's working directory.
        has_arrivals: results reach the user unit by unit.
        events: those that `poll` has read.
    """

    def __init__(self, name: str, directory: Path) -> None:
        self.project = directory / "project"
        self.has_arrivals = name in ("joblib", "each")
        self.events: list[Event] = []
        self._name = name
        self._file = directory / "events.log"

    def prepare(self) -> list[str]:
        """Write the project, and return the client's command."""
        self.project.mkdir()
        self._file.touch()
        if self._name != "each":
            shutil.copy(programs.__file__, self.project)
            return [sys.executable, "programs.py", self._name, str(self._file)]
        names = [str(unit) for unit in range(UNITS)]
        for name in names:
            (self.project / name).write_text(f"{name}\n")
        command = f"echo began {{}} >>{shlex.quote(str(self._file))}; sleep {UNIT_S}; tee {{out}}/{{}} <{{}}"
        return [sys.executable, "-m", "p2p.cli", "each", command, *names, "-o", "out"]

    def poll(self) -> None:
        """Read the new events."""
        for unit in self._delivered().keys() - self.units("arrived"):
            note(str(self._file), "arrived", unit)
        whole_lines = self._file.read_text().split("\n")[:-1]
        for kind, number in map(str.split, whole_lines[len(self.events) :]):
            self.events.append(Event(kind, int(number), time.monotonic()))

    def units(self, kind: str) -> set[int]:
        """Return the units that have an event of a kind."""
        return {event.unit for event in self.events if event.kind == kind}

    def is_right(self, printed: str) -> bool:
        """Whether a client that has printed this has given the right answer."""
        if self._name != "each":
            return printed == f"{json.dumps(ANSWERS[self._name])}\n"
        expected = {unit: f"{unit}\n" for unit in range(UNITS)}
        found = {unit: path.read_text() for unit, path in self._delivered().items()}
        is_complete = (self.project / "out" / "_SUCCESS").exists()
        return is_complete and found == expected and printed == "".join(expected.values())

    def _delivered(self) -> dict[int, Path]:
        return {int(path.name): path for path in self.project.glob("out/[0-9]*")}
