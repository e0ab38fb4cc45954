"""What a script waits for shows on a terminal, and gives way to the program's own output."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, redirect_stderr
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import pytest

from mapreduce.extensions.calls.direct import call_progress
from mapreduce.reports.report import idle_line, waits
from mapreduce.reports.report.waits import Wait
from mapreduce.system.terminal import ERASE_REST


class Screen:
    def __init__(self, reader: int) -> None:
        self.now = 0.0
        self._reader = reader

    def at(self, now: float) -> str:
        """Return what was written until then."""
        self.now = now
        waits.wait_line.draw(now)
        os.write(sys.stderr.fileno(), b"$")
        data = b""
        while not data.endswith(b"$"):
            data += os.read(self._reader, 4096)
        return data[:-1].decode()


@contextmanager
def terminal(**variables: str) -> Iterator[Screen]:
    reader, writer = os.openpty()
    screen = Screen(reader)
    clock = SimpleNamespace(monotonic=lambda: screen.now)
    line = idle_line.IdleLine()
    with (
        open(reader, "rb"),
        open(writer, "w") as stream,
        redirect_stderr(stream),
        patch.dict(os.environ, TERM="xterm", **variables),
        patch.object(waits, "idle_line", line),
        patch.object(call_progress, "idle_line", line),
        patch.object(waits.WaitLine, "_start_thread"),
        patch.object(waits, "time", clock),
        patch.object(idle_line, "time", clock),
    ):
        yield screen
        assert "write" not in vars(stream.buffer.raw)  # type: ignore[attr-defined,unused-ignore]


def test_a_wait_shows_after_two_seconds_and_leaves_nothing() -> None:
    with terminal() as screen:
        with Wait("sending") as wait:
            assert screen.at(1.9) == ""
            wait.reach(1 << 20, 4 << 20)
            assert "ringreduce: sending: 1.0 MiB of 4.0 MiB, 3 s" in screen.at(3)
        assert screen.at(4) == ERASE_REST


def test_short_steps_within_a_span_add_up() -> None:
    with terminal() as screen, Wait("preparing", is_span=True):
        with Wait("scanning"):
            assert screen.at(1.5) == ""
        with Wait("hashing"), Wait("loading", is_span=True):
            assert "hashing, 3 s" in screen.at(3)
        assert "preparing, 4 s" in screen.at(4)


def test_a_print_erases_the_line_first() -> None:
    with terminal() as screen, Wait("sending"):
        screen.at(3)
        sys.stderr.write("mine\n")
        assert screen.at(4) == f"{ERASE_REST}mine\r\n"
        assert "sending" in screen.at(6)


def test_a_wait_goes_below_the_programs_bar_only_while_that_stands_still() -> None:
    with terminal() as screen, Wait("sending"):
        screen.at(1.5)
        sys.stderr.write("\r 0%|")
        assert screen.at(3) == "\r 0%|"
        assert "\r\n\x1b[?7lringreduce: sending" in screen.at(4)
        sys.stderr.write("\r 10%|#")
        assert screen.at(5) == f"{ERASE_REST}\r 10%|#"


def test_a_pools_bar_takes_the_line_over_and_names_the_wait() -> None:
    with terminal() as screen, Wait("sending"), closing(call_progress.CallProgress(None)) as progress:
        chunk: Any = SimpleNamespace(name="work", items=10)
        progress.add(1, chunk)
        progress.draw(0)
        screen.at(2)
        progress.draw(3)
        drawn = screen.at(3)
    assert "0/10 calls, 3 s; sending" in drawn
    assert "ringreduce:" not in drawn


@pytest.mark.parametrize("variables", [{"RINGREDUCE_QUIET": "1"}, {"RINGREDUCE_POOL_BAR": "off"}])
def test_a_variable_hides_waits(variables: dict[str, str]) -> None:
    with terminal(**variables) as screen, Wait("sending"):
        assert screen.at(60) == ""


def test_a_quiet_command_hides_waits() -> None:
    with terminal() as screen, waits.quietly(), Wait("sending"):
        assert screen.at(60) == ""


def test_a_log_gets_no_line() -> None:
    with Wait("sending") as wait:
        assert not waits.wait_line.shows(wait)
