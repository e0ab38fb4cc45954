"""The user's program in all cells: `python program.py WAY`. It prints `NUMBER DIGEST` for each file of `in`.

A file is one line: its number, the path of the trial's socket, and random text.
"""

from __future__ import annotations

import hashlib
import multiprocessing
import os
import resource
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

SCRIPT = "script"  # in place of a number, it tells where a detached script runs
GO = "go"
CRASH = "crash"
ALLOCATE = "allocate"
ALLOCATED_BYTES = 400 << 20
ITEM_S = 0.15  # quicker calls would share a batch
CONCURRENCY = 6


def work(line: str) -> str:
    """Tell the trial that an item begins, do what it answers, and return the item's result."""
    number, trial, text = line.split()
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(trial)
        connection.sendall(f"{number} {socket.gethostname()}".encode())
        order = connection.recv(100).decode()
        if order == CRASH:  # as a wheel does that needs instructions which this CPU lacks
            resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
            signal.raise_signal(signal.SIGILL)
        if order == ALLOCATE:
            bytes(ALLOCATED_BYTES)
        connection.sendall(b"passed")
    time.sleep(ITEM_S)
    return f"{number} {hashlib.sha256(text.encode()).hexdigest()}"


def pool(keep: str | None = None) -> None:
    """Print results as they arrive."""
    import ringreduce

    lines = [path.read_text() for path in sorted(Path("in").iterdir())]
    with ringreduce.Pool(keep=keep) as workers:
        for result in workers.imap_unordered(work, lines):
            print(result, flush=True)


def kept() -> None:
    """Keep the calls, under a version that no earlier run had."""
    pool(keep=f"digests@{time.time_ns()}")


def work_on_file(path: Path) -> str:
    """Read an item where it runs."""
    return work(path.read_text())


def readonly() -> None:
    """Like `pool`, but calls read their files from a read-only folder."""
    import ringreduce

    with ringreduce.Pool(readonly=["in"]) as workers:
        for result in workers.imap_unordered(work_on_file, sorted(Path("in").iterdir())):
            print(result, flush=True)


def dataset() -> None:
    """Send the results through a shuffle, which would show one that is missing or doubled."""
    import ringreduce

    with ringreduce.session(split_bytes=os.path.getsize("in/00")):
        pairs = ringreduce.read("in").map(work).map(lambda result: (int(result[:2]) % 4, [result]))
        for _, results in pairs.reduce_by_key(lambda some, more: some + more, partitions=2).collect():
            print(*results, sep="\n")


def threads() -> None:
    """Make the calls in threads, with a new cache."""
    _waiting(work, threads=True)


def awaited() -> None:
    """Make them on event loops."""
    _waiting(work_awaited)


async def work_awaited(line: str) -> str:
    """Do what `work` does, without blocking the loop."""
    import asyncio

    return await asyncio.to_thread(work, line)


def _waiting(function: Callable[[str], Any], *, threads: bool = False) -> None:
    import ringreduce

    cache = f"digests-{time.time_ns()}"
    results = ringreduce.read("in").map(function, threads=threads, concurrency=CONCURRENCY, cache=cache)
    print(*results.collect(), sep="\n")


def command(source: str, target: str) -> None:
    """Print the result of one file, and write it."""
    result = work(Path(source).read_text())
    Path(target).write_text(result)
    print(result)


def script() -> None:
    """Work through the files, with a checkpoint after each."""
    for source in sorted(Path("in").iterdir()):
        checkpoint = Path("done", source.name)
        if not checkpoint.exists():
            Path("next").write_text(work(source.read_text()))
            Path("next").rename(checkpoint)
        print(checkpoint.read_text())


def detach() -> None:
    """Detach `pooled_script`, and attach to it."""
    ringreduce = [sys.executable, "-m", "p2p.cli"]
    words = ["python", "--detach", "--share=.", "--checkpoint=out", "program.py", "pooled_script"]
    job = subprocess.check_output([*ringreduce, *words], text=True).strip()
    os.execv(sys.executable, [*ringreduce, "attach", job])


def write_result(name: str) -> None:
    """Read a shared file, and write another."""
    result = work_on_file(Path("in", name))
    Path("out", name).write_text(result)


def pooled_script() -> None:
    """Let a standard pool work on the files that have no checkpoint."""
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(Path("in/00").read_text().split()[1])
        connection.sendall(f"{SCRIPT} {socket.gethostname()}".encode())
    Path("out").mkdir(exist_ok=True)
    names = sorted(os.listdir("in"))
    with multiprocessing.Pool() as workers:
        workers.map(write_result, [name for name in names if not Path("out", name).exists()], chunksize=1)
    for name in names:
        print(Path("out", name).read_text())


if __name__ == "__main__":
    globals()[sys.argv[1]](*sys.argv[2:])
