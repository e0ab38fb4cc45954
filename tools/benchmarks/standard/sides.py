"""A side of the benchmark: a client that stays between jobs, with its engine's processes.

This module starts and ends processes.
"""

from __future__ import annotations

import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tools.benchmarks.checkouts import Checkout
from tools.benchmarks.standard.meter import Meter, family
from tools.benchmarks.standard.results import BEFORE, OURS, Answer, Run, answer_of_parts, answer_of_rows
from tools.checks.engines.clusters import offline_ray

SIDES = ("script", "spark", "dask", "dask_cluster", "ray", *OURS)
PEERS = 3
WARM_UPS = 2
PREPARING_LIMIT_S = 600.0  # for each step that is not measured
SAMPLE_EVERY_S = 0.25
SHOWN_LOG_CHARS = 2000


class SideFailed(Exception):
    """A side has ended, or has not started."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setup:
    """What all sides get. With 0, `slots` and `memory_bytes` are the defaults, and `port` is any."""

    inputs: Sequence[Path]
    warm_up_text: Path
    scale: float
    slots: int
    memory_bytes: int
    port: int
    limit_s: float


def build_of(checkout: Checkout | None, memory_bytes: int) -> str:
    """Return a side's `Run.build`."""
    return f"{checkout.label} {memory_bytes}" if checkout else ""


def slots_of_peers(slots: int) -> list[int]:
    """Share out the slots of a ring. Each peer gets at least one."""
    return [max(1, len(range(number, slots, PEERS))) for number in range(PEERS)]


class Side:
    """Starts and warms up before its first job, and again after `close`.

    Args:
        source: our checkout, or the interpreter of another engine.
    """

    def __init__(self, name: str, source: Checkout | str, setup: Setup) -> None:
        self.name = name
        self._engine = BEFORE.get(name, name)
        self._checkout = source if isinstance(source, Checkout) else None
        self._python = source.python if isinstance(source, Checkout) else source
        self._setup = setup
        self.build = build_of(self._checkout, setup.memory_bytes)
        self._stack = ExitStack()
        self._pids: list[int] = []

    def measure(self, job: str) -> Run:
        """Run a job, or raise `SideFailed`. A run that exceeds the time limit closes the side."""
        if not self._pids:
            self._start()
        return self._run(job, self._setup.inputs[0].parent, self._setup.limit_s)

    def close(self) -> None:
        """End all processes, and remove their files."""
        for pid in family(self._pids):
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGKILL)
        self._pids = []
        with suppress(BrokenPipeError):  # a request to a dead client is still buffered
            self._stack.close()

    def _start(self) -> None:
        enter = self._stack.enter_context
        self._home = home = Path(enter(tempfile.TemporaryDirectory(ignore_cleanup_errors=True)))
        shutil.copytree(Path(__file__).with_name("programs"), home / "project" / "programs")
        self._log = enter((home / "log").open("a"))
        self._variables = self._environment()
        if self._engine == "ring":
            self._start_ring()
        reading, writing = os.pipe()
        self._replies = enter(os.fdopen(reading))
        module = "on_ringreduce" if self._checkout else f"on_{self.name}"
        with os.fdopen(writing, "w"):
            self._client = self._spawn("programs", module, str(writing), stdout=self._log, pass_fds=[writing])
        for _ in range(WARM_UPS):
            if not self._run("wordcount", self._setup.warm_up_text.parent, PREPARING_LIMIT_S).answer:
                raise SideFailed("its warm-up did not end")

    def _environment(self) -> dict[str, str]:
        dropped = ("RINGREDUCE_", "PYTHONDONTWRITEBYTECODE")
        variables = {name: value for name, value in os.environ.items() if not name.startswith(dropped)}
        variables["TMPDIR"] = str(self._home)
        for kind in ("CACHE", "CONFIG", "DATA", "STATE"):
            variables[f"XDG_{kind}_HOME"] = str(self._home / kind)
        if self._checkout:
            variables |= self._checkout.environment
        if self._engine == "ring":
            return variables | {"RINGREDUCE_ON": "ring"}
        variables["BENCHMARK_SLOTS"] = str(self._setup.slots)
        if self._engine == "embedded":
            return variables | {
                "RINGREDUCE_ON": "local",
                "BENCHMARK_MEMORY_BYTES": str(self._setup.memory_bytes),
            }
        variables["PYTHONPATH"] = str(self._home / "project")
        return variables | offline_ray(self._home) if self.name == "ray" else variables

    def _start_ring(self) -> None:
        setup = self._setup
        options = ["--profile=lan", *([f"--memory={setup.memory_bytes}"] if setup.memory_bytes else [])]
        first_port = setup.port + PEERS if self.name in BEFORE else setup.port
        for number, slots in enumerate(slots_of_peers(setup.slots)):
            listen = f"--listen=127.0.0.1:{first_port + number if setup.port else 0}"
            own = [listen, f"--data={self._home}/peer{number}", f"--slots={slots}"]
            peer = self._spawn("ringreduce", "peer", *own, *options, stdout=subprocess.PIPE)
            assert peer.stdout is not None
            if not (ready := peer.stdout.readline().split()):
                raise self._failure("a peer did not start")
            self._variables.setdefault("RINGREDUCE_PEER", ready[1])
            options.append(f"--join={ready[1]}")
        deadline = time.monotonic() + PREPARING_LIMIT_S
        while self._command("members", "--format=json").count('"alive"') < PEERS:
            if time.monotonic() > deadline:
                raise self._failure("the peers did not meet")
        for path in dict.fromkeys([setup.warm_up_text, *setup.inputs]):
            self._command("put", str(path), f"{path.parent.name}/{path.name}")

    def _spawn(self, *words: str, **options: Any) -> subprocess.Popen[str]:
        process = subprocess.Popen(
            [self._python, "-m", *words],
            cwd=self._home / "project",
            env=self._variables,
            stdin=subprocess.PIPE,
            stderr=self._log,
            text=True,
            **options,
        )
        self._pids.append(process.pid)
        return self._stack.enter_context(process)

    def _command(self, *words: str) -> str:
        command = [self._python, "-m", "ringreduce", *words]
        try:
            return subprocess.check_output(
                command,
                cwd=self._home,
                env=self._variables,
                stderr=self._log,
                text=True,
                timeout=PREPARING_LIMIT_S,
            )
        except subprocess.SubprocessError as error:
            raise self._failure(str(error)) from None

    def _run(self, job: str, data: Path, limit_s: float) -> Run:
        out = self._home / "out"
        paths = [f"ring:{data.name}", "ring:out"] if self._engine == "ring" else [str(data), str(out)]
        meter = Meter(self._pids)
        began = time.monotonic()
        has_ended = self._ask(json.dumps([job, *paths]), meter, limit_s)
        wall_s = time.monotonic() - began
        if not has_ended:
            self.close()
        return Run(
            job=job,
            side=self.name,
            scale=self._setup.scale,
            slots=self._setup.slots,
            build=self.build,
            cpu_s=meter.cpu_s,
            wall_s=round(wall_s, 2),
            largest_process_bytes=meter.largest_process_bytes,
            answer=self._answer(job, out) if has_ended else None,
        )

    def _answer(self, job: str, out: Path) -> Answer:
        if not (reply := self._ask("rows", Meter(()), PREPARING_LIMIT_S)):
            raise self._failure("the client has sent no rows")
        rows = json.loads(reply)
        if rows is None and self._engine == "ring":
            self._command("get", "out/", "-o", str(out))
            self._command("rm", "out/")
        answer = answer_of_parts(out, is_ordered=job == "sort") if rows is None else answer_of_rows(rows)
        shutil.rmtree(out, ignore_errors=True)
        return answer

    def _ask(self, request: str, meter: Meter, limit_s: float) -> str:
        """Return the client's reply, or "" if there is none in time."""
        deadline = time.monotonic() + limit_s
        with suppress(BrokenPipeError):  # the missing reply reports it
            print(request, file=self._client.stdin, flush=True)
        while not select.select([self._replies], [], [], SAMPLE_EVERY_S)[0]:
            meter.sample()
            if time.monotonic() > deadline:
                return ""
        meter.sample()
        if not (reply := self._replies.readline()):
            with suppress(subprocess.TimeoutExpired):
                self._client.wait(5)  # for its traceback
            raise self._failure("the client has ended")
        return reply

    def _failure(self, what: str) -> SideFailed:
        return SideFailed(f"{what}:\n{(self._home / 'log').read_text(errors='replace')[-SHOWN_LOG_CHARS:]}")
