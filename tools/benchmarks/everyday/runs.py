"""Runs one operation on one side, in a new process, and calculates its time on many cores.

The calculation favours the pool: its script is taken to work while its workers do, and ours is not.

This module runs processes, and reads Linux's /proc.
"""

from __future__ import annotations

import csv
import json
import os
import shutil
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple
from unittest.mock import patch

from xxhash import xxh3_64

from mapreduce.reports.traces import local_history
from tools.benchmarks.standard.meter import Meter


class Side(NamedTuple):
    """Who answers.

    Attributes:
        module, slots: These are arguments of `programs`.
        variables, peer_pids: They belong to its ring, if it has one.
    """

    name: str
    python: str
    module: str
    slots: int
    variables: tuple[tuple[str, str], ...] = ()
    peer_pids: tuple[int, ...] = ()


class Run(NamedTuple):
    """The figures of a run. `calculated_s` is its time if each slot had a core."""

    cpu_s: float
    calculated_s: float
    elapsed_s: float
    answer: str


def measure(side: Side, verb: str, path: Path) -> Run:
    """Run an operation in an empty project.

    Raises:
        subprocess.CalledProcessError: it has failed.
    """
    with (
        TemporaryDirectory() as folder,
        patch.dict(os.environ, XDG_STATE_HOME=f"{folder}/state", RINGREDUCE_HISTORY="on"),
    ):
        project, out, printed = Path(folder, "project"), Path(folder, "out"), Path(folder, "printed")
        shutil.copytree(Path(__file__).with_name("programs"), project / "programs")
        command = _command(side, verb, path, out)
        peers = Meter(side.peer_pids)
        began_at = time.monotonic()
        with printed.open("w") as file:
            own_s, cpu_s = _cpu_times(command, project, dict(side.variables), file)
        elapsed_s = time.monotonic() - began_at
        peers.sample()
        calculated_s = _calculated_s(side, own_s, cpu_s)
        return Run(cpu_s + peers.cpu_s, calculated_s, elapsed_s, _answer(verb, printed.read_text(), out))


def _command(side: Side, verb: str, path: Path, out: Path) -> list[str]:
    if (verb, side.module) != ("command", "on_ringreduce"):
        return [side.python, "-m", "programs", side.module, verb, str(path), str(out), str(side.slots)]
    job = "programs.job:of_csv" if ".csv" in path.name else "programs.job:of_json"
    words = ["submit"] if side.peer_pids else ["run", f"--workers={side.slots}"]
    return [side.python, "-m", "ringreduce", *words, "--quiet", job, str(path)]


def _cpu_times(
    command: Sequence[str], folder: Path, variables: dict[str, str], out: Any
) -> tuple[float, float]:
    """Return the CPU time of a command's own process, and that with its children."""
    with subprocess.Popen(command, cwd=folder, env=os.environ | variables, stdout=out) as process:
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)  # /proc keeps its times until it is reaped
        fields = Path(f"/proc/{process.pid}/stat").read_bytes().rpartition(b")")[2].split()
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    seconds = [int(ticks) / os.sysconf("SC_CLK_TCK") for ticks in fields[11:15]]
    return sum(seconds[:2]), sum(seconds)


def _calculated_s(side: Side, own_s: float, cpu_s: float) -> float:
    if side.module != "on_ringreduce":
        return max(own_s, cpu_s / max(1, side.slots))
    traces = filter(None, (local_history.find(job.job_id) for job in local_history.summaries()))
    stages = [
        [attempt.cpu_s for attempt in trace.attempts if attempt.stage == stage.index]
        for trace in traces
        for stage in trace.stages
    ]
    starting_s = max(0.0, cpu_s - own_s - sum(map(sum, stages))) / side.slots
    return own_s + starting_s + sum(max([*tasks, sum(tasks) / side.slots]) for tasks in stages)


def _answer(verb: str, printed: str, out: Path) -> str:
    """Return a digest that is equal for all sides. The order of written rows counts."""
    digest = xxh3_64()
    for part in sorted(out.glob("part-*")):
        with part.open(newline="") as file:
            for row in csv.DictReader(file) if verb == "write_csv" else map(json.loads, file):
                digest.update(f"{row['id']} {row['vowels']} {row['hash']}\n".encode())
    if "\t" in printed:
        answer = {user: int(amount) for user, amount in map(str.split, printed.splitlines())}
    else:
        answer = json.loads(printed)
    digest.update(json.dumps(answer, sort_keys=True).encode())
    return digest.hexdigest()
