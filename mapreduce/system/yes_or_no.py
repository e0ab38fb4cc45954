"""Asks the person at the terminal a question, to which the answer is yes or no.

It uses `/dev/tty`, never the program's input. That may be the same terminal, so a line that was typed ahead
prevents the question. A process in the background neither asks nor reads: the system would stop it.

Shell: reads and writes the terminal, and looks at the clock.
"""

from __future__ import annotations

import os
import select
import signal
import sys
import termios
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from mapreduce.system.line_starts import start_line
from mapreduce.system.plain_text import plain
from mapreduce.system.terminal import footer_hidden

ANSWER_S = 30.0
POLL_S = 0.2
MAX_ANSWER_BYTES = 4096  # a terminal's longest line


def is_person_there() -> bool:
    """Whether somebody is at the terminal, even if a line that they have typed ahead prevents a question."""
    with suppress(OSError, termios.error), _terminal() as terminal:
        return _is_watched(terminal)
    return False


def can_ask() -> bool:
    """Whether a question could be asked now."""
    with suppress(OSError, termios.error), _terminal() as terminal:
        return _is_free(terminal)
    return False


def is_yes(question: str) -> bool:
    """Ask, if that is possible. Anything but "y" or "yes" within `ANSWER_S` means no."""
    with suppress(OSError, termios.error), _terminal() as terminal, footer_hidden():
        if _is_free(terminal):
            start_line(sys.stderr)
            os.write(terminal, f"{plain(question)} [y/N] ".encode(errors="replace"))
            return _answer(terminal).strip().lower() in (b"y", b"yes")
    return False


@contextmanager
def _terminal() -> Iterator[int]:
    """While these signals are blocked, a read in the background fails, and does not stop the process."""
    descriptor = os.open("/dev/tty", os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK)
    before = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTTIN, signal.SIGTTOU])
    try:
        yield descriptor
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, before)
        os.close(descriptor)


def _is_free(terminal: int) -> bool:
    return _is_watched(terminal) and not _has_input(terminal, 0.0)


def _is_watched(terminal: int) -> bool:
    """A notebook's kernel or a program whose output is captured may have a terminal, but nobody looks."""
    with suppress(AttributeError, ValueError):  # stderr is None, or closed
        reads_lines = termios.tcgetattr(terminal)[3] & termios.ICANON  # unlike a pager or a line editor
        return bool(sys.stderr.isatty() and reads_lines and _is_in_foreground(terminal))
    return False


def _is_in_foreground(terminal: int) -> bool:
    return os.tcgetpgrp(terminal) == os.getpgrp()


def _has_input(terminal: int, timeout_s: float) -> bool:
    with suppress(ValueError):  # the descriptor is too high for `select`; macOS cannot `poll` a terminal
        return bool(select.select([terminal], [], [], timeout_s)[0])
    raise OSError("too many open files")


def _answer(terminal: int) -> bytes:
    answer = b""
    deadline = time.monotonic() + ANSWER_S
    try:
        while time.monotonic() < deadline and _is_in_foreground(terminal):
            if _has_input(terminal, POLL_S):
                with suppress(BlockingIOError):  # another reader was quicker
                    answer = os.read(terminal, MAX_ANSWER_BYTES)
                    break
    finally:
        if not answer.endswith(b"\n") and _is_in_foreground(terminal):
            termios.tcflush(terminal, termios.TCIFLUSH)  # half an answer must not become the program's input
            os.write(terminal, b"\n")
    return answer
