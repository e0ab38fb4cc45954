"""A copy of the project in which bugs are tried, and the processes that run there."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from tools.checks.mutation.bugs import Bug
from tools.checks.mutation.resident import WALL_OVER_CPU, CannotExchange, Outcome, ResidentTests

_FOLDERS = ("membership", "mapreduce", "p2p", "tools", "tests", "docs")
_MEMORY_KB = 8 << 20  # a loop that never ends may collect things for ever
_STOPPED = (-signal.SIGXCPU, -signal.SIGKILL)
_LIMITED = 'ulimit -t "$1" && ulimit -v "$2" && shift 2 && exec "$@"'


@dataclass(frozen=True, slots=True)
class Ended:
    """How a process ended; `code` is None if it was stopped because it took too long."""

    code: int | None
    output: str


class Tree:
    """A copy of the project's directory, in which at most one bug stands at a time."""

    def __init__(self, root: Path) -> None:
        self._scratch = tempfile.TemporaryDirectory(prefix="ringreduce-bugs-")
        self.scratch = Path(self._scratch.name).resolve()
        self.path = self.scratch / "project"  # tests expect their temporary files outside it
        self.path.mkdir()
        self.is_stopped = False
        no_caches = shutil.ignore_patterns("__pycache__", ".*")
        for folder in _FOLDERS:
            if (root / folder).is_dir():
                shutil.copytree(root / folder, self.path / folder, ignore=no_caches)
        for file in root.iterdir():
            if file.is_file():
                shutil.copyfile(file, self.path / file.name)
        self._written = 0
        self._process: subprocess.Popen[str] | None = None
        self._resident: ResidentTests | None = None

    def stop(self) -> None:
        """Stop what runs here."""
        self.is_stopped = True
        if (process := self._process) is not None:
            _kill(process)
        if self._resident is not None:
            self._resident.close()

    def close(self) -> None:
        """Stop what runs, and remove the copy."""
        self.stop()
        self._scratch.cleanup()

    @contextmanager
    def bug(self, bug: Bug) -> Iterator[None]:
        """Have a bug in the copy for a while."""
        try:
            for change in bug.changes:
                self._write(change.path, change.after)
            yield
        finally:
            for change in bug.changes:
                self._write(change.path, change.before)

    def _write(self, path: str, text: str) -> None:
        """Give the file a time of its own: Python trusts compiled code of the same time and size."""
        self._written += 1
        (self.path / path).write_text(text, encoding="utf-8")
        os.utime(self.path / path, (self._written, self._written))

    def _environment(self) -> dict[str, str]:
        """The project comes from the copy, and is compiled once: many processes import it."""
        kept = {name: value for name, value in os.environ.items() if name != "PYTHONDONTWRITEBYTECODE"}
        return {**kept, "PYTHONPATH": str(self.path)}

    def collect(self, files: Sequence[str]) -> None:
        """Keep the tests of these files ready.

        Raises:
            CannotTest: they cannot be collected.
        """
        if self._resident is not None:
            self._resident.close()
        self._resident = self._ready(files)

    def _ready(self, files: Sequence[str]) -> ResidentTests:
        return ResidentTests(self.path, files, self._environment(), _MEMORY_KB << 10)

    def first_failure(self, tests: Sequence[str], cpu_limit_s: float, bug: Bug | None = None) -> Outcome:
        """Run tests of the collected files until one fails, with a bug or without.

        Raises:
            CannotTest: the bug keeps them from being collected.
        """
        assert self._resident is not None
        if bug is None:
            return self._resident.run(tests, cpu_limit_s)
        with self.bug(bug):
            if bug.is_in_functions:
                sources = {change.path: change.after for change in bug.changes}
                with suppress(CannotExchange):
                    return self._resident.run(tests, cpu_limit_s, sources, sorted(bug.functions))
            fresh = self._ready(sorted({test.partition("::")[0] for test in tests}))
            try:
                return fresh.run(tests, cpu_limit_s)
            finally:
                fresh.close()

    def run(
        self,
        arguments: Sequence[str],
        cpu_limit_s: float,
        environment: Mapping[str, str] | None = None,
        *,
        must_end: Callable[[], bool] = bool,
    ) -> Ended:
        """Run Python in the copy, and import the project from there. `must_end` is asked every second."""
        limits = (str(max(1, int(cpu_limit_s))), str(_MEMORY_KB))
        process = subprocess.Popen(
            ["/bin/sh", "-c", _LIMITED, "sh", *limits, sys.executable, *arguments],
            cwd=self.path,
            env={**self._environment(), **(environment or {})},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            start_new_session=True,
        )
        self._process = process
        deadline = time.monotonic() + WALL_OVER_CPU * cpu_limit_s
        try:
            while time.monotonic() < deadline and not must_end():
                with suppress(subprocess.TimeoutExpired):
                    output, _ = process.communicate(timeout=1)
                    return Ended(None if process.returncode in _STOPPED else process.returncode, output)
            return Ended(None, "")
        finally:
            _kill(process)
            assert process.stdout is not None
            process.stdout.close()
            self._process = None


def _kill(process: subprocess.Popen[str]) -> None:
    """End a process and all that it has started."""
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except (ProcessLookupError, PermissionError):
        pass
    process.wait()
