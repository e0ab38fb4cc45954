"""Runs the job on a rival's fresh cluster while its nodes are replaced.

A node's processes are known by a variable in their environment, whoever is their parent.
"""

from __future__ import annotations

import importlib
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import Protocol, cast

from p2p.client import process_faults
from tools.chaos.chaos_peer import PeerWouldNotStart
from tools.chaos.churn.runs import Loss, Run
from tools.checks.engines.clusters import HOST, free_port

PACKAGES = {"dask": "distributed", "ray": "ray", "spark": "pyspark"}
START_LIMIT_S = 240.0
NODE_VARIABLE = "CHURN_NODE"
SPARED = -1
ROOT = Path(__file__).parents[4]


class Rival(Protocol):
    """A module that runs the job on another engine.

    Attributes:
        DRIVER_COORDINATES: the client is a part of the coordinator, and shares its node.
    """

    DRIVER_COORDINATES: bool

    def prepare(self, home: Path) -> dict[str, str]:
        """Write its settings into an empty directory; return the variables for all its processes."""

    def coordinator(self, port: int) -> list[str]:
        """Return the command of the coordinator, which runs no tasks."""

    def worker(self, port: int, disk: Path) -> list[str]:
        """Return the command of a node."""

    def drive(self, port: int, nodes: int, tasks: int, tell: Callable[[int], None]) -> dict[int, list[int]]:
        """Wait for the nodes and return the job's result. Tell 0 at its start, then the finished maps."""


def run_on_rival(run: Run, seed: int) -> None:
    """Fill in a run.

    Raises:
        PeerWouldNotStart: the job did not begin.
    """
    # A short path: Ray puts Unix sockets below it.
    with tempfile.TemporaryDirectory(dir="/tmp", ignore_cleanup_errors=True) as home:
        trial = _Trial(run, Path(home))
        with ThreadPoolExecutor(1) as pool:
            try:
                trial.go(pool, seed)
            finally:
                trial.close()


class _Trial:
    def __init__(self, run: Run, home: Path) -> None:
        self._run, self._home, self._port = run, home, free_port()
        self._rival = cast(Rival, importlib.import_module(f"{__package__}.{run.engine}_job"))
        path = os.pathsep.join(filter(None, (str(ROOT), os.environ.get("PYTHONPATH"))))
        self._environment = os.environ | self._rival.prepare(home) | {"PYTHONPATH": path}
        self._head = SPARED if run.is_spared else 0
        self._living: list[int] = []
        self._made = 0
        self._processes: list[subprocess.Popen[str]] = []
        self._has_begun = threading.Event()
        self._began_at = 0.0

    def go(self, pool: ThreadPoolExecutor, seed: int) -> None:
        run, schedule = self._run, self._run.schedule
        self._start(self._head, self._rival.coordinator(self._port))
        self._await(self._listens)
        for _ in range(schedule.peers):
            self._join()
        words = map(str, (run.engine, self._port, schedule.peers, schedule.tasks))
        node = self._head if self._rival.DRIVER_COORDINATES else SPARED
        driver = self._start(node, [sys.executable, "-m", f"{__package__}.driver", *words], is_heard=True)
        following = pool.submit(self._follow, driver)
        self._await(self._has_begun.is_set)
        for blow in schedule.blows(run.way, seed):
            if wait([following], max(0.0, blow.at_s - self._age_s())).done:
                break
            victim = self._living.pop(blow.rank)
            run.losses.append(Loss(self._age_s(), victim == self._head, blow.is_silent))
            self._signal(victim, signal.SIGSTOP if blow.is_silent else signal.SIGKILL)
            self._join()
        has_ended = wait([following], max(0.0, schedule.limit_s - self._age_s())).done
        answer = following.result() if has_ended else None
        if answer is None:
            run.took_s = self._age_s()
            run.wrong.append(f"no answer: its client {'ended' if has_ended else 'still waits'}")
        elif answer != schedule.answer:
            run.wrong.append("a wrong answer")

    def close(self) -> None:
        for node in range(SPARED, self._made + 1):
            self._signal(node, signal.SIGKILL)
        for process in self._processes:
            process.wait()

    def _age_s(self) -> float:
        return time.monotonic() - self._began_at

    def _follow(self, driver: subprocess.Popen[str]) -> dict[int, list[int]] | None:
        assert driver.stdout is not None
        with driver.stdout as lines:
            for word, _, rest in (line.partition(" ") for line in lines):
                if word == "done":
                    self._began_at = self._began_at or time.monotonic()
                    self._has_begun.set()
                    self._run.note(self._age_s(), int(rest))
                elif word == "answer":
                    self._run.took_s = self._age_s()
                    return dict(json.loads(rest))
        return None

    def _join(self) -> None:
        self._start(self._made, self._rival.worker(self._port, self._home / f"node-{self._made}"))
        self._living.append(self._made)
        self._made += 1

    def _start(self, node: int, command: Sequence[str], *, is_heard: bool = False) -> subprocess.Popen[str]:
        with (self._home / "log").open("ab") as log:
            process = subprocess.Popen(
                command,
                env=self._environment | {NODE_VARIABLE: f"{self._home}:{node}"},
                cwd=self._home,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE if is_heard else log,
                stderr=log,
                text=True,
                start_new_session=True,
            )
        self._processes.append(process)
        return process

    def _signal(self, node: int, number: int) -> None:
        # Twice, for the children that were born meanwhile.
        for _ in range(2):
            marked = process_faults.with_variable(f"{NODE_VARIABLE}={self._home}:{node}")
            process_faults.signal_all(marked, number)

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((HOST, self._port)) == 0

    def _await(self, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + START_LIMIT_S
        while not holds():
            if time.monotonic() > deadline or any(one.poll() is not None for one in self._processes):
                log = (self._home / "log").read_text(errors="replace")[-4_000:]
                raise PeerWouldNotStart(f"{self._run.engine} did not start:\n{log}")
            time.sleep(0.1)
