"""Run one process, writing its input while reading its output.

A program may stop reading before its input ends, or write before it reads; neither is an error.  One loop
therefore polls all three pipes.  The program's standard error is forwarded to ours, except for lines that
begin with `reporter:`, which update counters and the status as in Hadoop.

Shell: starts a process and uses its pipes.
"""

from __future__ import annotations

import errno
import fcntl
import os
import selectors
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from subprocess import PIPE, Popen
from typing import Any

from mapreduce.context import MAX_COUNTER_CHARS, task

PIPE_BYTES = 1 << 20
BLOCK_BYTES = 256 << 10
_SET_PIPE_SIZE = getattr(fcntl, "F_SETPIPE_SZ", None)
MAX_LINE_CHARS = 300


class CommandFailed(Exception):
    """A program failed; the task is retried."""


class Reporter:
    """Handles a program's standard error.

    Args:
        prefix: It marks the lines that update counters or the status.
        counter_name: It gives the engine's name of a counter in a group.
    """

    def __init__(self, prefix: str, counter_name: Callable[[str, str], str]) -> None:
        self._counter_name = counter_name
        self._prefix = prefix.encode()
        self._unfinished = b""
        self.last_line = ""

    def take(self, data: bytes) -> None:
        """Handle more output; b"" marks its end."""
        lines = (self._unfinished + data).split(b"\n")
        self._unfinished = lines.pop()
        if not data and self._unfinished:
            lines.append(self._unfinished)
        for line in lines:
            is_report = bool(self._prefix) and line.startswith(self._prefix)
            if not (is_report and self._apply(line[len(self._prefix) :].decode(errors="replace").strip())):
                self._pass_on(line)

    def _pass_on(self, line: bytes) -> None:
        if text := line.decode(errors="replace").strip():
            self.last_line = text[:MAX_LINE_CHARS]
        with suppress(OSError, ValueError, AttributeError):  # user code has closed it
            sys.stderr.buffer.write(line + b"\n")
            sys.stderr.flush()

    def _apply(self, report: str) -> bool:
        kind, _, text = report.partition(":")
        if kind == "status":
            task.status(text.strip())
            return True
        fields = text.split(",")
        if kind != "counter" or len(fields) != 3:
            return False
        try:
            count = int(fields[2])
        except ValueError:
            return False
        task.counters[self._counter_name(fields[0], fields[1])[:MAX_COUNTER_CHARS]] += count
        return True


def started(
    command: Sequence[str], directory: str, environment: Mapping[str, str], role: str
) -> Popen[bytes]:
    """Start a program with three pipes, or raise `CommandFailed`; `role` is what messages call it."""
    pipes: Any = dict.fromkeys(("stdin", "stdout", "stderr"), PIPE)
    try:
        return Popen(command, bufsize=0, cwd=directory, env=environment, **pipes)
    except OSError as error:
        raise CommandFailed(_not_started(role, command, error)) from None


def output_of(process: Popen[bytes], blocks: Iterable[bytes], reporter: Reporter) -> Iterator[bytes]:
    """Feed a process blocks, as far as it reads, and yield what it writes. It has exited at the end."""
    with process:
        try:
            yield from _exchange(process, blocks, reporter)
            process.wait()
        except BaseException:  # the task failed, or the caller stopped reading
            process.kill()
            raise


def failure_of(command: Sequence[str], code: int, role: str, last_line: str) -> CommandFailed:
    """Return the error for a process whose exit code is not 0."""
    how = f"exited with code {code}" if code > 0 else f"was killed by signal {-code}"
    reason = f": {last_line}" if last_line else ""
    if "Missing parentheses in call to 'print'" in reason:
        reason += " This is Python 2 code: put python2 on the PATH"
    return CommandFailed(f"the {role} ({_shown(command)}) {how}{reason}")


def _exchange(process: Any, blocks: Iterable[bytes], reporter: Reporter) -> Iterator[bytes]:
    stdin = process.stdin
    stdout = process.stdout
    stderr = process.stderr
    for pipe in (stdin, stdout):
        if _SET_PIPE_SIZE is not None:
            with suppress(OSError):  # the user's limit on pipe memory is reached
                fcntl.fcntl(pipe.fileno(), _SET_PIPE_SIZE, PIPE_BYTES)
    os.set_blocking(stdin.fileno(), False)
    poll = selectors.PollSelector()
    for pipe in (stdin, stdout, stderr):
        poll.register(pipe, selectors.EVENT_WRITE if pipe is stdin else selectors.EVENT_READ)
    pieces = (memoryview(block) for block in blocks if block)
    waiting = memoryview(b"")
    while poll.get_map():
        for (pipe, number, *_), _ in poll.select():
            if pipe is stdin:
                waiting = waiting or next(pieces, waiting)
                is_open = bool(waiting)
                try:
                    waiting = waiting[os.write(number, waiting) if waiting else 0 :]
                except BlockingIOError:
                    pass
                except BrokenPipeError:  # the program stopped reading
                    is_open = False
            else:
                data = os.read(number, PIPE_BYTES)
                is_open = bool(data)
                if pipe is stderr:
                    reporter.take(data)
                elif data:
                    yield data
            if not is_open:
                poll.unregister(pipe)
                pipe.close()


def with_newlines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    r"""Replace `\r\n` and `\r` by `\n`: Hadoop reads a program's output with the reader of its inputs."""
    after_return = False
    for chunk in filter(None, chunks):
        rest = chunk.removeprefix(b"\n") if after_return else chunk
        after_return = chunk.endswith(b"\r")
        yield rest.replace(b"\r\n", b"\n").replace(b"\r", b"\n") if b"\r" in rest else rest


def whole_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Join chunks to blocks of whole lines, each ended by a newline, the last one too."""
    held: list[bytes] = []
    size = 0
    for chunk in chunks:
        held.append(chunk)
        size += len(chunk)
        if size >= BLOCK_BYTES and (cut := chunk.rfind(b"\n") + 1):
            yield b"".join([*held[:-1], chunk[:cut]])
            held = [chunk[cut:]]
            size = len(chunk) - cut
    if rest := b"".join(held):
        yield rest if rest.endswith(b"\n") else rest + b"\n"


def _not_started(role: str, command: Sequence[str], error: OSError) -> str:
    if isinstance(error, FileNotFoundError):
        return (
            f"the {role} cannot be started: there is no program {command[0]!r} on the PATH or among "
            "the job's files (-files), or the interpreter in its #! line is missing"
        )
    reason = str(error.strerror)
    if error.errno == errno.EACCES and os.path.isfile(command[0]) and os.stat(command[0]).st_mode & 0o100:
        reason += "; is its file system mounted noexec? Then choose another --data or --temp-dir"
    if error.errno == errno.ENOEXEC:
        reason = "its first line must name an interpreter, as in #!/usr/bin/env python3"
    return f"the {role} ({_shown(command)}) cannot be started: {reason}"


def _shown(command: Sequence[str]) -> str:
    text = " ".join(os.path.basename(word) if os.path.isfile(word) else word for word in command)
    return text if len(text) <= MAX_LINE_CHARS else text[: MAX_LINE_CHARS - 1] + "…"
