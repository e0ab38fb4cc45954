"""A line of progress that uses the terminal only while the program does not.

A pool's program goes on while its calls run, and prints or draws bars as it likes. So the files below
`sys.stdout` and `sys.stderr` erase the line before each write. That covers streams which a logger or a bar
has taken earlier. The line returns after `SILENCE_S`, unless the program has left its own line unfinished,
as a bar or a prompt does.

Subprocesses and compiled code write past those files. They lose no text, since the line is drawn as a footer
(`mapreduce.system.terminal`).

Shell: writes to the terminal, and wraps the `write` of two files.
"""

from __future__ import annotations

import io
import os
import stat
import sys
import termios
import threading
import time
from contextlib import suppress
from functools import partial
from math import inf

from mapreduce.system import line_starts
from mapreduce.system.terminal import ERASE_REST, footer_text

SILENCE_S = 2.0
_NO_WRAP = "\x1b[?7l"  # wide characters must not make a second row
_WRAP = "\x1b[?7h"


class IdleLine:
    """One line for several users. The first that shows it keeps it until it hides it, but a wait yields."""

    def __init__(self) -> None:
        self._users: set[object] = set()
        self._files: list[io.FileIO] = []
        self._descriptor = -1
        self._shown_by: object = None
        self._shows_wait = False
        self._writers = 0
        self._written_at = -inf
        self._is_mid_line = False
        self._lock = threading.RLock()  # a signal handler may print

    def join(self, user: object) -> bool:
        """Watch the program's writes until `leave`. Return False if stderr is no terminal."""
        terminal = _file_of(sys.stderr)
        if terminal is None or not terminal.isatty() or os.environ.get("TERM") == "dumb":
            return False
        with self._lock:
            if not self._users:
                self._descriptor = terminal.fileno()
                self._is_mid_line = False
                self._files = list(filter(None, map(_file_of, (sys.stderr, sys.stdout, sys.__stdout__))))
                for file in self._files:
                    vars(file)["write"] = partial(self._write, file)
            self._users.add(user)
        return True

    def leave(self, user: object) -> None:
        """Undo `join`."""
        with self._lock:
            self.hide(user)
            self._users.discard(user)
            while self._files and not self._users:
                line_starts.restore(self._files.pop())

    def show(self, user: object, text: str, now: float, *, is_wait: bool = False) -> None:
        """Draw the line, if the terminal is free.

        Args:
            is_wait: The text explains a wait, so it is also shown below a bar that has stopped moving.
        """
        with self._lock, suppress(OSError, termios.error):
            has_own_line = self._is_mid_line and not is_wait
            is_in_use = self._writers or has_own_line or now < self._written_at + SILENCE_S
            is_taken = self._shown_by not in (None, user) and not self._shows_wait
            if is_in_use or is_taken or not _is_in_foreground(self._descriptor):
                return
            if not termios.tcgetattr(self._descriptor)[3] & termios.ICANON:  # a line editor, or a full screen
                self._erase()
                return
            columns = os.get_terminal_size(self._descriptor).columns or 80
            self._shown_by = user
            self._shows_wait = is_wait
            drawing = footer_text([f"{_NO_WRAP}{text[: columns - 1]}{_WRAP}"])
            os.write(self._descriptor, drawing.encode(errors="replace"))

    def hide(self, user: object) -> None:
        """Erase the line, if it is this user's."""
        with self._lock:
            if self._shown_by is user:
                self._erase()

    def leave_to_parent(self) -> None:
        """In a forked process, neither erase nor wait for the parent's threads."""
        self._shown_by = None
        self._lock = threading.RLock()

    def _erase(self) -> None:
        if self._shown_by is not None:
            self._shown_by = None
            with suppress(OSError):
                os.write(self._descriptor, ERASE_REST.encode())

    def _write(self, file: io.FileIO, data: bytes) -> int:
        with self._lock:
            self._erase()
            self._writers += 1
        try:  # without the lock, since a pipe may block
            written = line_starts.write(file, data)
            if written:
                self._is_mid_line = not bytes(data).endswith(b"\n")
            return written
        finally:
            with self._lock:
                self._writers -= 1
                self._written_at = time.monotonic()


def _file_of(stream: object) -> io.FileIO | None:
    """Return the file below a stream, if its text may reach the terminal, as through `tee`."""
    with suppress(OSError, ValueError):  # it is closed
        buffer = getattr(stream, "buffer", None)
        file = getattr(buffer, "raw", buffer)
        if isinstance(file, io.FileIO) and (file.isatty() or stat.S_ISFIFO(os.fstat(file.fileno()).st_mode)):
            return file
    return None


def _is_in_foreground(descriptor: int) -> bool:
    try:
        return os.tcgetpgrp(descriptor) == os.getpgrp()
    except OSError:  # the terminal does not control this process
        return True


idle_line = IdleLine()
os.register_at_fork(after_in_child=idle_line.leave_to_parent)
