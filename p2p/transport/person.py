"""Whether a login may ask a person, and how one that may not is kept from asking.

A login is *attended* or *unattended*. An attended one holds the `Turn`, so one question is open at a time:
two programs that read a password from one terminal switch its echo back on for each other.

An unattended login has `BatchMode`. That does not reach an ssh inside the user's `ProxyCommand`, which would
send an empty password if it found no terminal. The environment does reach it, so `unattended_variables` gives
it an askpass program that ends it at its first question.
"""

from __future__ import annotations

import fcntl
import os
import tempfile
import termios
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from mapreduce.reports.report.waits import wait_line
from mapreduce.system.optional_files import bytes_in, cache_directory
from p2p.transport.ssh import Settings

POLL_S = 0.01
_UNASKED = "its proxy asks a question, and cannot prompt you here"
# ssh also runs it to show a notice, as to touch a hardware key.
_ASKPASS = f"""#!/bin/sh
test "$SSH_ASKPASS_PROMPT" = none && exit
echo "{_UNASKED}" >&2
kill -KILL "$PPID"
exit 1
""".encode()
_FAILURES_WITHOUT_PERSON = ("Permission denied (", "Host key verification failed", _UNASKED)


def is_there() -> bool:
    """Whether ssh can ask somebody: on a terminal of which we are in the foreground, or by askpass."""
    with suppress(OSError), _terminal() as terminal:
        return os.tcgetpgrp(terminal) == os.getpgrp()
    wish = os.environ.get("SSH_ASKPASS_REQUIRE")
    has_display = bool(os.environ.get("DISPLAY") or os.environ.get("WAYLAND_DISPLAY"))
    return bool(os.environ.get("SSH_ASKPASS")) and (wish == "force" or (has_display and wish != "never"))


def is_needed(failure: str) -> bool:
    """Whether an answer might have averted this failure of an unattended login."""
    return any(words in failure for words in _FAILURES_WITHOUT_PERSON)


def is_asked() -> bool:
    """Whether a login of this process is waiting for the person."""
    holder = Turn.holder
    return holder is not None and holder.has_asked()


def unattended_variables(settings: Settings) -> dict[str, str]:
    """Return the environment of an unattended login."""
    variables = dict(os.environ)
    if settings.has_proxy and (askpass := _refusing_askpass()):
        # Before OpenSSH 8.4, askpass is used only without a terminal, and if there is a display.
        variables.setdefault("DISPLAY", "none")
        variables |= {"SSH_ASKPASS": askpass, "SSH_ASKPASS_REQUIRE": "force"}
    return variables


class Turn:
    """The right to ask the person. It excludes other threads, and other processes on our terminal."""

    holder: Turn | None = None
    _lock = threading.Lock()

    def __init__(self) -> None:
        self._device = -1
        self._has_asked = False

    @classmethod
    def take(cls) -> Turn | None:
        """Return None while another login has the turn."""
        with cls._lock:
            taken = cls()
            if cls.holder is not None or not taken._lock_terminal():
                return None
            cls.holder = taken
            wait_line.pause()
            return taken

    @classmethod
    def forget(cls) -> None:
        """Leave the turn to the parent of this forked process."""
        cls.holder = None
        cls._lock = threading.Lock()

    def has_asked(self) -> bool:
        """Whether ssh was seen to read a secret. Without a terminal that cannot be seen, and is assumed."""
        if Turn.holder is self and not self._has_asked:
            try:
                with _terminal() as terminal:
                    self._has_asked = not termios.tcgetattr(terminal)[3] & termios.ECHO
            except (OSError, termios.error):
                self._has_asked = True
        return self._has_asked

    def end(self) -> None:
        """Pass the turn on. Repeating it does nothing."""
        with Turn._lock:
            if Turn.holder is not self:
                return
            Turn.holder = None
            wait_line.resume()
            if self._device >= 0:
                with suppress(OSError):
                    fcntl.flock(self._device, fcntl.LOCK_UN)  # a forked child may have the descriptor too
                os.close(self._device)

    def _lock_terminal(self) -> bool:
        """Lock the terminal under its own name: `/dev/tty` is one file for all terminals."""
        with suppress(OSError, StopIteration):
            name = os.ttyname(next(filter(os.isatty, range(3))))
            self._device = os.open(name, os.O_RDONLY | os.O_NOCTTY)
            try:
                fcntl.flock(self._device, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                os.close(self._device)
                return False
        return True


os.register_at_fork(after_in_child=Turn.forget)


@contextmanager
def turn() -> Iterator[None]:
    """Wait for the turn, and hold it."""
    while (taken := Turn.take()) is None:
        time.sleep(POLL_S)
    try:
        yield
    finally:
        taken.end()


@contextmanager
def _terminal() -> Iterator[int]:
    descriptor = os.open("/dev/tty", os.O_RDONLY | os.O_NOCTTY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


def _refusing_askpass() -> str:
    """Return the program's path; "" if the cache cannot hold one. `/tmp` more often forbids programs."""
    path = os.path.join(cache_directory(), "ssh-askpass")
    if bytes_in(path) != _ASKPASS or not os.access(path, os.X_OK):
        with suppress(OSError):
            os.makedirs(cache_directory(), exist_ok=True)
            with tempfile.TemporaryDirectory(dir=cache_directory()) as scratch:
                draft = Path(scratch, "draft")
                draft.write_bytes(_ASKPASS)
                draft.chmod(0o700)
                draft.replace(path)
    return path if os.access(path, os.X_OK) else ""
