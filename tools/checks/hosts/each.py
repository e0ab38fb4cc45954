"""Compares `each` with GNU parallel, here and on separate machines, and sends a large file through it."""

from __future__ import annotations

import filecmp
import gzip
import os
import random
import shutil
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import LAPTOP, Hosts, why_no_ssh

PARTS = ("here", "hosts", "large-here", "large-hosts")
LARGE_MEGABYTES = 2_000
COMMAND = "gzip -nc {} >{out}/{/.}.gz; wc -c <{}"
ODD = ("a b", "it's", 'say "hi"', "$HOME", "`id`", "a;b&c", "*", "é漢", "back\\slash", "{}", "(1)", "~#!")
RINGREDUCE = (sys.executable, "-m", "p2p.cli")

Timed = Callable[..., tuple[float, bytes]]


def check(directory: Path, parts: Sequence[str], files: int) -> list[str]:
    """Print the times, and return what is wrong."""
    if not shutil.which("parallel") or ("hosts" in parts and not shutil.which("rsync")):
        raise FaultUnavailable("GNU parallel is missing, or rsync, with which it sends files")
    problems = []
    for part in parts:
        with _machines(directory / part, part.endswith("hosts")) as (disk, timed, logins):
            found = _large(disk, timed) if part.startswith("large") else _many(disk, timed, logins, files)
            problems += [f"{part}: {problem}" for problem, holds in found.items() if not holds]
        shutil.rmtree(directory / part)
    return problems


@contextmanager
def _machines(directory: Path, are_separate: bool) -> Iterator[tuple[Path, Timed, list[str]]]:
    """Yield the user's directory, what runs a command there, and the hosts of its ring."""
    environment = {name: text for name, text in os.environ.items() if not name.startswith("RINGREDUCE_")}
    prefix: tuple[str, ...] = ()

    def timed(*words: str) -> tuple[float, bytes]:
        began_at = time.monotonic()
        done = subprocess.run(
            [*prefix, *words], cwd=directory, env=environment, capture_output=True, check=False
        )
        if done.returncode:
            raise subprocess.SubprocessError(f"{words[:6]}: {done.stderr.decode(errors='replace')[-2000:]}")
        return time.monotonic() - began_at, done.stdout

    directory.mkdir()
    if not are_separate:
        environment["RINGREDUCE_KEYS"] = str(directory / "keys")  # which know no ring
        yield directory, timed, []
        return
    if reason := why_no_ssh():
        raise FaultUnavailable(reason)
    with Hosts(directory) as hosts:
        laptop = hosts.add(LAPTOP)
        machines = [hosts.add(number) for number in range(2)]
        for machine in machines:
            (machine.disk / "bin").mkdir()
            (machine.disk / "bin/rsync").symlink_to(str(shutil.which("rsync")))
        names = [hosts.serve_ssh(machine, laptop) for machine in machines]
        prefix = laptop.prefix
        environment["RSYNC_OLD_ARGS"] = "1"  # GNU parallel quotes names as rsync needed before 3.2.4
        environment |= {"HOME": str(hosts.home), "TMPDIR": str(hosts.home / "tmp")}
        environment["PATH"] = f"{hosts.home / 'bin'}{os.pathsep}{os.environ['PATH']}"
        environment["RINGREDUCE_KEYS"] = str(hosts.home / "keys")
        timed(*RINGREDUCE, "up", *names, "--python", os.path.realpath(sys.executable), "--memory=256M")
        yield laptop.disk, timed, names


def _many(disk: Path, timed: Timed, logins: Sequence[str], files: int) -> dict[str, bool]:
    chance = random.Random(0)
    names = [f"in/{number:04d} {ODD[number % len(ODD)]}.v1.dat" for number in range(files)]
    for folder in ("in", "theirs"):
        (disk / folder).mkdir()
    for name in names:
        (disk / name).write_bytes(chance.randbytes(chance.randrange(20_000)))
    ours_s, ours = timed(*RINGREDUCE, "each", COMMAND, *names, "-o", "ours")
    options = ["--will-cite", "--keep-order"]
    command = COMMAND.replace("{out}", "theirs")
    if logins:
        options += ["--sshlogin", ",".join(logins), "--controlmaster"]
        options += ["--transferfile", "{}", "--return", "theirs/{/.}.gz"]
        command = f"mkdir -p theirs; {command}"
    print(f"{files:,} files on {len(logins)} hosts: each {ours_s:.1f} s", end="", flush=True)
    theirs_s, theirs = timed("parallel", *options, command, ":::", *names)
    print(f", GNU parallel {theirs_s:.1f} s")
    found = [
        {path.name: path.read_bytes() for path in (disk / folder).glob("*.gz")}
        for folder in ("ours", "theirs")
    ]
    wanted = {f"{Path(name).stem}.gz": (disk / name).read_bytes() for name in names}
    if lost := sorted(wanted.keys() - found[1].keys()):
        print(f"GNU parallel has not returned {len(lost):,} files, such as {lost[:4]}")
    return {
        "the files are wrong": {name: gzip.decompress(data) for name, data in found[0].items()} == wanted,
        "the files differ": all(found[0][name] == data for name, data in found[1].items() if name in wanted),
        "the standard output differs": ours == theirs,
        "GNU parallel was faster": ours_s < theirs_s,
    }


def _large(disk: Path, timed: Timed) -> dict[str, bool]:
    block = random.Random(0).randbytes(1_000_000 - 8)
    with (disk / "large").open("wb") as file:
        file.writelines(number.to_bytes(8) + block for number in range(LARGE_MEGABYTES))
    limited = (
        "sh",
        "-c",
        'ulimit -d 524288; exec "$@"',
        "sh",
    )  # the command itself, with its threads' stacks
    words = ("each", "mv {} {out}", "large", "-o", "out", "--memory", "256M")
    took_s, _ = timed(*limited, *RINGREDUCE, *words)
    print(f"{LARGE_MEGABYTES:,} MB in and out: {took_s:.1f} s")
    return {"the file differs": filecmp.cmp(disk / "large", disk / "out/large", shallow=False)}
