"""Lets a message start on a line of its own, though the program has left a line open, as a progress bar does.

The file below `sys.stderr` notes whether its last write has ended a line. So does that below `sys.stdout`, if
both lead to one destination. What subprocesses and compiled code write stays unseen.

Shell: wraps the `write` of two files, and writes to stderr.
"""

from __future__ import annotations

import io
import os
import sys
from contextlib import suppress
from typing import TextIO


class _NotingWrite:
    """The `write` of a watched file. It needs no global, since files are flushed while Python ends."""

    is_mid_line = False

    def __init__(self, file: io.FileIO) -> None:
        self._write = io.FileIO.write.__get__(file)

    def __call__(self, data: bytes) -> int:
        try:
            written: int = self._write(data)
        except OSError as error:
            # The user's traceback is that of the built-in.
            error.__traceback__ = error.__traceback__ and error.__traceback__.tb_next
            raise
        if written:
            self.__class__.is_mid_line = data[written - 1 : written] != b"\n"
        return written


_writes: dict[io.FileIO, _NotingWrite] = {}


def watch() -> None:
    """Begin to note where the program's lines end."""
    errors = _file_of(sys.stderr)
    for file in filter(None, (errors, _file_of(sys.stdout))):
        with suppress(OSError, ValueError):  # it is closed
            if errors is not None and os.path.sameopenfile(file.fileno(), errors.fileno()):
                vars(file).setdefault("write", _writes.setdefault(file, _NotingWrite(file)))


def write(file: io.FileIO, data: bytes) -> int:
    """Write for another wrapper, which has replaced this one."""
    return _writes[file](data) if file in _writes else io.FileIO.write(file, data)


def restore(file: io.FileIO) -> None:
    """Remove another wrapper."""
    vars(file).pop("write", None)
    if file in _writes:
        vars(file)["write"] = _writes[file]


def start_line(stream: TextIO) -> None:
    """End the line that the program has left open on a stream, if any."""
    if _writes and _file_of(stream) in _writes:
        stream.flush()
        if _NotingWrite.is_mid_line:
            stream.write("\n")
            stream.flush()


def say(text: str) -> None:
    """Show a message on stderr, from the start of a line."""
    if sys.stderr is not None:
        start_line(sys.stderr)
        print(f"{text}\n", end="", file=sys.stderr, flush=True)  # one write, which no other thread splits


def _file_of(stream: object) -> io.FileIO | None:
    with suppress(ValueError):  # it is detached
        buffer = getattr(stream, "buffer", None)
        file = getattr(buffer, "raw", buffer)
        return file if isinstance(file, io.FileIO) else None
    return None
