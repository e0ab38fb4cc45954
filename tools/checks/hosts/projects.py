"""Runs real projects on three unlike hosts without internet, and compares the answers with the laptop's.

One host has the laptop's minor version of Python, one has another, and one has none. None sees the laptop's
files. Each laptop of `tools.checks.hosts.laptops` gets fresh hosts, and runs only `ringreduce up` and its
program.
"""

from __future__ import annotations

import json
import os
import re
import statistics
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from tools.chaos.injectors.faults import FaultUnavailable
from tools.chaos.injectors.hosts import LAPTOP, Hosts, why_no_ssh
from tools.checks.hosts.laptops import LAPTOPS, Laptop, build_wheel, other_python, write_model
from tools.release.environments import ROOT

EDIT_LIMIT_BYTES = 100_000
EDIT_LIMIT_S = 1.0
EDITS = 3
COMMAND_LIMIT_S = 900.0
_SYSTEM_PROGRAMS = ("/usr/bin", "/usr/local/bin")


def check(directory: Path, names: Sequence[str] = (), cache: Path | None = None) -> list[str]:
    """Print what happens on the named laptops or on all, and return what is wrong.

    Args:
        directory: for the machines' disks.
        names: of `LAPTOPS`.
        cache: where environments stay for the next call.
    """
    if reason := why_no_ssh():
        raise FaultUnavailable(reason)
    cache = (cache or directory).absolute()
    private = cache / "laptops"
    wheel, other = build_wheel(private), other_python(cache / "other-python")
    problems = []
    for name in names or LAPTOPS:
        laptop = LAPTOPS[name](private / name, wheel)
        with Hosts(directory / name) as hosts:
            try:
                problems += [f"{name}: {one}" for one in _Trial(name, hosts, laptop).run(private, other)]
            except subprocess.SubprocessError as error:
                problems.append(f"{name}: {error}")
    return problems


class _Trial:
    def __init__(self, name: str, hosts: Hosts, laptop: Laptop) -> None:
        self._name, self._hosts, self._laptop = name, hosts, laptop
        self._machine = hosts.add(LAPTOP)

    def run(self, private: Path, other: Path) -> Iterator[str]:
        names = self._serve(private, other)
        expected = self._rows("local", *self._laptop.program)
        began_at = time.monotonic()
        said = self._python("local", "-m", "p2p.cli", "up", *names, "--slots=1")
        up_s, given = time.monotonic() - began_at, sorted(set(re.findall(r"(\S+): has no Python", said)))
        self._tell(f"up {up_s:.1f} s; Python was sent to {', '.join(given)}")
        if given != names[1:]:
            yield f"Python should have been sent to {', '.join(names[1:])}"
        began_at, sent_bytes = time.monotonic(), self._sent_bytes()
        rows = self._rows("swarm", *self._laptop.program)
        tasks = Counter(sorted(row["host"] for row in rows))
        cost = f"{time.monotonic() - began_at:.1f} s, {(self._sent_bytes() - sent_bytes) / 1e6:.0f} MB sent"
        self._tell(f"first run {cost}; tasks: {', '.join(f'{n} on {host}' for host, n in tasks.items())}")
        if _scores(rows) != _scores(expected):
            yield "the ring's answer is not the laptop's"
        if list(tasks) != names:
            yield "a host ran no task"
        if self._laptop.model is not None:
            yield from self._edit(self._laptop.model, expected)

    def _serve(self, private: Path, other: Path) -> list[str]:
        own, base = Path(os.path.realpath(sys.executable)), Path(sys.base_prefix)
        system = [path for place in _SYSTEM_PROGRAMS for path in Path(place).glob("python3*")]
        names = []
        for number, python in enumerate([own, other, None], start=1):
            hidden = {private, ROOT, *(path.resolve() for path in system)} - {python}
            if python != own and base != Path("/usr") and base != Path("/usr/local"):
                hidden.add(base)
            machine = self._hosts.add(number)
            if python is not None:
                (machine.disk / "bin").mkdir()
                (machine.disk / "bin/python3").symlink_to(python)
            names.append(self._hosts.serve_ssh(machine, self._machine, hidden=hidden))
        return names

    def _edit(self, model: Path, rows: list[dict[str, Any]]) -> Iterator[str]:
        """All bytes count as code that the laptop sends beyond those for a job without packages."""
        sizes, plain_sizes, starts, plain_starts = [], [], [], []
        self._rows("swarm", "plain.py")
        for number in range(EDITS):
            sent_bytes = self._sent_bytes()
            plain_starts.append(min(row["start_s"] for row in self._rows("swarm", "plain.py")))
            plain_sizes.append(self._sent_bytes() - sent_bytes)
            write_model(model, alpha=10.0 ** (number + 1))
            before, sent_bytes = rows, self._sent_bytes()
            rows = self._rows("swarm", "main.py")
            sizes.append(self._sent_bytes() - sent_bytes)
            starts.append(min(row["start_s"] for row in rows))
            if _scores(rows) == _scores(before):
                yield "the answer after an edit is the old one"
        if _scores(rows) != _scores(self._rows("local", "main.py")):
            yield "the ring's answer after an edit is not the laptop's"
        start_s, plain_s = statistics.median(starts), statistics.median(plain_starts)
        self._tell(
            f"after an edit at most {max(sizes) / 1e3:.0f} kB sent,"
            f" without packages at least {min(plain_sizes) / 1e3:.0f} kB; the first task starts after"
            f" {start_s:.2f} s, without packages after {plain_s:.2f} s (medians of {EDITS})"
        )
        if max(sizes) - min(plain_sizes) >= EDIT_LIMIT_BYTES:
            yield f"a run after an edit sent {EDIT_LIMIT_BYTES // 1000} kB or more of code"
        if start_s - plain_s > EDIT_LIMIT_S:
            yield f"a run after an edit started over {EDIT_LIMIT_S:g} s later than one without packages"

    def _rows(self, place: str, *program: str) -> list[dict[str, Any]]:
        path = self._laptop.project / "rows.json"
        path.unlink(missing_ok=True)
        for line in self._python(place, *program).splitlines():
            if line.startswith("warning: "):
                self._tell(line)
        return list(json.loads(path.read_text()))

    def _python(self, place: str, *words: str) -> str:
        """Run the laptop's Python in its project, and return what it prints."""
        laptop, home = self._laptop, self._hosts.home
        variables = laptop.variables | {"HOME": str(home), "LANG": "C.UTF-8", "RINGREDUCE_ON": place}
        variables["PATH"] = os.pathsep.join(
            map(str, [laptop.environment / "bin", home / "bin", os.environ["PATH"]])
        )
        done = subprocess.run(
            [*self._machine.prefix, "env", "-C", laptop.project, "python", *words],
            env=variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_LIMIT_S,
            check=False,
        )
        if done.returncode:
            raise subprocess.SubprocessError(f"python {' '.join(words)}:\n{done.stdout}")
        return done.stdout

    def _sent_bytes(self) -> int:
        return self._hosts.network.sent_bytes(LAPTOP)

    def _tell(self, text: str) -> None:
        print(f"{self._name}: {text}", flush=True)


def _scores(rows: list[dict[str, Any]]) -> list[float]:
    return [row["score"] for row in rows]
