"""Runs a program in a task, and turns what it prints and writes into rows.

=========================================  =============================================================
row                                        means
=========================================  =============================================================
`("stdout", bytes)`, `("stderr", bytes)`   a piece of what it has printed
`("files", owner, [(name, pieces, mode)])` the files of one program; so many `bytes` rows follow for each
`("new", owner, name, pieces, mode, time)` a file outside `{out}`; so many `bytes` rows follow
`("failed", owner, reason)`                that program has failed
`("lost", owner, name, reason)`            a change that cannot arrive; it fails unless the file is excluded
`("exit", code)`                           of a script
`("warning", text)`                        for the user
=========================================  =============================================================

Names are bytes, as they need not be UTF-8. `mapreduce.extensions.each_and_launch.receiving` reads the rows.

Shell: starts processes, and reads files.
"""

from __future__ import annotations

import os
import selectors
import signal
import subprocess
import time
from collections.abc import Callable, Generator, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from subprocess import DEVNULL, PIPE
from typing import Any

from mapreduce.errors import BadValue
from mapreduce.records.inputs.names import shown
from mapreduce.records.outputs.named_files import checked_file
from mapreduce.system.whole_files import entries_below

PIECE_BYTES = 1 << 20
_GUARD = 'while read -r line; do group=$line; done; test -z "$group" || kill -s KILL -- "-$group"'


@cache
def _guard(_pid: int) -> int:
    """Return a pipe to a process that kills the group on the last line, once this process has ended."""
    reading, writing = os.pipe()
    actions = [(os.POSIX_SPAWN_DUP2, reading, 0), *((os.POSIX_SPAWN_CLOSE, one) for one in (1, 2))]
    os.posix_spawn("/bin/sh", ["sh", "-c", _GUARD], {}, file_actions=actions, setpgroup=0)
    os.close(reading)
    return writing


def printed_rows(
    words: Sequence[str],
    directory: str,
    variables: Mapping[str, str],
    timeout_s: float | None = None,
    on_start: Callable[[subprocess.Popen[bytes]], None] = lambda _process: None,
) -> Generator[tuple[str, bytes], None, int]:
    """Run a program, yield what it prints, and return its exit code.

    It has ended when its children have too: `gzip >FILE &` writes until then. They inherit a pipe to show it.

    Raises:
        subprocess.TimeoutExpired: it ran for too long, and was killed with its children.
    """
    deadline = None if timeout_s is None else time.monotonic() + timeout_s

    def left_s() -> float | None:
        if deadline is not None and time.monotonic() >= deadline:
            raise subprocess.TimeoutExpired(words, timeout_s or 0)
        return deadline and deadline - time.monotonic()

    alive, inherited = os.pipe()
    streams: dict[str, Any] = {"stdin": DEVNULL, "stdout": PIPE, "stderr": PIPE, "pass_fds": [inherited]}
    guard = _guard(os.getpid())
    with (
        open(alive, "rb"),
        open(inherited, "wb") as own_end,
        subprocess.Popen(words, cwd=directory, env=variables, process_group=0, **streams) as process,
        selectors.PollSelector() as pipes,
    ):
        try:
            os.write(guard, b"%d\n" % process.pid)
            own_end.close()
            on_start(process)
            pipes.register(alive, selectors.EVENT_READ, "stderr")
            for kind in ("stdout", "stderr"):
                pipes.register(getattr(process, kind), selectors.EVENT_READ, kind)
            while pipes.get_map():
                for pipe, _ in pipes.select(left_s()):
                    if data := os.read(pipe.fd, PIECE_BYTES):
                        yield pipe.data, data
                    else:
                        pipes.unregister(pipe.fd)
            return process.wait(left_s())
        finally:
            with suppress(OSError):
                os.killpg(process.pid, signal.SIGKILL)
            os.write(guard, b"\n")


def is_below(path: str) -> bool:
    """Whether a path stays inside the current directory."""
    return not os.path.isabs(path) and ".." not in path.split("/")


def path_for(given: str) -> str:
    """Return where a program finds a file that was sent with it. One from elsewhere keeps its last part."""
    return os.path.normpath(given) if is_below(given) else os.path.basename(os.path.abspath(given))


def stamps_below(directory: str) -> dict[str, tuple[int, ...]]:
    """Return, for each of `entries_below`, what changes when it is written."""
    found = {name: os.lstat(os.path.join(directory, name)) for name in entries_below(directory)}
    return {name: (one.st_ino, one.st_size, one.st_ctime_ns) for name, one in found.items()}


def file_rows(owner: str, directory: str, names: Iterable[str]) -> Iterator[Any]:
    """Return the rows of these files of a directory.

    Raises:
        BadValue: at once, if one is no readable file or has a reserved name.
    """
    files = []
    for name in names:
        checked_file((name, b""))
        path = os.path.join(directory, name)
        if not (os.path.isfile(path) and os.access(path, os.R_OK)):
            raise BadValue(f"it left {shown(name)}, which is neither a readable file nor a link to one")
        status = os.stat(path)
        files.append((os.fsencode(name), -(-status.st_size // PIECE_BYTES), status.st_mode & 0o777))

    def rows() -> Iterator[Any]:
        yield "files", os.fsencode(owner), files
        for name, pieces, _ in files:
            with open(os.path.join(directory, os.fsdecode(name)), "rb") as file:
                yield from (file.read(PIECE_BYTES) for _ in range(pieces))

    return rows()


def new_file_rows(owner: str, directory: str, name: str) -> Iterator[Any]:
    """Yield the rows of a readable file that a command has created outside `{out}`."""
    with open(os.path.join(directory, name), "rb") as file:
        status = os.fstat(file.fileno())
        pieces = -(-status.st_size // PIECE_BYTES)
        yield "new", os.fsencode(owner), os.fsencode(name), pieces, status.st_mode & 0o777, status.st_mtime_ns
        yield from (file.read(PIECE_BYTES) for _ in range(pieces))
