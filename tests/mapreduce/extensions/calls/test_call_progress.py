"""A pool's bar uses the terminal only while the program does not."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, redirect_stderr
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from mapreduce.extensions.calls.direct import call_progress
from mapreduce.reports.report import idle_line
from mapreduce.system.terminal import ERASE_REST


class Screen:
    """A terminal, and a pool that has got ten calls at the time 0."""

    def __init__(self, reader: int) -> None:
        self.now = 0.0
        self._reader = reader
        self.progress = call_progress.CallProgress(None)
        self.submit(10)
        self.progress.draw(0.0)

    def submit(self, items: int) -> None:
        chunk: Any = SimpleNamespace(name="work", items=items)
        self.progress.add(1, chunk)

    def at(self, now: float) -> str:
        """Return what was written until then."""
        self.now = now
        self.progress.draw(now)
        os.write(sys.stderr.fileno(), b"$")
        data = b""
        while not data.endswith(b"$"):
            data += os.read(self._reader, 4096)
        return data[:-1].decode()


@contextmanager
def terminal(**variables: str) -> Iterator[Screen]:
    reader, writer = os.openpty()
    with (
        open(reader, "rb"),
        open(writer, "w") as stream,
        redirect_stderr(stream),
        patch.dict(os.environ, TERM="xterm", **variables),
        patch.object(call_progress, "idle_line", idle_line.IdleLine()),
        patch.object(idle_line, "time", SimpleNamespace(monotonic=lambda: screen.now)),
    ):
        screen: Screen = Screen(reader)
        with closing(screen.progress):
            yield screen
        assert "write" not in vars(stream.buffer.raw)  # type: ignore[attr-defined,unused-ignore]


def test_long_work_gets_a_bar_that_leaves_with_the_last_call() -> None:
    with terminal() as screen:
        assert screen.at(1) == ""
        screen.progress.end(1, 5, has_failed=False)
        assert "5/10 calls, about 4 s left" in screen.at(4)
        screen.progress.end(1, 5, has_failed=False)
        assert screen.at(5) == ERASE_REST


def test_a_print_erases_the_bar_first_which_returns_after_a_silence() -> None:
    with terminal() as screen:
        screen.at(3)
        sys.stderr.write("mine\n")
        assert screen.at(4) == f"{ERASE_REST}mine\r\n"
        assert "0/10" in screen.at(6)


def test_the_programs_own_bar_stays_alone() -> None:
    with terminal() as screen:
        sys.stderr.write("\r 10%|#")
        assert screen.at(60) == "\r 10%|#"


def test_no_end_is_promised_while_calls_keep_coming() -> None:
    with terminal() as screen:
        screen.progress.end(1, 5, has_failed=False)
        screen.submit(5)
        assert "work: 5 calls done, 3 s" in screen.at(3)


def test_a_variable_turns_the_bar_off() -> None:
    with terminal(RINGREDUCE_POOL_BAR="off") as screen:
        assert screen.at(60) == ""
