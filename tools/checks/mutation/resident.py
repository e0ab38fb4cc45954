"""Runs chosen tests again and again without importing or collecting them again.

`ResidentTests` starts one process that collects test files. For each run it forks: the new process exchanges
the code of the changed functions (`_exchange`), runs tests until one fails, and ends.
"""

from __future__ import annotations

import contextlib
import functools
import gc
import importlib
import inspect
import json
import os
import resource
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType
from typing import IO, Any

import pytest

WALL_OVER_CPU = 10  # other processes need their share of the machine
_NOT_EXCHANGED = 99  # an exit code


class CannotTest(Exception):
    """Tests cannot be collected."""


class CannotExchange(Exception):
    """A function is not found, or has been wrapped in an unknown way."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """What came out of a run: `test` is the one that failed or hung, "" if all passed."""

    test: str = ""
    hung: bool = False


class ResidentTests:
    """Keeps the tests of some files ready.

    Args:
        directory: a copy of the project.
        files: test files, relative to it.
        environment: of all runs.
        memory_bytes: what a run may take.

    Raises:
        CannotTest: pytest cannot collect them; with what it says.
    """

    def __init__(
        self, directory: Path, files: Sequence[str], environment: Mapping[str, str], memory_bytes: int
    ) -> None:
        self._memory_bytes = memory_bytes
        self._running = 0
        orders, order_end = os.pipe()
        answer_end, answers = os.pipe()
        output = directory / "collected.txt"
        with output.open("wb") as said:
            self._server = subprocess.Popen(
                [sys.executable, "-m", "tools.checks.mutation.resident", str(orders), str(answers), *files],
                cwd=directory,
                env=dict(environment),
                stdin=subprocess.DEVNULL,
                stdout=said,
                stderr=subprocess.STDOUT,
                pass_fds=(orders, answers),
                start_new_session=True,
            )
        os.close(orders)
        os.close(answers)
        self._orders: IO[str] = os.fdopen(order_end, "w")
        self._answers: IO[str] = os.fdopen(answer_end)
        if self._answers.readline().strip() != "ready":
            self.close()
            raise CannotTest(output.read_text(encoding="utf-8", errors="replace"))

    def run(
        self,
        tests: Sequence[str],
        cpu_limit_s: float,
        sources: Mapping[str, str] | None = None,
        functions: Sequence[str] = (),
    ) -> Outcome:
        """Run tests until one fails.

        Args:
            tests: their ids.
            cpu_limit_s: when to stop them.
            sources: texts of changed modules by path.
            functions: what to take from these, as `path:Class.method`.

        Raises:
            CannotExchange: this needs new processes.
        """
        order = {
            "tests": list(tests),
            "sources": dict(sources or {}),
            "functions": list(functions),
            "cpu_s": max(1, int(cpu_limit_s)),
            "memory_bytes": self._memory_bytes,
        }
        print(json.dumps(order), file=self._orders, flush=True)
        self._running = int(self._answers.readline())
        timer = threading.Timer(WALL_OVER_CPU * cpu_limit_s, self._stop_run)
        timer.start()
        test, code = "", 0
        for line in self._answers:
            word, _, rest = line.rstrip("\n").partition(" ")
            if word == "test":
                test = rest
            elif word == "ended":
                code = int(rest)
                break
        timer.cancel()
        self._stop_run()  # whatever it has started
        self._running = 0
        if code == _NOT_EXCHANGED:
            raise CannotExchange
        return Outcome(test if code else "", hung=code < 0)

    def _stop_run(self) -> None:
        if self._running:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._running, signal.SIGKILL)

    def close(self) -> None:
        """Stop what runs, and the process that waits for more."""
        self._stop_run()
        self._server.kill()
        self._server.wait()
        self._orders.close()
        self._answers.close()


class _Runs:
    """A pytest plugin: takes orders when tests are collected, instead of running all of them."""

    def __init__(self, orders: IO[str], answers: IO[str]) -> None:
        self._orders = orders
        self._answers = answers
        self._has_failed = False

    def _say(self, text: str) -> None:
        print(text, file=self._answers, flush=True)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Run tests as ordered, each time in a process of its own."""
        items = {item.nodeid: item for item in session.items}
        gc.freeze()  # collecting garbage would copy every page
        self._say("ready")
        for line in self._orders:
            if (run := os.fork()) == 0:
                code = 1
                try:
                    code = self._run(json.loads(line), items)
                finally:
                    os._exit(code)
            code = os.waitstatus_to_exitcode(os.waitpid(run, 0)[1])
            self._say(f"ended {code}")
        return True

    def _run(self, order: dict[str, Any], items: Mapping[str, pytest.Item]) -> int:
        os.setsid()
        self._say(str(os.getpid()))
        resource.setrlimit(resource.RLIMIT_CPU, (order["cpu_s"], order["cpu_s"]))
        resource.setrlimit(resource.RLIMIT_AS, (order["memory_bytes"], order["memory_bytes"]))
        try:
            _exchange(order["sources"], order["functions"])
        except (AttributeError, KeyError, TypeError, ValueError):
            return _NOT_EXCHANGED
        chosen = [items[name] for name in order["tests"] if name in items]
        for item, following in zip(chosen, [*chosen[1:], None], strict=True):
            self._say(f"test {item.nodeid}")
            item.config.hook.pytest_runtest_protocol(item=item, nextitem=following)
            if self._has_failed:
                return 1
        return 0

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """Remember a failure."""
        self._has_failed |= report.failed


def _exchange(sources: Mapping[str, str], functions: Sequence[str]) -> None:
    """Give functions of imported modules the code that they have in other sources."""
    for path, source in sources.items():
        module = importlib.import_module(path.removesuffix(".py").replace("/", "."))
        codes = list(_codes(compile(source, str(module.__file__), "exec"), ""))
        for function in functions:
            file, _, name = function.partition(":")
            if file == path:
                [code] = [code for other, code in codes if other == name]
                _function(module, name).__code__ = code


def _codes(around: CodeType, prefix: str) -> Iterator[tuple[str, CodeType]]:
    """Find the functions in a module's code, as `Class.method`."""
    for code in around.co_consts:
        if isinstance(code, CodeType):
            yield f"{prefix}{code.co_name}", code
            yield from _codes(code, f"{prefix}{code.co_name}.")


def _function(module: object, name: str) -> FunctionType:
    found: Any = module
    for part in name.split("."):
        found = vars(found)[part]
    if isinstance(found, property):
        found = found.fget
    elif isinstance(found, functools.cached_property):
        found = found.func
    found = inspect.unwrap(found)
    if not isinstance(found, FunctionType):
        raise TypeError(name)
    return found


def _serve(orders: int, answers: int, files: Sequence[str]) -> None:
    options = ["-q", "-p", "no:cacheprovider", "--basetemp=pytest-files"]
    with os.fdopen(orders) as order_end, os.fdopen(answers, "w") as answer_end:
        sys.exit(pytest.main([*options, *files], plugins=[_Runs(order_end, answer_end)]))


if __name__ == "__main__":
    _serve(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])
