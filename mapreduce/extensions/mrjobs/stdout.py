"""What a task writes to standard output.

In mrjob a task's standard output is its output: `self.stdout` always, and `print` when tasks are processes
(`-r local`).  Such lines are collected in a file and join the pairs that the task yields.  Without
`-r local`, printed text goes to the job's log and is counted, so that the runner can warn.

Shell: replaces `sys.stdout`, and writes temporary files.
"""

from __future__ import annotations

import io
import sys
from collections.abc import Iterable, Iterator
from tempfile import SpooledTemporaryFile
from typing import Any, BinaryIO

# The counter of tasks whose printed text went to the log.
PRINTED = "tasks that printed to the log"
IN_MEMORY_BYTES = 8 << 20


class Written(io.BufferedIOBase):
    """The `stdout` of a job's instance in a task.

    Args:
        directory: Output that outgrows `IN_MEMORY_BYTES` goes to a temporary file in this directory.
    """

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._file: SpooledTemporaryFile[bytes] | None = None

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        if self._file is None:
            self._file = SpooledTemporaryFile(IN_MEMORY_BYTES, dir=self._directory)  # noqa: SIM115 - see lines
        return self._file.write(data)

    def lines(self) -> Iterator[bytes]:
        """Yield and forget the lines that were written, without their newlines."""
        file, self._file = self._file, None
        if file is not None:
            with file:
                file.seek(0)
                yield from (line.removesuffix(b"\n") for line in file)

    def merged(self, lines: Iterable[bytes]) -> Iterator[tuple[bytes, None]]:
        """Yield output lines as pairs, in order with those that are written meanwhile."""
        for line in lines:
            if self._file is None:
                yield line, None
            else:
                self.write(line + b"\n")
                yield from ((written, None) for written in self.lines())
        yield from ((written, None) for written in self.lines())


class Printed:
    """The `sys.stdout` of a task.

    Args:
        log: It is the original `sys.stdout`, which leads to the job's log.
        is_output: Printed text goes to `written`, and not to the log.

    Attributes:
        written: It is the `stdout` of the instance that is running.
        has_logged: Something has gone to the log.
    """

    def __init__(self, log: Any, is_output: bool) -> None:
        self._log = log
        self._is_output = is_output
        self.written: Any = None
        self.has_logged = False

    @property
    def buffer(self) -> BinaryIO:
        """The same stream, for bytes."""
        is_output = self._is_output and self.written is not None
        self.has_logged = self.has_logged or not is_output
        stream: BinaryIO = self.written if is_output else self._log.buffer
        return stream

    def write(self, text: str) -> int:
        """Write text."""
        if self._is_output and self.written is not None:
            self.written.write(text.encode("utf-8", "surrogateescape"))
        else:
            self.has_logged = True
            self._log.write(text)
        return len(text)

    def writelines(self, lines: Iterable[str]) -> None:
        """Write several texts."""
        for line in lines:
            self.write(line)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._log, name)


def route_prints(written: Written) -> None:
    """Make `print` write to the `stdout` of the instance that runs next, if printed text is output."""
    if isinstance(sys.stdout, Printed):
        sys.stdout.written = written
