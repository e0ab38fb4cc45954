"""The named pipe through which a peer asks a *life*, one run of a launched script, to save its files.

The life keeps the pipe open while it has anything to save, and the peer kills it once the pipe is closed.
A pipe without a reader cannot be opened, so the peer never waits for a life that is dead, or has not begun.

Shell: makes, reads and writes a pipe.
"""

from __future__ import annotations

import os
from contextlib import suppress
from enum import Enum

from mapreduce.system.whole_files import discard

_NAME = "stop"


class Stop(Enum):
    """Why a life ends."""

    JOB_ENDED = b"j"  # cancelled, or out of time
    PEER_LEAVES = b"p"
    SCRIPT_ENDED = b"s"


class StopPipe:
    """The life's end of the pipe in a task's work directory."""

    def __init__(self, directory: str) -> None:
        path = os.path.join(directory, _NAME)
        discard(path)
        try:
            os.mkfifo(path, 0o600)
        except OSError:  # this file system has none: the peer kills the life without asking
            self._reading, self._writing = os.pipe()
        else:
            self._reading = os.open(path, os.O_RDWR)  # O_RDONLY would wait for a writer
            self._writing = os.dup(self._reading)

    def wait(self) -> Stop:
        """Block until the life is to end."""
        return Stop(os.read(self._reading, 1))

    def tell(self, reason: Stop) -> None:
        """End a `wait` in another thread."""
        os.write(self._writing, reason.value)

    def close(self) -> None:
        """Let the peer go on."""
        os.close(self._reading)
        os.close(self._writing)


def ask_to_stop(directory: str, reason: Stop) -> bool:
    """Return whether a life listens there. Never blocks."""
    return _send(directory, reason.value)


def is_listening(directory: str) -> bool:
    """Whether a life there has yet to save its files."""
    return _send(directory, b"")


def _send(directory: str, message: bytes) -> bool:
    try:
        descriptor = os.open(os.path.join(directory, _NAME), os.O_WRONLY | os.O_NONBLOCK)
    except OSError:
        return False
    with suppress(OSError):  # the life has just ended
        os.write(descriptor, message)
    os.close(descriptor)
    return True
